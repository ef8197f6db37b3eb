//! Supervises the bus's tasks: a task that panics is reported and restarted with exponential backoff.
//!
//! Panics in handlers, hooks and decoders are caught where those are called, so a panic here is a bug in the bus, a
//! store or a clock. It is logged as an error and reported to [`Observer::failure`](crate::observe::Observer::failure).
//! The bus is not ready while the dispatcher is down. The dispatcher's deliveries are taken over when its lease
//! expires, as after a crash.
//!
//! A panic during the backoff ends the task permanently. The bus then stays not ready until the process is restarted.

use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::dispatch::{Assignment, DispatchLoop, Phase, Shared};
use crate::engine::Engine;
use crate::error::{Error, ErrorInfo};
use crate::observe::Stage;
use crate::panics::{lock, panic_text};
use crate::registry::States;
use crate::task::{self, AbortOnDrop};
use crate::text::Escaped;

/// Wait after the first panic, doubled up to the longest.
const FIRST_WAIT: Duration = Duration::from_secs(1);
/// Longest wait. What ran this long starts with the first wait again.
const MAX_WAIT: Duration = Duration::from_secs(60);

/// How long to wait after a panic.
struct Waits(Duration);

impl Waits {
    fn next(&mut self, ran: Duration) -> Duration {
        if ran >= MAX_WAIT {
            self.0 = FIRST_WAIT;
        }
        let wait = self.0;
        self.0 = (wait * 2).min(MAX_WAIT);
        wait
    }
}

/// Runs the task named `what`. If it panics, returns the delay before its restart, and the error that was reported.
async fn supervised(
    engine: &Engine,
    what: &'static str,
    stage: Stage,
    waits: &mut Waits,
    work: impl Future<Output = ()>,
) -> Option<(Duration, Error)> {
    let began = engine.clock.monotonic();
    let panic = AssertUnwindSafe(work).catch_unwind().await.err()?;
    let wait = waits.next(engine.clock.monotonic().saturating_sub(began));
    let text = panic_text(panic);
    let error = Error::lifecycle(format!(
        "the {what} panicked (`{text}`) and will restart in {wait:?}"
    ));
    tracing::error!(
        wait_ms = wait.as_millis(),
        panic = text,
        "the {} of the bus panicked",
        Escaped(&what)
    );
    engine.observers.failure(stage, &error);
    Some((wait, error))
}

/// Background tasks of a bus. Dropping this value aborts them.
pub(super) struct Tasks {
    engine: Arc<Engine>,
    pub(super) running: Vec<AbortOnDrop>,
}

impl Tasks {
    pub(super) fn of(engine: &Arc<Engine>) -> Self {
        let (engine, running) = (engine.clone(), Vec::new());
        Self { engine, running }
    }

    /// Starts a task that calls `work` again after each panic.
    pub(super) fn spawn<F: Future<Output = ()> + Send + 'static>(
        &mut self,
        what: &'static str,
        stage: Stage,
        mut work: impl FnMut(Arc<Engine>) -> F + Send + 'static,
    ) {
        let engine = self.engine.clone();
        self.running.push(AbortOnDrop(task::spawn(async move {
            let mut waits = Waits(FIRST_WAIT);
            while let Some((wait, _)) =
                supervised(&engine, what, stage, &mut waits, work(engine.clone())).await
            {
                engine.clock.sleep(wait).await;
            }
        })));
    }
}

/// A dispatcher of a running bus.
pub(super) struct Dispatcher {
    /// Its task has one too, so that the dispatcher always hears of the last phase.
    pub(super) phase: watch::Sender<Phase>,
    pub(super) in_flight: watch::Receiver<usize>,
    pub(super) task: JoinHandle<()>,
    pub(super) assignment: Arc<Assignment>,
    /// Cancels its running handlers.
    pub(super) stop_now: CancellationToken,
    /// Why it is down.
    fault: Arc<Mutex<Option<ErrorInfo>>>,
}

impl Dispatcher {
    pub(super) fn start(
        engine: &Arc<Engine>,
        states: Arc<States>,
        shared: Arc<Shared>,
        assignment: Assignment,
    ) -> Self {
        let (phase, phases) = watch::channel(Phase::Running);
        let (flights, in_flight) = watch::channel(0);
        let (assignment, stop_now) = (Arc::new(assignment), CancellationToken::new());
        let (assigned, stop) = (assignment.clone(), stop_now.clone());
        let new_loop = move |engine| {
            let (assigned, stop, flights) = (assigned.clone(), stop.clone(), Some(flights.clone()));
            DispatchLoop::new(engine, &states, shared.clone(), assigned, stop, flights)
        };
        let (fault, sender) = (Arc::default(), phase.clone());
        let work = dispatch(engine.clone(), new_loop, phases, Arc::clone(&fault));
        Self {
            phase,
            in_flight,
            task: task::spawn(work.map(|()| drop(sender))),
            assignment,
            stop_now,
            fault,
        }
    }

    /// Whether it has ended for good.
    pub(super) fn has_ended(&self) -> bool {
        self.task.is_finished()
    }

    /// Why it does not work, when it does not.
    pub(super) fn fault(&self) -> Option<ErrorInfo> {
        let fault = lock(&self.fault).clone();
        let ended = || {
            ErrorInfo::of(&Error::lifecycle(
                "the dispatcher has ended permanently: restart the process",
            ))
        };
        fault.or_else(|| self.has_ended().then(ended))
    }
}

/// Who lets go of it without a stop wants no more of it.
impl Drop for Dispatcher {
    fn drop(&mut self) {
        self.phase.send_if_modified(|phase| {
            let is_running = *phase == Phase::Running;
            if is_running {
                *phase = Phase::Draining;
            }
            is_running
        });
    }
}

async fn dispatch(
    engine: Arc<Engine>,
    new_loop: impl Fn(Arc<Engine>) -> DispatchLoop,
    mut phases: watch::Receiver<Phase>,
    fault: Arc<Mutex<Option<ErrorInfo>>>,
) {
    let mut waits = Waits(FIRST_WAIT);
    loop {
        let started = async {
            let dispatch_loop: DispatchLoop = new_loop(engine.clone());
            *lock(&fault) = None;
            dispatch_loop.run(phases.clone()).await;
        };
        let ran = supervised(&engine, "dispatcher", Stage::Dispatch, &mut waits, started);
        let Some((wait, error)) = ran.await else {
            return;
        };
        *lock(&fault) = Some(ErrorInfo::of(&error));
        tokio::select! {
            biased;
            _ = phases.wait_for(|phase| *phase != Phase::Running) => return,
            () = engine.clock.sleep(wait) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restart_delays_double_up_to_the_maximum_and_reset_after_a_long_healthy_run() {
        let mut waits = Waits(FIRST_WAIT);
        let short = Duration::from_millis(5);
        let seconds: Vec<u64> = (0..8).map(|_| waits.next(short).as_secs()).collect();
        assert_eq!(seconds, [1, 2, 4, 8, 16, 32, 60, 60]);
        assert_eq!(waits.next(MAX_WAIT), FIRST_WAIT);
    }
}
