//! Isolates suspected poison messages: deliveries whose attempts were all used up by worker crashes.
//!
//! A takeover counts an attempt for every delivery that may have been running, so an event that crashes its process
//! uses up the attempts of the deliveries that run beside it too. Ten crashes in a row use up all of them. The dispatcher then cannot
//! know which delivery caused the crashes. It therefore gives each one a last attempt in isolation, while nothing else
//! runs in the process. A delivery that crashes the process even then is dead-lettered without running again. A handler
//! with a limit of one attempt never gets the extra attempt, because that limit promises at most one start, unless it has
//! `batch`.
//!
//! # Steps
//!
//! 1. When a claim returns a suspect delivery, the dispatcher releases it without counting an attempt. It then stops
//!    claiming and waits for the running handlers to finish.
//! 2. The dispatcher claims a single delivery of the suspect's handler. That claim also records in the store that the
//!    session holds nothing else, so a crash counts against this delivery only.
//! 3. The dispatcher claims nothing else until that delivery has finished. It repeats steps 2 and 3 for each other suspect
//!    that it has released, so the work is linear in their number.
//!
//! # Edge cases
//!
//! - *The process dies while it waits*: no session holds the suspect, so no attempt is counted for it.
//! - *The process dies before the release*: the session held more than the suspect, so [`AfterCrash::added_attempts`] spares it.
//! - *A handler runs for a long time*: neither the wait nor the isolated attempt pauses claiming for longer than one
//!   lease duration. After that, the suspect and other deliveries run side by side.
//! - *There are many suspects, or slow ones*: after a long pause in claiming, the whole process claims normally for an
//!   equally long time. Suspects that are found meanwhile are postponed to the end of that period. Claiming therefore
//!   continues for at least half of the time.
//! - *Other deliveries of the handler are ahead of the suspect*: they run one at a time, up to one claim's worth.
//!   Normal claiming then resumes, and the next claim that finds the suspect starts again at step 1.
//! - *Another worker claims the suspect meanwhile*: that worker isolates it instead.
//! - *The process has several dispatchers*: see `process_dispatchers`.
//!
//! [`AfterCrash::added_attempts`]: crate::store::AfterCrash::added_attempts

use std::collections::VecDeque;
use std::time::Duration;

use super::process_dispatchers::Member;
use crate::event::HandlerId;
use crate::store::Claimed;
use crate::store::queues::QueueId;

/// Where a released suspect is claimed from.
#[derive(Debug)]
pub(super) struct Suspect {
    pub(super) handler: HandlerId,
    pub(super) queue: Option<QueueId>,
}

impl Suspect {
    pub(super) fn of(claimed: &Claimed) -> Self {
        Self {
            handler: claimed.lease.handler.clone(),
            queue: claimed.queue.clone(),
        }
    }
}

/// A pause in claiming. It begins when a suspect is released, and waits for all other deliveries to finish.
#[derive(Clone, Copy, Debug)]
struct Pause {
    since: Duration,
    until: Duration,
    /// How many more single claims may miss the suspect while it waits.
    claims: usize,
    /// The suspect's run, once it has started.
    run: Option<usize>,
}

/// Pauses and restricts claiming so that a suspected poison message can run in isolation.
#[derive(Debug)]
pub(super) struct PoisonIsolation {
    /// `None` while no delivery needs to run in isolation.
    pause: Option<Pause>,
    /// The suspects that were released during this pause and have not run yet.
    suspects: VecDeque<Suspect>,
    /// The claim in progress is the single-delivery claim for the suspect.
    is_search: bool,
    member: Member,
    /// The longest time that either the wait or the isolated attempt may pause claiming.
    longest: Duration,
}

/// A pause in claiming counts as long if it lasts at least the maximum divided by this number.
const LONG_PART: u32 = 10;

/// What the dispatcher may claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Gate {
    Everything,
    /// Only the delivery that is to run in isolation.
    One,
    Nothing(Duration),
}

impl PoisonIsolation {
    /// Creates the state for one dispatcher of the process. `lease` is the maximum pause.
    pub(super) fn new(member: Member, lease: Duration) -> Self {
        Self {
            pause: None,
            suspects: VecDeque::new(),
            is_search: false,
            member,
            longest: lease,
        }
    }

    /// The suspect, while the single-delivery claim for it is in progress.
    pub(super) fn sought(&self) -> Option<&Suspect> {
        self.suspects
            .front()
            .filter(|_| self.is_search && self.waits())
    }

    /// Returns what may be claimed, given the number of deliveries that this dispatcher has in flight.
    pub(super) fn gate(&mut self, now: Duration, in_flight: usize) -> Gate {
        match self.pause {
            None => Gate::Everything,
            Some(pause) if pause.run.is_some() && now >= pause.until => {
                self.open(now);
                Gate::Everything
            }
            Some(pause) if now >= pause.until => Gate::One,
            Some(_) if self.waits() && in_flight == 0 && self.member.is_alone() => Gate::One,
            Some(pause) => Gate::Nothing(pause.until),
        }
    }

    /// Whether no delivery needs isolation, in this dispatcher or any other in the process.
    pub(super) fn may_claim_everything(&mut self) -> bool {
        self.pause.is_none() && self.member.may_claim()
    }

    /// Informs the other dispatchers of the process whether this one is running anything.
    pub(super) fn set_busy(&mut self, is_busy: bool) {
        self.member.set_busy(is_busy);
    }

    /// Lets the process's other dispatchers resume once the maximum pause has passed, even if this dispatcher's store
    /// is not responding.
    pub(super) fn let_others_go_on(&self, now: Duration) {
        if self.pause.is_some_and(|pause| now >= pause.until) {
            self.member.leave();
        }
    }

    /// Resumes normal claiming.
    pub(super) fn open(&mut self, now: Duration) {
        if let Some(Pause { since, .. }) = self.pause.take() {
            let lasted = now.saturating_sub(since);
            if lasted >= self.longest / LONG_PART {
                self.member.rest(now.saturating_add(lasted));
            }
            self.suspects.clear();
            self.member.leave();
        }
    }

    /// The remaining cooldown after a long pause, during which no delivery may be isolated.
    pub(super) fn rests_for(&self, now: Duration) -> Option<Duration> {
        let left = self.member.rests_until().saturating_sub(now);
        (!left.is_zero()).then_some(left)
    }

    /// Pauses claiming after a suspect was released. Returns false if the process is already isolating
    /// another delivery.
    pub(super) fn wait_for(&mut self, suspect: Suspect, now: Duration, claims: usize) -> bool {
        let enters = self.pause.is_none() && self.member.enter();
        if enters {
            self.pause = Some(Pause {
                since: now,
                until: now + self.longest,
                claims,
                run: None,
            });
        }
        if self.pause.is_some() {
            self.suspects.push_back(suspect);
        }
        enters
    }

    /// Whether this dispatcher claims nothing but a suspect.
    pub(super) fn is_isolating(&self) -> bool {
        self.pause.is_some()
    }

    /// Whether a suspect has been found and is not running yet.
    pub(super) fn waits(&self) -> bool {
        self.pause.is_some_and(|pause| pause.run.is_none())
    }

    /// Begins the single-delivery claim for the suspect. Returns false if no suspect is waiting.
    pub(super) fn begin_search(&mut self) -> bool {
        if let Some(pause) = self.pause.as_mut().filter(|pause| pause.run.is_none()) {
            pause.claims = pause.claims.saturating_sub(1);
            self.is_search = true;
        }
        self.is_search
    }

    /// Whether the single-delivery claim is in progress, so that a suspect it returns may start.
    pub(super) fn is_searching(&self) -> bool {
        self.is_search
    }

    /// Ends the single-delivery claim, with `active` runs now in flight. Returns whether the search was abandoned,
    /// because the claims kept returning other deliveries or returned nothing.
    pub(super) fn end_search(&mut self, active: usize, now: Duration) -> bool {
        self.is_search = false;
        let has_no_claims: bool = self.pause.is_some_and(|pause| pause.claims == 0);
        let gives_up: bool = self.waits() && (has_no_claims || active == 0);
        if gives_up {
            self.open(now);
        }
        gives_up
    }

    /// Records that the suspect has started as `run`.
    pub(super) fn runs(&mut self, run: usize, now: Duration) {
        self.suspects.pop_front();
        self.pause = Some(Pause {
            since: self.pause.map_or(now, |pause| pause.since),
            until: now + self.longest,
            claims: 0,
            run: Some(run),
        });
    }

    /// Records that a run has ended. Returns whether it was the isolated one.
    pub(super) fn ended(&mut self, ended: usize, now: impl FnOnce() -> Duration) -> bool {
        let Some(pause) = self.pause.as_mut().filter(|pause| pause.run == Some(ended)) else {
            return false;
        };
        let (now, until): (Duration, Duration) = (now(), pause.since + self.longest);
        if self.suspects.is_empty() || now >= until {
            self.open(now);
        } else {
            // Allow one miss per remaining suspect, because a normal claim would release each of them again.
            let claims: usize = self.suspects.len() + 1;
            (pause.run, pause.until, pause.claims) = (None, until, claims);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::super::process_dispatchers::ProcessDispatchers;
    use super::*;
    use crate::engine::Wake;

    fn culprit() -> Suspect {
        Suspect {
            handler: HandlerId::new("culprit").unwrap(),
            queue: None,
        }
    }

    #[test]
    fn poison_isolation_blocks_other_dispatchers_only_until_its_deadline() {
        let process_dispatchers = ProcessDispatchers::default();
        let (mut poison, mut other) = (
            PoisonIsolation::new(
                process_dispatchers.join(Wake::default()),
                Duration::from_secs(30),
            ),
            process_dispatchers.join(Wake::default()),
        );
        assert!(poison.member.enter());
        let until = Duration::from_secs(30);
        poison.pause = Some(Pause {
            since: Duration::ZERO,
            until,
            claims: 10,
            run: None,
        });
        poison.let_others_go_on(until / 2);
        assert!(!other.may_claim());
        poison.let_others_go_on(until);
        assert!(other.may_claim());
    }

    #[test]
    fn a_long_isolation_is_followed_by_an_equally_long_time_without_isolation() {
        let (process_dispatchers, secs) = (ProcessDispatchers::default(), Duration::from_secs);
        let mut poison = PoisonIsolation::new(process_dispatchers.join(Wake::default()), secs(30));
        for (began, ended, rest) in [(10, 12, None), (20, 45, Some(25))] {
            assert!(poison.wait_for(culprit(), secs(began), 10));
            poison.runs(7, secs(began + 1));
            assert!(poison.ended(7, || secs(ended)));
            assert_eq!(poison.rests_for(secs(ended)), rest.map(secs));
        }
        let other = PoisonIsolation::new(process_dispatchers.join(Wake::default()), secs(30));
        assert_eq!(
            other.rests_for(secs(69)),
            Some(secs(1)),
            "in the whole process"
        );
        assert_eq!(other.rests_for(secs(70)), None);
    }
}
