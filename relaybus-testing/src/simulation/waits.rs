//! Recognizes deliveries that postpone themselves until the scenario advances its clock.
//!
//! Such a delivery looks like one that polls a fake and will finish, so only reaching the limit of `drain` tells them
//! apart. The first run pays for that, and the later runs inherit what it has learned.

use std::collections::{BTreeSet, HashMap};

use relaybus::registry::HandlerId;
use relaybus::store::DeliveryId;

#[derive(Clone, Debug, Default)]
pub(super) struct Waits {
    /// The handlers that wait for the clock, each with the number of the `drain` in which it does.
    learned: BTreeSet<(usize, HandlerId)>,
    drains: usize,
    /// The deliveries whose last call asked to wait, and whether anything that they may wait for has happened since.
    postponed: HashMap<DeliveryId, bool>,
    /// How often each delivery has asked to wait in this `drain`.
    polls: HashMap<DeliveryId, usize>,
    /// The most postponements after which a delivery has stopped waiting within one `drain`.
    longest_poll: usize,
    pub(super) has_reached_limit: bool,
}

impl Waits {
    pub(super) fn for_next_run(&self) -> Self {
        Self {
            learned: self.learned.clone(),
            longest_poll: self.longest_poll,
            ..Self::default()
        }
    }

    pub(super) fn begin_drain(&mut self) {
        self.drains += 1;
        self.polls.clear();
        self.record_attempt(&[]);
    }

    pub(super) fn record_postponement(&mut self, ids: &[DeliveryId]) {
        for id in ids {
            self.postponed.insert(id.clone(), false);
            *self.polls.entry(id.clone()).or_default() += 1;
        }
    }

    /// Records a call that did not ask to wait, after which every postponed delivery gets another call.
    pub(super) fn record_attempt(&mut self, ids: &[DeliveryId]) {
        let polls = ids.iter().filter_map(|id| self.polls.remove(id));
        self.longest_poll = polls.fold(self.longest_poll, usize::max);
        self.postponed.retain(|id, has_news| {
            *has_news = true;
            !ids.contains(id)
        });
    }

    /// Concludes that the handlers that still postpone wait for the clock. Returns whether that is new.
    pub(super) fn learn_at_limit(&mut self) -> bool {
        self.has_reached_limit = true;
        let known = self.learned.len();
        let handlers = self.postponed.keys().map(|id| id.handler().clone());
        self.learned
            .extend(handlers.map(|handler| (self.drains, handler)));
        self.learned.len() > known
    }

    pub(super) fn waits_for_clock(&self, id: &DeliveryId) -> bool {
        self.postponed.get(id) == Some(&false)
            && self.polls.get(id) > Some(&self.longest_poll)
            && self.learned.contains(&(self.drains, id.handler().clone()))
    }

    /// A handler that a `drain` has left waiting, and that is still postponed.
    pub(super) fn unfinished(&self) -> Option<&HandlerId> {
        let mut handlers = self.learned.iter().map(|(_, handler)| handler);
        handlers.find(|handler| self.postponed.keys().any(|id| id.handler() == *handler))
    }
}
