//! Enforces ordering per key: for each handler and key, one delivery runs at a time.
//!
//! A claim returns *runs*, which are consecutive deliveries of one key. A strict run passes its deliveries to a slot
//! one at a time, each after the previous completion is durable. A chained run ([`HandlerSpec::is_chained`]) goes to a
//! slot as a whole, and several runs of a handler with `batch` share one slot. If a handler from a lost session is
//! still running, it blocks its key, and the retry waits until that handler has ended.
//!
//! [`HandlerSpec::is_chained`]: crate::engine::HandlerSpec::is_chained

use std::collections::BTreeMap;
use std::time::Duration;

use smallvec::SmallVec;

use super::Runs;
use super::ahead::is_fresh;
use crate::attempt::{Member, Standing, held_back, postponed};
use crate::dispatch::failures::{Failures, PendingFailure};
use crate::dispatch::in_flight::{ActiveRun, SharedSlot, Subject, bytes_of};
use crate::dispatch::poison::Suspect;
use crate::dispatch::work_queue::Work;
use crate::error::Error;
use crate::store::{Claimed, Run, Settlement, Verdict};
use crate::text::Escaped;

impl Runs {
    /// Gives claimed runs to the slots. A run is large, so it is emptied in place instead of being moved.
    pub(crate) fn start(&mut self, mut runs: Vec<Run>, failures: &mut Failures) {
        self.join_keys(&mut runs, failures);
        let mut batched: BTreeMap<usize, Vec<(ActiveRun, &mut Run)>> = BTreeMap::new();
        // Other runs wait for a slot to end, normally that of the suspects' release, because one may crash the process.
        let has_suspect: bool =
            !self.poison.is_searching() && runs.iter().any(|run| self.is_suspect(run));
        for run in &mut runs {
            let is_suspect: bool = self.is_suspect(run);
            if has_suspect && !is_suspect {
                self.held.push(take(run));
                continue;
            }
            let Some(active) = self.admit(run, is_suspect, failures) else {
                continue;
            };
            if active.spec.batch.is_some() && !is_suspect {
                batched
                    .entry(active.handler)
                    .or_default()
                    .push((active, run));
            } else if let Some(index) = self.start_in_slot(std::iter::once((active, run)))
                && is_suspect
            {
                self.poison.runs(index, self.cx.monotonic());
            }
        }
        for (handler, runs) in batched {
            self.start_batches(handler, runs);
        }
    }

    /// Takes out the delayed deliveries that are not yet in their key's order, and makes them join it.
    fn join_keys(&mut self, runs: &mut Vec<Run>, failures: &mut Failures) {
        let is_outside = |one: &Claimed| one.lease.key.is_none() && one.event.key.is_some();
        let outside = runs.extract_if(.., |run| run.deliveries.first().is_some_and(is_outside));
        let mut joining = Vec::from_iter(outside.flat_map(|run| run.deliveries));
        joining.sort_by_key(|one| (one.lease.due_at, one.lease.position));
        for one in joining {
            if let Some(key) = one.event.key.clone() {
                let deliveries = SmallVec::from([one]);
                self.give_back(Run { deliveries }, Verdict::Join { key }, failures);
            }
        }
    }

    pub(super) fn is_suspect(&self, run: &Run) -> bool {
        let first: Option<&Claimed> = run.deliveries.first().filter(|first| first.attempts > 0);
        let standing = |first: &Claimed| {
            Some(Standing::of(
                &self.in_flight.spec(&first.lease.handler)?.1,
                first.attempts,
            ))
        };
        first.and_then(standing) == Some(Standing::LastRun)
    }

    /// Returns the record of a run that may start now. Any other run is held back or returned to the store.
    fn admit(
        &mut self,
        run: &mut Run,
        is_suspect: bool,
        failures: &mut Failures,
    ) -> Option<ActiveRun> {
        let first = run.deliveries.first()?;
        let (handler, spec) = self.in_flight.spec(&first.lease.handler)?;
        if let Some(limit) = (self.cx.board.rate_limits).on(first, || self.cx.engine.time.now()) {
            let verdict = held_back(first, &limit, self.cx.engine.time.now());
            self.give_back(take(run), verdict, failures);
            return None;
        }
        let subject = Subject::of(&first.lease);
        let is_blocked = self.in_flight.blocks(&subject);
        if is_suspect && (is_blocked || !self.poison.is_searching()) {
            self.run_alone_later(take(run), failures);
            return None;
        }
        if is_blocked {
            self.held.push(take(run));
            return None;
        }
        self.in_flight.got(handler);
        Some(ActiveRun {
            bytes: bytes_of(run),
            is_light: spec.claims_ahead() && is_fresh(run) && self.may_wait(handler),
            ..ActiveRun::new(spec, handler, subject)
        })
    }

    /// Divides the runs of a handler with `batch` among as few slots as fill its batches.
    fn start_batches(&mut self, handler: usize, runs: Vec<(ActiveRun, &mut Run)>) {
        let batch = runs
            .first()
            .and_then(|(active, _)| active.spec.batch.as_ref());
        let size: usize = batch.map_or(1, |batch| batch.size);
        let slots = self.free().min(self.in_flight.free_of(handler)).max(1);
        let deliveries: usize = runs.iter().map(|(_, run)| run.deliveries.len()).sum();
        let may_fill = |(active, _): &(ActiveRun, &mut Run)| {
            active.spec.transactional && !self.cx.engine.waiters.awaits(&active.spec.id)
        };
        if deliveries < size && !self.cx.assignment.is_manual && runs.first().is_some_and(may_fill)
        {
            self.filling.begun(handler, self.cx.monotonic());
        }
        let share = size.max(deliveries.div_ceil(slots));
        let mut runs = runs.into_iter().peekable();
        for slots_left in (0..slots).rev() {
            let mut taken: usize = 0;
            self.start_in_slot(std::iter::from_fn(|| {
                let fits = |(_, run): &(ActiveRun, &mut Run)| {
                    slots_left == 0 || taken == 0 || taken + run.deliveries.len() <= share
                };
                runs.next_if(fits)
                    .inspect(|(_, run)| taken += run.deliveries.len())
            }));
        }
    }

    /// Gives runs of one handler to one slot. Returns the index of the last.
    fn start_in_slot<'r>(
        &mut self,
        runs: impl Iterator<Item = (ActiveRun, &'r mut Run)>,
    ) -> Option<usize> {
        let now = self.cx.monotonic();
        let mut members: SmallVec<Member, 1> = SmallVec::new();
        let mut slot: Option<SharedSlot> = None;
        for (mut active, Run { deliveries }) in runs {
            if !active.spec.is_chained() {
                active.rest.extend(deliveries.drain(1..));
            }
            active.begins(deliveries, now);
            active.is_waiting = !members.is_empty();
            let run: usize = match active.spec.batch {
                Some(_) => self.in_flight.add_to(slot.get_or_insert_default(), active),
                None => self.in_flight.add(active),
            };
            if let Some(before) = members
                .last()
                .and_then(|last| self.in_flight.get_mut(last.run))
            {
                before.next_in_slot = Some(run);
            }
            self.in_slots += 1;
            members.extend(deliveries.drain(..).map(|claimed| Member { run, claimed }));
        }
        for member in members.iter().filter(|_| slot.is_some()) {
            if let Some(active) = self.in_flight.get_mut(member.run) {
                active.batch_size = Some(members.len());
            }
        }
        self.submit(members)
    }

    fn submit(&mut self, members: SmallVec<Member, 1>) -> Option<usize> {
        let last: usize = members.last()?.run;
        let active: &ActiveRun = self.in_flight.get_mut(last)?;
        let (spec, handler, is_light) = (active.spec.clone(), active.handler, active.is_light);
        let since: Duration = active.running.as_ref()?.began;
        if let Some(budget) = &mut self.budget {
            budget.book(members.len(), since);
        }
        self.cx.board.queue.submit(Work {
            spec,
            handler,
            members,
            cancel: self.cancel.clone(),
            is_ahead: is_light,
            since,
            number: 0,
        });
        Some(last)
    }

    /// Starts the next delivery of a strict run, now that the previous completion is durable. Returns `false` if there is
    /// none, or the dispatcher is shutting down.
    pub(crate) fn start_next(&mut self, run: usize) -> bool {
        let Some(active) = self.in_flight.get_mut(run) else {
            return false;
        };
        let Some(next) = active
            .rest
            .pop_front()
            .filter(|_| self.cx.board.is_claiming())
        else {
            return false;
        };
        active.begins(std::slice::from_ref(&next), self.cx.monotonic());
        self.in_slots += 1;
        self.submit(SmallVec::from([Member { run, claimed: next }]));
        true
    }

    /// Ends a run, which frees its slot and its key. `notify` is called before the held runs take that slot.
    pub(crate) fn end(
        &mut self,
        run: usize,
        failures: &mut Failures,
        notify: impl FnOnce(&ActiveRun, &mut Self),
    ) {
        let occupied = self.in_flight.occupied();
        let Some(ended) = self.in_flight.remove(run) else {
            return;
        };
        let frees_slot: bool = self.in_flight.occupied() < occupied;
        if frees_slot && let Some(events) = ended.batch_size {
            let took = |began: Duration| self.cx.monotonic().saturating_sub(began);
            (self.filling).ended(ended.handler, events, ended.began.map_or_default(took));
        }
        notify(&ended, self);
        // The runs of a shared slot unblock their keys together, so that the held runs can share a slot too.
        if !self.held.is_empty() && (ended.is_light || frees_slot) {
            let held = std::mem::take(&mut self.held);
            self.start(held, failures);
        }
    }

    /// Releases a suspected poison message, and pauses claiming so that it can run in isolation later.
    fn run_alone_later(&mut self, run: Run, failures: &mut Failures) {
        if let Some(first) = run.deliveries.first() {
            let now = self.cx.monotonic();
            // A manual run pauses only its own claims, so the cooldown does not apply.
            if !self.cx.assignment.is_manual
                && let Some(wait) = self.poison.rests_for(now)
            {
                let why = Error::lifecycle(
                    "possible poison message: worker crashes used up this delivery's attempts; it will get one last attempt in isolation, but that attempt is postponed to let other deliveries run first",
                );
                return self.give_back(
                    run,
                    postponed(self.cx.engine.time.now().after(wait), &why),
                    failures,
                );
            }
            let claims: usize = self.cx.options().claim_limit() + self.in_line();
            if self.poison.wait_for(Suspect::of(first), now, claims) {
                tracing::warn!(
                    target: "relaybus::dispatch::key_order",
                    handler = %Escaped(&first.lease.handler),
                    trace_id = crate::trace::logged_id(&first.event),
                    event = %Escaped(&first.lease.event_id),
                    attempts = first.attempts,
                    "possible poison message: worker crashes used up this delivery's attempts, so it gets one last attempt in isolation after the running handlers finish"
                );
            }
        }
        self.give_back(run, Verdict::Release, failures);
    }

    /// Returns a claimed run that never started to the store. `verdict` applies to its first delivery.
    pub(crate) fn give_back(&mut self, run: Run, verdict: Verdict, failures: &mut Failures) {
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
        failures.add(PendingFailure {
            settlement,
            run,
            event: first.event,
            attempt: first.attempts,
            report: None,
            repeated: false,
            told_lost: false,
            is_requested: false,
            is_conflict: false,
            left_to: None,
        });
    }
}

fn take(run: &mut Run) -> Run {
    let deliveries = std::mem::take(&mut run.deliveries);
    Run { deliveries }
}
