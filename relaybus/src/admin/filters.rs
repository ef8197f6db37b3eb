//! Selects deliveries by whether they wait for a retry, and by their last error.

use serde::{Deserialize, Serialize};

use super::redaction::HIDDEN;
use super::words::time;
use crate::clock::Timestamp;
use crate::event::{EventType, OrderingKey};
use crate::handler_id::HandlerId;
use crate::store::DeliveryStatus;
use crate::store::operate::{Delivery, ErrorId};

/// A filter that selects the pending deliveries of one handler that have failed at least once. A field that is `None`
/// matches every such delivery. An action skips a delivery that fails again after the action was planned.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct Retries {
    /// The handler whose retries are selected.
    pub handler: HandlerId,
    /// Selects only retries whose last error belongs to this error group.
    pub error: Option<ErrorId>,
    /// Selects only retries whose last error message contains this text, in any case. Redacted values do not match.
    pub message: Option<String>,
    /// Selects only events of this type.
    pub event_type: Option<EventType>,
    /// Selects only events with this ordering key.
    pub key: Option<OrderingKey>,
    /// Selects only events that were stored at or after this time.
    pub since: Option<Timestamp>,
    /// Selects only events that were stored at or before this time.
    pub until: Option<Timestamp>,
}

impl Retries {
    /// Selects all retries of `handler`.
    #[must_use]
    pub fn of(handler: HandlerId) -> Self {
        Self {
            handler,
            error: None,
            message: None,
            event_type: None,
            key: None,
            since: None,
            until: None,
        }
    }

    pub(super) fn notes(&self, now: Timestamp) -> impl Iterator<Item = String> {
        let notes: [Option<String>; 6] = [
            self.error.map(|id| format!("only error group {id}")),
            self.message
                .as_ref()
                .map(|text| format!("only errors that contain “{text}”")),
            self.event_type
                .as_ref()
                .map(|name| format!("only events of type {name}")),
            self.key
                .as_ref()
                .map(|key| format!("only events with key {key}")),
            self.since
                .map(|at| format!("only events stored at or after {}", time(at, now))),
            self.until
                .map(|at| format!("only events stored at or before {}", time(at, now))),
        ];
        notes.into_iter().flatten()
    }
}

/// Whether a delivery, which must not be redacted yet, is a retry whose last error is in the group `error`.
pub(super) fn is_retry(delivery: &Delivery, error: Option<ErrorId>) -> bool {
    let own = || {
        Some(ErrorId::of(
            delivery.id.handler(),
            &delivery.error.as_ref()?.to_json(),
        ))
    };
    delivery.status == DeliveryStatus::Pending
        && delivery.attempts > 0
        && (error.is_none() || error == own())
}

/// Whether the last error message contains `text`, in any case. Every delivery matches `None`.
pub(super) fn has_message(delivery: &Delivery, text: Option<&str>) -> bool {
    let Some(text) = text.map(str::to_lowercase) else {
        return true;
    };
    let message: String = delivery
        .error
        .iter()
        .map(|error| error.message.to_lowercase())
        .collect();
    // `id` must not match the placeholder of a redacted value, but a whole message as it was shown must match.
    if text.contains(HIDDEN) {
        message.contains(&text)
    } else {
        message.split(HIDDEN).any(|part| part.contains(&text))
    }
}
