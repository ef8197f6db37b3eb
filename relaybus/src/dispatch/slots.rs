//! Slots: the long-lived tasks that run handlers. A dispatcher has one slot per unit of concurrency.
//!
//! Each slot takes jobs from a shared queue, so no task is spawned per delivery. A slot checks the lease's local
//! deadline just before it starts a delivery, because after that deadline another worker may own the delivery.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use smallvec::SmallVec;
use tokio::sync::{Notify, Semaphore};

use super::batch_slot::{Member, run_in_batches};
use super::rate_limits::KnownLimits;
use crate::attempt::{Chain, Ending, Outcome, Sent, run_delivery, send_run};
use crate::cancel::Cancel;
use crate::engine::{Engine, HandlerSpec, Kind};
use crate::registry::States;
use crate::store::operate::PauseTarget;
use crate::store::{Claimed, PauseSet, RunPart};
use crate::task::{self, AbortOnDrop};

/// Deliveries of one run for one slot, to be run in order.
#[derive(Debug)]
pub(super) struct Job {
    /// The run's index among the dispatcher's in-flight runs.
    pub(super) run: usize,
    pub(super) spec: Arc<HandlerSpec>,
    pub(super) deliveries: SmallVec<[Claimed; 1]>,
    /// Whether the session holds later deliveries of the same run.
    pub(super) followed: bool,
    pub(super) cancel: Cancel,
}

/// The next task of a slot.
#[derive(Debug)]
#[allow(
    clippy::large_enum_variant,
    reason = "a box would cost each delivery an allocation"
)]
pub(super) enum Work {
    Run(Job),
    /// The deliveries of several runs, for a handler with `batch`.
    Batches(Arc<HandlerSpec>, VecDeque<Member>, Cancel),
}

/// What a slot reports after each delivery.
#[derive(Debug)]
pub(super) struct Report {
    pub(super) run: usize,
    pub(super) outcome: Outcome,
    /// Deliveries of the job that were not started because this one did not succeed.
    pub(super) unstarted: SmallVec<[Claimed; 1]>,
    /// Whether the slot is done with the job.
    pub(super) last: bool,
}

/// The queue of jobs for the slots, and the reports that the slots send back.
#[derive(Debug, Default)]
pub(super) struct JobQueue {
    jobs: Mutex<VecDeque<Work>>,
    available: Option<Semaphore>,
    reports: Mutex<Vec<Report>>,
    reported: Notify,
    /// The monotonic time, in microseconds, until which the session's lease is certainly valid.
    valid_until: AtomicU64,
    /// The dispatcher is shutting down, so slots do not start further deliveries of their runs.
    draining: AtomicBool,
    /// The paused handlers and keys, whose runs are not continued. The first delivery of a newly claimed run starts
    /// regardless. The store may learn of a resume before this list does, and would otherwise return the same delivery
    /// again and again.
    paused: Mutex<PauseSet>,
    pub(super) rate_limits: KnownLimits,
}

impl JobQueue {
    fn new(rate_limits: KnownLimits) -> Self {
        Self {
            rate_limits,
            available: Some(Semaphore::new(0)),
            ..Self::default()
        }
    }

    pub(super) fn submit(&self, work: Work) {
        lock(&self.jobs).push_back(work);
        if let Some(available) = &self.available {
            available.add_permits(1);
        }
    }

    /// Moves all reports to the end of `into`.
    pub(super) fn collect(&self, into: &mut Vec<Report>) {
        into.append(&mut lock(&self.reports));
    }

    pub(super) async fn reported(&self) {
        self.reported.notified().await;
    }

    pub(super) fn set_valid_until(&self, until: Duration) {
        self.valid_until.store(micros(until), Ordering::Release);
    }

    pub(super) fn is_valid(&self, now: Duration) -> bool {
        micros(now) < self.valid_until.load(Ordering::Acquire)
    }

    pub(super) fn may_start(&self, engine: &Engine, cancel: &Cancel) -> bool {
        !cancel.token.is_cancelled() && self.is_valid(engine.clock.monotonic())
    }

    pub(super) fn set_paused(&self, paused: Vec<PauseTarget>) {
        *lock(&self.paused) = paused.into_iter().collect();
    }

    /// Whether a pause or a rate limit ends a run before this delivery.
    pub(super) fn is_paused(&self, engine: &Engine, claimed: &Claimed) -> bool {
        let lease = &claimed.lease;
        lock(&self.paused).blocks(&lease.handler, lease.key.as_ref())
            || self.rate_limits.on(claimed, || engine.now()).is_some()
    }

    /// Whether a slot that has begun its work must stop before this delivery.
    pub(super) fn halts(&self, engine: &Engine, claimed: &Claimed) -> bool {
        self.draining.load(Ordering::Acquire) || self.is_paused(engine, claimed)
    }

    pub(super) fn drain(&self) {
        self.draining.store(true, Ordering::Release);
    }

    pub(super) fn report(&self, reports: impl IntoIterator<Item = Report>) {
        lock(&self.reports).extend(reports);
        self.reported.notify_one();
    }

    async fn next(&self) -> Option<Work> {
        let permit = self.available.as_ref()?.acquire().await.ok()?;
        permit.forget();
        lock(&self.jobs).pop_front()
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The slots of a dispatcher. Dropping this value aborts the running handlers.
#[derive(Debug)]
pub(super) struct Slots {
    pub(super) queue: Arc<JobQueue>,
    _tasks: Vec<AbortOnDrop>,
}

impl Slots {
    pub(super) fn start(
        engine: &Arc<Engine>,
        states: &Arc<States>,
        count: usize,
        rate_limits: KnownLimits,
    ) -> Self {
        let queue = Arc::new(JobQueue::new(rate_limits));
        let tasks = (0..count)
            .map(|_| {
                AbortOnDrop(task::spawn(slot(
                    engine.clone(),
                    states.clone(),
                    queue.clone(),
                )))
            })
            .collect();
        Self {
            queue,
            _tasks: tasks,
        }
    }
}

async fn slot(engine: Arc<Engine>, states: Arc<States>, queue: Arc<JobQueue>) {
    while let Some(work) = queue.next().await {
        let job = match work {
            Work::Run(job) => job,
            Work::Batches(spec, members, cancel) => {
                // Boxed, so that the slots of a bus without batches stay small.
                Box::pin(run_in_batches(
                    &engine, &states, &queue, &spec, members, &cancel,
                ))
                .await;
                continue;
            }
        };
        let Kind::Route(route) = &job.spec.kind else {
            run_job(&engine, &states, &queue, job).await;
            continue;
        };
        let sent = if queue.may_start(&engine, &job.cancel) {
            let _slot = job.spec.meter.occupy();
            send_run(&engine, &job.spec, route, &job.deliveries, &job.cancel).await
        } else {
            Sent::nothing(Ending::Stopped)
        };
        queue.report(reports_of(job, sent));
    }
}

/// Creates a report for each delivery that the broker confirmed, and one for the first unconfirmed delivery that
/// includes all later ones.
fn reports_of(job: Job, mut sent: Sent) -> impl Iterator<Item = Report> {
    let mut rest = job.deliveries.into_iter().enumerate();
    std::iter::from_fn(move || {
        let (index, claimed) = rest.next()?;
        let (ending, unstarted) = match sent.next.take_if(|_| index == sent.confirmed) {
            Some(ending) => (ending, rest.by_ref().map(|(_, behind)| behind).collect()),
            None => (Ending::Succeeded, SmallVec::new()),
        };
        Some(Report {
            run: job.run,
            outcome: Outcome { claimed, ending },
            unstarted,
            last: rest.len() == 0,
        })
    })
}

async fn run_job(engine: &Engine, states: &Arc<States>, queue: &JobQueue, job: Job) {
    let Job {
        run,
        spec,
        deliveries,
        followed,
        cancel,
    } = job;
    let _slot = spec.meter.occupy();
    let mut rest = deliveries.into_iter();
    let mut began_before = false;
    let mut chain = Chain::default();
    while let Some(claimed) = rest.next() {
        let last_here = rest.len() == 0;
        let part = if last_here && !followed {
            RunPart::Last
        } else {
            RunPart::Continues
        };
        chain.continues = !last_here;
        let halts = began_before && queue.halts(engine, &claimed);
        let ending = if !halts && queue.may_start(engine, &cancel) {
            run_delivery(engine, states, &spec, &claimed, part, &mut chain, &cancel).await
        } else {
            // The delivery never started, so it is released unchanged. If its lease is gone, the store has already
            // released it.
            Ending::Stopped
        };
        began_before = true;
        let goes_on = ending.is_success();
        let unstarted = if goes_on {
            SmallVec::new()
        } else {
            rest.by_ref().collect()
        };
        let outcome = Outcome { claimed, ending };
        queue.report([Report {
            run,
            outcome,
            unstarted,
            last: last_here || !goes_on,
        }]);
    }
}
