//! Tracks the runs that `run_once` and `drain` are running.
//!
//! A shutdown ends these runs as it ends the dispatcher, because it is about to close the store. A new run first
//! waits for earlier runs whose callers dropped their futures to release their deliveries.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::engine::Engine;
use crate::error::{Error, Result};
use crate::panics::lock;

/// The running runs. A run stays listed until it has released all of its deliveries.
#[derive(Debug, Default)]
pub(crate) struct ManualRuns {
    running: Mutex<Vec<Arc<ManualRun>>>,
    /// Set when the bus begins to shut down. No run can start after that.
    is_closed: AtomicBool,
    one_ended: Notify,
}

/// One `run_once` or `drain` call.
#[derive(Debug)]
pub(super) struct ManualRun {
    /// Cancelled when the caller has dropped its future.
    pub(super) abandoned: CancellationToken,
    /// Cancels the run's handlers. It is a child of `abandoned`.
    pub(super) stop: CancellationToken,
}

impl ManualRuns {
    /// Registers a new run.
    pub(super) fn begin(&self) -> Result<Arc<ManualRun>> {
        let abandoned: CancellationToken = CancellationToken::new();
        let stop: CancellationToken = abandoned.child_token();
        let run = Arc::new(ManualRun { abandoned, stop });
        let mut running = lock(&self.running);
        self.check_open()?;
        running.push(run.clone());
        Ok(run)
    }

    pub(super) fn ended(&self, run: &Arc<ManualRun>) {
        lock(&self.running).retain(|other| !Arc::ptr_eq(other, run));
        self.one_ended.notify_waiters();
    }

    /// Whether another run may be claimed.
    pub(crate) fn check_open(&self) -> Result<()> {
        if self.is_closed.load(Ordering::SeqCst) {
            return Err(Error::lifecycle(
                "the bus is stopping or has stopped: build a new bus to run the remaining deliveries",
            ));
        }
        Ok(())
    }

    /// Prevents new runs at shutdown. Running runs finish the deliveries that they have claimed.
    pub(crate) fn close(&self) {
        // Under the lock, so that one that begins is either listed or refused.
        let _running = lock(&self.running);
        self.is_closed.store(true, Ordering::SeqCst);
    }

    /// Cancels the handlers of all running runs.
    pub(crate) fn cancel(&self) {
        lock(&self.running).iter().for_each(|run| run.stop.cancel());
    }

    pub(crate) async fn all_ended(&self) {
        self.none_left(|_| true).await;
    }

    /// Waits until abandoned runs have released their deliveries. It waits for at most one poll interval, because a
    /// handler that blocks its thread cannot be cancelled.
    pub(super) async fn abandoned_ended(&self, engine: &Engine) {
        let is_abandoned = |run: &ManualRun| run.abandoned.is_cancelled();
        let limit = engine.options.dispatcher.poll_interval;
        let ended = self.none_left(is_abandoned);
        engine.clock.timeout(limit, ended).await;
    }

    async fn none_left(&self, of: impl Fn(&ManualRun) -> bool) {
        loop {
            // Asked for before the list is looked at, so that an end between the two is not missed.
            let one_ended = self.one_ended.notified();
            if !lock(&self.running).iter().any(|run| of(run)) {
                return;
            }
            one_ended.await;
        }
    }
}
