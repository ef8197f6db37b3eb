//! Tracks the handlers that a claim can leave out, because they have no due deliveries.
//!
//! **Invariant:** a handler is *dry* only if a claim for it has left nothing, and since then there was no sweep, no wake-up
//! for it and no end of one of its runs. No handler is dry unless the store wakes by name.
//!
//! - *A wake-up arrives during a claim.* The dispatcher takes it after the response, so it reopens the handler.
//! - *A wake-up arrives, or a key becomes free, between the claims of a series*, each of which says that more may be due. The store may be
//!   visiting handlers or deliveries in turn, and may have passed this one. So the handler gets another claim after the series.
//! - *A retry or a postponement of this dispatcher becomes due.* The first claim after that time includes its handler.
//! - *A delayed event becomes due, or a wake-up is lost.* The next sweep reopens all handlers.

use std::collections::{BTreeSet, HashSet};

use crate::clock::Timestamp;
use crate::event::HandlerId;
use crate::store::{HandlerSlots, Turn};

/// The smallest step to which due times are rounded up, in microseconds. It also covers the error of the store's time.
const MIN_STEP: u64 = 4_096;

#[derive(Debug, Default)]
pub(super) struct Scope {
    dry: HashSet<HandlerId>,
    /// Whether a series of claims is in progress.
    is_in_series: bool,
    /// The handlers that were woken during that series. `None` stands for all.
    woken: HashSet<Option<HandlerId>>,
    /// When the retries that this dispatcher has scheduled become due, in microseconds.
    retries: BTreeSet<(i64, HandlerId)>,
}

impl Scope {
    pub(super) fn is_dry(&self, handler: &HandlerId) -> bool {
        self.dry.contains(handler)
    }

    /// Includes a handler in the next claims, or all handlers for `None`.
    pub(super) fn reopen(&mut self, handler: Option<&HandlerId>) {
        match handler {
            Some(handler) => drop(self.dry.remove(handler)),
            None => self.dry.clear(),
        }
    }

    pub(super) fn wake(&mut self, handler: Option<&HandlerId>) {
        self.reopen(handler);
        if self.is_in_series {
            self.woken.insert(handler.cloned());
        }
    }

    /// Remembers a retry. Its time is rounded up by at most an eighth of the wait, so that many retries share an entry.
    pub(super) fn expect(&mut self, handler: &HandlerId, due_at: Timestamp, now: Timestamp) {
        let wait: u64 = u64::try_from(due_at.since(now).as_micros()).unwrap_or(u64::MAX);
        let step: i64 = (wait / 16).max(MIN_STEP).next_power_of_two().cast_signed();
        let at: i64 = due_at
            .as_micros()
            .saturating_add(step + MIN_STEP.cast_signed())
            / step
            * step;
        self.retries.insert((at, handler.clone()));
    }

    /// Includes the handlers whose retries have become due in the next claims.
    pub(super) fn wake_for_retries(&mut self, now: Timestamp) {
        while self
            .retries
            .first()
            .is_some_and(|(at, _)| *at <= now.as_micros())
            && let Some((_, handler)) = self.retries.pop_first()
        {
            self.wake(Some(&handler));
        }
    }

    /// Records the response to an ordinary claim for `handlers`. Returns whether a wake-up needs another claim.
    pub(super) fn claimed(&mut self, handlers: &[HandlerSlots], turn: &Turn) -> bool {
        if !turn.wakes_by_name {
            *self = Self::default();
            return false;
        }
        let has_more = turn.more || turn.full;
        self.is_in_series = has_more;
        if has_more {
            return false;
        }
        self.dry
            .extend(handlers.iter().map(|slots| slots.handler.clone()));
        let woken = std::mem::take(&mut self.woken);
        woken.iter().for_each(|one| self.reopen(one.as_ref()));
        !woken.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: HandlerId = HandlerId::from_static("a");
    const B: HandlerId = HandlerId::from_static("b");

    fn claim(scope: &mut Scope, more: bool, wakes_by_name: bool) -> (bool, [bool; 2]) {
        let turn = Turn {
            more,
            wakes_by_name,
            ..Turn::default()
        };
        let again = scope.claimed(&[A, B].map(|id| HandlerSlots::new(id, 1)), &turn);
        (again, [A, B].map(|id| scope.is_dry(&id)))
    }

    #[test]
    fn handlers_are_marked_as_out_of_work_only_if_wake_ups_name_their_handler() {
        let mut scope = Scope::default();
        assert_eq!(claim(&mut scope, false, true), (false, [true, true]));
        scope.wake(Some(&A));
        assert_eq!([A, B].map(|id| scope.is_dry(&id)), [false, true]);
        assert_eq!(claim(&mut scope, false, false), (false, [false, false]));
    }

    #[test]
    fn many_retries_share_few_entries_and_reopen_their_handler_when_due() {
        let (mut scope, at) = (Scope::default(), |millis: i64| {
            Timestamp::from_micros(millis * 1_000)
        });
        (100..600_000).for_each(|millis| scope.expect(&A, at(millis), at(0)));
        assert!(scope.retries.len() < 200, "{}", scope.retries.len());
        claim(&mut scope, false, true);
        for (millis, dry) in [(100, [true, true]), (120, [false, true])] {
            scope.wake_for_retries(at(millis));
            assert_eq!([A, B].map(|id| scope.is_dry(&id)), dry);
        }
    }

    #[test]
    fn a_wake_up_during_consecutive_claims_for_one_handler_is_repeated_too() {
        let mut scope = Scope::default();
        let repeats = [true, false].map(|more| {
            scope.wake(Some(&A));
            let turn = Turn {
                more,
                wakes_by_name: true,
                ..Turn::default()
            };
            scope.claimed(&[HandlerSlots::new(A, 1)], &turn)
        });
        assert_eq!(repeats, [false, true]);
    }

    #[test]
    fn a_wake_up_during_consecutive_claims_causes_one_more_claim() {
        for (woken, dry) in [(Some(&A), [false, true]), (None, [false, false])] {
            let mut scope = Scope::default();
            assert_eq!(claim(&mut scope, true, true), (false, [false, false]));
            scope.wake(woken);
            assert_eq!(claim(&mut scope, false, true), (true, dry));
            assert_eq!(claim(&mut scope, false, true), (false, [true, true]));
        }
    }
}
