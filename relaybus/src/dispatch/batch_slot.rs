//! A slot's work for a handler with `batch`: it divides the deliveries of several runs into batches, and reports each
//! delivery as if it had run alone.
//!
//! The deliveries stay in the order of their runs, and every batch is taken from the front. A batch therefore never
//! holds a delivery without the earlier ones of its key. After a failure the batch shrinks as `attempt::batch` says,
//! and after each success it doubles again. An outage thus costs about one call per event, and a single poison event
//! about two calls per halving.

use std::collections::VecDeque;
use std::sync::Arc;

use super::slots::{JobQueue, Report};
use crate::attempt::{Batch, Chain, Ending, Outcome, Tried, run_delivery};
use crate::cancel::Cancel;
use crate::engine::{Engine, HandlerSpec};
use crate::registry::States;
use crate::store::{Claimed, RunPart};

/// A delivery and its place in its run.
#[derive(Debug)]
pub(super) struct Member {
    /// The run's index among the dispatcher's in-flight runs.
    pub(super) run: usize,
    pub(super) claimed: Claimed,
    pub(super) is_first: bool,
    pub(super) part: RunPart,
}

pub(super) async fn run_in_batches(
    engine: &Engine,
    states: &Arc<States>,
    queue: &JobQueue,
    spec: &Arc<HandlerSpec>,
    mut rest: VecDeque<Member>,
    cancel: &Cancel,
) {
    let Some(batching) = &spec.batch else { return };
    let batch = Batch {
        engine,
        states,
        spec,
        batching,
        cancel,
    };
    let _slot = spec.meter.occupy();
    let (mut size, mut has_begun, mut must_stop) = (batching.size, false, false);
    while let Some(first) = rest.front() {
        let may_run =
            |one: &&Member| (one.is_first && !has_begun) || !queue.halts(engine, &one.claimed);
        let count = rest.iter().take(size).take_while(may_run).count();
        let endings = if count == 0 || must_stop || !queue.may_start(engine, cancel) {
            vec![Ending::Stopped]
        } else if count == 1 {
            let (claimed, chain) = (&first.claimed, &mut Chain::default());
            vec![run_delivery(engine, states, spec, claimed, first.part, chain, cancel).await]
        } else {
            let members: Vec<(&Claimed, RunPart)> = (rest.iter().take(count))
                .map(|one| (&one.claimed, one.part))
                .collect();
            match batch.run(&members).await {
                Tried::Ended(endings) => endings,
                Tried::Shorten(shorter) => {
                    size = shorter;
                    continue;
                }
            }
        };
        has_begun = true;
        must_stop |= endings.iter().any(Ending::affects_handler);
        if endings.iter().all(Ending::is_success) {
            size = size.saturating_mul(2).min(batching.size);
        }
        queue.report(reports_of(&mut rest, endings));
    }
}

/// Removes the deliveries whose attempts have ended, and with an unsuccessful one the rest of its run.
fn reports_of(rest: &mut VecDeque<Member>, endings: Vec<Ending>) -> Vec<Report> {
    let mut reports: Vec<Report> = Vec::with_capacity(endings.len());
    let mut endings = endings.into_iter();
    while let Some(ending) = endings.next()
        && let Some(member) = rest.pop_front()
    {
        let goes_on = ending.is_success();
        let is_behind = |next: &&Member| !goes_on && next.run == member.run;
        let behind = rest.iter().take_while(is_behind).count();
        endings.by_ref().take(behind).for_each(drop);
        reports.push(Report {
            run: member.run,
            unstarted: rest.drain(..behind).map(|next| next.claimed).collect(),
            last: member.part == RunPart::Last || !goes_on,
            outcome: Outcome {
                claimed: member.claimed,
                ending,
            },
        });
    }
    reports
}
