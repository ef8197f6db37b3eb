//! Enforces ordering per key: for each handler and key, one delivery runs at a time.
//!
//! A claim returns *runs*, which are consecutive deliveries of one key. A strict run passes its deliveries to a slot
//! one at a time, each after the previous completion is durable. A chained run ([`HandlerSpec::is_chained`]) goes to a
//! slot as a whole, and several runs of a handler with `batch` share one slot. If a handler from a lost session is
//! still running, it blocks its key, and the retry waits until that handler has ended.
//!
//! [`HandlerSpec::is_chained`]: crate::engine::HandlerSpec::is_chained

use std::collections::{BTreeMap, VecDeque};

use smallvec::SmallVec;

use super::batch_slot::Member;
use super::dispatch_loop::DispatchLoop;
use super::failures::PendingFailure;
use super::in_flight::{ActiveRun, SharedSlot, Subject};
use super::poison::Suspect;
use super::slots::{Job, Work};
use crate::attempt::{Standing, held_back};
use crate::error::{Error, ErrorInfo};
use crate::store::{Claimed, Run, RunPart, Settlement, Verdict};

impl DispatchLoop {
    /// Gives claimed runs to the slots.
    pub(super) fn start(&mut self, runs: Vec<Run>) {
        let mut batched: BTreeMap<usize, Vec<(ActiveRun, Run)>> = BTreeMap::new();
        for run in runs {
            let Some((active, run, standing)) = self.admit(run) else {
                continue;
            };
            if active.spec.batch.is_some() && standing != Standing::LastRun {
                batched
                    .entry(active.handler)
                    .or_default()
                    .push((active, run));
            } else {
                self.start_alone(active, run, standing);
            }
        }
        for (handler, runs) in batched {
            self.start_batches(handler, runs);
        }
    }

    /// Returns a run that may start now. Any other run is held back or returned to the store.
    fn admit(&mut self, run: Run) -> Option<(ActiveRun, Run, Standing)> {
        let first = run.deliveries.first()?;
        let (handler, spec) = self.in_flight.spec(&first.lease.handler)?;
        if let Some(limit) = self.slots.queue.rate_limits.on(first, || self.engine.now()) {
            let verdict = held_back(first, &limit, self.engine.now());
            self.give_back(run, verdict);
            return None;
        }
        let subject = Subject::of(&first.lease);
        let is_blocked = self.in_flight.blocks(&subject);
        let standing = Standing::of(&spec, first.attempts);
        if standing == Standing::LastRun && (is_blocked || !self.poison.is_searching()) {
            self.run_alone_later(run);
            return None;
        }
        if is_blocked {
            self.held.push(run);
            return None;
        }
        self.in_flight.got(handler);
        let active = ActiveRun {
            bytes: bytes_of(&run),
            ..ActiveRun::new(spec, handler, subject)
        };
        Some((active, run, standing))
    }

    /// Gives a run a slot of its own.
    fn start_alone(&mut self, mut active: ActiveRun, run: Run, standing: Standing) {
        let (spec, mut deliveries) = (active.spec.clone(), run.deliveries);
        if !spec.is_chained() {
            active.rest.extend(deliveries.drain(1..));
        }
        let followed = !active.rest.is_empty();
        let now = self.engine.clock.monotonic();
        active.begins(&deliveries, now);
        let run = self.in_flight.add(active);
        if standing == Standing::LastRun {
            self.poison.runs(run, now);
        }
        self.submit(Job {
            run,
            spec,
            deliveries,
            followed,
            cancel: self.cancel.clone(),
        });
    }

    /// Divides the runs of a handler with `batch` among as few slots as fill its batches.
    fn start_batches(&mut self, handler: usize, runs: Vec<(ActiveRun, Run)>) {
        let Some(spec) = runs.first().map(|(active, _)| active.spec.clone()) else {
            return;
        };
        let size = spec.batch.as_ref().map_or(1, |batch| batch.size);
        let slots = self.free().min(self.in_flight.free_of(handler)).max(1);
        let deliveries: usize = runs.iter().map(|(_, run)| run.deliveries.len()).sum();
        let share = size.max(deliveries.div_ceil(slots));
        let now = self.engine.clock.monotonic();
        let mut runs = runs.into_iter().peekable();
        for slots_left in (0..slots).rev() {
            let (slot, mut members) = (SharedSlot::default(), VecDeque::<Member>::new());
            while let Some((mut active, run)) = runs.next_if(|(_, run)| {
                slots_left == 0
                    || members.is_empty()
                    || members.len() + run.deliveries.len() <= share
            }) {
                active.begins(&run.deliveries, now);
                active.is_waiting = !members.is_empty();
                let (index, length) = (self.in_flight.add_to(&slot, active), run.deliveries.len());
                if let Some(before) = members
                    .back()
                    .and_then(|last| self.in_flight.get_mut(last.run))
                {
                    before.next_in_slot = Some(index);
                }
                self.in_slots += 1;
                members.extend((1..).zip(run.deliveries).map(|(number, claimed)| Member {
                    run: index,
                    claimed,
                    is_first: number == 1,
                    part: if number == length {
                        RunPart::Last
                    } else {
                        RunPart::Continues
                    },
                }));
            }
            if members.is_empty() {
                return;
            }
            let work = Work::Batches(spec.clone(), members, self.cancel.clone());
            self.slots.queue.submit(work);
        }
    }

    fn submit(&mut self, job: Job) {
        self.in_slots += 1;
        self.slots.queue.submit(Work::Run(job));
    }

    /// Starts the next delivery of a strict run, now that the previous completion is durable.
    pub(super) fn go_on(&mut self, run: usize) {
        let Some(active) = self.in_flight.get_mut(run) else {
            return;
        };
        if active
            .rest
            .front()
            .is_some_and(|next| self.slots.queue.is_paused(&self.engine, next))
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

    /// Ends a run, which frees its slot and its key.
    pub(super) fn end_run(&mut self, run: usize) {
        let occupied = self.in_flight.occupied();
        let Some(ended) = self.in_flight.remove(run) else {
            return;
        };
        if matches!(ended.subject, Subject::Key(..)) {
            // The key's next delivery may be in a queue.
            self.scheduler.wake();
        }
        if self.in_flight.makes_room(&ended) {
            self.schedule.made_room();
        }
        if self.poison.ended(run, || self.engine.clock.monotonic()) {
            // Much may have come meanwhile.
            self.schedule.wake();
        }
        // The runs of a shared slot unblock their keys together, so that the held runs can share a slot too.
        if !self.held.is_empty() && self.in_flight.occupied() < occupied {
            let held = std::mem::take(&mut self.held);
            self.start(held);
        }
    }

    /// Releases a suspected poison message, and pauses claiming so that it can run in isolation later.
    fn run_alone_later(&mut self, run: Run) {
        if let Some(first) = run.deliveries.first() {
            let now = self.engine.clock.monotonic();
            // A manual run pauses only its own batch, so the cooldown does not apply.
            if self.manual_run.is_none()
                && let Some(wait) = self.poison.rests_for(now)
            {
                let why = Error::lifecycle(
                    "possible poison message: worker crashes used up this delivery's attempts; it will get one last attempt in isolation, but that attempt is postponed to let other deliveries run first",
                );
                let verdict = Verdict::Postpone {
                    due_at: self.engine.now().after(wait),
                    error: ErrorInfo::of(&why).to_json(),
                };
                return self.give_back(run, verdict);
            }
            let batch = self.assignment.options.batch();
            if self.poison.wait_for(Suspect::of(first), now, batch) {
                tracing::warn!(
                    handler = %first.lease.handler,
                    event = %first.lease.event_id,
                    attempts = first.attempts,
                    "possible poison message: worker crashes used up this delivery's attempts, so it gets one last attempt in isolation after the running handlers finish"
                );
            }
        }
        self.give_back(run, Verdict::Release);
    }

    /// Ends a strict run early, because it was paused or a completion found its delivery gone or owned by another
    /// session. The rest of the run is released here. Otherwise it would stay claimed, and its key blocked, for as long
    /// as the session lives.
    pub(super) fn break_off(&mut self, run: usize) {
        let active = self.in_flight.get_mut(run);
        let rest = active.map(|active| std::mem::take(&mut active.rest));
        self.end_run(run);
        let deliveries = rest.into_iter().flatten().collect();
        self.give_back(Run { deliveries }, Verdict::Release);
    }

    /// Returns a claimed run that never started to the store. `verdict` applies to its first delivery.
    pub(super) fn give_back(&mut self, run: Run, verdict: Verdict) {
        let mut deliveries = run.deliveries.into_iter();
        let Some(first) = deliveries.next() else {
            return;
        };
        let Some((handler, spec)) = self.in_flight.spec(&first.lease.handler) else {
            return;
        };
        let subject = Subject::of(&first.lease);
        let run = self.in_flight.add(ActiveRun::new(spec, handler, subject));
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
            is_requested: false,
        });
    }
}

/// The size of a run's events in bytes.
pub(super) fn bytes_of(run: &Run) -> usize {
    run.deliveries.iter().map(Claimed::bytes).sum()
}
