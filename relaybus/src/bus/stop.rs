//! Graceful shutdown: waits for running handlers, cancels those that take too long, then closes the transports and the
//! store.
//!
//! ```text
//! stop ------------------------------ 4/5 of the timeout ---------- deadline
//! nothing new is claimed              handlers are cancelled        everything is closed by force
//! ```

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};

use super::lifecycle::{Lifecycle, Running, State};
use super::supervise::Dispatcher;
use crate::dispatch::{ManualRuns, Phase};
use crate::engine::Engine;
use crate::error::{Error, Result};
use crate::observe::{Interest, Stage};
use crate::task;
use crate::text::Escaped;

/// The result of a shutdown with [`RelayBus::stop`](crate::RelayBus::stop).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StopResult {
    /// Whether the shutdown finished before its timeout. If false, the bus was closed by force.
    pub graceful: bool,
    /// The number of deliveries that this worker was still processing when the shutdown timeout expired. They stay
    /// reserved for this worker until its lease expires, and then another process retries them. The interrupted attempt
    /// counts toward the attempt limit.
    ///
    /// The count excludes unfinished deliveries that the bus returned to the store before the timeout. Those can run
    /// again immediately, and their interrupted attempt is not counted.
    pub abandoned_deliveries: usize,
    /// How long the shutdown took.
    pub duration: Duration,
}

/// The last fifth of the shutdown timeout is reserved for releasing deliveries and closing. Running handlers are
/// cancelled when it begins.
const SHARE_AFTER_HANDLERS: u32 = 5;

impl Lifecycle {
    pub(crate) async fn stop(self: &Arc<Self>, timeout: Option<Duration>) -> Result<StopResult> {
        if self.would_await_itself() {
            return Err(Error::lifecycle(
                "`stop` was called inside a handler or transaction of the same bus, and would wait for itself: call it from another task, as in `tokio::spawn(async move { bus.stop().await })`",
            ));
        }
        let timeout = timeout.unwrap_or(self.engine.options.dispatcher.shutdown_timeout);
        let began: Duration = self.engine.clock.monotonic();
        let set_times = || {
            self.stop_times
                .send_modify(|times| times.limit(began, timeout))
        };
        let running = loop {
            // Asked for before the state is looked at, so that an end between the two
            // is not missed.
            let stopped = self.stopped.notified();
            match self.begin_stop()? {
                State::Running(running) => break running,
                State::Idle => break Running::default(),
                State::Stopped(result) => return Ok(result),
                State::Stopping => {
                    set_times();
                    stopped.await;
                }
                State::Starting => {
                    return Err(Error::lifecycle(
                        "the bus cannot be stopped: it is starting, so wait for `start` to return first",
                    ));
                }
            }
        };
        set_times();
        let stop = Stop::new(self.clone(), running, began);
        // The stop is a task of its own: dropping the caller's future does not leave it half-way.
        task::spawn(stop.run())
            .await
            .map_err(|error| Error::lifecycle(format!("the shutdown task failed: {error}")))
    }
}

/// The earliest deadlines of all calls of `stop`, in monotonic time.
#[derive(Clone, Copy)]
pub(super) struct Times {
    cancel_at: Duration,
    deadline: Duration,
}

impl Times {
    pub(super) const NEVER: Self = Self {
        cancel_at: Duration::MAX,
        deadline: Duration::MAX,
    };

    fn limit(&mut self, now: Duration, timeout: Duration) {
        let for_handlers: Duration = timeout - timeout / SHARE_AFTER_HANDLERS;
        self.cancel_at = self.cancel_at.min(now.saturating_add(for_handlers));
        self.deadline = self.deadline.min(now.saturating_add(timeout));
    }
}

/// A stop that has begun. Dropping it ends the stop, so that nobody waits for ever for one that
/// panicked, or whose runtime is gone.
struct Stop {
    lifecycle: Arc<Lifecycle>,
    running: Running,
    began: Duration,
    result: StopResult,
}

impl Stop {
    fn new(lifecycle: Arc<Lifecycle>, running: Running, began: Duration) -> Self {
        let result = StopResult {
            graceful: false,
            abandoned_deliveries: 0,
            duration: Duration::ZERO,
        };
        Self {
            lifecycle,
            running,
            began,
            result,
        }
    }

    async fn run(mut self) -> StopResult {
        let lifecycle: Arc<Lifecycle> = self.lifecycle.clone();
        let engine = &lifecycle.engine;
        let Running {
            dispatchers,
            background,
            watch,
            reporting,
        } = std::mem::take(&mut self.running);
        drop((background, watch));
        let (abandoned, manual_runs_ended) = join(
            join_all(
                dispatchers
                    .into_iter()
                    .map(|one| end_dispatcher(&lifecycle, one)),
            ),
            end_manual_runs(&lifecycle),
        )
        .await;
        let deadline = || lifecycle.stop_times.borrow().deadline;
        let left = || deadline().saturating_sub(engine.clock.monotonic());
        if let Some(reporting) = reporting {
            // Figures are not worth a forced close.
            let limit: Duration = (left() / 4).min(Duration::from_secs(1));
            engine.clock.timeout(limit, reporting.stop()).await;
        }
        if lifecycle.purger.has_erasures() {
            let erasing = lifecycle.purger.erase_finished();
            let erased = engine.clock.timeout(left() / 2, erasing);
            ended_by(&lifecycle, erased, |times| times.deadline).await;
        }
        let closed = close(&lifecycle).await;
        let observers = &engine.observers;
        observers.call(Interest::BACKLOG, |observer| observer.bus_stopped());
        self.result.graceful = abandoned.iter().all(Option::is_none) && manual_runs_ended && closed;
        self.result.abandoned_deliveries = abandoned.iter().flatten().sum();
        self.result.duration = engine.clock.monotonic().saturating_sub(self.began);
        if self.result.graceful {
            tracing::info!(
                service = %Escaped(&engine.options.source),
                duration_ms = self.result.duration.as_millis(),
                "bus stopped"
            );
        } else {
            tracing::warn!(
                abandoned = self.result.abandoned_deliveries,
                timeout_ms = deadline().saturating_sub(self.began).as_millis(),
                "graceful shutdown timed out: the bus was closed by force"
            );
        }
        self.result
    }
}

impl Drop for Stop {
    fn drop(&mut self) {
        if self.result.duration.is_zero() {
            let now = self.lifecycle.engine.clock.monotonic();
            self.result.duration = now.saturating_sub(self.began);
        }
        self.lifecycle.finish_stop(self.result);
    }
}

/// Lets the dispatcher end. How many deliveries it had in flight, if it did not.
async fn end_dispatcher(lifecycle: &Lifecycle, mut dispatcher: Dispatcher) -> Option<usize> {
    dispatcher.phase.send_replace(Phase::Draining);
    if ended_by(lifecycle, &mut dispatcher.task, |times| times.cancel_at).await {
        return None;
    }
    dispatcher.phase.send_replace(Phase::Cancelling);
    dispatcher.stop_now.cancel();
    if ended_by(lifecycle, &mut dispatcher.task, |times| times.deadline).await {
        return None;
    }
    dispatcher.task.abort();
    Some(*dispatcher.in_flight.borrow())
}

/// Waits for running `run_once` and `drain` calls. Returns whether all of them ended before the deadline.
async fn end_manual_runs(lifecycle: &Lifecycle) -> bool {
    let manual_runs: &ManualRuns = &lifecycle.dispatchers.manual_runs;
    manual_runs.close();
    if ended_by(lifecycle, manual_runs.all_ended(), |times| times.cancel_at).await {
        return true;
    }
    manual_runs.cancel();
    ended_by(lifecycle, manual_runs.all_ended(), |times| times.deadline).await
}

/// Closes transports and store, by force at the deadline. Whether that was not needed.
async fn close(lifecycle: &Lifecycle) -> bool {
    let engine = &lifecycle.engine;
    let mut closing = task::spawn(close_all(engine.clone()));
    if ended_by(lifecycle, &mut closing, |times| times.deadline).await {
        return true;
    }
    closing.abort();
    for transport in engine.transports.values() {
        transport.force_close();
    }
    if engine.sharer.leave() {
        engine.store.backend().force_close();
    }
    false
}

/// Whether `ending` ends before the `time`, which a later `stop` can bring forward.
async fn ended_by<F: Future>(
    lifecycle: &Lifecycle,
    ending: F,
    time: fn(&Times) -> Duration,
) -> bool {
    let (engine, mut times) = (&lifecycle.engine, lifecycle.stop_times.subscribe());
    let mut ending = std::pin::pin!(ending);
    loop {
        let left: Duration =
            time(&times.borrow_and_update()).saturating_sub(engine.clock.monotonic());
        tokio::select! {
            biased;
            ended = engine.clock.timeout(left, &mut ending) => return ended.is_some(),
            _ = times.changed() => {}
        }
    }
}

async fn close_all(engine: Arc<Engine>) {
    for transport in engine.transports.values() {
        let closed = transport.close().await;
        engine.observers.report(Stage::Stop, closed);
    }
    if engine.sharer.leave() {
        let closed = engine.store.backend().close().await;
        engine.observers.report(Stage::Stop, closed);
    }
}
