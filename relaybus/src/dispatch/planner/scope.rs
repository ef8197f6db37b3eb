//! Tracks the handlers that a claim can leave out, because they have no due deliveries.
//!
//! **Invariant:** a handler is *dry* only if a claim for it has left nothing, and since then there was no sweep, no wake-up
//! for it and no end of one of its runs. No handler is dry unless the store wakes by name.
//!
//! - *A wake-up arrives during a claim.* The dispatcher takes it after the response, so it reopens the handler.
//! - *A wake-up arrives, or a key becomes free, between the claims of a series*, each of which says that more may be due. The store may be
//!   visiting the handlers in turn, and may have passed this one. So the handler gets another claim after the series.
//! - *A retry or a delayed event becomes due, or a wake-up is lost.* The next sweep reopens all handlers.

use std::collections::HashSet;

use crate::handler_id::HandlerId;
use crate::store::{HandlerSlots, Turn};

#[derive(Debug, Default)]
pub(super) struct Scope {
    dry: HashSet<HandlerId>,
    /// Whether a series of claims for several handlers is in progress.
    is_in_series: bool,
    /// The handlers that were woken during that series. `None` stands for all.
    woken: HashSet<Option<HandlerId>>,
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

    /// Records the response to an ordinary claim for `handlers`. Returns whether a wake-up needs another claim.
    pub(super) fn claimed(&mut self, handlers: &[HandlerSlots], turn: &Turn) -> bool {
        if !turn.wakes_by_name {
            *self = Self::default();
            return false;
        }
        let has_more = turn.more || turn.full;
        self.is_in_series = has_more && (self.is_in_series || handlers.len() > 1);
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
    fn handlers_are_dry_only_while_the_store_wakes_by_name() {
        let mut scope = Scope::default();
        assert_eq!(claim(&mut scope, false, true), (false, [true, true]));
        scope.wake(Some(&A));
        assert_eq!([A, B].map(|id| scope.is_dry(&id)), [false, true]);
        assert_eq!(claim(&mut scope, false, false), (false, [false, false]));
    }

    #[test]
    fn a_wake_up_during_a_series_gets_one_claim_after_it() {
        for (woken, dry) in [(Some(&A), [false, true]), (None, [false, false])] {
            let mut scope = Scope::default();
            assert_eq!(claim(&mut scope, true, true), (false, [false, false]));
            scope.wake(woken);
            assert_eq!(claim(&mut scope, false, true), (true, dry));
            assert_eq!(claim(&mut scope, false, true), (false, [true, true]));
        }
    }
}
