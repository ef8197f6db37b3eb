//! Decides which lanes of a handler a worker takes and which it gives away. This is pure state without I/O.
//!
//! **Invariant:** a worker claims from a lane only after the store has confirmed that it took the lane. It stops
//! claiming when it decides to give the lane away, and releases the lane only when no delivery of it is in flight.
//!
//! At each *check*, a worker reads from the store who owns the lanes and what the other workers have reported about
//! their load. Those reports may be outdated. An outdated report can delay events, but cannot give a lane two owners.
//!
//! # Rules
//!
//! 1. A worker's *share* is the number of lanes divided by the number of the handler's workers, rounded down, and at
//!    least one. A worker with a free slot *wants* lanes while it owns less than its share. The others give it the
//!    lanes that exceed their shares. The share is slightly lower if all workers are in one process ([`share_of`]).
//! 2. The workers that have free slots divide the free lanes evenly. Any worker takes lanes that stay free between two
//!    checks.
//! 3. A worker *yields* while it shuts down, or when all its slots have been occupied by the same calls for
//!    [`YIELD_DELAY`] and another worker has a slot to spare. It then gives away every lane without a delivery in
//!    flight, and takes none.
//! 4. A worker gives away the lanes in which it has postponed a delivery that it cannot handle, because another worker,
//!    such as one with newer code, may be able to. It stops when the others have twice their shares. Full workers count
//!    only if one is known to be healthy, because workers that all decline lanes also report that they are full.
//!
//! # Why lanes do not bounce under a backlog
//!
//! - *All workers are full.* Each reports that all its slots are occupied, so none has a slot to spare, and none
//!   yields.
//! - *A slot is free for a moment between two calls.* A worker reports a spare slot only when two consecutive checks
//!   find one.
//! - *A worker that has yielded gets a free slot.* It asks for its share of the lanes. The others count its slot as
//!   spare only if it is still free at the first check after the worker has received that share. Under a backlog, the
//!   new lanes have filled the slot before that check.
//! - *One worker has a spare slot, and many are full.* The full workers wait longer before they yield, so those with
//!   the longest calls yield first.

use std::time::Duration;

use relaybus::registry::HandlerId;
use relaybus::store::{LANES, Turn, TurnRequest};

use super::LaneSet;

/// How long all slots of a worker must be occupied before it gives its idle lanes to other workers. A worker needs
/// about this long to get its lanes back afterwards, so giving them away gains nothing if handler calls are shorter.
const YIELD_DELAY: Duration = Duration::from_millis(1_500);
/// The longest time between two checks of the lanes, whatever the poll interval, for a worker that has given its idle
/// lanes away or expects to get lanes.
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Keeps one brief handler call from making a worker count as full. A worker whose slots are all occupied counts as
/// full only if they have been occupied for this long, or if its previous check also found them all occupied.
const MIN_FULL: Duration = Duration::from_millis(250);
/// The maximum factor by which [`YIELD_DELAY`] is multiplied. The factor is the number of full peers divided by the
/// number of peers with a spare slot, and at least 1. The longer delay keeps many full workers from all giving their
/// idle lanes to a few spare slots at once.
const MAX_YIELD_DELAY_FACTOR: usize = 4;

/// The ownership of one handler's lanes, as a worker has read it from the store.
#[derive(Clone, Debug)]
pub(crate) struct LaneOwnership {
    /// The lanes that this worker owns according to the store.
    pub(crate) mine: LaneSet,
    pub(crate) free: usize,
    /// Changes whenever a lane changes its owner.
    pub(crate) epoch: i64,
    /// The other live workers of the handler.
    pub(crate) peers: Vec<Peer>,
    /// The number of this process's other sessions for the handler. They count as workers even before they have opened.
    pub(crate) siblings: usize,
}

/// Another worker of a handler.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Peer {
    pub(crate) lanes: usize,
    /// Whether the worker has reported that it wants more lanes. PostgreSQL stores one flag per session, so there the
    /// report may concern another handler.
    pub(crate) wants: bool,
    /// Whether the worker has reported that it has no slot to spare for the handler.
    pub(crate) is_full: bool,
}

/// The conditions that keep this worker from running more of a handler's deliveries: a shutdown, occupied slots, or
/// deliveries that it cannot handle.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Load {
    pub(crate) is_draining: bool,
    pub(crate) full_for: Option<Duration>,
    /// The lanes in which this worker has recently postponed a delivery that it cannot handle. Another worker, such as
    /// one with newer code, may be able to handle the delivery, so this worker gives these lanes away.
    pub(crate) declined: LaneSet,
    /// Whether the handler is failing on this worker, and not on some other one.
    pub(crate) has_healthy_peer: bool,
}

impl Load {
    /// Extracts the load of `handler` from a dispatch cycle's request. `unit_of` maps a lane to the unit that the store
    /// assigns to workers: the lane itself on PostgreSQL, and its bucket on MongoDB.
    pub(crate) fn of(
        request: &TurnRequest<'_>,
        handler: &HandlerId,
        unit_of: fn(u8) -> u8,
    ) -> Self {
        let load = request.loads.iter().find(|load| load.handler == *handler);
        let declined = load.iter().flat_map(|load| &load.declined_lanes);
        Self {
            is_draining: request.draining,
            full_for: load.and_then(|load| load.full_for),
            declined: declined.copied().map(unit_of).collect(),
            has_healthy_peer: load.is_some_and(|load| load.has_healthy_peer),
        }
    }
}

/// What a worker must do and report after it has checked the ownership of a handler's lanes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Decision {
    /// The number of free lanes to take.
    pub(crate) take: usize,
    /// Whether the worker asks the others for lanes, because it has a free slot and owns less than an equal share.
    pub(crate) wants: bool,
    /// Whether the worker reports that it has no slot to spare.
    pub(crate) is_full: bool,
    /// Whether the check found that the worker owns lanes that it was not claiming from before.
    pub(crate) has_new: bool,
    /// If set, the worker must check the lanes again within this time, to give away its idle lanes or to take those
    /// that other workers release.
    pub(crate) recheck_in: Option<Duration>,
}

/// The lanes of one handler that this worker owns. `ALL` is the total number of lanes, or of buckets on MongoDB.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct OwnedLanes<const ALL: usize = LANES> {
    active: LaneSet,
    releasing: LaneSet,
    /// The number of lanes that other workers owned at the last check.
    foreign: usize,
    epoch: Option<i64>,
    /// How many times in a row the worker has read the lane owners and found `epoch` unchanged, which means that no
    /// lane changed its owner.
    unchanged: u8,
    /// Two results of the worker's previous check. `was_occupied` is whether all slots were occupied, however briefly.
    /// `was_full` is whether the worker had no slot to offer to its peers: it counted as full (see [`MIN_FULL`]), was
    /// shutting down, or had given away declined lanes.
    was_occupied: bool,
    was_full: bool,
}

impl<const ALL: usize> OwnedLanes<ALL> {
    /// The lanes that the worker claims from: those that it owns and is not giving away.
    pub(crate) fn active(&self) -> &LaneSet {
        &self.active
    }

    /// Reports in a sweep's result which lanes the worker does not claim from.
    pub(crate) fn report_missing(&self, turn: &mut Turn) {
        turn.has_unverified_peers |= self.foreign > 0;
        turn.has_unseen_lanes |= self.active.count() + self.foreign < ALL;
    }

    /// Balances the lanes against the other workers in `ownership`. Stops claiming from the lanes that this worker
    /// should give away, and returns how many free lanes it should take and what it should report to the others. `busy`
    /// returns the lanes in which it has deliveries in flight.
    pub(crate) fn rebalance(
        &mut self,
        ownership: &LaneOwnership,
        load: &Load,
        busy: impl Fn() -> LaneSet,
    ) -> Decision {
        let has_new: bool = self.sync_with_store(ownership);
        // Another worker's free slot normally counts as spare only once that worker owns its share of the lanes. If two
        // checks in a row have found the lane owners unchanged, no more lanes are moving to that worker, so its free
        // slot counts even below its share.
        let totals: PeerTotals = PeerTotals::of(ownership, load, ALL, self.unchanged >= 2);
        let left: Option<Duration> = (totals.yield_delay().zip(load.full_for))
            .map(|(yield_delay, full_for)| yield_delay.saturating_sub(full_for));
        let yields: bool = load.is_draining || left == Some(Duration::ZERO);
        let surplus: usize = self.active.count().saturating_sub(totals.share);
        let offered: usize = ownership.free + self.releasing.count();
        let owed: usize = surplus.min(totals.wanted.saturating_sub(offered));
        if yields {
            self.start_releasing(self.active.without(busy()), ALL, LaneSet::default());
        } else if owed > 0 {
            self.start_releasing(self.active, owed, busy());
        } else if !load.declined.is_empty() {
            let idle: LaneSet = self.active.and(load.declined).without(busy());
            let room: usize = totals.room.saturating_sub(ownership.free);
            self.start_releasing(idle, room, LaneSet::default());
        }
        let has_passed_on: bool = !load.declined.without(self.active).is_empty();
        let is_stuck: bool = has_passed_on || load.full_for >= Some(YIELD_DELAY);
        let was_occupied: bool = std::mem::replace(&mut self.was_occupied, load.full_for.is_some());
        let is_full: bool = load
            .full_for
            .is_some_and(|time| was_occupied || time >= MIN_FULL);
        let has_slot: bool = !load.is_draining && !has_passed_on && !is_full;
        let active: usize = self.active.count();
        // A full worker takes free lanes only at its second check, and must get there first.
        let grace: u8 = 2 * u8::from(has_passed_on && load.has_healthy_peer);
        let take: usize = if yields || !self.releasing.is_empty() {
            0
        } else if self.unchanged > grace {
            ownership.free
        } else if is_stuck {
            0
        } else {
            let max: usize = if has_slot {
                totals.level
            } else {
                totals.share + 1
            };
            let unwanted: usize = ownership.free.saturating_sub(totals.wanted);
            let due: usize = totals.share.saturating_sub(active).min(ownership.free);
            due.max(max.saturating_sub(active).min(unwanted))
        };
        let wants: bool = has_slot && active + self.releasing.count() + take < totals.share;
        let is_unproven: bool = std::mem::replace(&mut self.was_full, !has_slot) || take > 0;
        // A wake-up for a lane without an owner reaches no worker. If this worker wants lanes and a peer has more than
        // its share, that peer is likely to release some. Check again soon, so that the released lanes do not stay
        // without an owner for a long poll interval.
        let expects_lanes: bool =
            wants && ownership.peers.iter().any(|peer| peer.lanes > totals.share);
        Decision {
            take,
            wants,
            is_full: !ownership.peers.is_empty() && (!has_slot || (is_unproven && !wants)),
            has_new,
            recheck_in: match yields {
                true => (!load.is_draining).then_some(MAX_CHECK_INTERVAL),
                false => left
                    .into_iter()
                    .chain(expects_lanes.then_some(MAX_CHECK_INTERVAL))
                    .min(),
            },
        }
    }

    /// Updates the owned lanes to those that the store reports. Returns whether they include lanes that the worker was
    /// not claiming from before.
    fn sync_with_store(&mut self, ownership: &LaneOwnership) -> bool {
        let is_same: bool = self.epoch.replace(ownership.epoch) == Some(ownership.epoch);
        self.unchanged = if is_same {
            self.unchanged.saturating_add(1)
        } else {
            0
        };
        self.foreign = ALL.saturating_sub(ownership.free + ownership.mine.count());
        self.releasing = self.releasing.and(ownership.mine);
        let before: LaneSet =
            std::mem::replace(&mut self.active, ownership.mine.without(self.releasing));
        !self.active.without(before).is_empty()
    }

    /// Stops claiming from up to `count` of `lanes`, idle ones first.
    fn start_releasing(&mut self, lanes: LaneSet, count: usize, busy: LaneSet) {
        // Among the idle lanes, and then among the busy ones, give away the highest numbers first. Workers take free
        // lanes in ascending order, so a worker tends to keep the lanes that it took first.
        let mut lanes: Vec<u8> = lanes.lanes().rev().collect();
        lanes.sort_by_key(|&lane| busy.has(lane));
        for lane in lanes.into_iter().take(count) {
            self.releasing.add(lane);
        }
        self.active = self.active.without(self.releasing);
    }

    /// Returns the lanes that can be released: those that the worker is giving away and that have no delivery in
    /// flight.
    pub(crate) fn releasable(&self, busy: impl FnOnce() -> LaneSet) -> LaneSet {
        if self.releasing.is_empty() {
            return self.releasing;
        }
        self.releasing.without(busy())
    }

    /// Records that the worker has released `lanes` in the store.
    pub(crate) fn record_released(&mut self, lanes: LaneSet) {
        self.releasing = self.releasing.without(lanes);
    }

    /// Records that the worker has taken lanes in the store. `mine` is the complete set that it owns afterwards.
    pub(crate) fn record_taken(&mut self, mine: LaneSet) {
        self.active = mine.without(self.releasing);
    }
}

/// The sums over a handler's other workers from which a worker decides how many lanes to take or give away. `share` is
/// the number of lanes per worker if all own equally many.
#[derive(Debug, Default)]
struct PeerTotals {
    share: usize,
    /// A worker with a free slot takes free lanes until it owns this many. To compute the number, subtract the lanes of
    /// full peers from all lanes, divide by the number of the remaining workers, and round up.
    level: usize,
    /// The total number of lanes that the other workers which ask for lanes still need to reach an equal share.
    wanted: usize,
    /// How many more lanes the other workers can accept in total, if each may own up to
    /// `2 * share + 1`. It limits how many of its declined lanes (`Load::declined`) this worker gives away.
    room: usize,
    spare: usize,
    full: usize,
}

/// Returns how many of `all` lanes each of `workers` may ask for.
///
/// The sessions of one process start together, and each takes its part rounded up: three take 86, 86 and 84. If they are
/// the only workers, what remains for the last one counts as a share if it is at least three quarters of an equal share.
/// Evening out a small difference would only delay events, because a lane has no owner while it moves.
fn share_of(all: usize, workers: usize, siblings: usize) -> usize {
    let equal: usize = (all / workers).max(1);
    let rest: usize = all.saturating_sub((workers - 1) * all.div_ceil(workers));
    let is_enough: bool = workers == siblings + 1 && rest * 4 >= equal * 3;
    if is_enough { rest } else { equal }
}

impl PeerTotals {
    fn of(ownership: &LaneOwnership, load: &Load, all: usize, is_settled: bool) -> Self {
        let workers: usize = ownership.peers.len().max(ownership.siblings) + 1;
        let share: usize = share_of(all, workers, ownership.siblings);
        let (mut totals, mut open) = (
            Self {
                share,
                ..Self::default()
            },
            all,
        );
        for peer in &ownership.peers {
            if peer.is_full {
                totals.full += 1;
                open = open.saturating_sub(peer.lanes);
            } else if peer.wants {
                totals.wanted += share.saturating_sub(peer.lanes);
            }
            let is_spare: bool = !peer.is_full && (peer.lanes >= share || is_settled);
            totals.spare += usize::from(is_spare);
            if is_spare || load.has_healthy_peer {
                totals.room += (2 * share + 1).saturating_sub(peer.lanes);
            }
        }
        totals.level = open.div_ceil(workers - totals.full);
        totals
    }

    /// How long all of this worker's slots must be occupied before it gives away its idle lanes. Returns `None` if no
    /// other worker has a slot to spare.
    fn yield_delay(&self) -> Option<Duration> {
        let factor: usize = self
            .full
            .checked_div(self.spare)?
            .clamp(1, MAX_YIELD_DELAY_FACTOR);
        Some(YIELD_DELAY * u32::try_from(factor).ok()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lanes(range: std::ops::Range<u8>) -> LaneSet {
        range.collect()
    }

    fn peer(lanes: usize, wants: bool) -> Peer {
        Peer {
            lanes,
            wants,
            is_full: false,
        }
    }

    fn ownership(mine: LaneSet, peers: &[Peer]) -> LaneOwnership {
        LaneOwnership {
            mine,
            free: LANES - mine.count() - peers.iter().map(|peer| peer.lanes).sum::<usize>(),
            epoch: 1,
            peers: peers.to_vec(),
            siblings: 0,
        }
    }

    fn owning(mine: LaneSet) -> OwnedLanes {
        let mut owned = OwnedLanes::default();
        owned.record_taken(mine);
        owned
    }

    fn rebalance(owned: &mut OwnedLanes, ownership: &LaneOwnership) -> Decision {
        owned.rebalance(ownership, &Load::default(), LaneSet::default)
    }

    #[test]
    fn free_lanes_are_divided_among_the_workers_with_free_slots() {
        let full = Peer {
            is_full: true,
            ..peer(2, false)
        };
        let cases: [(u8, &[Peer], usize); 5] = [
            (0, &[], 256),
            (0, &[peer(0, false); 2], 86),
            (80, &[peer(38, false); 2], 6),
            (80, &[peer(85, false), peer(6, true)], 6),
            (85, &[peer(85, false), full], 42),
        ];
        for (mine, peers, take) in cases {
            let mine = lanes(0..mine);
            let decision = rebalance(&mut owning(mine), &ownership(mine, peers));
            assert_eq!(decision.take, take, "{peers:?}");
        }
    }

    #[test]
    fn a_worker_keeps_surplus_lanes_unless_a_peer_wants_more_than_are_free() {
        for (other, left) in [
            (peer(56, false), 200),
            (peer(56, true), 128),
            (peer(53, true), 128),
        ] {
            let mut owned = owning(lanes(0..200));
            rebalance(&mut owned, &ownership(lanes(0..200), &[other]));
            assert_eq!(owned.active().count(), left, "{other:?}");
        }
        let mut owned = owning(lanes(0..100));
        let lopsided = ownership(lanes(0..100), &[peer(0, true), peer(70, false)]);
        rebalance(&mut owned, &lopsided);
        assert_eq!(owned.active().count(), 100, "the free lanes are enough");
    }

    #[test]
    fn idle_lanes_are_released_first_and_busy_ones_once_idle() {
        let mut owned = owning(lanes(0..130));
        let busy = || lanes(1..130);
        let above_share = ownership(lanes(0..130), &[peer(126, true)]);
        owned.rebalance(&above_share, &Load::default(), busy);
        assert_eq!(owned.releasable(busy), lanes(0..1));
        owned.record_released(lanes(0..1));
        assert!(owned.releasable(busy).is_empty(), "the other one is busy");
        assert_eq!(owned.releasable(LaneSet::default), lanes(129..130));
        assert!(!owned.active().has(129), "but claims nothing any more");
    }

    #[test]
    fn any_worker_takes_lanes_that_stay_free_between_two_checks() {
        let mine = lanes(0..128);
        let half_free = ownership(mine, &[peer(0, false)]);
        let mut owned = owning(mine);
        assert_eq!(rebalance(&mut owned, &half_free).take, 0);
        assert_eq!(rebalance(&mut owned, &half_free).take, 128);
        let mut owned = owning(mine);
        rebalance(&mut owned, &half_free);
        let others_took = LaneOwnership {
            epoch: 2,
            ..ownership(mine, &[peer(28, false)])
        };
        assert_eq!(rebalance(&mut owned, &others_took).take, 0);
    }

    #[test]
    fn a_worker_below_its_share_wants_lanes() {
        let mine = lanes(0..10);
        let wants = |free: usize| {
            let peers = [peer(246 - free, false)];
            rebalance(&mut owning(mine), &ownership(mine, &peers)).wants
        };
        assert!(wants(0) && wants(100) && !wants(118));
    }

    #[test]
    fn only_the_sessions_of_a_lone_process_accept_a_small_shortfall_from_rounding() {
        let shares = [1, 2, 3, 4, 5, 11, 17].map(|workers| share_of(LANES, workers, workers - 1));
        assert_eq!(shares, [256, 128, 84, 64, 48, 23, 15]);
        assert_eq!((share_of(LANES, 3, 0), share_of(LANES, 6, 2)), (85, 42));
        assert_eq!(share_of(32, 40, 39), 1);
    }

    #[test]
    fn the_next_check_detects_lost_and_gained_lanes() {
        let mut owned = owning(lanes(0..10));
        let moved = ownership(lanes(5..20), &[peer(241, false)]);
        assert!(rebalance(&mut owned, &moved).has_new);
        assert_eq!(*owned.active(), lanes(5..20));
        assert!(!rebalance(&mut owned, &moved).has_new);
    }

    #[test]
    fn a_full_worker_yields_its_idle_lanes_only_to_a_spare_slot() {
        let mine = lanes(0..128);
        for (is_full, full_for, left) in [
            (false, YIELD_DELAY, 1),
            (false, YIELD_DELAY / 2, 128),
            (true, YIELD_DELAY * 100, 128),
        ] {
            let load = Load {
                full_for: Some(full_for),
                ..Load::default()
            };
            let mut owned = owning(mine);
            let other = Peer {
                is_full,
                ..peer(128, false)
            };
            let decision = owned.rebalance(&ownership(mine, &[other]), &load, || lanes(7..8));
            assert_eq!(owned.active().count(), left, "{is_full}, {full_for:?}");
            assert!(owned.active().has(7) && decision.is_full && !decision.wants);
        }
    }

    #[test]
    fn a_report_ignores_one_brief_call_and_one_free_moment() {
        let (brief, mine) = (Some(Duration::ZERO), lanes(0..128));
        let mut owned = owning(mine);
        let reports =
            [brief, None, brief, brief, None, Some(MIN_FULL), None, None].map(|full_for| {
                let load = Load {
                    full_for,
                    ..Load::default()
                };
                let balanced = ownership(mine, &[peer(128, false)]);
                owned.rebalance(&balanced, &load, LaneSet::default).is_full
            });
        assert_eq!(
            reports,
            [false, false, false, true, true, true, true, false]
        );
    }

    #[test]
    fn a_full_worker_gets_declined_lanes_only_if_a_worker_is_healthy() {
        let full = [Peer {
            is_full: true,
            ..peer(128, false)
        }];
        let mut load = Load {
            declined: lanes(0..3),
            ..Load::default()
        };
        let (mut owned, before) = (owning(lanes(0..128)), ownership(lanes(0..128), &full));
        for (has_healthy_peer, left) in [(false, 0..128), (true, 3..128)] {
            load.has_healthy_peer = has_healthy_peer;
            owned.rebalance(&before, &load, LaneSet::default);
            assert_eq!(*owned.active(), lanes(left));
        }
        let after = LaneOwnership {
            epoch: 2,
            ..ownership(lanes(3..128), &full)
        };
        let takes = [(); 4].map(|()| owned.rebalance(&after, &load, LaneSet::default).take);
        assert_eq!(takes, [0, 0, 0, 3], "it takes back what stays free");
    }

    #[test]
    fn declined_lanes_are_passed_on_until_the_others_have_twice_their_shares() {
        let mine = lanes(0..64);
        let full = Peer {
            is_full: true,
            ..peer(36, false)
        };
        let load = Load {
            declined: mine,
            ..Load::default()
        };
        let mut owned = owning(mine);
        let crowded = ownership(mine, &[peer(120, false), full, full]);
        let decision = owned.rebalance(&crowded, &load, LaneSet::default);
        assert_eq!(owned.releasable(LaneSet::default).count(), 9);
        assert!(decision.is_full && !decision.wants);
    }
}
