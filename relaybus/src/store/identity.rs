//! Decides whether an event is a duplicate of the stored event with the same id.
//!
//! An event is identified by its source and its id, but stores use the id alone as the primary key. An event whose id
//! belongs to a different event is therefore stored under an *alias*, `<id>@<hash of the source>`.
//!
//! | The store has | The event is |
//! | --- | --- |
//! | The alias | A duplicate of the event under the alias |
//! | The id, from the same source | A duplicate, or a conflict if the types differ |
//! | The id and the type, from before the service named its source | A duplicate, unless it was received from another service |
//! | The id, from another source | New, and stored under the alias |
//! | Neither | New, and stored under the id |
//!
//! The alias is looked up even if the id is free, because retention may have deleted only the first of two events.
//! Stores do not rename events. They reject the batch with [`Error::EventIdTaken`], and the bus appends it again with
//! the aliases.

use std::collections::HashMap;

use super::append::{AppendBatch, NewEvent};
use super::lease::stable_hash;
use crate::clock::Timestamp;
use crate::error::{Error, Result};
use crate::event::{DEFAULT_SOURCE, Envelope, EventId, EventType, Identity};
use crate::text::Escaped;

/// The header that holds the original id of an event that is stored under an alias.
pub const ORIGINAL_ID: &str = "relaybus-original-id";

/// The fields of a stored event that decide whether a new event with the same id is a duplicate.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct StoredCopy<'a> {
    /// The name of the event's type.
    pub event_type: &'a str,
    /// The event's source.
    pub source: &'a str,
    /// The event's payload, as JSON text.
    pub payload: &'a str,
    /// When the event occurred.
    pub occurred_at: Timestamp,
}

impl<'a> StoredCopy<'a> {
    /// Describes a stored event by the values of its columns.
    #[must_use]
    pub fn new(
        event_type: &'a str,
        source: &'a str,
        payload: &'a str,
        occurred_at: Timestamp,
    ) -> Self {
        Self {
            event_type,
            source,
            payload,
            occurred_at,
        }
    }

    pub(crate) fn of(event: &'a Envelope) -> Self {
        let (event_type, payload) = (event.event_type.as_str(), event.payload.as_str());
        Self::new(event_type, &event.source, payload, event.occurred_at)
    }
}

impl AppendBatch {
    /// Compares the ids in the batch with the stored events and with each other. `stored` looks up a stored event by
    /// an id or by a [`NewEvent::alias`].
    ///
    /// # Errors
    /// [`Error::EventIdTaken`] if events must be stored under their aliases, and `RELAYBUS_EVENT_ID_CONFLICT` if an
    /// id was reused for another event type.
    pub fn check_ids<'s>(&'s self, stored: impl Fn(&EventId) -> Option<StoredCopy<'s>>) -> Result {
        if self.events.iter().all(|event| event.fresh_id) {
            return Ok(());
        }
        let mut earlier: HashMap<&EventId, StoredCopy<'s>> = HashMap::new();
        let mut taken: Vec<usize> = Vec::new();
        for (index, event) in self.events.iter().enumerate() {
            let find = |id: &EventId| stored(id).or_else(|| earlier.get(id).copied());
            let has_alias = event.alias.as_ref().and_then(find).is_some();
            match find(&event.envelope.id) {
                _ if has_alias => taken.push(index),
                Some(copy) => taken.extend(event.needs_alias(&copy)?.then_some(index)),
                None => drop(earlier.insert(&event.envelope.id, StoredCopy::of(&event.envelope))),
            }
        }
        if taken.is_empty() {
            Ok(())
        } else {
            Err(Error::event_id_taken(taken))
        }
    }
}

impl NewEvent {
    /// Compares this event with the stored event that has the same id. Returns `true` if they are different events, so
    /// that this one must be stored under its [`alias`](NewEvent::alias), and `false` if this one is a duplicate.
    ///
    /// # Errors
    /// `RELAYBUS_EVENT_ID_CONFLICT` if the same source has used the id for another event type.
    pub fn needs_alias(&self, stored: &StoredCopy<'_>) -> Result<bool> {
        let event = &self.envelope;
        if self.alias.is_some() && is_another(event, stored) && !self.repeats_unnamed(stored) {
            warn_about_copy(event, stored);
            return Ok(true);
        }
        if event.event_type != stored.event_type
            && let Some(conflict) =
                self.conflict_with(&EventType::stored(stored.event_type.to_owned()))
        {
            return Err(conflict);
        }
        if payloads_differ(event, stored) {
            tracing::warn!(
                event_id = ?event.id.as_str(),
                source = ?event.source,
                event_type = %Escaped(&event.event_type),
                trace_id = crate::trace::logged_id(event),
                "an event was dropped as a duplicate although its payload differs from the stored one: its publisher must give each event its own id"
            );
        }
        Ok(false)
    }

    /// Whether the store has this event as `stored`, under its id or its alias.
    pub(crate) fn is_stored_as(&self, stored: &Envelope) -> bool {
        let copy = StoredCopy::of(stored);
        self.alias.as_ref() == Some(&stored.id)
            || self.envelope.id == stored.id
                && (!is_another(&self.envelope, &copy) || self.repeats_unnamed(&copy))
    }

    /// Whether one service published both events, once with its name and once with the default source.
    fn repeats_unnamed(&self, stored: &StoredCopy<'_>) -> bool {
        let event = &self.envelope;
        // A stored event with a name may have been received from another service, so the payloads must agree too.
        let is_copy = || is_same_json(event.payload.as_str(), stored.payload);
        let is_same_service = if self.is_received {
            self.unnamed_source == Some(stored.source)
        } else {
            stored.source == DEFAULT_SOURCE || &*event.source == DEFAULT_SOURCE && is_copy()
        };
        is_same_service && event.event_type == stored.event_type
    }

    /// Gives the event an alias, from what tells it apart from other events with its id.
    pub(crate) fn allow_alias(&mut self) {
        let event = &self.envelope;
        self.alias = match event.identity.0 {
            Identity::Id => Some(alias_of(event.id.as_str(), event.payload.as_str())),
            Identity::SourceAndId => Some(alias_of(event.id.as_str(), &event.source)),
            Identity::Position => {
                let time = record_time(event.occurred_at).unwrap_or_default();
                let content = format!("{time} {}", event.payload.as_str());
                Some(alias_of(event.id.as_str(), &content))
            }
        };
    }

    /// Replaces the event's id with its alias, and keeps the id in a header.
    pub(crate) fn use_alias(&mut self) -> Result {
        if let Some(alias) = self.alias.take() {
            let event = &mut self.envelope;
            event.headers = event.headers.with([(ORIGINAL_ID, event.id.as_str())])?;
            event.id = alias;
        }
        Ok(())
    }
}

/// The id that `event` was published with, if it is stored under an alias.
pub(crate) fn original_id(event: &Envelope) -> Option<EventId> {
    if !event.id.as_str().contains('@') {
        return None;
    }
    // Applications copy headers from one event to another, so the header alone proves nothing.
    let original = event.headers.get(ORIGINAL_ID)?;
    (alias_of(original, &event.source) == event.id).then(|| EventId::stored(original.to_owned()))
}

/// Aliases are stored, so this format never changes. The SQL function `relaybus_publish` repeats it.
fn alias_of(id: &str, distinction: &str) -> EventId {
    let hash = stable_hash(distinction);
    EventId::new(format!("{id}@{hash:016x}"))
        .unwrap_or_else(|_| EventId::stored(format!("{:016x}@{hash:016x}", stable_hash(id))))
}

fn is_another(event: &Envelope, stored: &StoredCopy<'_>) -> bool {
    match event.identity.0 {
        Identity::Id => *event.source != *stored.source && payloads_differ(event, stored),
        Identity::SourceAndId => *event.source != *stored.source,
        Identity::Position => {
            let times = record_time(event.occurred_at).zip(record_time(stored.occurred_at));
            times.is_some_and(|(own, other)| own != other) || payloads_differ(event, stored)
        }
    }
}

/// Two sources that agree on the id, the type and the payload probably mean one event.
fn warn_about_copy(event: &Envelope, stored: &StoredCopy<'_>) {
    if *event.source != *stored.source
        && event.event_type == stored.event_type
        && is_same_json(event.payload.as_str(), stored.payload)
    {
        tracing::warn!(
            event_id = ?event.id.as_str(),
            event_type = %Escaped(&event.event_type),
            source = ?event.source,
            stored_source = ?stored.source,
            "two sources published the same id, type and payload, and handlers run for both because ids are deduplicated per source: if this is one event, give both publishers the same `source`"
        );
    }
}

/// Kafka's record times are whole milliseconds. A finer time is the time of arrival of a record without one, which
/// changes with each redelivery.
fn record_time(at: Timestamp) -> Option<i64> {
    Some(at.as_micros()).filter(|micros| micros % 1_000 == 0)
}

/// A sealed or erased payload is a JSON string, which cannot be compared with the payload that it replaced.
fn payloads_differ(event: &Envelope, stored: &StoredCopy<'_>) -> bool {
    let own = event.payload.as_str();
    let is_hidden = crate::seal::is_sealed(event)
        || stored.payload == super::ERASED_PAYLOAD
        || (stored.payload.starts_with('"') && !own.starts_with('"'));
    !is_hidden && !is_same_json(own, stored.payload)
}

fn is_same_json(one: &str, other: &str) -> bool {
    let parse = |text: &str| serde_json::from_str::<serde_json::Value>(text).ok();
    one == other || parse(one).is_some_and(|one| Some(one) == parse(other))
}
