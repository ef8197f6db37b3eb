//! How many lanes of a handler a worker has, which it takes and which it gives away.
//!
//! # Rules
//!
//! 1. A worker's share is the lanes divided by the workers that know the handler, rounded up.
//! 2. It takes free lanes up to its share.
//! 3. It gives away what is above its share only when another wants lanes and none is free.
//! 4. Free lanes that nobody took between two looks are taken by anybody, so that none stays with a
//!    worker that does not come.
//! 5. From the moment a lane is to leave, nothing is claimed from it. It is handed back when nothing
//!    of it is in hand; idle lanes leave first.
//! 6. A lane is claimed from only after the answer that it was taken.

use relaybus::store::LANES;

use super::Mask;

/// What a worker sees of the lanes of a handler.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Seen {
    /// Those that the store says are its own.
    pub(crate) mine: Mask,
    pub(crate) free: usize,
    /// Another number whenever lanes changed hands.
    pub(crate) epoch: i64,
    /// Workers that know the handler, this one too.
    pub(crate) workers: usize,
    /// Others that want more lanes.
    pub(crate) wanting: usize,
}

/// What it does about them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Decision {
    /// Free lanes to take at most.
    pub(crate) take: usize,
    /// It has less than its share, and tells the others.
    pub(crate) wants: bool,
    /// It has lanes that it did not claim from before.
    pub(crate) has_new: bool,
}

impl Decision {
    /// A worker that is shutting down would never claim from new lanes, so it neither takes nor asks for any.
    pub(crate) fn taking_if(mut self, may_take: bool) -> Self {
        if !may_take {
            (self.take, self.wants) = (0, false);
        }
        self
    }
}

/// The lanes of a handler that a worker owns, of the `ALL` that the store shares out.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Owned<const ALL: usize = LANES> {
    claimed: Mask,
    leaving: Mask,
    /// The epoch at which lanes were seen free.
    free_since: Option<i64>,
}

impl<const ALL: usize> Owned<ALL> {
    /// Those that it claims from.
    pub(crate) fn claimed(&self) -> &Mask {
        &self.claimed
    }

    /// Decides after a look; `busy` are the lanes in which it has something in hand.
    pub(crate) fn look(&mut self, seen: &Seen, busy: impl FnOnce() -> Mask) -> Decision {
        // Leaving, or handed back meanwhile.
        self.leaving = self.leaving.and(seen.mine);
        let before = self.claimed;
        self.claimed = seen.mine.without(self.leaving);
        let mut decision = Decision {
            has_new: !self.claimed.without(before).is_empty(),
            ..Decision::default()
        };
        let share = ALL.div_ceil(seen.workers.max(1));
        let (claimed, leaving) = (self.claimed.count(), self.leaving.count());
        let nobody_came = self.free_since == Some(seen.epoch);
        self.free_since = (seen.free > 0).then_some(seen.epoch);
        if claimed > share && seen.wanting > 0 && seen.free == 0 {
            self.leave(claimed - share, busy());
        } else if seen.free > 0 && leaving == 0 && (claimed < share || nobody_came) {
            let most = if nobody_came { ALL } else { share };
            decision.take = most.saturating_sub(claimed);
            decision.wants = claimed + seen.free < share;
        } else {
            decision.wants = claimed + leaving < share;
        }
        decision
    }

    /// Lets `surplus` lanes go, idle ones first.
    fn leave(&mut self, surplus: usize, busy: Mask) {
        // From the end, so that what stays is what was taken first.
        let mut lanes: Vec<u8> = self.claimed.lanes().rev().collect();
        lanes.sort_by_key(|&lane| busy.has(lane));
        let surplus: Mask = lanes.into_iter().take(surplus).collect();
        self.claimed = self.claimed.without(surplus);
        for lane in surplus.lanes() {
            self.leaving.add(lane);
        }
    }

    /// Lanes that can be handed back now.
    pub(crate) fn idle_leaving(&self, busy: impl FnOnce() -> Mask) -> Mask {
        if self.leaving.is_empty() {
            return self.leaving;
        }
        self.leaving.without(busy())
    }

    /// They were handed back.
    pub(crate) fn handed_back(&mut self, lanes: Mask) {
        self.leaving = self.leaving.without(lanes);
    }

    /// Lanes were taken: now it owns these.
    pub(crate) fn took(&mut self, mine: Mask) {
        self.claimed = mine.without(self.leaving);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lanes(range: std::ops::Range<u8>) -> Mask {
        range.collect()
    }

    fn seen(mine: Mask, free: usize, workers: usize, wanting: usize) -> Seen {
        Seen {
            mine,
            free,
            epoch: 1,
            workers,
            wanting,
        }
    }

    fn owning(mine: Mask) -> Owned {
        let mut owned = Owned::default();
        owned.took(mine);
        owned
    }

    #[test]
    fn free_lanes_are_taken_up_to_the_share() {
        for (mine, free, workers, take) in [(0, 256, 1, 256), (0, 256, 3, 86), (80, 100, 3, 6)] {
            let mine = lanes(0..mine);
            let decision = owning(mine).look(&seen(mine, free, workers, 0), Mask::default);
            assert_eq!(decision.take, take, "{} of {workers}", mine.count());
        }
    }

    #[test]
    fn a_surplus_stays_unless_another_wants_it_and_none_is_free() {
        for (free, wanting, left) in [(0, 0, 200), (3, 1, 200), (0, 1, 128)] {
            let mut owned = owning(lanes(0..200));
            owned.look(&seen(lanes(0..200), free, 2, wanting), Mask::default);
            assert_eq!(owned.claimed().count(), left, "{free} free, {wanting} want");
        }
    }

    #[test]
    fn idle_lanes_leave_first_and_busy_ones_when_they_are_idle() {
        let mut owned = owning(lanes(0..130));
        let busy = || lanes(1..130);
        owned.look(&seen(lanes(0..130), 0, 2, 1), busy);
        assert_eq!(owned.idle_leaving(busy), lanes(0..1));
        owned.handed_back(lanes(0..1));
        assert!(owned.idle_leaving(busy).is_empty(), "the other one is busy");
        assert_eq!(owned.idle_leaving(Mask::default), lanes(129..130));
        assert!(!owned.claimed().has(129), "but claims nothing any more");
    }

    #[test]
    fn what_nobody_takes_between_two_looks_is_anybodys() {
        let mine = lanes(0..128);
        let mut owned = owning(mine);
        assert_eq!(owned.look(&seen(mine, 128, 2, 0), Mask::default).take, 0);
        assert_eq!(owned.look(&seen(mine, 128, 2, 0), Mask::default).take, 128);
        let mut owned = owning(mine);
        owned.look(&seen(mine, 128, 2, 0), Mask::default);
        let others_took = Seen {
            epoch: 2,
            ..seen(mine, 100, 2, 0)
        };
        assert_eq!(owned.look(&others_took, Mask::default).take, 0);
    }

    #[test]
    fn who_has_less_than_its_share_says_so() {
        let wants = |free| {
            let mine = lanes(0..10);
            owning(mine)
                .look(&seen(mine, free, 2, 0), Mask::default)
                .wants
        };
        assert!(wants(0) && wants(100) && !wants(118));
    }

    #[test]
    fn lanes_that_were_lost_or_won_unseen_show_at_the_next_look() {
        let mut owned = owning(lanes(0..10));
        let decision = owned.look(&seen(lanes(5..20), 0, 16, 0), Mask::default);
        assert_eq!(*owned.claimed(), lanes(5..20));
        assert!(decision.has_new);
        assert!(
            !owned
                .look(&seen(lanes(5..20), 0, 16, 0), Mask::default)
                .has_new
        );
    }

    /// Workers that come and go, each looking in its turn.
    #[test]
    fn every_lane_has_one_owner_and_the_shares_become_fair() {
        let mut owners = vec![0_u8; LANES];
        let mut workers: Vec<(u8, Owned, bool)> = Vec::new();
        let mut epoch = 0;
        for round in 0..400_u32 {
            match round {
                0 | 100 | 101 | 200 => {
                    let no = u8::try_from(round % 97 + 1).unwrap();
                    workers.push((no, Owned::default(), false));
                }
                // One dies, and is taken over.
                300 => {
                    let (dead, _, _) = workers.remove(0);
                    owners = Mask::owned(&owners, dead.into()).freed_in(&owners);
                    epoch += 1;
                }
                _ => {}
            }
            for at in 0..workers.len() {
                let count = workers.len();
                let wanting = (0..count).filter(|&other| other != at && workers[other].2);
                let wanting = wanting.count();
                let (no, owned, wants) = &mut workers[at];
                let seen = Seen {
                    mine: Mask::owned(&owners, (*no).into()),
                    free: owners.iter().filter(|&&owner| owner == 0).count(),
                    epoch,
                    workers: count,
                    wanting,
                };
                let decision = owned.look(&seen, Mask::default);
                *wants = decision.wants;
                let back = owned.idle_leaving(Mask::default);
                owned.handed_back(back);
                owners = back.freed_in(&owners);
                let free = owners.iter_mut().filter(|owner| **owner == 0);
                free.take(decision.take).for_each(|owner| *owner = *no);
                owned.took(Mask::owned(&owners, (*no).into()));
                epoch += i64::from(!back.is_empty() || decision.take > 0);
            }
            // All own what they believe to own, so no lane has two owners.
            for (no, owned, _) in &workers {
                assert_eq!(*owned.claimed(), Mask::owned(&owners, (*no).into()));
            }
            if round % 100 > 50 {
                let share = LANES.div_ceil(workers.len());
                assert!(!owners.contains(&0), "round {round}: nobody's lanes");
                let most = workers.iter().map(|(_, owned, _)| owned.claimed().count());
                assert!(
                    most.max() <= Some(share),
                    "round {round}: more than {share}"
                );
            }
        }
    }
}
