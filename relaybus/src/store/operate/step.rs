//! One transaction of an admin action, and the action's audit log entry.

use super::delivery::Delivery;
use super::queries::{Pause, PauseTarget};
use crate::clock::Timestamp;
use crate::event::{EventId, HandlerId};
use crate::store::admin::{DeliveryId, PurgeRequest};

/// One transaction of an admin action. A large action consists of several steps.
///
/// To apply a step, the store first locks the action's audit log entry (the [`Record`] identified by `plan`). If the
/// entry does not exist, the store creates an empty one.
///
/// The store must skip the step if the action's audit log entry is marked as finished, or if the entry's count of
/// applied steps (`steps`) differs from this step's `steps_before`. Either condition means that the step is a duplicate
/// or that another caller applied it first.
///
/// If the store does not skip the step, it applies `changes` and updates the action's audit log entry: it adds the
/// number of affected rows to `count`, increments `steps` and replaces `body`.
#[derive(Clone, Debug)]
pub struct Step {
    /// The id of the admin action that this step belongs to: 32 hexadecimal digits. It is empty in a step that is not
    /// [recorded](Self::is_recorded).
    pub plan: String,
    /// The number of steps (transactions) of this admin action that have already been applied. The store skips this
    /// step if its audit log has a different number, so that no step is applied twice.
    pub steps_before: u32,
    /// The text to save in the admin action's audit log entry, as JSON that contains only ASCII characters. It says who
    /// requested the action, what it does, why, and how far it will have progressed after this transaction.
    pub body: String,
    /// The changes to apply in order, each with the time to use for it. A [`Change::HandOver`] or a
    /// [`Change::Purge`] is alone in its step. A step without changes writes only the audit log entry.
    pub changes: Vec<(Change, Timestamp)>,
    /// Whether this is the last step of the admin action. If `true`, the store marks the action's audit log entry as
    /// finished, unless the change has work left. For example, a purge that reaches its row limit has work left.
    pub is_last: bool,
    /// The current time.
    pub now: Timestamp,
}

impl Step {
    pub(crate) fn unrecorded(changes: Vec<(Change, Timestamp)>, now: Timestamp) -> Self {
        Self {
            plan: String::new(),
            steps_before: 0,
            body: String::new(),
            changes,
            is_last: true,
            now,
        }
    }

    /// Returns whether the step has an audit log entry. A catch-up's steps have none, because they are safe to repeat. The
    /// store applies their changes, and returns an empty entry.
    #[must_use]
    pub fn is_recorded(&self) -> bool {
        !self.plan.is_empty()
    }

    /// Returns whether this step is the next one of its action. If not, the store must skip it.
    #[must_use]
    pub fn follows(&self, record: &Record) -> bool {
        !record.is_finished && record.steps == self.steps_before
    }

    /// Adds this step to its audit log entry, after it has affected `hits` rows.
    pub fn add_to(&self, record: &mut Record, hits: u64, has_more: bool) {
        record.body.clone_from(&self.body);
        record.steps = record.steps.saturating_add(1);
        record.count = record.count.saturating_add(hits);
        record.is_finished = self.is_last && !has_more;
    }
}

/// The change that a [`Step`] applies. A step is one transaction of an admin action. Each [`Delivery`] in the change
/// must be a value that the same store returned from a query.
#[derive(Clone, Debug)]
pub enum Change {
    /// Makes dead letters pending again and resets their attempt counts. Each delivery becomes due at the time
    /// paired with it, and returns to its original position in the order of its key. The list may be empty.
    Requeue(Vec<(Delivery, Timestamp)>),
    /// Deletes dead letters. Each event keeps the handler in its list, so publishing the event again does not create a
    /// new delivery for it, and records it as [`removed`](super::StoredEvent::removed). The list may be empty.
    Discard(Vec<Delivery>),
    /// Deletes pending deliveries, which all belong to one handler, and records that like [`Discard`](Self::Discard). A
    /// delivery that a worker has claimed is skipped.
    DiscardPending(Vec<Delivery>),
    /// Makes a pending delivery due at the change's time, unless it is due earlier.
    RunNow(Box<Delivery>),
    /// Dead-letters a pending delivery with this error, in the same JSON format as in
    /// [`Verdict`](crate::store::Verdict). No attempt is counted and nothing is added to the delivery's failure
    /// history. If the flag is set, which requires a key, the dead letter parks that key. Otherwise the next delivery with
    /// the same key can then run.
    #[doc(alias = "dead-letter")]
    GiveUp(Box<Delivery>, String, bool),
    /// Creates a delivery for the handler of each listed event that never had one for it. The delivery is due
    /// immediately, unless the event was published with a delay: it then keeps its due time, even a past one, so that
    /// the delayed events of a key join it in due order. An erased event gets no delivery.
    Deliver(HandlerId, Vec<EventId>),
    /// Creates a new delivery, as [`Deliver`](Self::Deliver) does, of each listed event whose delivery to the handler is
    /// [done](super::DeliveryOutcome::Done). Its version number begins at [`RERUN_CLAIMS`](crate::store::RERUN_CLAIMS), and no
    /// removal of it is recorded, so the event stays done. It replaces the entry in the completion history. A purge or an erasure that has
    /// found the event finished before must then spare it.
    DeliverAgain(HandlerId, Vec<EventId>),
    /// Pauses a handler or key, even if the handler has no deliveries yet. If the target is already paused, the
    /// existing pause is kept and no row counts as affected.
    Pause(Pause),
    /// Removes the pause that has exactly this target. If the target is a whole handler, also ends its rate limits.
    Resume(PauseTarget),
    /// Removes the pause that has exactly this target, and keeps the handler's rate limits. A key's pause is removed
    /// only if its actor is [`Pause::ERASURE`].
    EndPause(PauseTarget),
    /// Reassigns up to `limit` pending or dead-lettered deliveries from the handler `from` to the handler `to`.
    /// They keep their times, attempts, errors and error fingerprints. The admin action stays unfinished as long as a
    /// step still finds deliveries to move.
    ///
    /// Deliveries with the same key are moved earliest first, and are merged with the deliveries of `to` in event
    /// order. If `to` has already had a delivery of an event, the delivery of `from` is deleted instead. In both
    /// cases the event then lists `to` among its handlers and no longer `from`, so a hand-over can be reversed. It
    /// records `from` as [`handed_over`](super::StoredEvent::handed_over).
    ///
    /// While any worker with an open session (a registration in the store) can run the handler `from`, nothing is moved
    /// and the admin action stays unfinished. A worker that registers during the move cannot claim the deliveries being
    /// moved. Deliveries that a worker claimed before its session ended are moved like all others.
    #[doc(alias = "reassign")]
    HandOver {
        /// The handler that currently has the deliveries.
        from: HandlerId,
        /// The handler that receives the deliveries.
        to: HandlerId,
        /// The maximum number of deliveries to move in this step.
        limit: usize,
    },
    /// Ends the session (a dispatcher's registration in the store) with this owner name, as if its lease had expired.
    /// The session can no longer claim deliveries or renew its lease. By the next periodic check for dead workers at
    /// the latest, its in-flight attempts count toward their attempt limits and its deliveries become available to
    /// other workers.
    EndSession(String),
    /// Runs one call of [`purge`](crate::store::RetentionStore::purge). The audit log counts the deleted events and dead
    /// letters as affected rows. The admin action stays unfinished if the purge reports that more remain. The action's
    /// first call starts at the oldest event, regardless of where an earlier purge stopped.
    Purge(PurgeRequest),
}

impl Change {
    /// Returns the [`Change::Deliver`] that creates one delivery.
    #[must_use]
    pub fn deliver(id: DeliveryId) -> Self {
        Self::Deliver(id.handler().clone(), vec![id.event_id().clone()])
    }

    /// Returns the actor that a pause must have for this change to remove it, if that matters.
    #[must_use]
    pub fn only_pause_of(&self) -> Option<&'static str> {
        matches!(self, Self::EndPause(target) if target.key.is_some()).then_some(Pause::ERASURE)
    }

    /// Returns the handler whose rate limits this change ends.
    #[must_use]
    pub fn ends_rate_limits_of(&self) -> Option<&HandlerId> {
        match self {
            Self::Resume(target) if target.key.is_none() => Some(&target.handler),
            _ => None,
        }
    }
}

/// The audit log entry of one admin action.
#[doc(alias = "audit log")]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    /// The number of the entry. Numbers start at 1 and increase over time, possibly with gaps.
    pub number: u64,
    /// A JSON description of the admin action: who requested it, what it does, why, and how far it has progressed. A
    /// large action runs as several transactions, and each one overwrites this text with its own [`Step::body`].
    pub body: String,
    /// The number of steps (transactions) of the admin action that have been applied.
    pub steps: u32,
    /// The total number of rows that the admin action has affected so far.
    pub count: u64,
    /// Whether the action has finished.
    pub is_finished: bool,
}
