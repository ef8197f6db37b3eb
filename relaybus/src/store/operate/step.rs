//! One transaction of an operator's action, and the record that it leaves.

use super::delivery::Delivery;
use super::questions::{Pause, PauseTarget};
use crate::clock::Timestamp;
use crate::handler_id::HandlerId;
use crate::store::admin::{DeliveryId, PurgeRequest};

/// One transaction of an action.
///
/// A store first takes the record of `plan` for itself, and makes an empty one where there is none. If
/// that is finished or has another number of steps than `steps_before`, this step is a repetition or
/// somebody else was faster: nothing changes. Otherwise it makes the change, adds the rows that it
/// hit to the record's count and one to its steps, and replaces its body.
#[derive(Clone, Debug)]
pub struct Step {
    /// The name of the action: 32 hexadecimal digits.
    pub plan: String,
    /// Steps of it that were made before.
    pub steps_before: u32,
    /// Who does what and why, and how far that has come with this step: JSON in ASCII.
    pub body: String,
    /// What changes.
    pub change: Change,
    /// Whether the record is finished with this step, unless the change says that it has more to do.
    pub is_last: bool,
    /// The time.
    pub now: Timestamp,
}

/// What a step changes. Deliveries are as this store has listed or located them.
#[derive(Clone, Debug)]
pub enum Change {
    /// Dead letters become pending with all their attempts, each due at its time and in its old place
    /// in the order of its key. There may be none.
    Requeue(Vec<(Delivery, Timestamp)>),
    /// Dead letters are deleted. Their events remember that they had these handlers. There may be none.
    Discard(Vec<Delivery>),
    /// A pending delivery that is not due becomes due.
    RunNow(Box<Delivery>),
    /// A pending delivery becomes a dead letter with this error, as a verdict has it. It is charged
    /// nothing and gets no further failure. The next of its key may run.
    GiveUp(Box<Delivery>, String),
    /// An event gets a delivery for a handler that it never had, as when it is appended again.
    Deliver(DeliveryId),
    /// A pause begins, also of a handler that has no delivery yet. One that is there stays as it is,
    /// and counts as no hit.
    Pause(Pause),
    /// The pause of exactly this target ends.
    Resume(PauseTarget),
    /// Up to `limit` pending or dead deliveries of `from` become those of `to`, with their times,
    /// attempts, errors and error ids. It has more to do while it finds any.
    ///
    /// Those of a key go from the earliest on, and take their place among those of `to` by the order
    /// of their events. Where an event has had `to` already, the delivery of `from` is deleted. Either way
    /// the event has `to` among its handlers afterwards and no longer `from`: so a hand-over can be taken back.
    ///
    /// While a session has `from`, it hits nothing and has more to do. One that opens during the step
    /// claims nothing that the step moves, and what an ended one held goes with the rest.
    HandOver {
        /// The handler that has them.
        from: HandlerId,
        /// The handler that gets them.
        to: HandlerId,
        /// Most deliveries.
        limit: usize,
    },
    /// The session of this owner is taken over as if its lease had ended: it claims and renews no more,
    /// and what it held is charged and anybody's, with the next sweep at the latest.
    EndSession(String),
    /// One call of [`purge`](crate::store::EventStore::purge). Its hits are the events and dead
    /// letters, and it has more to do when that says so. The first step begins with the oldest event,
    /// wherever an earlier purge has stopped.
    Purge(PurgeRequest),
}

/// What a store keeps of an action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// Its number: small, from 1, rising with time, maybe with gaps.
    pub number: u64,
    /// The [`Step::body`] of its last step.
    pub body: String,
    /// Steps that were made.
    pub steps: u32,
    /// Rows that they hit.
    pub count: u64,
    /// Whether nothing is left to do.
    pub is_finished: bool,
}
