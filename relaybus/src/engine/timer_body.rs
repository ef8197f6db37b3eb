//! The body of a timer: its event, in the form in which it waits in the store. This is a stored format.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::clock::Timestamp;
use crate::error::{Error, Result};
use crate::event::{Envelope, EventId, EventType, HandlerId, Headers, OrderingKey, RawPayload};
use crate::store::NewEvent;
use crate::text::ascii_json;

/// A release ignores fields that it does not know. A change that it must not ignore needs a new version.
const VERSION: u32 = 1;

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TimerBody {
    version: u32,
    id: EventId,
    /// Whether the bus generated the id, so that no other event can have it.
    is_fresh_id: bool,
    #[serde(rename = "type")]
    pub(crate) event_type: EventType,
    /// The type's former names, whose subscribers get the event too.
    pub(crate) formerly: Vec<EventType>,
    source: String,
    pub(crate) key: Option<OrderingKey>,
    /// The payload's JSON text as a string, which keeps it byte for byte.
    payload: String,
    headers: Vec<(String, String)>,
    correlation_id: String,
    causation_id: Option<String>,
    /// `None` stands for the time of the firing.
    occurred_at: Option<Timestamp>,
    /// The setter's handlers and routes without a subscription, which the firing bus may not know.
    pub(crate) handlers: Vec<HandlerId>,
}

impl TimerBody {
    pub(crate) fn encode(
        event: &NewEvent,
        occurred_at: Option<Timestamp>,
        handlers: Vec<HandlerId>,
    ) -> String {
        let envelope: &Envelope = &event.envelope;
        let headers = envelope
            .headers
            .iter()
            .map(|(name, value)| (name.to_owned(), value.to_owned()));
        ascii_json(&Self {
            version: VERSION,
            id: envelope.id.clone(),
            is_fresh_id: event.fresh_id,
            event_type: envelope.event_type.clone(),
            formerly: event.formerly.to_vec(),
            source: envelope.source.to_string(),
            key: envelope.key.clone(),
            payload: envelope.payload.as_str().to_owned(),
            headers: headers.collect(),
            correlation_id: envelope.correlation_id.to_string(),
            causation_id: envelope.causation_id.as_deref().map(str::to_owned),
            occurred_at,
            handlers,
        })
    }

    /// A text that the body of every timer with this key contains. Searches rely on it, so it is part of the format.
    pub(crate) fn text_of_key(key: &OrderingKey) -> String {
        format!("\"key\":{}", ascii_json(key))
    }

    /// The parser's message is left out of the error, because it can quote the payload.
    pub(crate) fn decode(text: &str) -> Result<Self> {
        let body: Option<Self> = serde_json::from_str(text).ok();
        body.filter(|body| body.version == VERSION).ok_or_else(|| {
            Error::configuration("the timer cannot be read, because it is damaged or a newer release has set it: run that release, or cancel the timer")
        })
    }

    /// The event to append when the timer fires at `now`. It has no handlers yet.
    pub(crate) fn event(&self, now: Timestamp) -> Result<NewEvent> {
        let (payload, occurred_at) = (
            RawPayload::stored(self.payload.as_str()),
            self.occurred_at.unwrap_or(now),
        );
        let mut envelope = Envelope::new(
            self.id.clone(),
            self.event_type.clone(),
            self.source.as_str(),
            payload,
            occurred_at,
        );
        envelope.key = self.key.clone();
        envelope.headers = Headers::new(self.headers.iter().cloned())?;
        envelope.correlation_id = self.correlation_id.as_str().into();
        envelope.causation_id = self.causation_id.as_deref().map(Arc::from);
        let mut event: NewEvent = NewEvent::new(envelope, Arc::default(), now);
        event.fresh_id = self.is_fresh_id;
        if !self.is_fresh_id {
            event.other_names = self.formerly.clone();
            event.allow_alias();
        }
        Ok(event)
    }
}

/// Not public API. The event that the timer with this body publishes if it fires `at` that time.
///
/// # Errors
/// Fails if this release cannot read the timer.
pub fn event_of_timer(body: &str, at: Timestamp) -> Result<Envelope> {
    Ok(TimerBody::decode(body)?.event(at)?.envelope)
}
