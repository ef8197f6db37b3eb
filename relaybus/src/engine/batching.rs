//! A handler's batch settings, and the rule that keeps its batches from deadlocking again and again.
//!
//! Transactions that each write many rows can lock them in different orders. The database takes about a second to
//! detect each such deadlock. So after a conflict, the handler's batches run one at a time in this bus for [`SERIAL_PERIOD`].
//!
//! A handler that ends a shared transaction, or leaves a savepoint in it, makes the other events run again. Smaller batches would
//! meet the same fault, so the handler's events share no transaction for [`UNSHARED_PERIOD`].

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::panics::lock;

const SERIAL_PERIOD: Duration = Duration::from_secs(60);
const UNSHARED_PERIOD: Duration = Duration::from_secs(600);

/// How a handler with `batch` runs.
#[derive(Debug, Default)]
pub(crate) struct Batching {
    /// The maximum number of events in one transaction or call.
    pub(crate) size: usize,
    /// Whether the handler is called once per batch, rather than once per event.
    pub(crate) is_one_call: bool,
    /// The monotonic time until which batches run one at a time.
    serial_until: Mutex<Duration>,
    serial: tokio::sync::Mutex<()>,
    /// The monotonic time, in seconds, until which each event has its own transaction.
    unshared_until: AtomicU64,
}

impl Batching {
    pub(crate) fn new(size: usize, is_one_call: bool) -> Self {
        Self {
            size,
            is_one_call,
            ..Self::default()
        }
    }

    pub(crate) fn may_share(&self, now: Duration) -> bool {
        now.as_secs() >= self.unshared_until.load(Ordering::Relaxed)
    }

    pub(crate) fn stop_sharing(&self, now: Duration) {
        self.unshared_until
            .store((now + UNSHARED_PERIOD).as_secs(), Ordering::Relaxed);
    }

    /// Records that a batch's transaction conflicted with another. Returns whether batches ran concurrently until now.
    pub(crate) fn conflicted(&self, now: Duration) -> bool {
        std::mem::replace(&mut *lock(&self.serial_until), now + SERIAL_PERIOD) <= now
    }

    /// Waits for the other batches if they run one at a time. The batch keeps the guard until its transaction has ended.
    pub(crate) async fn wait_if_serial(
        &self,
        now: Duration,
    ) -> Option<tokio::sync::MutexGuard<'_, ()>> {
        let is_serial = now < *lock(&self.serial_until);
        if is_serial {
            Some(self.serial.lock().await)
        } else {
            None
        }
    }
}
