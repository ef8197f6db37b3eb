//! Tracks the batches that `run_once` and `drain` are running.
//!
//! A shutdown ends these batches as it ends the dispatcher, because it is about to close the store. A new batch first
//! waits for earlier batches whose callers dropped their futures to release their deliveries.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::engine::Engine;
use crate::error::{Error, Result};

/// The running batches. A batch stays listed until it has released all of its deliveries.
#[derive(Debug, Default)]
pub(crate) struct Batches {
    running: Mutex<Vec<Arc<Batch>>>,
    /// Set when the bus begins to shut down. No batch can start after that.
    is_closed: AtomicBool,
    one_ended: Notify,
}

/// One `run_once` or `drain` call.
#[derive(Debug)]
pub(super) struct Batch {
    /// Cancels the batch's handlers.
    stop: CancellationToken,
    /// Set when the caller has dropped its future.
    is_abandoned: AtomicBool,
}

impl Batch {
    /// Cancels the batch's handlers because the caller has dropped its future.
    pub(super) fn abandon(&self) {
        self.is_abandoned.store(true, Ordering::SeqCst);
        self.stop.cancel();
    }
}

impl Batches {
    fn running(&self) -> MutexGuard<'_, Vec<Arc<Batch>>> {
        self.running.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Registers a new batch. `stop` cancels its handlers.
    pub(super) fn begin(&self, stop: CancellationToken) -> Result<Arc<Batch>> {
        let batch = Arc::new(Batch {
            stop,
            is_abandoned: AtomicBool::new(false),
        });
        let mut running = self.running();
        self.check_open()?;
        running.push(batch.clone());
        Ok(batch)
    }

    pub(super) fn ended(&self, batch: &Arc<Batch>) {
        self.running().retain(|other| !Arc::ptr_eq(other, batch));
        self.one_ended.notify_waiters();
    }

    /// Whether another batch may be claimed.
    pub(super) fn check_open(&self) -> Result<()> {
        if self.is_closed.load(Ordering::SeqCst) {
            return Err(Error::lifecycle(
                "the bus is stopping or has stopped: build a new bus to run the remaining deliveries",
            ));
        }
        Ok(())
    }

    /// Prevents new batches at shutdown. Running batches finish the deliveries that they have claimed.
    pub(crate) fn close(&self) {
        // Under the lock, so that one that begins is either listed or refused.
        let _running = self.running();
        self.is_closed.store(true, Ordering::SeqCst);
    }

    /// Cancels the handlers of all running batches.
    pub(crate) fn cancel(&self) {
        self.running().iter().for_each(|batch| batch.stop.cancel());
    }

    pub(crate) async fn all_ended(&self) {
        self.none_left(|_| true).await;
    }

    /// Waits until abandoned batches have released their deliveries. It waits for at most one poll interval, because a
    /// handler that blocks its thread cannot be cancelled.
    pub(super) async fn abandoned_ended(&self, engine: &Engine) {
        let is_abandoned = |batch: &Batch| batch.is_abandoned.load(Ordering::SeqCst);
        tokio::select! {
            biased;
            () = self.none_left(is_abandoned) => {}
            () = engine.clock.sleep(engine.options.dispatcher.poll_interval) => {}
        }
    }

    async fn none_left(&self, of: impl Fn(&Batch) -> bool) {
        loop {
            // Asked for before the list is looked at, so that an end between the two is not missed.
            let one_ended = self.one_ended.notified();
            if !self.running().iter().any(|batch| of(batch)) {
                return;
            }
            one_ended.await;
        }
    }
}
