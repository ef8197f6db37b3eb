//! The timeout for connecting to the server, and re-exports of the task and timer helpers that all stores share.

use std::time::Duration;

pub(super) use crate::background::{
    AbortOnDrop, detach, instant, passed_since, pause, spawn, to_its_end, within,
};

/// How long a connection may take to open, and a test to answer.
pub(super) const SERVER_TIMEOUT: Duration = Duration::from_secs(5);

/// The answer of a server that gave none in time.
pub(super) fn timed_out<T>() -> Result<T, sqlx::Error> {
    Err(sqlx::Error::Io(std::io::Error::new(
        std::io::ErrorKind::TimedOut,
        "the server did not respond in time",
    )))
}
