//! The scan state of one handler: where the next claim resumes, and which keys it should try. All of it is only a hint.
//! A sweep scans from the beginning, and a claim reads a key's deliveries before it decides which of them may run.
//!
//! The server keeps deleted index entries for five minutes, and a scan has to skip each of them. A claim therefore
//! resumes where the previous one stopped.
//!
//! Keys are normally discovered from the *window*: a limited number of the oldest due deliveries. The window can fill
//! up with followers of a key that is running, blocked or owned by another worker. The session then starts a *walk*: a
//! scan of the head of every key, one page at a time.
//!
//! After a walk that finds many blocked keys, sweeps *skip* the keyed deliveries that were due before it. Each sweep
//! saves up a fixed budget, until that covers another walk.
//!
//! **Invariant:** a skipped delivery is claimable only if one of these has made a scan find its key.
//!
//! | A skipped delivery becomes claimable, because | Rule |
//! | --- | --- |
//! | Its key's head becomes due, or is requeued | The head's due time is recent, so the head is not skipped. |
//! | Its key's run ends | `continue_key` |
//! | It commits late, or an admin action in any process frees it | The change stream reports that, and `rewind_to` lowers `skipped_to`. |
//! | The same, but the stream is closed or slow, or the caller cannot wait for it | Such a sweep skips nothing. |
//! | A stalled worker finishes a reserved head, which no stream reports | Every sweep tries the keys with such heads. |
//! | The session gains buckets, a pause ends, or a cycle fails | The session replaces this state. |

use std::collections::{HashMap, HashSet, VecDeque};

use relaybus::event::OrderingKey;

/// Limits the growth of the in-memory queue of candidate keys. A sweep normally scans for more keys even if the queue
/// has enough for the next claim. Once the queue holds this many new keys, a sweep scans only if a claim needs more.
/// A higher limit lets the walk finish early, and the following sweeps then read the queued keys again.
const MAX_KEYS: usize = 1_000;
/// Replaces [`MAX_KEYS`] once a walk finds only keys that arrived after it began. Ascending keys would otherwise keep it
/// from ending, and only its end lets a sweep find overlooked deliveries.
const MAX_KEYS_OF_ARRIVALS: usize = 10_000;
/// Sweeps skip deliveries after a walk that has found this many blocked keys.
const MANY_BLOCKED: usize = 32;
/// The budget of a sweep for rereading blocked keys, which finds those that were edited by hand.
const REREAD_KEYS_PER_SWEEP: usize = 64;
const MIN_SKIPPING_SWEEPS: usize = 60;

#[derive(Debug)]
pub(crate) struct Scanner {
    /// The due time at which the next scan starts: `unkeyed_low_water_mark` for deliveries without a key,
    /// `keyed_low_water_mark` for the others.
    pub(crate) unkeyed_low_water_mark: i64,
    pub(crate) keyed_low_water_mark: i64,
    /// The ordering key after which the paged scan over the heads of all keys resumes, or `None` if none is in
    /// progress. That scan starts when there are too many due deliveries to find all their keys with one query by due
    /// time.
    pub(crate) head_cursor: Option<String>,
    /// Whether a scan of the current backlog has found at least two deliveries per key, so that walks skip from key to
    /// key.
    pub(crate) has_followers: bool,
    /// When the current walk began.
    pub(crate) walk_began: i64,
    /// Whether all heads on the walk's last page became due after `walk_began`.
    pub(crate) walks_arrivals: bool,
    /// Whether the last claim had enough queued keys, and so did not scan for new ones.
    pub(crate) skipped_keys: bool,
    /// Every keyed delivery that is due before this time has been offered, or will be by the current walk.
    pub(crate) skipped_to: i64,
    /// How many heads of the last walk were not due.
    pub(crate) blocked_heads: usize,
    /// How many more sweeps start at `skipped_to`.
    skipping_sweeps: usize,
    has_paused_walk: bool,
    /// The blocked keys whose head is reserved for a stalled worker.
    reserved: HashSet<OrderingKey>,
    queue: VecDeque<Candidate>,
    queued: HashSet<OrderingKey>,
    /// The keys whose head is not due yet, each with the head's due time.
    blocked: HashMap<OrderingKey, i64>,
    is_sweeping: bool,
}

/// An ordering key that may have a due head. A claim reads the key's deliveries to find out.
#[derive(Debug)]
pub(crate) struct Candidate {
    pub(crate) key: OrderingKey,
    pub(crate) due: i64,
    /// Whether the key may have more deliveries than fit in one run. Such a key is read by its own query.
    pub(crate) is_long: bool,
    /// Whether the key was queued because its previous run has just ended, and not because a scan found it.
    pub(crate) is_continued: bool,
}

impl Default for Scanner {
    fn default() -> Self {
        Self {
            unkeyed_low_water_mark: i64::MIN,
            keyed_low_water_mark: i64::MIN,
            head_cursor: None,
            has_followers: false,
            walk_began: 0,
            walks_arrivals: false,
            skipped_keys: false,
            skipped_to: i64::MIN,
            blocked_heads: 0,
            skipping_sweeps: 0,
            has_paused_walk: false,
            reserved: HashSet::new(),
            queue: VecDeque::new(),
            queued: HashSet::new(),
            blocked: HashMap::new(),
            is_sweeping: false,
        }
    }
}

impl Scanner {
    pub(crate) fn rewind_to(&mut self, due: i64) {
        self.unkeyed_low_water_mark = self.unkeyed_low_water_mark.min(due);
        self.skipped_to = self.skipped_to.min(due);
        // During a walk, the window would offer every blocked key ahead of new ones. The next walk is cheaper.
        if due > i64::MIN || self.head_cursor.is_none() || self.blocked_heads < MANY_BLOCKED {
            self.keyed_low_water_mark = self.keyed_low_water_mark.min(due);
        }
    }

    pub(crate) fn is_skipping(&self) -> bool {
        self.skipping_sweeps > 0
    }

    /// Queues a key again after its run has ended, because it may have more deliveries.
    pub(crate) fn continue_key(&mut self, key: OrderingKey, due: i64) {
        let candidate = Candidate {
            key,
            due,
            is_long: true,
            is_continued: true,
        };
        self.offer(candidate, i64::MAX);
    }

    pub(crate) fn sweep(&mut self, may_skip: bool) {
        self.unkeyed_low_water_mark = i64::MIN;
        // Scan the deliveries with a key from the beginning too, to find any that were overlooked. Skip that during a
        // walk over the heads of all keys (`head_cursor` is set). The walk itself finds overlooked deliveries of the
        // keys that it has yet to visit. The first sweep after the walk finds those of the other keys.
        if self.head_cursor.is_none() {
            self.skipping_sweeps = match std::mem::take(&mut self.blocked_heads) {
                _ if !may_skip => 0,
                ..MANY_BLOCKED => self.skipping_sweeps.saturating_sub(1),
                blocked => MIN_SKIPPING_SWEEPS.max(blocked / REREAD_KEYS_PER_SWEEP),
            };
            if !self.is_skipping() {
                self.skipped_to = i64::MIN;
            }
            self.keyed_low_water_mark = self.keyed_low_water_mark.min(self.skipped_to);
        }
        self.blocked.clear();
        for key in std::mem::take(&mut self.reserved) {
            self.continue_key(key, i64::MIN);
        }
        self.is_sweeping = self.has_fewer_new_keys(match self.walks_arrivals {
            true => MAX_KEYS_OF_ARRIVALS,
            false => MAX_KEYS,
        });
    }

    /// Whether a claim of up to `limit` runs should scan for more ordering keys with due deliveries: at a sweep, or if
    /// fewer than `limit` keys are queued. Keys that were queued again after a run do not count. Otherwise a few hot
    /// keys would keep the queue filled, and only sweeps would discover other keys.
    pub(crate) fn needs_keys(&mut self, limit: usize) -> bool {
        std::mem::take(&mut self.is_sweeping) || self.has_fewer_new_keys(limit)
    }

    /// Whether this cycle reads no page of a walk over blocked keys, so that the queued keys start first. The next one does.
    pub(crate) fn pauses_walk(&mut self) -> bool {
        self.has_paused_walk =
            !self.has_paused_walk && self.blocked_heads >= MANY_BLOCKED && !self.queue.is_empty();
        self.has_paused_walk
    }

    fn has_fewer_new_keys(&self, limit: usize) -> bool {
        let new = self
            .queue
            .iter()
            .filter(|candidate| !candidate.is_continued);
        new.take(limit).count() < limit
    }

    pub(crate) fn offer(&mut self, candidate: Candidate, now: i64) {
        let blocked_until = self.blocked.get(&candidate.key);
        let is_blocked = blocked_until.is_some_and(|&until| until > now);
        if !is_blocked && self.queued.insert(candidate.key.clone()) {
            self.queue.push_back(candidate);
        }
    }

    pub(crate) fn next_due(&self) -> Option<i64> {
        self.queue.front().map(|candidate| candidate.due)
    }

    pub(crate) fn take(&mut self) -> Option<Candidate> {
        let candidate = self.queue.pop_front()?;
        self.queued.remove(&candidate.key);
        Some(candidate)
    }

    /// Returns a key to the front of the queue, because the claim that took it had no capacity left for it.
    pub(crate) fn put_back(&mut self, key: OrderingKey, due: i64) {
        if self.queued.insert(key.clone()) {
            self.queue.push_front(Candidate {
                key,
                due,
                is_long: true,
                is_continued: false,
            });
        }
    }

    pub(crate) fn block(&mut self, key: OrderingKey, until: i64, is_reserved: bool) {
        if is_reserved {
            self.reserved.insert(key.clone());
        }
        self.blocked.insert(key, until);
    }

    pub(crate) fn has_more(&self) -> bool {
        !self.queue.is_empty() || self.head_cursor.is_some() || self.skipped_keys
    }
}
