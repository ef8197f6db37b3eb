//! The timeout for connecting to the server, and re-exports of the task, timer and mutex helpers that all
//! stores share.

use std::time::Duration;

use futures_util::FutureExt;

pub(super) use crate::background::{
    AbortOnDrop, detach, elapsed_since, instant, lock, run_to_completion, sleep, spawn, timeout,
};

/// The timeout for opening or closing a connection, and for a short query such as a ping.
pub(super) const SERVER_TIMEOUT: Duration = Duration::from_secs(5);

/// Awaits a sqlx call, which fails with [`timed_out`] if it takes longer than `limit`.
pub(super) fn within<T>(
    limit: Duration,
    call: impl Future<Output = sqlx::Result<T>>,
) -> impl Future<Output = sqlx::Result<T>> {
    timeout(limit, call).map(|result| result.unwrap_or_else(timed_out))
}

/// The error for a server that did not respond in time, in the form of a sqlx I/O error.
pub(super) fn timed_out<T>() -> sqlx::Result<T> {
    Err(sqlx::Error::Io(std::io::Error::new(
        std::io::ErrorKind::TimedOut,
        "the server did not respond in time",
    )))
}
