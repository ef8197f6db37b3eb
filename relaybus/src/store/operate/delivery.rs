//! Deliveries and events as the admin API reads them from a store.

use serde::Serialize;

use super::count::Count;
use super::error_id::ErrorId;
use crate::clock::Timestamp;
use crate::error::ErrorInfo;
use crate::event::{Envelope, EventType, HandlerId, OrderingKey};
use crate::store::admin::{DeliveryId, DeliveryStatus};

/// A delivery that is unfinished (pending or processing) or dead-lettered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Delivery {
    /// The id of the delivery.
    pub id: DeliveryId,
    /// The type of the delivered event.
    pub event_type: EventType,
    /// The key that orders the delivery, or `None` if the event has no key, or is delayed and has not yet joined
    /// its key.
    pub key: Option<OrderingKey>,
    /// The status of the delivery. A worker can claim several deliveries with the same key at once. In that case, the
    /// store may report only the first as processing and the others as pending.
    pub status: DeliveryStatus,
    /// The number of attempts that have counted toward the attempt limit so far.
    pub attempts: u32,
    /// When the delivery becomes due, or became due.
    pub due_at: Timestamp,
    /// When the event was stored.
    pub stored_at: Timestamp,
    /// When the delivery was dead-lettered, if it is a dead letter.
    pub died_at: Option<Timestamp>,
    /// Whether the delivery is a dead letter that blocks the later deliveries of its ordering key.
    pub is_parked: bool,
    /// The session name of the dispatcher that has claimed the delivery, or `None` if the delivery is not claimed.
    pub session: Option<String>,
    /// The error of the last failed attempt.
    pub error: Option<ErrorInfo>,
    /// The fingerprint of the last error, by which similar dead letters are grouped. It is only set for a dead letter.
    pub error_id: Option<ErrorId>,
    /// The failure history, oldest first: the first failure and the nine most recent ones. An entry is added whenever a
    /// worker records an outcome with an error (see [`Verdict`](crate::store::Verdict)). A requeue keeps the history.
    pub failures: Vec<Failure>,
    /// The store's internal sequence number for the delivery or its event.
    #[serde(skip)]
    pub position: i64,
    /// The delivery's version number, which lets an admin action detect a concurrent change. It increases whenever a
    /// worker's claim on the delivery ends or an admin action changes the delivery.
    #[serde(skip)]
    pub claims: i64,
}

impl Delivery {
    /// The error of a delivery that an operator has dead-lettered before any attempt failed.
    pub(crate) const GIVEN_UP: &str = "an operator gave up on it";

    /// Creates a pending delivery. Set the other fields on the returned value.
    #[must_use]
    pub fn new(
        id: DeliveryId,
        event_type: EventType,
        due_at: Timestamp,
        stored_at: Timestamp,
    ) -> Self {
        Self {
            id,
            event_type,
            key: None,
            status: DeliveryStatus::Pending,
            attempts: 0,
            due_at,
            stored_at,
            died_at: None,
            is_parked: false,
            session: None,
            error: None,
            error_id: None,
            failures: Vec::new(),
            position: 0,
            claims: 0,
        }
    }
}

/// The maximum length of a delivery's failure history, which keeps the first failure and the most recent ones.
pub const FAILURES_KEPT: usize = 10;

/// Longest [`Failure::line`].
const LINE_BYTES: usize = 256;

/// A summary of one failed attempt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Failure {
    /// When the failure was recorded.
    pub at: Timestamp,
    /// The beginning of the error message.
    pub message: String,
}

impl Failure {
    /// Encodes one entry of a delivery's failure history for storage. `at` is the time of the failed attempt, and
    /// `error` is its error as JSON text. The result is a JSON array of the time and the truncated message, in at most
    /// 256 bytes of printable ASCII.
    #[must_use]
    pub fn line(at: Timestamp, error: &str) -> String {
        let message = ErrorInfo::from_json(error).map(|error| error.message);
        let mut line = format!("[{},\"", at.as_micros());
        for character in message.as_deref().unwrap_or(error).chars() {
            let before = line.len();
            match character {
                '"' | '\\' => line.extend(['\\', character]),
                ' '..='~' => line.push(character),
                _ => {
                    let units = &mut [0; 2];
                    let units = character.encode_utf16(units).iter();
                    line.extend(units.map(|unit| format!("\\u{unit:04x}")));
                }
            }
            if line.len() + 2 > LINE_BYTES {
                line.truncate(before);
                break;
            }
        }
        line + "\"]"
    }

    /// Parses an entry that [`Failure::line`] encoded. Returns `None` if it is malformed.
    #[must_use]
    pub fn from_line(line: &str) -> Option<Self> {
        let (at, message) = serde_json::from_str(line).ok()?;
        Some(Self { at, message })
    }
}

/// An event in a store.
#[derive(Clone, Debug, PartialEq)]
pub struct StoredEvent {
    /// The event.
    pub envelope: Envelope,
    /// When the event was stored.
    pub stored_at: Timestamp,
    /// Every handler that has ever had a delivery of this event.
    pub handlers: Vec<HandlerId>,
    /// The handlers whose delivery a discard or a purge has deleted unhandled, recorded in the same transaction.
    pub removed: Vec<HandlerId>,
    /// The handlers from which a hand-over has ever taken a delivery. One that is in `handlers` has got another since.
    pub handed_over: Vec<HandlerId>,
}

/// An event together with its remaining deliveries.
#[derive(Clone, Debug, PartialEq)]
pub struct Located {
    /// The event.
    pub event: StoredEvent,
    /// The event's unfinished and dead-lettered deliveries, in any order.
    pub deliveries: Vec<Delivery>,
}

/// The position of a delivery in the queue of unfinished deliveries that have the same handler and key.
/// A dead letter that parks the key counts as part of this queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chain {
    /// The first delivery in the queue for this handler and ordering key. If workers have claimed deliveries in the
    /// queue, this is the earliest claimed one. Otherwise it is the earliest delivery. It may be the queried delivery
    /// itself.
    pub first: Delivery,
    /// The number of deliveries ahead of the queried delivery.
    pub ahead: Count,
    /// The number of deliveries behind the queried delivery.
    pub behind: Count,
}
