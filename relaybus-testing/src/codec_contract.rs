//! Tests a codec against messages that were captured from other services.

use std::collections::BTreeMap;
use std::fmt;

use relaybus::Envelope;
use relaybus::codec::{Codec, Message};
use serde_json::Value;

/// Checks a codec against messages captured from other services: the codec must encode each event as exactly the
/// captured message, and decode the message as exactly that event. Use it before you connect relaybus to a topic that
/// other services use. It works with any test runner.
///
/// ```
/// use relaybus::codec::{JsonEnvelope, Message, body, header};
/// # use relaybus::{Envelope, clock::Timestamp, event::{EventId, EventType, RawPayload}};
/// use relaybus_testing::{CodecCase, CodecContract};
///
/// let codec = JsonEnvelope::typed_by(header("x-type"))
///     .id(header("x-id"))
///     .payload("payload")
///     .occurred_at(body("at"))
///     .build()?;
/// let captured = Message::kafka("orders")
///     .with_header("x-type", "order.placed.v1")
///     .with_header("x-id", "m-1")
///     .with_body(r#"{"payload":{"total":12.50},"at":"2026-05-01T10:00:00.000Z"}"#);
/// # let event = Envelope::new(EventId::new("m-1")?, EventType::new("order.placed.v1")?, "orders",
/// #     RawPayload::new(r#"{"total":12.50}"#)?, "2026-05-01T10:00:00Z".parse()?);
/// CodecContract::new(codec)
///     .ignoring_header("content-type")
///     .check(&CodecCase::new(event, captured))?;
/// # Ok::<(), relaybus::BoxError>(())
/// ```
pub struct CodecContract<C> {
    codec: C,
    compares_json: bool,
    ignores_properties: bool,
    ignored_headers: Vec<String>,
}

/// A test case for a [`CodecContract`]: a captured message and the event that it represents.
#[derive(Clone, Debug)]
pub struct CodecCase<'m> {
    event: Envelope,
    decoded: Option<Envelope>,
    message: Message<'m>,
    is_written: bool,
    is_read: bool,
}

/// The error returned when a codec's output differs from a test case.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CodecContractError {
    mismatches: Vec<String>,
}

impl CodecContractError {
    /// Returns one line of text for each difference between the codec's output and the test case.
    #[must_use]
    pub fn mismatches(&self) -> &[String] {
        &self.mismatches
    }

    /// Returns the stable error code, `RELAYBUS_TESTING_CODEC_CONTRACT`.
    #[must_use]
    pub fn code(&self) -> &'static str {
        "RELAYBUS_TESTING_CODEC_CONTRACT"
    }
}

impl fmt::Display for CodecContractError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the codec's output differs from the test case:\n  - {}",
            self.mismatches.join("\n  - ")
        )
    }
}

impl std::error::Error for CodecContractError {}

impl<'m> CodecCase<'m> {
    /// Creates a case that expects `event` to encode as `message`, and `message` to decode as `event`.
    #[must_use]
    pub fn new(event: Envelope, message: Message<'m>) -> Self {
        Self {
            event,
            decoded: None,
            message,
            is_written: true,
            is_read: true,
        }
    }

    /// Sets the event that decoding the message must produce. By default, this is the event that the test case was
    /// created with. Use this method if the message format omits some of an event's fields, so that the decoded event
    /// differs.
    #[must_use]
    pub fn read_as(mut self, event: Envelope) -> Self {
        self.decoded = Some(event);
        self
    }

    /// Checks only decoding, for messages that your service receives but never sends.
    #[must_use]
    pub fn only_read(mut self) -> Self {
        self.is_written = false;
        self
    }

    /// Checks only encoding, for messages that your service sends but never receives.
    #[must_use]
    pub fn only_written(mut self) -> Self {
        self.is_read = false;
        self
    }
}

impl<C: Codec> CodecContract<C> {
    /// Creates a checker that compares the messages that `codec` encodes with captured messages, byte by byte.
    pub fn new(codec: C) -> Self {
        Self {
            codec,
            compares_json: false,
            ignores_properties: false,
            ignored_headers: Vec::new(),
        }
    }

    /// Compares message bodies and event payloads as JSON values instead of byte by byte, ignoring whitespace and field
    /// order.
    #[must_use]
    pub fn as_json(mut self) -> Self {
        self.compares_json = true;
        self
    }

    /// Ignores the header `name` when comparing messages, for example one that the codec writes but other services do
    /// not.
    #[must_use]
    pub fn ignoring_header(mut self, name: impl Into<String>) -> Self {
        self.ignored_headers.push(name.into());
        self
    }

    /// Ignores the message timestamp and the AMQP properties when comparing messages.
    #[must_use]
    pub fn ignoring_properties(mut self) -> Self {
        self.ignores_properties = true;
        self
    }

    /// Checks that the codec encodes and decodes the case as expected.
    ///
    /// # Errors
    /// Returns an error that lists every difference, one per line.
    pub fn check(&self, case: &CodecCase<'_>) -> Result<(), CodecContractError> {
        let mut mismatches = Vec::new();
        if case.is_written {
            match self.codec.encode(&case.event, case.message.binding) {
                Ok(written) => self.compare_messages(&written, &case.message, &mut mismatches),
                Err(refusal) => {
                    mismatches.push(format!("the codec could not encode the event: {refusal}"))
                }
            }
        }
        if case.is_read {
            let expected = case.decoded.as_ref().unwrap_or(&case.event);
            match self.codec.decode(&case.message) {
                Ok(read) => self.compare_events(&read, expected, &mut mismatches),
                Err(refusal) => {
                    mismatches.push(format!("the codec could not decode the message: {refusal}"))
                }
            }
        }
        if mismatches.is_empty() {
            Ok(())
        } else {
            Err(CodecContractError { mismatches })
        }
    }

    fn compare_messages(
        &self,
        written: &Message<'_>,
        captured: &Message<'_>,
        into: &mut Vec<String>,
    ) {
        let text = |bytes: Option<&[u8]>| bytes.map(String::from_utf8_lossy).map(Into::into);
        let body = |message: &Message<'_>| text(message.body.as_deref());
        let key = |message: &Message<'_>| text(message.key.as_deref());
        differ("written key", key(written), key(captured), into);
        let (ours, theirs): (Option<String>, Option<String>) = (body(written), body(captured));
        if !(self.compares_json && same_json(ours.as_deref(), theirs.as_deref())) {
            differ("written body", ours, theirs, into);
        }
        let (ours, theirs) = (self.headers(written), self.headers(captured));
        for name in ours
            .keys()
            .chain(theirs.keys())
            .collect::<std::collections::BTreeSet<_>>()
        {
            let what = format!("written header `{name}`");
            differ(&what, ours.get(name), theirs.get(name), into);
        }
        if self.ignores_properties {
            return;
        }
        if written.timestamp.is_some() {
            differ("written time", written.timestamp, captured.timestamp, into);
        }
        let (ours, theirs) = (&written.properties, &captured.properties);
        differ("written properties", ours, theirs, into);
    }

    fn headers(&self, message: &Message<'_>) -> BTreeMap<String, Vec<String>> {
        let mut headers: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (name, value) in &message.headers {
            if !self.ignored_headers.iter().any(|ignored| ignored == name) {
                let value = String::from_utf8_lossy(value).into_owned();
                headers.entry(name.to_string()).or_default().push(value);
            }
        }
        headers
    }

    fn compare_events(&self, read: &Envelope, expected: &Envelope, into: &mut Vec<String>) {
        let (ours, theirs) = (read.payload.as_str(), expected.payload.as_str());
        if !(self.compares_json && same_json(Some(ours), Some(theirs))) {
            differ("read payload", ours, theirs, into);
        }
        differ("read id", &read.id, &expected.id, into);
        differ("read type", &read.event_type, &expected.event_type, into);
        differ("read source", &read.source, &expected.source, into);
        differ("read key", &read.key, &expected.key, into);
        differ("read headers", &read.headers, &expected.headers, into);
        let (ours, theirs) = (&read.correlation_id, &expected.correlation_id);
        differ("read correlation id", ours, theirs, into);
        let (ours, theirs) = (&read.causation_id, &expected.causation_id);
        differ("read causation id", ours, theirs, into);
        differ("read time", read.occurred_at, expected.occurred_at, into);
    }
}

fn same_json(ours: Option<&str>, theirs: Option<&str>) -> bool {
    let parsed = |text: Option<&str>| serde_json::from_str::<Value>(text?).ok();
    matches!((parsed(ours), parsed(theirs)), (Some(ours), Some(theirs)) if ours == theirs)
}

fn differ<T: PartialEq + fmt::Debug>(what: &str, is: T, expected: T, into: &mut Vec<String>) {
    if is != expected {
        into.push(format!("{what}: {is:?}, expected {expected:?}"));
    }
}
