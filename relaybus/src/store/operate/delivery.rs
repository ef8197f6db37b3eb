//! One delivery and one event, as operators see them.

use serde::Serialize;

use super::count::Count;
use super::error_id::ErrorId;
use crate::clock::Timestamp;
use crate::envelope::Envelope;
use crate::error_info::ErrorInfo;
use crate::event::{EventType, OrderingKey};
use crate::handler_id::HandlerId;
use crate::store::admin::{DeliveryId, DeliveryStatus};

/// A delivery that is unfinished or dead.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Delivery {
    /// Its name.
    pub id: DeliveryId,
    /// The type of its event.
    pub event_type: EventType,
    /// The key in whose order it is; none where its event is outside of the order of its key.
    pub key: Option<OrderingKey>,
    /// Its status. What was claimed behind the first of a run may show as pending.
    pub status: DeliveryStatus,
    /// Attempts charged so far.
    pub attempts: u32,
    /// When it is or was due.
    pub due_at: Timestamp,
    /// When its event was stored.
    pub stored_at: Timestamp,
    /// When it became a dead letter.
    pub died_at: Option<Timestamp>,
    /// The owner of the session that holds it.
    pub session: Option<String>,
    /// Its last failure.
    pub error: Option<ErrorInfo>,
    /// The kind of its last failure, when it is dead.
    pub error_id: Option<ErrorId>,
    /// Its first failure and the last nine, the oldest first: one for each
    /// [`Verdict`](crate::store::Verdict) with an error. A requeue keeps them.
    pub failures: Vec<Failure>,
    /// The store's own number of it or of its event.
    #[serde(skip)]
    pub position: i64,
    /// Claims of it that have ended: it rises with every change.
    #[serde(skip)]
    pub claims: i64,
}

impl Delivery {
    /// A pending delivery; set the rest on the value.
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
            session: None,
            error: None,
            error_id: None,
            failures: Vec::new(),
            position: 0,
            claims: 0,
        }
    }
}

/// Failures that a delivery keeps: its first, and the last ones.
pub const FAILURES_KEPT: usize = 10;

/// Longest [`Failure::line`].
const LINE_BYTES: usize = 256;

/// One failed attempt, in short.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Failure {
    /// When it was settled.
    pub at: Timestamp,
    /// The beginning of its error's message.
    pub message: String,
}

impl Failure {
    /// What a store keeps of the error of a verdict: a JSON array in at most 256 bytes of printable
    /// ASCII.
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

    /// Reads a [`Failure::line`].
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
    /// When it was stored.
    pub stored_at: Timestamp,
    /// Every handler that it ever had a delivery for.
    pub handlers: Vec<HandlerId>,
}

/// An event with what is left of its deliveries.
#[derive(Clone, Debug, PartialEq)]
pub struct Located {
    /// The event.
    pub event: StoredEvent,
    /// Those that are unfinished or dead, in any order.
    pub deliveries: Vec<Delivery>,
}

/// Where a delivery stands among the unfinished of its handler and key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chain {
    /// The one whose turn it is: the earliest that a session holds, or else the earliest. It may be
    /// the delivery itself.
    pub first: Delivery,
    /// How many are earlier than the delivery.
    pub ahead: Count,
    /// How many are later.
    pub behind: Count,
}
