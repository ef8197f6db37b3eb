//! A builder for test events.

use relaybus::store::{AppendBatch, NewEvent};
use relaybus::{
    Envelope,
    clock::Timestamp,
    event::{EventId, EventType, OrderingKey, RawPayload},
    registry::HandlerId,
};

use super::{at, handler};

/// A builder for a test event. Create one with [`event`].
#[derive(Clone, Debug)]
pub struct Draft {
    /// The event's envelope, which a test can modify freely.
    pub envelope: Envelope<RawPayload>,
    handlers: Vec<HandlerId>,
    due_at: Option<Timestamp>,
    fresh_id: bool,
    is_unordered: bool,
    other_names: Vec<EventType>,
}

/// Creates a test event with the type `suite.happened` and no ordering key. By default, the event has one handler, with
/// the id `h`, and is due immediately.
#[must_use]
pub fn event(id: &str) -> Draft {
    let payload = RawPayload::new(format!("{{\"id\":{}}}", serde_json::Value::from(id))).unwrap();
    let envelope = Envelope::new(
        EventId::new(id).unwrap(),
        EventType::from_static("suite.happened"),
        "suite",
        payload,
        at(0),
    );
    Draft {
        envelope,
        handlers: vec![handler("h")],
        due_at: None,
        fresh_id: false,
        is_unordered: false,
        other_names: Vec::new(),
    }
}

impl Draft {
    /// Sets the ordering key.
    #[must_use]
    pub fn key(mut self, key: &str) -> Self {
        self.envelope.key = Some(OrderingKey::new(key).unwrap());
        self
    }

    /// Sets the ids of the handlers that receive the event. By default, it has one handler, with the id `h`.
    #[must_use]
    pub fn to(mut self, handlers: &[&str]) -> Self {
        self.handlers = handlers.iter().map(|name| handler(name)).collect();
        self
    }

    /// Delays the event until `due_at`.
    #[must_use]
    pub fn due(mut self, due_at: Timestamp) -> Self {
        self.due_at = Some(due_at);
        self
    }

    /// Sets the payload to this JSON text.
    #[must_use]
    pub fn payload(mut self, json: &str) -> Self {
        self.envelope.payload = RawPayload::new(json).unwrap();
        self
    }

    /// Sets the event type.
    #[must_use]
    pub fn event_type(mut self, name: &str) -> Self {
        self.envelope.event_type = EventType::new(name).unwrap();
        self
    }

    /// Marks the event as unordered, so that it neither waits for nor blocks other events with the same ordering key.
    #[must_use]
    pub fn unordered(mut self) -> Self {
        self.is_unordered = true;
        self
    }

    /// Adds an alternative name for the event type, such as a previous name.
    #[must_use]
    pub fn also_named(mut self, name: &str) -> Self {
        self.other_names.push(EventType::new(name).unwrap());
        self
    }

    /// Marks the event's id as newly generated, so the store may assume that the event is not a duplicate.
    #[must_use]
    pub fn fresh(mut self) -> Self {
        self.fresh_id = true;
        self
    }

    /// Builds the event, to be stored at the time `now`.
    #[must_use]
    pub fn build(self, now: Timestamp) -> NewEvent {
        let mut event = NewEvent::new(
            self.envelope,
            self.handlers.into(),
            self.due_at.unwrap_or(now),
        );
        event.fresh_id = self.fresh_id;
        event.is_unordered = self.is_unordered;
        event.other_names = self.other_names;
        event
    }
}

/// Builds a batch of events from their builders, to be stored at the time `now`.
#[must_use]
pub fn batch(drafts: impl IntoIterator<Item = Draft>, now: Timestamp) -> AppendBatch {
    AppendBatch::new(
        drafts.into_iter().map(|draft| draft.build(now)).collect(),
        now,
    )
}
