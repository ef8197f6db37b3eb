//! Tracks whether the store opens transactions for handlers.
//!
//! The dispatcher's results do not show that. After a password rotation, its connection stays logged in while the
//! connection pool cannot open another.
//!
//! The worker is then unready until a few seconds after it can open transactions again. It offers its transactional deliveries to
//! workers with free slots, each of which takes up to twice its usual share. A timeout of a busy pool is reported and the deliveries
//! are offered too, but the worker stays ready.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use tokio::sync::Notify;

use super::repeated_warning::RepeatedWarning;
use crate::error::{Error, ErrorInfo};
use crate::panics::lock;

/// The result of the most recent try to open a handler's transaction.
#[derive(Debug, Default)]
pub(crate) struct TransactionHealth {
    has_failed: AtomicBool,
    /// The error's message, and whether retrying is unlikely to help.
    error: Mutex<(String, bool)>,
    pub(crate) began_to_fail: Notify,
    pub(crate) warning: RepeatedWarning,
}

impl TransactionHealth {
    pub(crate) fn record(&self, error: Option<&Error>) {
        if let Some(error) = error {
            // Only a success ends a rejection, because a pool may give its cause to one waiter and a timeout to the others.
            if is_rejection(error) || !self.is_rejected() {
                *lock(&self.error) = (ErrorInfo::of(error).message, is_rejection(error));
            }
            if !self.has_failed.swap(true, Relaxed) {
                self.began_to_fail.notify_one();
            }
        } else if self.has_failed() {
            self.has_failed.store(false, Relaxed);
            if self.warning.resolve() {
                tracing::info!("handlers can open transactions again");
            }
        }
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.has_failed.load(Relaxed)
    }

    pub(crate) fn error(&self) -> Option<String> {
        self.has_failed().then(|| lock(&self.error).0.clone())
    }

    /// Whether the store rejects transactions. The timeout of a busy connection pool is not a rejection.
    pub(crate) fn is_rejected(&self) -> bool {
        self.has_failed() && lock(&self.error).1
    }
}

/// Whether the store will probably return this error until an operator removes its cause.
fn is_rejection(error: &Error) -> bool {
    matches!(error, Error::Store { .. } | Error::Configuration { .. }) && !error.is_transient()
}
