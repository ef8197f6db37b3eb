//! The timeout for connecting to the server, a mutex helper, and re-exports of the task and timer helpers that all
//! stores share.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

pub(super) use crate::background::{
    AbortOnDrop, detach, elapsed_since, instant, run_to_completion, sleep, spawn, timeout,
};

/// The timeout for opening or closing a connection, and for a short query such as a ping.
pub(super) const SERVER_TIMEOUT: Duration = Duration::from_secs(5);

/// The error for a server that did not respond in time, in the form of a sqlx I/O error.
pub(super) fn timed_out<T>() -> sqlx::Result<T> {
    Err(sqlx::Error::Io(std::io::Error::new(
        std::io::ErrorKind::TimedOut,
        "the server did not respond in time",
    )))
}

/// Locks `mutex`, even if a thread panicked while holding it.
pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
