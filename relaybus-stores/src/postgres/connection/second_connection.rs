//! Limits how long a publisher that holds a transaction waits for a statement on another connection.
//!
//! Behind a pooler, waiting publishers can hold every server connection, and the pooler gives each connection that is
//! freed to the next publisher in its queue. So all publishers share one deadline, which begins when the first of them
//! waits. After it, they fail immediately. That empties the pooler's queue, so the statement, which continues in the
//! background, gets a server connection.

use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use relaybus::Error;

use super::{CONNECTION_WAIT, Connections};
use crate::postgres::background::{elapsed_since, instant, lock, run_to_completion, timeout};

const POOLER_WAIT: Duration = Duration::from_secs(2);

/// The start of the timeout that all publishers share while they wait for a lookup on a second connection. The first
/// publisher that waits sets this time, and later publishers get only the rest of the timeout.
///
/// The time is cleared when any lookup finishes, so the next publisher starts a new timeout. The reference is weak, and
/// the background tasks that run the lookups own the value. The time is therefore also cleared if all those tasks are
/// dropped before they finish.
#[derive(Debug, Default)]
pub(crate) struct WaitingSince(Mutex<Weak<Instant>>);

impl WaitingSince {
    fn join(&self) -> Arc<Instant> {
        let mut shared = lock(&self.0);
        let since: Arc<Instant> = shared.upgrade().unwrap_or_else(|| Arc::new(instant()));
        *shared = Arc::downgrade(&since);
        since
    }
}

impl Connections {
    /// Runs `work`, which needs a second connection while the calling publisher holds a transaction open. Behind a
    /// pooler, such publishers can occupy every server connection and deadlock. The wait therefore has a deadline,
    /// which is counted from when the first of the waiting publishers began to wait. Returns `None` once that deadline
    /// has passed.
    pub(crate) async fn on_second_connection<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let limit: Duration = match (self.link.is_known(), self.link.features().settings) {
            // The store is known to connect without a pooler. Open transactions then cannot occupy the connections that
            // `work` needs, so it runs without a deadline.
            (true, true) => return Some(Box::pin(work).await),
            (true, false) => POOLER_WAIT,
            (false, _) => CONNECTION_WAIT,
        };
        let (connections, since) = (Arc::clone(self), self.waiting_since.join());
        let left: Duration = limit.checked_sub(elapsed_since(*since))?;
        let task = run_to_completion(Box::pin(async move {
            let (_since, value) = (since, work.await);
            *lock(&connections.waiting_since.0) = Weak::new();
            value
        }));
        timeout(left, task).await.flatten()
    }
}

/// The error of a publish that needed a second connection to look up its handlers or subscriptions, and timed out
/// waiting for one.
pub(crate) fn unavailable() -> Error {
    Error::store_retryable(
        "could not store events, because the transaction cannot look up their handlers and no second connection was available: end the transaction and try again",
        "the server or the connection pooler did not respond in time",
    )
}
