//! Randomized tests of [`Scanner`] against a model of the tables. They check that no claimable delivery is starved,
//! whether it commits late, is released, is hidden behind blocked deliveries, or arrives with newly acquired lanes.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use relaybus::clock::Timestamp;

use super::plan::{
    Capacity, ClaimOptions, ContinuedKey, Cursor, HandlerResult, HandlerScan, KeyedResult, Pass,
    ScanPlan, ScanRange, ScanResult,
};
use super::scanner::Scanner;

const HANDLERS: usize = 5;
const SLOTS: usize = 6;
const LIMIT: usize = 8;
const TURNS: usize = 400;
const SEEDS: u64 = 30;
/// The simulated duration of a dispatch cycle while more deliveries are due, in milliseconds.
const TURN: i64 = 50;

/// The most cycles that a claimable delivery may wait: one second until a sweep begins, plus the rest of a running
/// sweep and all of the next one. Sweeps count double, because their cycles alternate with normal ones.
fn max_turns(max_due: usize) -> usize {
    let second = usize::try_from(1_000 / TURN).unwrap();
    let sweep = HANDLERS + max_due.div_ceil(LIMIT);
    second + 2 * 2 * sweep
}

#[derive(Clone, Copy)]
struct Row {
    handler: usize,
    key: Option<i64>,
    lane: u8,
    due: i64,
    /// The number of cycles for which the delivery has been claimable.
    waited: usize,
}

/// A model of the deliveries table and one worker. A row's id also serves as its sequence number.
struct World {
    rng: fastrand::Rng,
    search: Scanner,
    rows: BTreeMap<i64, Row>,
    /// The ids of the pending deliveries of each handler and key.
    runs: HashMap<(usize, i64), BTreeSet<i64>>,
    held: HashSet<i64>,
    last_id: i64,
    now: i64,
    /// The worker owns the lanes with numbers below this one.
    lanes: u8,
    max_due: usize,
    /// An injected fault that makes sweeps find nothing, to prove that the test can fail.
    is_sweep_blind: bool,
}

impl World {
    fn new(seed: u64) -> Self {
        Self {
            rng: fastrand::Rng::with_seed(seed),
            search: Scanner::new(HANDLERS),
            rows: BTreeMap::new(),
            runs: HashMap::new(),
            held: HashSet::new(),
            last_id: 0,
            now: 100_000,
            lanes: 128,
            max_due: 0,
            is_sweep_blind: false,
        }
    }

    fn at(millis: i64) -> Timestamp {
        Timestamp::from_micros(millis * 1_000)
    }

    fn cursor(&self, id: i64) -> Cursor {
        Cursor::new(Self::at(self.rows[&id].due), id)
    }

    fn publish(&mut self, handler: usize, key: Option<i64>, due: i64) {
        self.last_id += 1;
        let lane = key.map_or_else(
            || self.rng.u8(..),
            |key| u8::try_from(key * 37 % 256).unwrap(),
        );
        let row = Row {
            handler,
            key,
            lane,
            due,
            waited: 0,
        };
        self.rows.insert(self.last_id, row);
        if let Some(key) = key {
            let run = self.runs.entry((handler, key)).or_default();
            run.insert(self.last_id);
        }
    }

    /// Simulates what publishers and other workers do between two cycles: new events and changes of lane ownership.
    fn happen(&mut self, seed: u64) {
        let burst = if self.rng.u8(0..40) == 0 { 60 } else { 3 };
        for _ in 0..self.rng.usize(0..burst) {
            let handler = self.rng.usize(0..HANDLERS);
            let key = self.rng.bool().then(|| self.rng.i64(0..9));
            // Some events commit long after their timestamp, and some have a delay.
            let due = match self.rng.u8(0..10) {
                0 => self.now - self.rng.i64(0..90_000),
                1 => self.now + self.rng.i64(0..3_000),
                _ => self.now,
            };
            self.publish(handler, key, due);
        }
        let is_free = self.runs.get(&(0, 99)).is_none_or(BTreeSet::is_empty);
        if seed.is_multiple_of(10) && is_free && self.rng.u8(0..30) == 0 {
            // Block a key with a head that is not due yet, and give it more followers than the largest scan reads.
            self.publish(0, Some(99), self.now + 4_000);
            (0..1_100).for_each(|_| self.publish(0, Some(99), self.now - 10));
        }
        if self.rng.u8(0..50) == 0 {
            let before = std::mem::replace(&mut self.lanes, self.rng.u8(20..=255));
            if self.lanes > before {
                (0..HANDLERS).for_each(|handler| self.search.restart_scans(handler));
            }
        }
    }

    /// Ends a random subset of the in-flight deliveries: most complete, some are retried later, and some are released.
    fn settle(&mut self) {
        let held: Vec<i64> = self.held.iter().copied().collect();
        for id in held {
            let row = self.rows[&id];
            let (handler, key) = (row.handler, row.key);
            match self.rng.u8(0..20) {
                0..4 => continue,
                4 => self.rows.get_mut(&id).unwrap().due = self.now + 500,
                5 if key.is_none() => self.search.released(handler, Self::at(row.due), id),
                _ => {
                    self.rows.remove(&id);
                    if let Some(run) = key.and_then(|key| self.runs.get_mut(&(handler, key))) {
                        run.remove(&id);
                    }
                }
            }
            self.held.remove(&id);
            if let Some(key) = key {
                self.search.key_freed(handler, key, row.lane);
            }
        }
    }

    /// Returns the head of a key, if it is due and no delivery of that key is in flight.
    fn head(&self, handler: usize, key: i64) -> Option<i64> {
        let first = *self.runs.get(&(handler, key))?.first()?;
        let is_of_it =
            |id: &i64| (self.rows[id].handler, self.rows[id].key) == (handler, Some(key));
        let is_busy = self.held.iter().any(is_of_it);
        (!is_busy && self.rows[&first].due <= self.now).then_some(first)
    }

    /// Models one scan: returns the ids of the due deliveries after the cursor of `range`, in due order.
    fn rows_in(&self, scan: &HandlerScan, range: Option<ScanRange>, keyed: bool) -> Vec<i64> {
        let Some(range) = range.filter(|range| range.rows > 0) else {
            return Vec::new();
        };
        let is_it = |(id, row): &(&i64, &Row)| {
            let is_own = !keyed && (self.held.contains(id) || row.lane >= self.lanes);
            row.handler == scan.handler
                && row.key.is_some() == keyed
                && row.due <= self.now
                && !is_own
                && self.cursor(**id) > range.from
        };
        let mut ids: Vec<i64> = self.rows.iter().filter(is_it).map(|(id, _)| *id).collect();
        ids.sort_by_key(|&id| self.cursor(id));
        ids.truncate(range.rows);
        ids
    }

    /// Models the claim statement: runs the scan plan, and marks the claimed deliveries as in flight.
    fn claim(&mut self, plan: &ScanPlan) -> ScanResult {
        let mut result = ScanResult::default();
        let mut candidates = Vec::new();
        for (index, scan) in plan.handlers.iter().enumerate() {
            let mut found = HandlerResult::default();
            let mut unkeyed = self.rows_in(scan, scan.unkeyed, false);
            unkeyed.truncate(LIMIT.saturating_sub(result.unkeyed));
            result.unkeyed += unkeyed.len();
            let keyed = self.rows_in(scan, scan.keyed, true);
            let owned = |id: &&i64| self.rows[*id].lane < self.lanes;
            let mut keys: Vec<i64> = Vec::new();
            let is_own = |key: &&ContinuedKey| key.handler == scan.handler;
            keys.extend(plan.continued.iter().filter(is_own).map(|key| key.key));
            let owned_ids = keyed.iter().filter(owned);
            keys.extend(owned_ids.filter_map(|id| self.rows[id].key));
            let mut seen = HashSet::new();
            keys.retain(|&key| seen.insert(key));
            let heads = keys.iter().filter_map(|&key| self.head(scan.handler, key));
            let heads: Vec<i64> = heads.collect();
            found.scan = keyed.last().map(|&last| KeyedResult {
                rows: keyed.len(),
                owned: keyed.iter().filter(owned).count(),
                last: self.cursor(last),
                heads: heads.len(),
                blocked_keys: 0,
            });
            keys = heads;
            let mut both: Vec<(usize, i64)> = unkeyed.into_iter().enumerate().collect();
            both.extend(keys.into_iter().enumerate());
            both.sort_unstable();
            both.truncate(scan.slots);
            candidates.extend(both.into_iter().map(|(rank, id)| (rank, index, id)));
            result.found.push(found);
        }
        candidates.sort_unstable();
        for (_, index, id) in candidates.into_iter().take(LIMIT) {
            let (cursor, row) = (self.cursor(id), self.rows[&id]);
            let found = &mut result.found[index];
            match row.key {
                None => {
                    found.unkeyed += 1;
                    found.last = found.last.max(Some(cursor));
                }
                Some(key) => {
                    found.keys += 1;
                    let is_same = |one: &ContinuedKey| (one.handler, one.key) == (row.handler, key);
                    found.has_new_key |= !plan.continued.iter().any(is_same);
                }
            }
            self.held.insert(id);
        }
        // A light claim has the same outcome, but does not report its keyed scans.
        let scanned: usize = result.scans().map(|scan| scan.rows).sum();
        let took_all =
            |found: &HandlerResult| found.scan.is_none_or(|scan| scan.heads == found.keys);
        result.is_light = plan.may_be_light
            && scanned < plan.light_keyed_limit()
            && result.found.iter().all(took_all);
        if result.is_light {
            result.found.iter_mut().for_each(|found| found.scan = None);
        }
        result
    }

    /// Returns the ordering keys that the claim takes directly, without finding them in its scan: the claimable keys
    /// from each handler's key lookup, and the keys whose run has ended.
    fn keys(&mut self, plan: &mut ScanPlan) -> Vec<ContinuedKey> {
        let mut all = Vec::new();
        for scan in &mut plan.handlers {
            let Some(lookup) = scan.keys else { continue };
            let keys = self.rows.values().filter(|row| row.handler == scan.handler);
            let mut keys: Vec<i64> = keys.filter_map(|row| row.key).collect();
            keys.retain(|&key| key > lookup.after);
            keys.sort_unstable();
            keys.dedup();
            keys.truncate(lookup.keys);
            let due = keys.iter().filter_map(|&key| self.head(scan.handler, key));
            let due: Vec<i64> = due.filter(|id| self.rows[id].lane < self.lanes).collect();
            scan.record_lookup(keys.len(), keys.last().copied(), due.len());
            all.extend(due.into_iter().map(|id| ContinuedKey {
                handler: scan.handler,
                key: self.rows[&id].key.unwrap(),
                after: -1,
            }));
        }
        let (room, lanes) = (LIMIT.saturating_sub(all.len()), self.lanes);
        all.extend(self.search.freed_keys(plan, room, |_, lane| lane < lanes));
        all
    }

    /// Runs one dispatch cycle of the worker. Returns whether more deliveries may be due.
    fn turn(&mut self, sweep: bool) -> bool {
        let mut held = [0; HANDLERS];
        self.held
            .iter()
            .for_each(|id| held[self.rows[id].handler] += 1);
        let free = held.iter().enumerate().map(|(handler, held)| Capacity {
            handler,
            slots: SLOTS - held,
            lanes: self.lanes.into(),
        });
        let claim = ClaimOptions {
            is_partial: false,
            limit: LIMIT,
            now: Self::at(self.now),
            sweep,
        };
        let mut plan = self.search.plan(free.collect(), claim);
        plan.continued = self.keys(&mut plan);
        plan.skip_needless_scans();
        let result = if self.is_sweep_blind && plan.pass == Pass::Sweep {
            ScanResult {
                found: vec![HandlerResult::default(); plan.handlers.len()],
                ..ScanResult::default()
            }
        } else {
            self.claim(&plan)
        };
        let more = self.search.record(&plan, &result);
        for key in plan.exhausted(&result) {
            self.search.key_claimed(key.0, key.1);
        }
        for id in &self.held {
            if let Some(key) = self.rows[id].key {
                self.search.key_claimed(self.rows[id].handler, key);
            }
        }
        more
    }

    /// Updates how long each claimable delivery has waited. Returns the id of one that has waited too long, if any.
    fn find_starved(&mut self) -> Option<i64> {
        let due = self.rows.values().filter(|row| row.due <= self.now);
        self.max_due = self.max_due.max(due.count());
        let limit = max_turns(self.max_due);
        let head_of = |&(handler, key): &(usize, i64)| self.head(handler, key);
        let heads: HashSet<i64> = self.runs.keys().filter_map(head_of).collect();
        let mut starved = None;
        for (&id, row) in &mut self.rows {
            let is_next = row.key.is_none() || heads.contains(&id);
            let is_free = row.due <= self.now && row.lane < self.lanes && !self.held.contains(&id);
            let waits = is_next && is_free;
            row.waited = if waits { row.waited + 1 } else { 0 };
            if row.waited > limit {
                starved = Some(id);
            }
        }
        starved
    }

    /// Runs a whole random scenario. Returns the id of a delivery that was starved, if any.
    fn run(mut self, seed: u64) -> Option<i64> {
        let mut more = false;
        (0..TURNS).find_map(|_| {
            self.happen(seed);
            // When nothing more is due, the worker waits for its next poll.
            self.now += if more { TURN } else { 1_000 };
            self.settle();
            more = self.turn(!more);
            self.find_starved()
        })
    }
}

#[test]
fn nothing_that_can_be_claimed_is_starved() {
    for seed in 0..SEEDS {
        let starved = World::new(seed).run(seed);
        assert_eq!(starved, None, "seed {seed}: waits too long");
    }
}

#[test]
fn the_checker_detects_starvation_when_sweeps_are_broken() {
    let blind = |seed| World {
        is_sweep_blind: true,
        ..World::new(seed)
    };
    assert!((0..SEEDS).any(|seed| blind(seed).run(seed).is_some()));
}
