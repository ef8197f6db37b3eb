//! Tracks whether the store is reachable, for the readiness check.
//!
//! The dispatcher records the result of each dispatch cycle here, and so does the health check. If there has been no
//! result for a while, a background task probes a remote store by querying its time. A local store has no clock to
//! query, so the task probes it with a small read, and only after a failure.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use tokio::sync::{Mutex, Notify};

use crate::clock::micros;
use crate::error::{Error, ErrorInfo};
use crate::panics::lock;

/// The result of the most recent call to the store.
#[derive(Debug, Default)]
pub(crate) struct StoreAnswers {
    /// Microseconds of the monotonic clock at the last answer.
    heard: AtomicI64,
    is_silent: AtomicBool,
    silenced: Notify,
    /// Whether the last dispatch cycle failed.
    has_dispatch_failed: AtomicBool,
    dispatch_error: std::sync::Mutex<String>,
    /// Held while deliveries are counted, which may take long: once at a time.
    pub(crate) counting: Arc<Mutex<()>>,
}

impl StoreAnswers {
    pub(crate) fn answered(&self, now: Duration) {
        self.heard.store(micros(now), Ordering::Relaxed);
        self.is_silent.store(false, Ordering::Relaxed);
    }

    pub(crate) fn failed(&self) {
        if !self.is_silent.swap(true, Ordering::AcqRel) {
            self.silenced.notify_waiters();
        }
    }

    pub(crate) fn dispatch_failed(&self, error: &Error) {
        *lock(&self.dispatch_error) = ErrorInfo::of(error).message;
        self.has_dispatch_failed.store(true, Ordering::Release);
    }

    pub(crate) fn dispatch_succeeded(&self) {
        self.has_dispatch_failed.store(false, Ordering::Relaxed);
    }

    /// The error of the last dispatch cycle, if it failed.
    pub(crate) fn dispatch_error(&self) -> Option<String> {
        let has_failed: bool = self.has_dispatch_failed.load(Ordering::Acquire);
        has_failed.then(|| lock(&self.dispatch_error).clone())
    }

    /// Whether the last dispatch cycle failed. A store that rejects writes still answers probes.
    pub(crate) fn rejects_dispatch(&self) -> bool {
        self.has_dispatch_failed.load(Ordering::Relaxed)
    }

    /// Waits until the last that was heard of the store is a failure.
    pub(crate) async fn silent(&self) {
        loop {
            // Asked for first, so that a failure between the two is not missed.
            let silenced = self.silenced.notified();
            if self.is_silent() {
                return;
            }
            silenced.await;
        }
    }

    /// Whether the last that was heard of the store is a failure.
    pub(crate) fn is_silent(&self) -> bool {
        self.is_silent.load(Ordering::Relaxed)
    }

    pub(crate) fn heard_since(&self, then: Duration) -> bool {
        !self.is_silent() && self.heard.load(Ordering::Relaxed) > micros(then)
    }
}
