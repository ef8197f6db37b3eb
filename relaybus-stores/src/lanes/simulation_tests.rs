//! Tests the rules in `sharing` by simulating a fleet of workers in virtual time. Some of the workers can follow the
//! rules of release 0.4.0, as during a rolling upgrade.

use std::collections::VecDeque;
use std::time::Duration;

use super::LaneSet;
use super::sharing::{Decision, LaneOwnership, Load, OwnedLanes, Peer, Slots};

/// The simulation's time step. All times in this file are in milliseconds.
const TICK: u64 = 50;
const SWEEP: u64 = 1_000;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Release {
    Current,
    Previous,
}

struct Event {
    lane: u8,
    published: u64,
    lasts: u64,
}

/// A running handler call: its lane, its start time and its end time.
type Call = (u8, u64, u64);

/// A worker with one slot.
struct Worker<const ALL: usize> {
    release: Release,
    owned: OwnedLanes<ALL>,
    reported: Decision,
    /// Lets a simulated worker of release 0.4.0 detect lanes that stay free between two checks. If the previous check
    /// found free lanes, this is the value that `Fleet::epoch`, the count of ownership changes, had at that check.
    free_since: Option<i64>,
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
    now: u64,
    random: u64,
}

impl<const ALL: usize> Fleet<ALL> {
    /// Starts the workers one after another, and lets them divide the lanes.
    fn of(releases: &[Release], seed: u64) -> Self {
        let mut fleet = Self {
            workers: Vec::new(),
            owners: vec![0; ALL],
            epoch: 0,
            pending: VecDeque::new(),
            waits: Vec::new(),
            poll_interval: SWEEP,
            now: 0,
            random: seed,
        };
        for &release in releases {
            let sweeps_at: u64 = fleet.now + fleet.below(SWEEP);
            fleet.workers.push(Worker {
                release,
                owned: OwnedLanes::default(),
                reported: Decision::default(),
                free_since: None,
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
        let peers = others.map(|(other, worker)| {
            let is_full = (worker.release == Release::Current).then_some(worker.reported.is_full);
            Peer {
                lanes: counts[other + 1],
                wants: worker.reported.wants,
                slots: Slots::reported(is_full, worker.call.is_some()),
            }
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
        let released: LaneSet = if worker.release == Release::Current {
            let full_for = worker
                .call
                .map(|(_, began, _)| Duration::from_millis(now - began));
            let load = Load {
                is_draining: worker.is_draining,
                full_for,
                ..Load::default()
            };
            worker.reported = worker.owned.rebalance(&ownership, &load, || busy);
            worker.owned.releasable(|| busy)
        } else {
            worker.rebalance_as_0_4(&ownership, busy)
        };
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

impl<const ALL: usize> Worker<ALL> {
    /// Decides which lanes to take and to release by the rules of release 0.4.0. Returns the lanes to release.
    fn rebalance_as_0_4(&mut self, ownership: &LaneOwnership, busy: LaneSet) -> LaneSet {
        let share: usize = ALL.div_ceil(ownership.peers.len() + 1);
        let own: usize = ownership.mine.count();
        let stayed_free: bool = self.free_since == Some(ownership.epoch);
        self.free_since = (ownership.free > 0).then_some(ownership.epoch);
        let max: usize = if stayed_free { ALL } else { share };
        self.reported.take = max.saturating_sub(own).min(ownership.free);
        self.reported.wants = own + ownership.free < share;
        let gives: bool = ownership.free == 0 && ownership.peers.iter().any(|peer| peer.wants);
        let surplus: usize = if gives { own.saturating_sub(share) } else { 0 };
        let idle: LaneSet = ownership.mine.without(busy);
        idle.lanes().rev().take(surplus).collect()
    }
}

/// The releases of a fleet of `workers`: one current worker, then `previous` workers of release 0.4.0, then current
/// ones.
fn releases(workers: usize, previous: usize) -> Vec<Release> {
    let release = |index| {
        if (1..=previous).contains(&index) {
            Release::Previous
        } else {
            Release::Current
        }
    };
    (0..workers).map(release).collect()
}

#[test]
fn every_worker_gets_its_share_and_lanes_come_to_rest() {
    fn check<const ALL: usize>(workers: usize, previous: usize) {
        let mut fleet: Fleet<ALL> = Fleet::of(&releases(workers, previous), 1);
        let epoch: i64 = fleet.epoch;
        fleet.run(5_000);
        let counts: Vec<usize> = (0..workers)
            .map(|index| fleet.lanes_of(index).count())
            .collect();
        let owned: usize = counts.iter().sum();
        assert_eq!((fleet.epoch, owned), (epoch, ALL), "{counts:?}");
        assert!(
            previous > 0 || counts.iter().all(|&count| count >= ALL / workers),
            "{counts:?}"
        );
    }
    for (workers, previous) in [
        (2, 0),
        (3, 0),
        (3, 1),
        (10, 0),
        (10, 5),
        (30, 0),
        (30, 15),
        (40, 0),
    ] {
        check::<32>(workers, previous);
        check::<256>(workers, previous);
    }
}

#[test]
fn events_wait_under_three_seconds_beside_a_full_or_stopping_worker() {
    for seed in 0..10 {
        for (workers, previous, is_draining) in [
            (2, 0, false),
            (3, 0, false),
            (3, 0, true),
            (3, 1, false),
            (3, 2, false),
            (3, 2, true),
        ] {
            let mut fleet: Fleet<256> = Fleet::of(&releases(workers, previous), seed);
            fleet.occupy_first();
            fleet.workers[0].is_draining = is_draining;
            (0..200).for_each(|_| fleet.publish(0));
            fleet.run(6_000);
            // A worker of release 0.4.0 takes more than an equal share of the lanes only when it finds them free for
            // the second time, so events wait longer.
            let limit: u64 = if previous > 0 { 5_000 } else { 2_600 };
            assert!(
                fleet.p95() <= limit,
                "{} ms, seed {seed}, {previous} of {workers}",
                fleet.p95()
            );
        }
    }
}

#[test]
fn a_worker_gets_its_share_back_after_a_long_call() {
    let mut fleet: Fleet<256> = Fleet::of(&releases(3, 0), 1);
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
        let mut fleet: Fleet<256> = Fleet::of(&releases(2, 0), seed);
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
    for (workers, previous, lasts) in [(2, 0, 5_000), (3, 1, 2_000), (10, 0, 5_000), (10, 5, 8_000)]
    {
        // The backlog arrives either in a balanced fleet, or after a busy worker has given away its idle lanes.
        for has_yielded in [false, true] {
            let mut fleet: Fleet<256> = Fleet::of(&releases(workers, previous), 7);
            if has_yielded {
                fleet.occupy_first();
                fleet.run(55_000);
            }
            let balanced: i64 = fleet.epoch;
            (0..workers * 150).for_each(|_| fleet.publish(lasts));
            fleet.run(40_000);
            let (epoch, started) = (fleet.epoch, fleet.waits.len());
            fleet.run(40_000);
            let case: String = format!("{previous} of {workers}, {lasts} ms, {has_yielded}");
            let expected = if has_yielded { epoch } else { balanced };
            assert_eq!(fleet.epoch, expected, "{case}");
            let calls = (fleet.waits.len() - started) as u64;
            assert_eq!(calls, workers as u64 * 40_000 / lasts, "{case}");
        }
    }
}

/// The 95th percentile of the wait when calls arrive at random, at 70% of the fleet's capacity.
fn wait_at_random(releases: &[Release], lasts: u64) -> u64 {
    let mut fleet: Fleet<256> = Fleet::of(releases, 3);
    while fleet.waits.len() < 1_000 {
        if fleet.below(lasts * 10) < releases.len() as u64 * TICK * 7 {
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
        let before: u64 = wait_at_random(&[Release::Previous; 10], lasts);
        let now: u64 = wait_at_random(&[Release::Current; 10], lasts);
        assert!(
            now * 100 <= before * percent,
            "calls of {lasts} ms: {now} ms against {before} ms"
        );
    }
}
