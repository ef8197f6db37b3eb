//! Who may use how many connections of the pool, so that the application always finds one.
//!
//! A transactional handler keeps a connection for as long as it runs, and a publish without a
//! transaction that waits for a key or an id keeps one until the transaction that holds it ends.
//! Both take a share of the pool and wait for their turn outside of it. What is left belongs to the
//! application alone:
//!
//! | connections | handlers | publishes that may wait | the application alone |
//! | --- | --- | --- | --- |
//! | 16 | 10 | 4 | 2 |
//! | 10 | 7 | 2 | 1 |
//! | 4 | 2 | 1 | 1 |
//!
//! A pool of one or two connections cannot be shared so: there each may take the last one. A
//! handler waits as long as it must, because its dispatcher can call it back; a publish as long as
//! for a connection.

use std::sync::Arc;

use relaybus::{Error, Result};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::postgres::background::within;
use crate::postgres::error::STORING;
use crate::postgres::error::store_error;
use crate::postgres::options::CONNECTION_WAIT;

/// The shares of a pool.
#[derive(Debug)]
pub(crate) struct Shares {
    handlers: Arc<Semaphore>,
    publishes: Arc<Semaphore>,
    /// Handlers that can have a connection at once.
    pub(crate) most_handlers: usize,
}

/// The right to one connection of a share.
#[derive(Debug)]
pub(crate) struct Share(
    #[allow(dead_code, reason = "the share is released when it is dropped")] OwnedSemaphorePermit,
);

impl Shares {
    /// Of a pool with this many connections.
    pub(crate) fn of(connections: u32) -> Self {
        let (handlers, publishes) =
            shares(usize::try_from(connections).unwrap_or(Semaphore::MAX_PERMITS));
        Self {
            handlers: Arc::new(Semaphore::new(handlers)),
            publishes: Arc::new(Semaphore::new(publishes)),
            most_handlers: handlers,
        }
    }

    pub(crate) async fn handler(&self) -> Result<Share> {
        let share = Arc::clone(&self.handlers).acquire_owned().await;
        share
            .map(Share)
            .map_err(|_| Error::lifecycle("the store is closed"))
    }

    pub(crate) async fn publish(&self) -> Result<Share> {
        match within(CONNECTION_WAIT, Arc::clone(&self.publishes).acquire_owned()).await {
            Some(Ok(share)) => Ok(Share(share)),
            _ => Err(store_error(STORING, sqlx::Error::PoolTimedOut)),
        }
    }
}

/// Connections for handlers, and for publishes that may wait.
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
    fn the_application_has_a_connection_of_its_own() {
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
