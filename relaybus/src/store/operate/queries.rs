//! The parameters and results of administrative queries.

use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use super::count::Count;
use super::error_id::ErrorId;
use crate::clock::Timestamp;
use crate::error::Error;
use crate::event::{EventId, HandlerId, OrderingKey};

/// The delivery counts of one handler.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Queue {
    /// The handler.
    pub handler: HandlerId,
    /// Pending deliveries that are due, including those that wait for an earlier delivery with the same key.
    pub waiting: Count,
    /// Pending deliveries that are not due yet.
    pub later: Count,
    /// The number of deliveries that workers have claimed. A store counts them only for
    /// [`Counting::Exact`](super::Counting::Exact), and otherwise leaves this at 0. The field is not serialized.
    #[serde(skip)]
    pub processing: u64,
    /// Deliveries in the dead-letter queue.
    pub dead: Count,
    /// The earliest due time among the handler's due deliveries. If the store did not count all of those (see the
    /// `waiting` field), it may have considered only the deliveries that it counted, so an older one may exist.
    pub oldest_due_at: Option<Timestamp>,
}

impl Queue {
    /// Creates the delivery counts for `handler`, all at zero. Set the fields on the returned value.
    #[must_use]
    pub fn new(handler: HandlerId) -> Self {
        Self {
            handler,
            waiting: Count::default(),
            later: Count::default(),
            processing: 0,
            dead: Count::default(),
            oldest_due_at: None,
        }
    }
}

/// Which deliveries to list, in which order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Listing {
    /// A handler's unfinished deliveries, earliest due time first. Deliveries that are queued behind an earlier one
    /// with the same ordering key may be listed last, whatever their due time.
    Unfinished(HandlerId),
    /// The unfinished deliveries with this handler and key, in delivery order.
    Key(HandlerId, OrderingKey),
    /// A handler's unfinished deliveries that have an ordering key and at least one attempt that counted toward the
    /// attempt limit, earliest due time first. A store may omit deliveries that wait for an earlier one with the same
    /// key.
    Failing(HandlerId),
    /// A handler's dead letters that park their keys, in any stable order. A store may omit a dead letter that is not
    /// the first delivery of its key.
    Parked(HandlerId),
    /// Dead letters, sorted by error group. Within each group, the most recently dead-lettered delivery comes
    /// first.
    Dead(DeadRange),
    /// Dead letters, sorted so that those with the same ordering key are in their original order. This listing is meant
    /// for admin actions such as a requeue. It can be slower, because the store may have to scan dead letters outside
    /// the selected [`DeadRange`].
    DeadInOrder(DeadRange),
    /// The dead letters of all handlers that died at or after this time, and that are not
    /// [marked as announced](crate::store::EventStore::mark_announced). They are sorted by that time, and then by position.
    Unannounced(Timestamp),
}

impl Listing {
    /// The unfinished deliveries of `handler`, or only those of `key`.
    pub(crate) fn unfinished(handler: HandlerId, key: Option<&OrderingKey>) -> Self {
        match key {
            Some(key) => Self::Key(handler, key.clone()),
            None => Self::Unfinished(handler),
        }
    }
}

/// Selects one handler's dead letters by the time at which they were dead-lettered, and optionally by error group. A
/// store can read such a selection with one index range scan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadRange {
    /// The handler whose dead letters are selected.
    pub handler: HandlerId,
    /// The error group to select, or `None` for all groups.
    pub error_id: Option<ErrorId>,
    /// The period in which the deliveries were dead-lettered. It may extend from [`Timestamp::EPOCH`] to
    /// [`Timestamp::MAX`].
    pub died: RangeInclusive<Timestamp>,
}

/// An error group: the dead letters of one handler that have the same error fingerprint.
#[doc(alias = "error group")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadGroup {
    /// The handler.
    pub handler: HandlerId,
    /// The fingerprint that the group's errors share: a hash that ignores varying details, such as numbers and ids.
    pub error_id: ErrorId,
    /// The number of dead letters in the group.
    pub count: Count,
    /// When the group's first delivery was dead-lettered.
    pub first_at: Timestamp,
    /// When the group's most recent delivery was dead-lettered.
    pub last_at: Timestamp,
}

/// One page of a paginated list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Page<T> {
    /// The items on this page. A page may have fewer items than requested, or none, even when more pages follow.
    pub items: Vec<T>,
    /// The cursor for the next page, or `None` on the last page.
    pub next: Option<String>,
}

impl<T> Page<T> {
    /// Builds a page from up to `limit + 1` rows, each with its place in the list. If there are more than `limit`, this
    /// drops the rest, and passes the last remaining place to `cursor`.
    pub fn of<P>(mut rows: Vec<(T, P)>, limit: usize, cursor: impl FnOnce(&P) -> String) -> Self {
        let has_more: bool = rows.len() > limit;
        rows.truncate(limit);
        Self {
            next: rows.last().filter(|_| has_more).map(|row| cursor(&row.1)),
            items: rows.into_iter().map(|row| row.0).collect(),
        }
    }
}

/// Not public API. The error with which the included stores reject a cursor that is not a [`Page::next`] of the list.
#[must_use]
pub fn invalid_cursor(text: &str) -> Error {
    let shown: String = text.escape_debug().take(80).collect();
    Error::configuration(format!(
        "`{shown}` is not a valid cursor for this list: pass the `next` value of the previous page, or omit the cursor to start from the first page"
    ))
}

/// How many events one call of [`AdminStore::ids_of_key`](super::AdminStore::ids_of_key) examines.
pub const KEY_WINDOW: usize = 10_000;
/// After how many matches that call stops early.
pub const KEY_MATCHES: usize = 100;

/// Which events to read.
#[derive(Clone, Copy, Debug)]
pub enum EventSearch<'a> {
    /// The events with these ids, in any order.
    Ids(&'a [EventId]),
    /// The events whose id, in its text form, starts with this prefix, in any order.
    Prefix(&'a str),
    /// All events, starting after an optional [`Page::next`] cursor. Events whose ids were generated by a bus are
    /// listed newest first. Other events may come anywhere in the list, unless the store has
    /// [`Capabilities::lists_newest_first`](crate::store::Capabilities::lists_newest_first).
    Newest(Option<&'a str>),
}

/// An open session, which is the registration of one dispatcher in the store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Session {
    /// The unique name under which the dispatcher registered this session in the store.
    pub owner: String,
    /// The handlers that the session's dispatcher can run.
    pub handlers: Vec<HandlerId>,
    /// When the session's lease expires or expired, on the same wall clock as the due times of deliveries.
    pub expires_at: Timestamp,
}

/// The target of a pause: a whole handler, or one ordering key of a handler.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PauseTarget {
    /// The handler.
    pub handler: HandlerId,
    /// The ordering key, or `None` for the whole handler.
    pub key: Option<OrderingKey>,
}

impl PauseTarget {
    /// The target for one key of `handler`, or for the whole handler if `key` is `None`.
    pub(crate) fn new(handler: &HandlerId, key: Option<&OrderingKey>) -> Self {
        let (handler, key) = (handler.clone(), key.cloned());
        Self { handler, key }
    }

    /// Returns whether this target includes a delivery with the given handler and ordering key.
    #[must_use]
    pub fn covers(&self, handler: &HandlerId, key: Option<&OrderingKey>) -> bool {
        self.handler == *handler && self.key.as_ref().is_none_or(|own| Some(own) == key)
    }
}

/// An active pause. No delivery of the paused handler or key starts until an operator resumes it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Pause {
    /// The paused handler or key.
    #[serde(flatten)]
    pub target: PauseTarget,
    /// When the pause began.
    pub since: Timestamp,
    /// The operator who requested the pause.
    pub actor: String,
    /// The reason that the operator gave.
    pub reason: String,
}

impl Pause {
    /// The actor of the pauses with which an erasure stops its key.
    pub const ERASURE: &str = "an erasure";

    pub(crate) fn is_of_erasure(&self) -> bool {
        self.actor == Self::ERASURE && self.target.key.is_some()
    }
}
