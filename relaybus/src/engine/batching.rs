//! A handler's batch settings, and the rule that keeps its batches from deadlocking again and again.
//!
//! Transactions that each write many rows can lock them in different orders. The database takes about a second to
//! detect each such deadlock. So after a conflict, the handler's batches run one at a time in this bus for [`SERIAL_PERIOD`].
//!
//! If only the commit reveals that a handler ended a shared transaction, the later events have run outside it. Trying
//! smaller batches would repeat their writes each time, so the handler's events stop sharing transactions.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

const SERIAL_PERIOD: Duration = Duration::from_secs(60);

/// How a handler with `batch` runs.
#[derive(Debug)]
pub(crate) struct Batching {
    /// The maximum number of events in one transaction or call.
    pub(crate) size: usize,
    /// Whether the handler is called once per batch, rather than once per event.
    pub(crate) is_one_call: bool,
    /// The monotonic time until which batches run one at a time.
    serial_until: Mutex<Duration>,
    serial: tokio::sync::Mutex<()>,
    may_share: AtomicBool,
}

impl Batching {
    pub(crate) fn new(size: usize, is_one_call: bool) -> Self {
        Self {
            size,
            is_one_call,
            serial_until: Mutex::default(),
            serial: tokio::sync::Mutex::default(),
            may_share: AtomicBool::new(true),
        }
    }

    pub(crate) fn may_share(&self) -> bool {
        self.may_share.load(Ordering::Relaxed)
    }

    pub(crate) fn stop_sharing(&self) {
        self.may_share.store(false, Ordering::Relaxed);
    }

    fn serial_until(&self) -> MutexGuard<'_, Duration> {
        let until = self.serial_until.lock();
        until.unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that a batch's transaction conflicted with another. Returns whether batches ran concurrently until now.
    pub(crate) fn conflicted(&self, now: Duration) -> bool {
        std::mem::replace(&mut *self.serial_until(), now + SERIAL_PERIOD) <= now
    }

    /// Waits for the other batches if they run one at a time. The batch keeps the guard until its transaction has ended.
    pub(crate) async fn wait_if_serial(
        &self,
        now: Duration,
    ) -> Option<tokio::sync::MutexGuard<'_, ()>> {
        let is_serial = now < *self.serial_until();
        if is_serial {
            Some(self.serial.lock().await)
        } else {
            None
        }
    }
}
