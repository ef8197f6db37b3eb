//! The envelope: an event's payload together with its metadata.

use std::sync::Arc;

use crate::clock::Timestamp;
use crate::error::{Error, Result};
use crate::event::{Event, EventId, EventType, Headers, OrderingKey};

/// The default service name that is recorded on published events.
pub const DEFAULT_SOURCE: &str = "relaybus";
/// The default source of the SQL function `relaybus_publish`.
pub(crate) const SQL_SOURCE: &str = "sql";
/// Marks a received event in the store, so that no catch-up or backfill gives it to a route. Handlers do not see it.
pub(crate) const RECEIVED_HEADER: &str = "relaybus-received";

/// The JSON text of a payload, byte for byte as its producer serialized it. Cloning is cheap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RawPayload(Arc<str>);

impl RawPayload {
    /// Wraps JSON text without validating it. Use this only for text that is known to be valid, such as a payload read
    /// back from a store.
    #[must_use]
    pub fn stored(text: impl Into<Arc<str>>) -> Self {
        Self(text.into())
    }

    /// Validates and wraps JSON text from an external source.
    ///
    /// # Errors
    /// Returns `RELAYBUS_INVALID_ENVELOPE` if the text is not valid JSON, or if it contains a NUL character or a lone
    /// surrogate, which some stores cannot hold, or if it is nested more than 127 levels deep.
    pub fn new(text: impl Into<Arc<str>>) -> Result<Self> {
        let text = text.into();
        serde_json::from_str::<serde::de::IgnoredAny>(&text).map_err(|error| {
            Error::InvalidEnvelope {
                reason: format!("its payload is not JSON ({error})"),
            }
        })?;
        check_storable(&text).map_err(|reason| Error::InvalidEnvelope {
            reason: reason.to_owned(),
        })?;
        Ok(Self(text))
    }

    /// The JSON text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// An event's payload together with its metadata: id, type, source, ordering key, headers and timestamp.
///
/// In a handler, `P` is the typed payload. Stores and transports work with `Envelope<RawPayload>`.
#[doc(alias("message", "metadata"))]
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Envelope<P = RawPayload> {
    /// The event's unique id.
    pub id: EventId,
    /// The name of the event's type, such as `order.placed.v1`.
    pub event_type: EventType,
    /// The name of the service that published the event.
    pub source: Arc<str>,
    /// The ordering key, or `None` if the event is unordered.
    pub key: Option<OrderingKey>,
    /// The payload.
    pub payload: P,
    /// The headers.
    pub headers: Headers,
    /// Groups the events of one business transaction. Unless the publisher sets it, an event published by a handler
    /// inherits the correlation id of the event being handled, and any other event uses its own id.
    pub correlation_id: Arc<str>,
    /// The id of the event or command that caused this event.
    pub causation_id: Option<Arc<str>>,
    /// When the event occurred, according to the publisher.
    pub occurred_at: Timestamp,
    pub(crate) identity: NotCompared<Identity>,
}

/// What tells an event apart from other events when it is stored. A codec knows this, and the store does not keep it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Identity {
    SourceAndId,
    /// The message states no source. The fallback, its topic or routing key, changes when it is mirrored or replayed,
    /// so another event must also have another payload.
    Id,
    /// The id is a record's position, which other clusters and recreated topics or streams use for other records.
    Position,
}

/// A field that does not take part in comparisons.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NotCompared<T>(pub(crate) T);

impl<T> PartialEq for NotCompared<T> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl<P> Envelope<P> {
    /// Creates an envelope with the required fields. Set the optional fields on the returned value.
    pub fn new(
        id: EventId,
        event_type: EventType,
        source: impl Into<Arc<str>>,
        payload: P,
        occurred_at: Timestamp,
    ) -> Self {
        let correlation_id = Arc::from(id.as_str());
        Self {
            id,
            event_type,
            source: source.into(),
            key: None,
            payload,
            headers: Headers::default(),
            correlation_id,
            causation_id: None,
            occurred_at,
            identity: NotCompared(Identity::SourceAndId),
        }
    }

    /// Sets the source that a received message states. Use this in a custom [`Codec`](crate::codec::Codec), so that
    /// events with the same id from different sources are not mistaken for duplicates.
    pub fn set_source(&mut self, source: impl Into<Arc<str>>) {
        self.source = source.into();
        if self.identity.0 == Identity::Id {
            self.identity.0 = Identity::SourceAndId;
        }
    }

    /// Returns a copy of this envelope with a different payload.
    pub fn with_payload<Q>(&self, payload: Q) -> Envelope<Q> {
        Envelope {
            id: self.id.clone(),
            event_type: self.event_type.clone(),
            source: self.source.clone(),
            key: self.key.clone(),
            payload,
            headers: self.headers.clone(),
            correlation_id: self.correlation_id.clone(),
            causation_id: self.causation_id.clone(),
            occurred_at: self.occurred_at,
            identity: self.identity,
        }
    }
}

impl Envelope<RawPayload> {
    /// Decodes and validates the payload, and returns a typed envelope.
    ///
    /// # Errors
    /// Returns `RELAYBUS_EVENT_VALIDATION` if the payload cannot be decoded as `E`, or if `E::validate` rejects it.
    pub fn decode<E: Event>(&self) -> Result<Envelope<E>> {
        let invalid = |reason: String, source| Error::EventValidation {
            event_type: self.event_type.clone(),
            reason,
            source: Some(source),
        };
        let payload: E = serde_json::from_str(self.payload.as_str()).map_err(|error| {
            invalid(
                format!("it does not decode ({})", position_of(&error)),
                fault_of(&error),
            )
        })?;
        payload
            .validate()
            .map_err(|error| invalid("its validation refused it".to_owned(), error))?;
        Ok(self.with_payload(payload))
    }
}

fn position_of(error: &serde_json::Error) -> String {
    format!(
        "{:?} error at line {} column {}",
        error.classify(),
        error.line(),
        error.column()
    )
    .to_lowercase()
}

/// Returns the decoder's message without the position, which is reported separately, and without the offending value.
/// Errors are stored and logged, so they must not contain payload data.
pub(crate) fn fault_of(error: &serde_json::Error) -> crate::BoxError {
    let text = error.to_string();
    let place = format!(" at line {} column {}", error.line(), error.column());
    without_value(text.strip_suffix(&place).unwrap_or(&text)).into()
}

fn without_value(text: &str) -> String {
    for fault in ["invalid type:", "invalid value:", "unknown variant"] {
        let Some(rest) = text.strip_prefix(fault) else {
            continue;
        };
        let Some(end) = rest.rfind(", expected ") else {
            continue;
        };
        let (found, expected) = rest.split_at(end);
        let kind = found
            .split(['"', '`'])
            .next()
            .unwrap_or_default()
            .trim_end();
        return format!("{fault}{kind}{expected}");
    }
    text.to_owned()
}

/// Rejects JSON text that contains a NUL (`\u0000`) or a lone surrogate escape. Some stores cannot hold these, and
/// applying one rule everywhere means that an accepted payload can move to any store. Also rejects JSON that is too
/// deep to decode.
pub(crate) fn check_storable(json: &str) -> std::result::Result<(), &'static str> {
    if json.contains('\0') {
        return Err("its text has a NUL character: strip or encode it");
    }
    if is_too_deep(json) {
        return Err(
            "it is nested more than 127 levels deep, so no handler could decode it: flatten it",
        );
    }
    if !json.contains("\\u") {
        return Ok(());
    }
    let bytes = json.as_bytes();
    let mut i = 0;
    let mut high_before = false;
    while i < bytes.len() {
        if !matches!(bytes[i..], [b'\\', b'u', ..]) {
            if high_before {
                return Err(LONE_SURROGATE);
            }
            i += if bytes[i] == b'\\' { 2 } else { 1 };
            continue;
        }
        let code = json
            .get(i + 2..i + 6)
            .and_then(|hex| u32::from_str_radix(hex, 16).ok())
            .unwrap_or(0xFFFD);
        match (code, high_before) {
            (0, _) => return Err("its text has an escaped NUL character: strip or encode it"),
            (0xD800..=0xDBFF, false) => high_before = true,
            (0xDC00..=0xDFFF, true) => high_before = false,
            (0xD800..=0xDFFF, _) | (_, true) => return Err(LONE_SURROGATE),
            _ => {}
        }
        i += 6;
    }
    (!high_before).ok_or(LONE_SURROGATE)
}

/// The longest correlation id, causation id or received source, in bytes.
pub(crate) const MAX_RELATED_ID_BYTES: usize = 1024;
/// The deepest nesting of arrays and objects that `serde_json` decodes.
const MAX_DEPTH: usize = 127;

fn is_too_deep(json: &str) -> bool {
    // Counting is several times faster than the scan below.
    if json
        .bytes()
        .filter(|byte| matches!(byte, b'[' | b'{'))
        .count()
        <= MAX_DEPTH
    {
        return false;
    }
    let (mut depth, mut is_text, mut is_escaped) = (0_usize, false, false);
    json.bytes().any(|byte| {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = is_text,
            b'"' => is_text = !is_text,
            b'[' | b'{' if !is_text => depth += 1,
            b']' | b'}' if !is_text => depth = depth.saturating_sub(1),
            _ => {}
        }
        depth > MAX_DEPTH
    })
}

const LONE_SURROGATE: &str = "its text has a lone surrogate escape: write whole characters";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decoding_errors_omit_payload_values() {
        for (text, told) in [
            (
                r#"invalid type: string "a, expected b", expected u32"#,
                "invalid type: string, expected u32",
            ),
            (
                "invalid type: integer `5`, expected a string",
                "invalid type: integer, expected a string",
            ),
            (
                "invalid value: integer `-5`, expected u32",
                "invalid value: integer, expected u32",
            ),
            (
                "invalid type: map, expected u32",
                "invalid type: map, expected u32",
            ),
            (
                "unknown variant `x`, expected `a` or `b`",
                "unknown variant, expected `a` or `b`",
            ),
            ("missing field `order_id`", "missing field `order_id`"),
        ] {
            assert_eq!(without_value(text), told);
        }
    }

    #[test]
    fn only_brackets_outside_of_strings_count_as_nesting() {
        let flat = format!("[{}\"\\\"[{{\"]", "[],{},\"[\\\\\",".repeat(5_000));
        assert_eq!(check_storable(&flat), Ok(()));
        for depth in [127, 128, 100_000] {
            let json = "[".repeat(depth) + &"]".repeat(depth);
            let decodes = serde_json::from_str::<serde_json::Value>(&json).is_ok();
            assert_eq!(check_storable(&json).is_ok(), decodes, "{depth}");
        }
    }

    #[test]
    fn json_with_nul_or_lone_surrogates_is_not_storable() {
        for good in [
            r#""a""#,
            r#""\u0041""#,
            r#""\ud83d\ude00""#,
            r#""\\u0000""#,
            r#""\\\\ud800""#,
            "\"😀\"",
            r#"{"a":"\n"}"#,
        ] {
            assert_eq!(check_storable(good), Ok(()), "{good}");
        }
        for bad in [
            r#""\u0000""#,
            r#""\ud800""#,
            r#""\udc00""#,
            r#""\ud800\u0041""#,
            r#""\ud800x""#,
            r#""\ud800\n""#,
            r#""\\\u0000""#,
            "\"\0\"",
        ] {
            assert!(check_storable(bad).is_err(), "{bad}");
        }
    }
}
