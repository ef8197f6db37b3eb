//! A slot's work for a handler whose deliveries share commits by default: see `attempt::shared_commit`.
//!
//! The store runs one transaction at a time, so one slot serves the handler, and its other runs wait in the [`WorkQueue`]. After
//! each call, the slot takes the next run that is waiting, and never waits for one. A commit gets one delivery of each run, so its
//! keys differ. The rest of a run returns to the queue after the commit.
//!
//! [`WorkQueue`]: super::work_queue::WorkQueue

use std::iter::zip;
use std::sync::Arc;
use std::time::Duration;

use super::slots::{Board, reports_of, run_members};
use super::work_queue::Work;
use crate::attempt::{Chain, Ending, Runner, SharedCommit, Tried};

/// Makes one commit, beginning with `first`. Returns work that it took from the queue and has not started.
pub(super) async fn run(runner: &Runner<'_>, board: &Board, first: Work) -> Option<Work> {
    let (engine, spec, handler) = (runner.engine, runner.spec, first.handler);
    let (slot, began) = (spec.meter.occupy(), engine.clock.monotonic());
    let may_start = |work: &Work| {
        Arc::ptr_eq(&work.cancel, runner.cancel)
            && board.may_start(engine, runner.cancel)
            && !(work.is_checked() && board.halts(engine, &work.members[0].claimed))
    };
    let mut shared: SharedCommit<'_> = SharedCommit::new(runner);
    let (mut called, mut next): (Vec<Work>, Option<Work>) = (Vec::new(), Some(first));
    while let Some(work) = &next
        && may_start(work)
        && shared.call(&work.members).await
    {
        called.extend(next.take());
        if shared.has_room() {
            next = board.queue.take_another(handler);
        }
    }
    if called.is_empty() {
        drop(slot);
        let work: Work = next?;
        let (is_checked, members) = (work.is_checked(), work.members.into_iter());
        run_members(runner, board, members, is_checked, &mut Chain::default()).await;
        return None;
    }
    let used: f64 = shared.used();
    let attempts = shared.commit().await;
    // The pace needs a delivery's time in a full transaction, multiplied by the slots that would take turns. With the actual time,
    // small commits beside busy publishers would keep the claims small.
    let slots: usize = spec.slots(engine.options.dispatcher.concurrency);
    let took: Duration = engine.clock.monotonic().saturating_sub(began);
    let took: Duration = took.mul_f64(used * slots as f64 / called.len() as f64);
    let (mut may_repeat, mut unfinished): (bool, Vec<Work>) = (true, Vec::new());
    for (mut work, attempt) in zip(called, attempts) {
        let mut rest = std::mem::take(&mut work.members).into_iter();
        let so_far: Duration = work.took.unwrap_or_default() + took;
        if let Tried::Ended(endings) = attempt.end(runner, rest.as_slice(), may_repeat).await {
            may_repeat &= !endings.iter().any(Ending::affects_handler);
            board.report(reports_of(&mut rest, endings.into_iter(), Some(so_far)));
        }
        if rest.len() > 0 {
            (work.members, work.took) = (rest.collect(), Some(so_far));
            unfinished.push(work);
        }
    }
    for work in unfinished {
        // The dispatcher may not have recorded a rate limit yet.
        match may_repeat {
            true => board.queue.put_back(work),
            false => board.report_unstarted(work),
        }
    }
    next
}
