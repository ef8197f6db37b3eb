//! The timeout for connecting to the server, and re-exports of the task, timer and mutex helpers that all
//! stores share.

use std::time::Duration;

pub(super) use crate::background::{
    AbortOnDrop, detach, elapsed_since, instant, lock, run_to_completion, sleep, spawn, timeout,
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
