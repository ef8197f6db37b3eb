//! Manual runs: `run_once` and `drain`, for tests and for processes without a dispatcher.
//!
//! The caller may drop the future at any time, even in the middle of a statement, or stop polling it. If the work ran
//! in that future, its session would stay in the store until the lease expired and block other workers from its
//! deliveries. The work therefore runs in a separate task. When the caller drops the future, the task cancels the
//! handlers, waits for them to end, and closes the session. The bus's next manual run and its shutdown both wait for
//! that; see `manual_runs`.

use std::sync::Arc;

use super::DispatchLoop;
use crate::dispatch::assignment::Assignment;
use crate::dispatch::claim_timer::Aim;
use crate::dispatch::claims::Round;
use crate::dispatch::manual_runs::ManualRun;
use crate::dispatch::shared::Shared;
use crate::engine::Engine;
use crate::error::{Error, Result};
use crate::registry::States;
use crate::store::in_callers_transactions;
use crate::task;

/// When a manual run ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Until {
    /// One round has ended.
    OneRound,
    /// Nothing is due any more.
    NothingDue,
}

/// The number of rounds that any `drain` may take. It also limits consecutive claims that return nothing but report that
/// more deliveries may be due.
const MAX_ROUNDS: usize = 10_000;
/// A `drain` counts its backlog in this round: late enough that a short one never does, and early enough that a handler
/// that multiplies its own events has not yet built a large backlog.
const COUNTING_ROUND: usize = 100;
/// The further rounds for each delivery of that backlog, which covers the events that its handler publishes.
const ROUNDS_PER_DELIVERY: usize = 10;

/// Runs rounds of due deliveries and returns the number of attempts that finished.
///
/// # Errors
/// Returns the store's error, a lifecycle error if the bus is stopping, or `RELAYBUS_DRAIN_INCOMPLETE` if deliveries
/// are still due after more rounds than its backlog explains.
pub(crate) async fn run_manually(
    engine: &Arc<Engine>,
    states: Arc<States>,
    shared: &Arc<Shared>,
    until: Until,
) -> Result<usize> {
    shared.manual_runs.abandoned_ended(engine).await;
    let run: Arc<ManualRun> = shared.manual_runs.begin()?;
    let listed = Listed {
        shared: shared.clone(),
        run: run.clone(),
    };
    let dispatch_loop = DispatchLoop::new(
        engine.clone(),
        &states,
        shared.clone(),
        Arc::new(Assignment::everything(engine)),
        run.stop.clone(),
        None,
    );
    let work = task::spawn(in_callers_transactions(async move {
        let _listed = listed;
        dispatch_loop.run_to_the_end(until).await
    }));
    // If the caller drops this future, the run cleans up in its own task. A run that has ended is no longer listed.
    let _abandons = run.abandoned.clone().drop_guard();
    match work.await {
        Ok(answer) => answer,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        Err(_) => Err(Error::lifecycle(
            "the tokio runtime shut down while the batch was running",
        )),
    }
}

/// Removes the run from the list when dropped.
struct Listed {
    shared: Arc<Shared>,
    run: Arc<ManualRun>,
}

impl Drop for Listed {
    fn drop(&mut self) {
        self.shared.manual_runs.ended(&self.run);
    }
}

impl DispatchLoop {
    async fn run_to_the_end(mut self, until: Until) -> Result<usize> {
        let ended: Result<usize> = self.run_rounds(until).await;
        self.session.close().await;
        ended
    }

    async fn run_rounds(&mut self, until: Until) -> Result<usize> {
        let (mut ended, mut number, mut batches) = (0, 0, MAX_ROUNDS);
        while number < batches {
            if number > 0 {
                self.cx.shared.manual_runs.check_open()?;
            }
            let in_round = async {
                if number == COUNTING_ROUND {
                    let backlog = self.cx.engine.store.admin().backlog().await?;
                    let unfinished: u64 = backlog.iter().map(|one| one.unfinished).sum();
                    let unfinished = usize::try_from(unfinished).unwrap_or(usize::MAX);
                    batches =
                        batches.saturating_add(unfinished.saturating_mul(ROUNDS_PER_DELIVERY));
                }
                self.run_round().await
            };
            match in_round.await {
                Ok(count) if count == 0 || until == Until::OneRound => return Ok(ended + count),
                Ok(count) => ended += count,
                Err(error) => {
                    self.abandon_round().await;
                    return Err(error);
                }
            }
            number += 1;
        }
        Err(Error::DrainIncomplete { batches })
    }

    /// Claims until the store returns deliveries or none are due, and runs them to completion. Returns the number of
    /// attempts that finished.
    ///
    /// # Errors
    /// Returns the store's error. The caller must then clean up with [`DispatchLoop::abandon_round`].
    async fn run_round(&mut self) -> Result<usize> {
        // A manual run hears no wake-ups, and the last round may have published events.
        self.claims.wake_handlers();
        // A store's scan may have passed the deliveries that earlier rounds have freed or published. So only a scan that
        // begins in this round proves that nothing is due. A new session's first scan does.
        let mut has_swept: bool = !self.session.is_open();
        for _ in 0..MAX_ROUNDS {
            let ended = self.run_claim().await?;
            // A store may scan many deliveries before it finds one that can run. An empty result also proves nothing if
            // the session was lost.
            let has_more: bool = self.claims.round.as_ref().is_some_and(|it| it.has_more);
            let is_exhausted: bool = !has_more && self.session.is_open();
            if ended > 0 || is_exhausted && has_swept {
                return Ok(ended);
            }
            if is_exhausted {
                self.claims.sweep_next();
                has_swept = true;
            }
        }
        Err(Error::DrainIncomplete {
            batches: MAX_ROUNDS,
        })
    }

    /// Claims once and runs all claimed deliveries to completion, including whole runs of a key.
    async fn run_claim(&mut self) -> Result<usize> {
        self.claims.round = Some(Round::default());
        if !self.session.is_open() {
            self.session.open(&mut self.claims).await;
        }
        if !self.cx.stop_now.is_cancelled() {
            self.turn(Aim::Claim).await;
        }
        loop {
            self.collect();
            let round = self.claims.round.get_or_insert_default();
            if let Some(error) = round.fault.take() {
                return Err(error);
            }
            let ended = round.ended;
            if self.unfinished() == 0 {
                if !self.runs.poison.waits() {
                    return Ok(ended);
                }
                self.claim().await;
                continue;
            }
            if self.cx.stop_now.is_cancelled() {
                return Err(Error::lifecycle(
                    "the batch was cancelled because its future was dropped or the bus is stopping",
                ));
            }
            self.step_manually().await;
        }
    }

    /// Cleans up after a store failure: cancels the handlers, waits for them, and tries once more to write their
    /// results. The session must not close while one of its handlers is running, or that delivery could run twice at
    /// the same time.
    async fn abandon_round(&mut self) {
        self.stop_claiming();
        self.runs.cancel_for_shutdown();
        loop {
            self.collect();
            if self.runs.are_slots_idle() {
                break;
            }
            self.step_manually().await;
        }
        self.claims.round = Some(Round::default());
        let has_no_fault = |round: &Round| round.fault.is_none();
        while self.unfinished() > 0 && self.claims.round.as_ref().is_some_and(has_no_fault) {
            self.step_manually().await;
            self.collect();
        }
    }

    async fn step_manually(&mut self) {
        let Some(until) = self.step().await else {
            return;
        };
        let wait = until.saturating_sub(self.cx.monotonic());
        let (stop, is_stopped) = (self.cx.stop_now.clone(), self.cx.stop_now.is_cancelled());
        tokio::select! {
            biased;
            () = stop.cancelled(), if !is_stopped => {}
            () = self.cx.board.reported() => {}
            () = self.session.lease().alarm().changed() => {}
            () = self.cx.engine.clock.sleep(wait) => {}
        }
    }
}
