//! The one list of changes that the included stores apply, whichever trait method a step arrives through.
//!
//! This is not public API. [`Edit`] is exhaustive, so that the compiler finds a store that lacks a variant.

use super::{Change, Delivery, Pause, PauseTarget, Record, Step};
use crate::clock::Timestamp;
use crate::event::EventId;
use crate::handler_id::HandlerId;
use crate::store::PurgeRequest;
use crate::store::subscriptions::SubscriptionChange;

/// A step with the changes that it applies.
#[derive(Debug)]
pub struct Edits<'a> {
    /// The step. Stores ignore its `change`.
    pub step: &'a Step,
    /// The changes in order, each with the time to use for it.
    pub list: Vec<(Edit<'a>, Timestamp)>,
}

/// A borrowed [`Change`] or [`SubscriptionChange`].
#[derive(Clone, Copy, Debug)]
#[allow(missing_docs, reason = "the public variants have the documentation")]
pub enum Edit<'a> {
    Requeue(&'a [(Delivery, Timestamp)]),
    Discard(&'a [Delivery]),
    DiscardPending(&'a [Delivery]),
    RunNow(&'a Delivery),
    GiveUp(&'a Delivery, &'a str),
    Deliver(&'a HandlerId, &'a [EventId]),
    Pause(&'a Pause),
    /// Also ends the rate limits of the handler in the second field.
    Resume(&'a PauseTarget, Option<&'a HandlerId>),
    /// The old handler, the new handler and the limit.
    HandOver(&'a HandlerId, &'a HandlerId, usize),
    EndSession(&'a str),
    Purge(&'a PurgeRequest),
}

impl<'a> Edits<'a> {
    /// For [`AdminStore::step`](super::AdminStore::step).
    #[must_use]
    pub fn of(step: &'a Step) -> Self {
        let list = vec![(Edit::of(&step.change), step.now)];
        Self { step, list }
    }

    /// For [`AdminStore::step_each`](super::AdminStore::step_each).
    #[must_use]
    pub fn each(step: &'a Step, changes: &'a [(Change, Timestamp)]) -> Self {
        let list = changes.iter().map(|(one, at)| (Edit::of(one), *at));
        let list: Vec<(Edit<'a>, Timestamp)> = list.collect();
        Self { step, list }
    }

    /// For [`SubscriptionStore::apply_change`](crate::store::subscriptions::SubscriptionStore::apply_change).
    #[must_use]
    pub fn of_subscription(step: &'a Step, change: &'a SubscriptionChange) -> Self {
        let edit: Edit<'a> = match change {
            SubscriptionChange::Deliver(handler, events) => Edit::Deliver(handler, events),
            SubscriptionChange::DiscardPending(deliveries) => Edit::DiscardPending(deliveries),
            SubscriptionChange::EndPause(target) => Edit::Resume(target, None),
        };
        let list = vec![(edit, step.now)];
        Self { step, list }
    }

    /// Whether the step is the next one of its action. If not, the store must skip it.
    #[must_use]
    pub fn follows(&self, record: &Record) -> bool {
        !record.is_finished && record.steps == self.step.steps_before
    }

    /// Adds the step to its audit log entry, after it has affected `hits` rows.
    pub fn add_to(&self, record: &mut Record, hits: u64, has_more: bool) {
        record.body.clone_from(&self.step.body);
        record.steps = record.steps.saturating_add(1);
        record.count = record.count.saturating_add(hits);
        record.is_finished = self.step.is_last && !has_more;
    }
}

impl<'a> Edit<'a> {
    fn of(change: &'a Change) -> Self {
        match change {
            Change::Requeue(letters) => Self::Requeue(letters),
            Change::Discard(letters) => Self::Discard(letters),
            Change::RunNow(delivery) => Self::RunNow(delivery),
            Change::GiveUp(delivery, error) => Self::GiveUp(delivery, error),
            Change::Deliver(id) => Self::Deliver(id.handler(), std::slice::from_ref(id.event_id())),
            Change::Pause(pause) => Self::Pause(pause),
            Change::Resume(target) => {
                Self::Resume(target, target.key.is_none().then_some(&target.handler))
            }
            Change::HandOver { from, to, limit } => Self::HandOver(from, to, *limit),
            Change::EndSession(owner) => Self::EndSession(owner),
            Change::Purge(request) => Self::Purge(request),
        }
    }
}
