//! Limits how many pool connections the store uses, so that some always remain for the application.
//!
//! A transactional handler holds a connection for as long as it runs. A publish without a transaction that waits
//! for a locked key, id or timer holds a connection until the locking transaction ends. Each of these two groups gets a
//! fixed share of the pool, and waits outside the pool when its share is used up. The remaining connections are
//! reserved for the application:
//!
//! | Pool size | Handlers | Publishes that may wait | Reserved for the application |
//! | --- | --- | --- | --- |
//! | 16 | 10 | 4 | 2 |
//! | 10 | 7 | 2 | 1 |
//! | 4 | 2 | 1 | 1 |
//!
//! A pool of one or two connections is too small to divide, so either group may take its last connection. A handler
//! waits for its share without a timeout, because its dispatcher can cancel it. A publish waits as long as it would
//! for a connection.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use relaybus::store::TransactionOptions;
use relaybus::{Error, Result};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::postgres::background::timeout;
use crate::postgres::connection::CONNECTION_WAIT;
use crate::postgres::error::{STORING, store_error};

/// A handler that waits this long for its share shows that the pool is too small.
const LONG_WAIT: Duration = Duration::from_secs(1);

/// The semaphores that keep part of the connection pool free for the application. They limit the connections of
/// transactional handlers, and of publishes without a transaction that may wait for a lock.
#[derive(Debug)]
pub(crate) struct PoolQuotas {
    handlers: Arc<Semaphore>,
    publishes: Arc<Semaphore>,
    /// The maximum number of handlers that can hold a pool connection at the same time.
    pub(crate) max_handlers: usize,
    /// The largest size of the pool that a warning has advised.
    advised: AtomicUsize,
}

/// A permit to use one pool connection. Dropping it releases it.
pub(crate) type PoolPermit = OwnedSemaphorePermit;

impl PoolQuotas {
    /// Divides a pool of this many connections among transactional handlers, publishes that may wait for a lock, and
    /// the application.
    pub(crate) fn of(connections: u32) -> Self {
        let (handlers, publishes) =
            shares(usize::try_from(connections).unwrap_or(Semaphore::MAX_PERMITS));
        Self {
            handlers: Arc::new(Semaphore::new(handlers)),
            publishes: Arc::new(Semaphore::new(publishes)),
            max_handlers: handlers,
            advised: AtomicUsize::new(0),
        }
    }

    /// Waits for the permit that a transaction needs, if any. A firing needs none, because it has a lock timeout.
    pub(crate) async fn transaction(
        &self,
        options: &TransactionOptions,
    ) -> Result<Option<PoolPermit>> {
        if options.completes {
            let mut acquired = pin!(Arc::clone(&self.handlers).acquire_owned());
            let share = match timeout(LONG_WAIT, &mut acquired).await {
                Some(share) => share,
                None => {
                    self.advise();
                    acquired.await
                }
            };
            let closed = |_| Error::lifecycle("the store is closed");
            share.map(Some).map_err(closed)
        } else if options.is_for_timers && options.lock_timeout.is_none() {
            self.publish().await.map(Some)
        } else {
            Ok(None)
        }
    }

    /// Names the size of a pool that would serve every handler that now runs or waits.
    fn advise(&self) {
        // Each of them holds one reference.
        let handlers: usize = Arc::strong_count(&self.handlers) - 1;
        let size: usize = (handlers..)
            .find(|size| shares(*size).0 >= handlers)
            .unwrap_or(handlers);
        if self.advised.fetch_max(size, Relaxed) < size {
            tracing::warn!(
                handlers,
                max_connections = size,
                "a transactional handler has waited a second for a connection, because handlers have exhausted their share of the pool: raise the pool's `max_connections` to this value"
            );
        }
    }

    pub(crate) async fn publish(&self) -> Result<PoolPermit> {
        match timeout(CONNECTION_WAIT, Arc::clone(&self.publishes).acquire_owned()).await {
            Some(Ok(share)) => Ok(share),
            _ => Err(store_error(STORING, sqlx::Error::PoolTimedOut)),
        }
    }
}

/// Returns how many of a pool's connections go to handlers, and how many to publishes that may wait for a lock.
fn shares(connections: usize) -> (usize, usize) {
    let connections = connections.min(Semaphore::MAX_PERMITS);
    let (alone, publishes) = ((connections / 8).max(1), (connections / 4).max(1));
    (
        connections.saturating_sub(alone + publishes).max(1),
        publishes,
    )
}

#[cfg(test)]
mod tests {
    use super::shares;

    #[test]
    fn the_shares_leave_a_connection_for_the_application() {
        for (connections, handlers, publishes) in
            [(16, 10, 4), (10, 7, 2), (4, 2, 1), (3, 1, 1), (1, 1, 1)]
        {
            assert_eq!(
                shares(connections),
                (handlers, publishes),
                "of {connections}"
            );
        }
        for connections in 3..1_000 {
            let (handlers, publishes) = shares(connections);
            assert!(handlers + publishes < connections, "of {connections}");
        }
    }
}
