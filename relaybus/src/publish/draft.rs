//! Drafts: events that have been validated and serialized but do not have an id yet.

use super::prepare::PublishSettings;
use super::shape::{is_finite, shape_of};
use crate::error::{Error, Result};
use crate::event::{
    Event, EventType, OrderingKey, RawPayload, Scheduling, check_storable, fault_of,
};
use crate::panics::guarded_sync;
use crate::text::Escaped;

/// An event that has no id yet: its type, and either its serialized content or the error from producing it.
#[derive(Debug)]
pub(crate) struct Draft {
    pub(super) event_type: EventType,
    /// Former names of the event type.
    pub(super) formerly: &'static [EventType],
    pub(super) rust_type: &'static str,
    pub(super) content: Result<Content>,
    /// Its own settings, in a batch.
    pub(super) settings: Option<Box<PublishSettings>>,
}

#[derive(Debug)]
pub(super) struct Content {
    pub(super) payload: RawPayload,
    /// The event's own ordering key. An error here is reported only if the publisher does not override the key.
    pub(super) key: Result<Option<OrderingKey>>,
    pub(super) scheduling: Option<Scheduling>,
}

impl Draft {
    /// Validates and serializes an event, and reads its key.
    pub(crate) fn of<E: Event>(event: &E) -> Self {
        Self {
            event_type: E::TYPE,
            formerly: E::FORMERLY,
            rust_type: std::any::type_name::<E>(),
            content: Content::of(event),
            settings: None,
        }
    }

    #[cfg(feature = "cron")]
    pub(crate) fn has_no_key_or_scheduling(&self) -> bool {
        matches!(
            self.content,
            Ok(Content {
                key: Ok(None),
                scheduling: None,
                ..
            })
        )
    }
}

impl Content {
    fn of<E: Event>(event: &E) -> Result<Self> {
        let invalid = |reason: &str, source| Error::EventValidation {
            event_type: E::TYPE,
            reason: reason.to_owned(),
            source,
        };
        event
            .validate()
            .map_err(|error| invalid("its validation refused it", Some(error)))?;
        let payload = serde_json::to_string(event)
            .map_err(|error| invalid("it does not serialize as JSON", Some(Box::new(error))))?;
        check_storable(&payload).map_err(|reason| invalid(reason, None))?;
        if payload.contains("null") && !is_finite(event) {
            return Err(invalid(
                "it contains a float that is NaN or infinite, which JSON cannot represent: use an `Option` or a string",
                None,
            ));
        }
        if cfg!(debug_assertions) {
            warn_if_changed(event, &payload);
        }
        Ok(Self {
            payload: RawPayload::stored(payload),
            key: event.ordering_key(),
            scheduling: E::SCHEDULED.then(|| event.scheduling()),
        })
    }
}

/// Warns if the payload does not decode to the published value. This is only a warning, because the event's consumers
/// may decode it with other types.
fn warn_if_changed<E: Event>(event: &E, payload: &str) {
    let compare =
        || serde_json::from_str::<E>(payload).map(|read| shape_of(&read) == shape_of(event));
    match guarded_sync(|| Ok(compare())) {
        Ok(Ok(false)) => warn_changed(&E::TYPE),
        Ok(Err(error)) => warn_undecodable(&E::TYPE, &error),
        Ok(Ok(true)) | Err(_) => {}
    }
}

fn warn_changed(event_type: &EventType) {
    tracing::warn!(
        event_type = %Escaped(event_type),
        "a published event decodes as a different value, so its handlers will not get what was published: \
         look for a nested `Option` or an untagged enum, as the documentation of `relaybus::Event` describes"
    );
}

/// A separate function, so that it is not compiled again for each event type.
fn warn_undecodable(event_type: &EventType, error: &serde_json::Error) {
    tracing::warn!(
        event_type = %Escaped(event_type),
        cause = %Escaped(&fault_of(error)),
        "a published event cannot be decoded as its own type, so it will become a dead letter: \
         check its serde attributes against the documentation of `relaybus::Event`"
    );
}
