//! Tests the rules in `sharing` by simulating a fleet of workers in virtual time.

use std::collections::VecDeque;
use std::time::Duration;

use super::LaneSet;
use super::sharing::{Decision, LaneOwnership, Load, OwnedLanes, Peer};

/// The simulation's time step. All times in this file are in milliseconds.
const TICK: u64 = 50;
const SWEEP: u64 = 1_000;

struct Event {
    lane: u8,
    published: u64,
    lasts: u64,
}

/// A running handler call: its lane, its start time and its end time.
type Call = (u8, u64, u64);

/// A worker with one slot.
struct Worker<const ALL: usize> {
    owned: OwnedLanes<ALL>,
    reported: Decision,
    call: Option<Call>,
    is_draining: bool,
    sweeps_at: u64,
}

struct Fleet<const ALL: usize> {
    workers: Vec<Worker<ALL>>,
    /// For each lane, the index of the worker that owns it plus one, or 0 if the lane is free.
    owners: Vec<u8>,
    epoch: i64,
    pending: VecDeque<Event>,
    /// How long each started event has waited.
    waits: Vec<u64>,
    poll_interval: u64,
    /// Whether the workers notice that they are full, and so yield.
    yields: bool,
    now: u64,
    random: u64,
}

impl<const ALL: usize> Fleet<ALL> {
    /// Starts the workers one after another, and lets them divide the lanes.
    fn of(workers: usize, seed: u64) -> Self {
        let mut fleet = Self {
            workers: Vec::new(),
            owners: vec![0; ALL],
            epoch: 0,
            pending: VecDeque::new(),
            waits: Vec::new(),
            poll_interval: SWEEP,
            yields: true,
            now: 0,
            random: seed,
        };
        for _ in 0..workers {
            let sweeps_at: u64 = fleet.now + fleet.below(SWEEP);
            fleet.workers.push(Worker {
                owned: OwnedLanes::default(),
                reported: Decision::default(),
                call: None,
                is_draining: false,
                sweeps_at,
            });
            fleet.run(200);
        }
        fleet.run(15_000);
        fleet
    }

    fn below(&mut self, limit: u64) -> u64 {
        self.random = self
            .random
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (self.random >> 33) % limit
    }

    fn publish(&mut self, lasts: u64) {
        let lane: u8 = u8::try_from(self.below(ALL as u64)).unwrap();
        self.pending.push_back(Event {
            lane,
            published: self.now,
            lasts,
        });
    }

    fn lanes_of(&self, index: usize) -> LaneSet {
        LaneSet::owned(&self.owners, i16::try_from(index + 1).unwrap())
    }

    fn run(&mut self, millis: u64) {
        for _ in 0..millis / TICK {
            self.now += TICK;
            for index in 0..self.workers.len() {
                if self.now >= self.workers[index].sweeps_at {
                    self.sweep(index);
                }
                self.work(index);
            }
        }
    }

    fn work(&mut self, index: usize) {
        let (worker, now) = (&mut self.workers[index], self.now);
        while worker.call.is_none_or(|(_, _, ends)| ends <= now) {
            worker.call = None;
            let is_own =
                |event: &Event| !worker.is_draining && worker.owned.active().has(event.lane);
            let Some(index_in_queue) = self.pending.iter().position(is_own) else {
                return;
            };
            let event: Event = self.pending.remove(index_in_queue).unwrap();
            assert_eq!(usize::from(self.owners[usize::from(event.lane)]), index + 1);
            self.waits.push(now - event.published);
            worker.call = Some((event.lane, now, now + event.lasts));
        }
    }

    fn ownership_for(&self, index: usize) -> LaneOwnership {
        let mut counts: Vec<usize> = vec![0; self.workers.len() + 1];
        self.owners
            .iter()
            .for_each(|&owner| counts[usize::from(owner)] += 1);
        let others = self
            .workers
            .iter()
            .enumerate()
            .filter(|(other, _)| *other != index);
        let peers = others.map(|(other, worker)| Peer {
            lanes: counts[other + 1],
            wants: worker.reported.wants,
            is_full: worker.reported.is_full,
        });
        LaneOwnership {
            mine: self.lanes_of(index),
            free: counts[0],
            epoch: self.epoch,
            peers: peers.collect(),
            siblings: 0,
        }
    }

    fn sweep(&mut self, index: usize) {
        let (ownership, now) = (self.ownership_for(index), self.now);
        let worker: &mut Worker<ALL> = &mut self.workers[index];
        let busy: LaneSet = worker.call.iter().map(|call| call.0).collect();
        let full_for = worker
            .call
            .filter(|_| self.yields)
            .map(|(_, began, _)| Duration::from_millis(now - began));
        let load = Load {
            is_draining: worker.is_draining,
            full_for,
            ..Load::default()
        };
        worker.reported = worker.owned.rebalance(&ownership, &load, || busy);
        let released: LaneSet = worker.owned.releasable(|| busy);
        worker.owned.record_released(released);
        let wait = worker
            .reported
            .recheck_in
            .map(|wait| u64::try_from(wait.as_millis()).unwrap());
        worker.sweeps_at = now + wait.unwrap_or(u64::MAX).min(self.poll_interval);
        let take: usize = worker.reported.take;
        self.owners = released.freed_in(&self.owners);
        let free = self.owners.iter_mut().filter(|owner| **owner == 0);
        free.take(take)
            .for_each(|owner| *owner = u8::try_from(index + 1).unwrap());
        self.epoch += i64::from(!released.is_empty() || take > 0);
        let mine: LaneSet = self.lanes_of(index);
        self.workers[index].owned.record_taken(mine);
    }

    /// The p95 of the time from publishing an event to starting its handler. Pending events count as waiting forever.
    fn p95(&self) -> u64 {
        let mut waits: Vec<u64> = self.waits.clone();
        waits.extend(self.pending.iter().map(|_| u64::MAX));
        waits.sort_unstable();
        waits[waits.len() * 95 / 100]
    }

    /// Occupies the first worker's only slot with a handler call that lasts one minute.
    fn occupy_first(&mut self) {
        let lane: u8 = self.lanes_of(0).lanes().next().unwrap();
        self.workers[0].call = Some((lane, self.now, self.now + 60_000));
    }
}

#[test]
fn every_worker_gets_its_share_and_lanes_come_to_rest() {
    fn check<const ALL: usize>(workers: usize) {
        let mut fleet: Fleet<ALL> = Fleet::of(workers, 1);
        let epoch: i64 = fleet.epoch;
        fleet.run(5_000);
        let counts: Vec<usize> = (0..workers)
            .map(|index| fleet.lanes_of(index).count())
            .collect();
        let owned: usize = counts.iter().sum();
        assert_eq!((fleet.epoch, owned), (epoch, ALL), "{counts:?}");
        assert!(
            counts.iter().all(|&count| count >= ALL / workers),
            "{counts:?}"
        );
    }
    for workers in [2, 3, 10, 30, 40] {
        check::<32>(workers);
        check::<256>(workers);
    }
}

#[test]
fn events_wait_under_three_seconds_beside_a_full_or_stopping_worker() {
    for seed in 0..10 {
        for (workers, is_draining) in [(2, false), (3, false), (3, true)] {
            let mut fleet: Fleet<256> = Fleet::of(workers, seed);
            fleet.occupy_first();
            fleet.workers[0].is_draining = is_draining;
            (0..200).for_each(|_| fleet.publish(0));
            fleet.run(6_000);
            assert!(
                fleet.p95() <= 2_600,
                "{} ms, seed {seed}, {workers} workers",
                fleet.p95()
            );
        }
    }
}

#[test]
fn a_worker_gets_its_share_back_after_a_long_call() {
    let mut fleet: Fleet<256> = Fleet::of(3, 1);
    fleet.occupy_first();
    fleet.run(5_000);
    let epoch: i64 = fleet.epoch;
    fleet.run(54_000);
    assert_eq!((fleet.lanes_of(0).count(), fleet.epoch), (1, epoch));
    fleet.run(5_000);
    assert!(fleet.lanes_of(0).count() >= 85);
}

#[test]
fn lanes_that_return_after_a_long_call_do_not_stay_free_for_a_long_poll() {
    for seed in 0..10 {
        let mut fleet: Fleet<256> = Fleet::of(2, seed);
        fleet.poll_interval = 8_000;
        fleet.run(seed * 700);
        fleet.occupy_first();
        fleet.run(60_000);
        for _ in 0..300 {
            fleet.publish(0);
            fleet.run(100);
        }
        let longest: Option<&u64> = fleet.waits.iter().max();
        assert!(
            fleet.pending.is_empty() && longest <= Some(&1_100),
            "{longest:?}, seed {seed}"
        );
        assert_eq!(fleet.lanes_of(0).count(), 128);
    }
}

#[test]
fn lanes_do_not_move_while_all_workers_are_full() {
    for (workers, lasts) in [(2, 5_000), (3, 2_000), (10, 5_000), (10, 8_000)] {
        // The backlog arrives either in a balanced fleet, or after a busy worker has given away its idle lanes.
        for has_yielded in [false, true] {
            let mut fleet: Fleet<256> = Fleet::of(workers, 7);
            if has_yielded {
                fleet.occupy_first();
                fleet.run(55_000);
            }
            let balanced: i64 = fleet.epoch;
            (0..workers * 150).for_each(|_| fleet.publish(lasts));
            fleet.run(40_000);
            let (epoch, started) = (fleet.epoch, fleet.waits.len());
            fleet.run(40_000);
            let case: String = format!("{workers} workers, {lasts} ms, {has_yielded}");
            let expected = if has_yielded { epoch } else { balanced };
            assert_eq!(fleet.epoch, expected, "{case}");
            let calls = (fleet.waits.len() - started) as u64;
            assert_eq!(calls, workers as u64 * 40_000 / lasts, "{case}");
        }
    }
}

/// The 95th percentile of the wait when calls arrive at random, at 70% of the fleet's capacity.
fn wait_at_random(yields: bool, lasts: u64) -> u64 {
    let mut fleet: Fleet<256> = Fleet::of(10, 3);
    fleet.yields = yields;
    while fleet.waits.len() < 1_000 {
        if fleet.below(lasts * 10) < fleet.workers.len() as u64 * TICK * 7 {
            fleet.publish(lasts);
        }
        fleet.run(TICK);
    }
    fleet.pending.clear();
    fleet.p95()
}

#[test]
fn yielding_shortens_the_waits_behind_long_calls_and_costs_short_ones_little() {
    for (lasts, percent) in [(2_000, 125), (10_000, 60)] {
        let before: u64 = wait_at_random(false, lasts);
        let now: u64 = wait_at_random(true, lasts);
        assert!(
            now * 100 <= before * percent,
            "calls of {lasts} ms: {now} ms against {before} ms"
        );
    }
}
