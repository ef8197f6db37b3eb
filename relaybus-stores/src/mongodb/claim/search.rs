//! Where the next claim looks for the deliveries of one handler. All of it is hints: a sweep
//! starts from the beginning, and what a key may run is decided by reading the key.
//!
//! The server keeps removed entries of an index for five minutes and steps over each. So a claim
//! goes on where the last one ended.
//!
//! Keys are learned from a *window* of the deliveries that are due longest. Followers of a key that
//! is busy, blocked or another worker's may fill it. Then a *walk* goes over the first delivery of
//! every key, a page at a time, at one entry of the index a key.

use std::collections::{HashMap, HashSet, VecDeque};

use relaybus::event::OrderingKey;

/// Keys that wait for their turn before even a sweep learns no more.
const MOST_KEYS: usize = 10_000;

#[derive(Debug)]
pub(crate) struct Search {
    /// The due times from which deliveries without and with a key are read.
    pub(super) unkeyed_from: i64,
    pub(super) keyed_from: i64,
    /// The last key of a walk that is under way.
    pub(super) walk: Option<String>,
    queue: VecDeque<Candidate>,
    queued: HashSet<OrderingKey>,
    /// Keys whose first delivery is not due, and until when.
    blocked: HashMap<OrderingKey, i64>,
    is_sweeping: bool,
}

/// A key that may have something to run.
#[derive(Debug)]
pub(super) struct Candidate {
    pub(super) key: OrderingKey,
    pub(super) due: i64,
    /// It may have more than a run, so it is read by a query of its own.
    pub(super) is_long: bool,
    /// It has just had a run.
    pub(super) goes_on: bool,
}

impl Default for Search {
    fn default() -> Self {
        Self {
            unkeyed_from: i64::MIN,
            keyed_from: i64::MIN,
            walk: None,
            queue: VecDeque::new(),
            queued: HashSet::new(),
            blocked: HashMap::new(),
            is_sweeping: false,
        }
    }
}

impl Search {
    pub(crate) fn go_back_to(&mut self, due: i64) {
        self.unkeyed_from = self.unkeyed_from.min(due);
        self.keyed_from = self.keyed_from.min(due);
    }

    /// A run has ended, and its key may have more.
    pub(crate) fn go_on_with(&mut self, key: OrderingKey, due: i64) {
        self.offer(
            Candidate {
                key,
                due,
                is_long: true,
                goes_on: true,
            },
            i64::MAX,
        );
    }

    pub(super) fn sweep(&mut self) {
        self.unkeyed_from = i64::MIN;
        // A walk is a sweep of the keys, and leaves the window to what is new.
        if self.walk.is_none() {
            self.keyed_from = i64::MIN;
        }
        self.blocked.clear();
        self.is_sweeping = self.queue.len() < MOST_KEYS;
    }

    /// Whether a claim of `limit` runs looks for more keys. Those that go on do not count, or a
    /// few hot keys would keep all others out.
    pub(super) fn needs_keys(&mut self, limit: usize) -> bool {
        let new = self.queue.iter().filter(|candidate| !candidate.goes_on);
        std::mem::take(&mut self.is_sweeping) || new.take(limit).count() < limit
    }

    pub(super) fn offer(&mut self, candidate: Candidate, now: i64) {
        let is_blocked = self
            .blocked
            .get(&candidate.key)
            .is_some_and(|&until| until > now);
        if !is_blocked && self.queued.insert(candidate.key.clone()) {
            self.queue.push_back(candidate);
        }
    }

    pub(super) fn next_due(&self) -> Option<i64> {
        self.queue.front().map(|candidate| candidate.due)
    }

    pub(super) fn take(&mut self) -> Option<Candidate> {
        let candidate = self.queue.pop_front()?;
        self.queued.remove(&candidate.key);
        Some(candidate)
    }

    /// It was taken, and the claim had no room for it.
    pub(super) fn put_back(&mut self, key: OrderingKey, due: i64) {
        if self.queued.insert(key.clone()) {
            self.queue.push_front(Candidate {
                key,
                due,
                is_long: true,
                goes_on: false,
            });
        }
    }

    pub(super) fn block(&mut self, key: OrderingKey, until: i64) {
        self.blocked.insert(key, until);
    }

    pub(super) fn has_more(&self) -> bool {
        !self.queue.is_empty() || self.walk.is_some()
    }
}
