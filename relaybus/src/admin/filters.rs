//! The selection of retries, and the filter that all selections of deliveries share.

use serde::{Deserialize, Serialize};

use super::words::time;
use crate::clock::Timestamp;
use crate::event::redaction::HIDDEN;
use crate::event::{EventType, HandlerId, OrderingKey};
use crate::store::DeliveryStatus;
use crate::store::operate::{DeadRange, Delivery, ErrorId};

/// A filter that selects the pending deliveries of one handler that have failed at least once. A field that is `None`
/// matches every such delivery. An action skips a delivery that fails again after the action was planned.
///
/// Giving up also dead-letters retries that are already due, but skips a delivery whose only attempts were cut off by a crash.
/// Without `first`, planning reads the handler's whole backlog.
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
}

/// The conditions that `DeadLetters`, `Retries` and `Deliveries` share. `since` and `until` apply to the time at which a
/// dead letter was dead-lettered, and to the time at which any other delivery was stored.
#[derive(Clone, Copy)]
pub(super) struct Filter<'a> {
    pub(super) error: Option<ErrorId>,
    pub(super) message: Option<&'a str>,
    pub(super) event_type: Option<&'a EventType>,
    pub(super) key: Option<&'a OrderingKey>,
    pub(super) since: Option<Timestamp>,
    pub(super) until: Option<Timestamp>,
}

/// Borrows the [`Filter`] of a `DeadLetters`, a `Retries` or a `Deliveries`.
macro_rules! filter_of {
    ($selection:expr) => {
        $crate::admin::filters::Filter {
            error: $selection.error,
            message: $selection.message.as_deref(),
            event_type: $selection.event_type.as_ref(),
            key: $selection.key.as_ref(),
            since: $selection.since,
            until: $selection.until,
        }
    };
}
pub(super) use filter_of;

impl Filter<'_> {
    /// Checks a delivery that is not redacted yet. The message is not checked, because it must be redacted first.
    pub(super) fn has(self, delivery: &Delivery) -> bool {
        let at: Timestamp = delivery.died_at.unwrap_or(delivery.stored_at);
        (self.key.is_none() || self.key == delivery.key.as_ref())
            && self.event_type.is_none_or(|of| *of == delivery.event_type)
            && self.since.is_none_or(|since| since <= at)
            && self.until.is_none_or(|until| at <= until)
            && (self.error.is_none() || self.error == error_group(delivery))
    }

    /// The dead letters of `handler` that a store can select with an index.
    pub(super) fn range(self, handler: HandlerId) -> DeadRange {
        DeadRange {
            handler,
            error_id: self.error,
            died: self.since.unwrap_or(Timestamp::EPOCH)..=self.until.unwrap_or(Timestamp::MAX),
        }
    }

    /// Describes the conditions other than the error group. `timed` names what the times apply to.
    pub(super) fn notes(self, timed: &str, now: Timestamp) -> Vec<String> {
        let bound =
            |side: &str, at: Timestamp| format!("only {timed} at or {side} {}", time(at, now));
        let notes: [Option<String>; 5] = [
            self.message
                .map(|text| format!("only errors that contain “{text}”")),
            self.event_type
                .map(|name| format!("only events of type {name}")),
            self.key.map(|key| format!("only events with key {key}")),
            self.since.map(|at| bound("after", at)),
            self.until.map(|at| bound("before", at)),
        ];
        notes.into_iter().flatten().collect()
    }
}

/// The group of a delivery's last error. A store records it only for dead letters.
fn error_group(delivery: &Delivery) -> Option<ErrorId> {
    if delivery.died_at.is_some() {
        return delivery.error_id;
    }
    let error: String = delivery.error.as_ref()?.to_json();
    Some(ErrorId::of(delivery.id.handler(), &error))
}

pub(super) fn is_retry(delivery: &Delivery) -> bool {
    delivery.status == DeliveryStatus::Pending && delivery.attempts > 0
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
