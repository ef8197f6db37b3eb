//! The order of keys: of one key and handler one delivery runs at a time, and the next one starts
//! when the completion of the one before is durable.
//!
//! A claim hands out *runs*: consecutive deliveries of a key. A strict run gives its slot one
//! delivery after another; a chained one ([`HandlerSpec::is_chained`]) goes to its slot as a whole.
//! What still runs for a lost session holds up its key: the retry is held back until it has ended.
//!
//! [`HandlerSpec::is_chained`]: crate::engine::HandlerSpec::is_chained

use std::collections::VecDeque;

use smallvec::SmallVec;

use super::failures::PendingFailure;
use super::ledger::{ActiveRun, Subject};
use super::pump::Pump;
use super::slots::Job;
use crate::attempt::Standing;
use crate::error::{Error, ErrorInfo};
use crate::store::{Claimed, Run, Settlement, Verdict};

impl Pump {
    /// Gives a claimed run to the slots.
    pub(super) fn start(&mut self, run: Run) {
        let Some(first) = run.deliveries.first() else {
            return;
        };
        let Some((handler, spec)) = self.ledger.spec(&first.lease.handler) else {
            return;
        };
        let subject = Subject::of(&first.lease);
        let is_blocked = self.ledger.blocks(&subject);
        let alone = Standing::of(&spec, first.attempts) == Standing::LastRun;
        if alone && (is_blocked || !self.alone.is_searching()) {
            return self.run_alone_later(run);
        }
        if is_blocked {
            self.held.push(run);
            return;
        }
        self.ledger.got(handler);
        let bytes = bytes_of(&run);
        let mut deliveries = run.deliveries;
        let mut rest = VecDeque::new();
        if !spec.is_chained() {
            rest.extend(deliveries.drain(1..));
        }
        let followed = !rest.is_empty();
        let mut active = ActiveRun {
            rest,
            bytes,
            ..ActiveRun::new(spec.clone(), handler, subject)
        };
        let now = self.engine.clock.monotonic();
        active.begins(&deliveries, now);
        let run = self.ledger.add(active);
        if alone {
            self.alone.runs(run, now);
        }
        self.submit(Job {
            run,
            spec,
            deliveries,
            followed,
            cancel: self.cancel.clone(),
        });
    }

    fn submit(&mut self, job: Job) {
        self.in_slots += 1;
        self.slots.desk.submit(job);
    }

    /// The completion of a strict run's delivery is durable: its next one starts.
    pub(super) fn go_on(&mut self, run: usize) {
        let Some(active) = self.ledger.get_mut(run) else {
            return;
        };
        if active
            .rest
            .front()
            .is_some_and(|next| self.slots.desk.is_paused(next))
        {
            return self.break_off(run);
        }
        let next = active.rest.pop_front().filter(|_| self.claiming);
        let Some(next) = next else {
            return self.end_run(run);
        };
        active.begins(std::slice::from_ref(&next), self.engine.clock.monotonic());
        let job = Job {
            run,
            spec: active.spec.clone(),
            followed: !active.rest.is_empty(),
            deliveries: SmallVec::from_buf([next]),
            cancel: self.cancel.clone(),
        };
        self.submit(job);
    }

    /// Nothing of a run is left: its slot is free, and so is its key.
    pub(super) fn end_run(&mut self, run: usize) {
        let Some(ended) = self.ledger.remove(run) else {
            return;
        };
        if self.ledger.makes_room(&ended) {
            self.schedule.made_room();
        }
        if self.alone.ended(run, || self.engine.clock.monotonic()) {
            // Much may have come meanwhile.
            self.schedule.wake();
        }
        if !self.held.is_empty() {
            for held in std::mem::take(&mut self.held) {
                self.start(held);
            }
        }
    }

    /// Gives back what may only run alone, and lets everything else end.
    fn run_alone_later(&mut self, run: Run) {
        if let Some(first) = run.deliveries.first() {
            let now = self.engine.clock.monotonic();
            // By hand only its own batch waits.
            if self.by_hand.is_none()
                && let Some(wait) = self.alone.rests_for(now)
            {
                let why = Error::lifecycle(
                    "the workers of this delivery died each time: it runs once more, alone, when others have had their time",
                );
                let verdict = Verdict::Postpone {
                    due_at: self.engine.now().after(wait),
                    error: ErrorInfo::of(&why).to_json(),
                };
                return self.give_back(run, verdict);
            }
            let batch = self.assignment.options.batch();
            if self.alone.wait_for(&first.lease.handler, now, batch) {
                tracing::warn!(
                    handler = %first.lease.handler,
                    event = %first.lease.event_id,
                    attempts = first.attempts,
                    "the workers of this delivery died each time: it runs once more, alone, when what runs here has ended"
                );
            }
        }
        self.give_back(run, Verdict::Release);
    }

    /// The completion of a strict run's delivery found it gone or another's, or the run is paused.
    /// What was claimed behind it never starts here: nobody else hands it back while the session
    /// lives, and its key would stand still.
    pub(super) fn break_off(&mut self, run: usize) {
        let active = self.ledger.get_mut(run);
        let rest = active.map(|active| std::mem::take(&mut active.rest));
        self.end_run(run);
        let deliveries = rest.into_iter().flatten().collect();
        self.give_back(Run { deliveries }, Verdict::Release);
    }

    /// Gives back a claimed run that was never started; `verdict` is about its first delivery.
    pub(super) fn give_back(&mut self, run: Run, verdict: Verdict) {
        let mut deliveries = run.deliveries.into_iter();
        let Some(first) = deliveries.next() else {
            return;
        };
        let Some((handler, spec)) = self.ledger.spec(&first.lease.handler) else {
            return;
        };
        let subject = Subject::of(&first.lease);
        let run = self.ledger.add(ActiveRun::new(spec, handler, subject));
        let mut settlement = Settlement::new(first.lease, verdict);
        settlement.rest = deliveries.map(|claimed| claimed.lease).collect();
        self.failures.add(PendingFailure {
            settlement,
            run,
            event: first.event,
            attempt: first.attempts,
            report: None,
            repeated: false,
            told_lost: false,
        });
    }
}

/// What the events of a run take in memory.
pub(super) fn bytes_of(run: &Run) -> usize {
    run.deliveries.iter().map(Claimed::bytes).sum()
}
