//! What operators' questions to a store select, and what comes back.

use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use super::count::Count;
use super::error_id::ErrorId;
use crate::clock::Timestamp;
use crate::event::{EventId, OrderingKey};
use crate::handler_id::HandlerId;

/// The deliveries of one handler, counted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Queue {
    /// The handler.
    pub handler: HandlerId,
    /// Pending and due, also behind another of their key.
    pub waiting: Count,
    /// Pending and not due yet.
    pub later: Count,
    /// Dead.
    pub dead: Count,
    /// Since when the oldest of the waiting is due; where they were not all counted, it may be the
    /// oldest of those that were.
    pub oldest_due_at: Option<Timestamp>,
}

impl Queue {
    /// An empty queue; set the rest on the value.
    #[must_use]
    pub fn new(handler: HandlerId) -> Self {
        Self {
            handler,
            waiting: Count::default(),
            later: Count::default(),
            dead: Count::default(),
            oldest_due_at: None,
        }
    }
}

/// Which deliveries to list, in which order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Listing {
    /// The unfinished of a handler, the next due first. Those that wait behind another of their key
    /// may come after all others instead.
    Unfinished(HandlerId),
    /// The unfinished of a handler and key, in their order.
    Key(HandlerId, OrderingKey),
    /// The unfinished of a handler that have a key and a charged attempt, the next due first. Those
    /// that wait behind another of their key may be left out.
    Failing(HandlerId),
    /// Dead letters, kind by kind; of each kind the last to die comes first.
    Dead(DeadRange),
    /// Dead letters, those of each key in its order. It is for actions, and may pass over all other
    /// dead letters.
    DeadInOrder(DeadRange),
}

/// Dead letters that lie together in a store's index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadRange {
    /// Their handler.
    pub handler: HandlerId,
    /// Their kind, or all kinds.
    pub error_id: Option<ErrorId>,
    /// When they died. It may reach from [`Timestamp::EPOCH`] to [`Timestamp::MAX`].
    pub died: RangeInclusive<Timestamp>,
}

/// The dead letters of one handler and kind of error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadGroup {
    /// The handler.
    pub handler: HandlerId,
    /// The kind.
    pub error_id: ErrorId,
    /// How many there are.
    pub count: Count,
    /// When the first of them died.
    pub first_at: Timestamp,
    /// When the last of them died.
    pub last_at: Timestamp,
}

/// A part of a list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Page<T> {
    /// What is on it. There may be fewer than were asked for, even none, although more follow.
    pub items: Vec<T>,
    /// Where the next page begins; `None` on the last one.
    pub next: Option<String>,
}

/// Which events to read.
#[derive(Clone, Copy, Debug)]
pub enum EventSearch<'a> {
    /// Those of these ids, in any order.
    Ids(&'a [EventId]),
    /// Those whose id, as it is written, begins so; in any order.
    Prefix(&'a str),
    /// All, behind a [`Page::next`]: the newest first, as far as their ids were made by a bus.
    Newest(Option<&'a str>),
}

/// One dispatcher's presence in the store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Session {
    /// Its name.
    pub owner: String,
    /// The handlers that it can run.
    pub handlers: Vec<HandlerId>,
    /// When its lease ends or ended, by the clock by which deliveries are due.
    pub expires_at: Timestamp,
}

/// A handler, or one key of it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PauseTarget {
    /// The handler.
    pub handler: HandlerId,
    /// The key; `None` is the whole handler.
    pub key: Option<OrderingKey>,
}

impl PauseTarget {
    /// Whether a delivery of this handler, in the order of this key, is meant.
    #[must_use]
    pub fn covers(&self, handler: &HandlerId, key: Option<&OrderingKey>) -> bool {
        self.handler == *handler && self.key.as_ref().is_none_or(|own| Some(own) == key)
    }
}

/// A handler or key of which nothing starts until somebody resumes it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Pause {
    /// What is paused.
    #[serde(flatten)]
    pub target: PauseTarget,
    /// Since when.
    pub since: Timestamp,
    /// Who did it.
    pub actor: String,
    /// Why.
    pub reason: String,
}
