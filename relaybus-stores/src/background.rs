//! Tasks and waits of the stores' own: for real databases and real threads, which no virtual clock
//! can own. A bus's own time never comes from here.
#![allow(
    clippy::disallowed_methods,
    reason = "the one place of the stores that starts tasks and timers"
)]

use std::future::Future;
use std::time::{Duration, Instant};

use tokio::task::JoinHandle;

/// The first and the longest interval of [`warn_while_slow`].
const FIRST_WARNING: Duration = Duration::from_secs(3);
const MAX_WARNING_INTERVAL: Duration = Duration::from_secs(300);

/// A task that ends with its owner.
#[derive(Debug)]
pub(crate) struct AbortOnDrop(JoinHandle<()>);

impl AbortOnDrop {
    /// Whether it has ended by itself, or with its runtime.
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

/// Starts a task that its owner ends.
pub(crate) fn spawn(future: impl Future<Output = ()> + Send + 'static) -> AbortOnDrop {
    AbortOnDrop(tokio::spawn(future))
}

/// Runs `future` to its end even if the caller goes away. `None` when it panicked or
/// the runtime ends.
#[cfg(any(feature = "mongodb-any-bson", feature = "postgres"))]
pub(crate) async fn to_its_end<T: Send + 'static>(
    future: impl Future<Output = T> + Send + 'static,
) -> Option<T> {
    tokio::spawn(future).await.ok()
}

/// Runs `future` while nobody waits for it, if there is a runtime: for what a `Drop` must send.
#[cfg(any(feature = "mongodb-any-bson", feature = "postgres"))]
pub(crate) fn detach(future: impl Future<Output = ()> + Send + 'static) {
    if let Ok(runtime) = tokio::runtime::Handle::try_current() {
        drop(runtime.spawn(future));
    }
}

/// Runs `work` on a thread that may block, and resumes its panic. Returns `None` if the runtime ends first.
#[cfg(feature = "diesel-2")]
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    match tokio::task::spawn_blocking(work).await {
        Ok(value) => Some(value),
        Err(error) => std::panic::resume_unwind(error.try_into_panic().ok()?),
    }
}

/// Starts `work` on a thread that may block. Dropping the handle does not stop it.
#[cfg(feature = "sqlite")]
pub(crate) fn off_the_runtime<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    tokio::task::spawn_blocking(work)
}

/// A moment of real time, by a clock that is never set.
pub(crate) fn instant() -> Instant {
    Instant::now()
}

/// The real time since then.
pub(crate) fn passed_since(then: Instant) -> Duration {
    then.elapsed()
}

/// Waits `duration` of real time.
pub(crate) async fn pause(duration: Duration) {
    tokio::time::sleep(duration).await;
}

/// The value of `future`, or `None` when it takes longer than `limit` of real time.
pub(crate) async fn within<F: Future>(limit: Duration, future: F) -> Option<F::Output> {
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
            pause(interval).await;
            warn().await;
            interval = (interval * 2).min(MAX_WARNING_INTERVAL);
        }
    };
    tokio::select! {
        value = work => value,
        never = warnings => never,
    }
}
