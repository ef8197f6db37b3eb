//! Spawns the stores' background tasks, and provides their timers. They use real time, because they wait for real
//! databases and threads, which a virtual test clock cannot control. A bus never takes its own time from this module.
#![allow(
    clippy::disallowed_methods,
    reason = "the one place of the stores that starts tasks and timers"
)]

use std::future::Future;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::task::JoinHandle;

/// The delay before the first warning of [`warn_while_slow`]. It doubles after each warning, up to the maximum below.
const FIRST_WARNING: Duration = Duration::from_secs(3);
const MAX_WARNING_INTERVAL: Duration = Duration::from_secs(300);

/// The handle of a spawned task. Dropping it aborts the task.
#[derive(Debug)]
pub(crate) struct AbortOnDrop(JoinHandle<()>);

impl AbortOnDrop {
    /// Whether the task has ended, because it returned or because its runtime shut down.
    #[cfg(any(feature = "mongodb-any-bson", feature = "postgres"))]
    pub(crate) fn is_finished(&self) -> bool {
        self.0.is_finished()
    }
}

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Spawns a task that is aborted when the returned handle is dropped.
pub(crate) fn spawn(future: impl Future<Output = ()> + Send + 'static) -> AbortOnDrop {
    AbortOnDrop(tokio::spawn(future))
}

/// Runs `future` to completion in a task of its own, even if the caller is cancelled. Returns `None` if the future
/// panics or the runtime shuts down.
#[cfg(any(feature = "mongodb-any-bson", feature = "postgres"))]
pub(crate) async fn run_to_completion<T: Send + 'static>(
    future: impl Future<Output = T> + Send + 'static,
) -> Option<T> {
    tokio::spawn(future).await.ok()
}

/// Spawns `future` without waiting for it, or does nothing outside a Tokio runtime. `Drop` implementations use this to
/// send cleanup commands, because they cannot await.
#[cfg(any(feature = "mongodb-any-bson", feature = "postgres"))]
pub(crate) fn detach(future: impl Future<Output = ()> + Send + 'static) {
    if let Ok(runtime) = tokio::runtime::Handle::try_current() {
        drop(runtime.spawn(future));
    }
}

/// Runs `work` on Tokio's blocking thread pool, and propagates a panic to the caller. Returns `None` if the runtime
/// shuts down first.
#[cfg(feature = "diesel-2")]
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    match tokio::task::spawn_blocking(work).await {
        Ok(value) => Some(value),
        Err(error) => std::panic::resume_unwind(error.try_into_panic().ok()?),
    }
}

/// Starts `work` on Tokio's blocking thread pool. Dropping the handle does not stop it.
#[cfg(feature = "sqlite")]
pub(crate) fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    tokio::task::spawn_blocking(work)
}

/// The current time on the real monotonic clock.
pub(crate) fn instant() -> Instant {
    Instant::now()
}

/// The real time that has elapsed since `then`.
pub(crate) fn elapsed_since(then: Instant) -> Duration {
    then.elapsed()
}

/// Sleeps for `duration` of real time.
pub(crate) async fn sleep(duration: Duration) {
    tokio::time::sleep(duration).await;
}

/// Awaits `future` with a timeout of `limit` in real time. Returns `None` if it times out.
pub(crate) async fn timeout<F: Future>(limit: Duration, future: F) -> Option<F::Output> {
    tokio::time::timeout(limit, future).await.ok()
}

/// Awaits `work`, and meanwhile calls `warn` at growing intervals.
pub(crate) async fn warn_while_slow<T, F: Future<Output = ()>>(
    work: impl Future<Output = T>,
    warn: impl Fn() -> F,
) -> T {
    let warnings = async {
        let mut interval = FIRST_WARNING;
        loop {
            sleep(interval).await;
            warn().await;
            interval = (interval * 2).min(MAX_WARNING_INTERVAL);
        }
    };
    tokio::select! {
        value = work => value,
        never = warnings => never,
    }
}

/// Locks `mutex`, even if a thread panicked while holding it.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
