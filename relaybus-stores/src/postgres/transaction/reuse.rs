//! Briefly keeps the connection of a committed transaction, in case another transaction follows.
//!
//! sqlx tests each connection that returns to its pool, which costs a round trip per transaction. A kept connection
//! skips that. The store begins an empty transaction after each commit, so a kept connection has one open, without
//! locks or a snapshot. Its next user ends that transaction and begins its own in one round trip.
//!
//! Only connections of the store's own pool are kept, and none behind a pooler. Nothing is kept while the pool is
//! exhausted, so the application's own queries get their turn. sqlx does not reveal who is waiting, so the store avoids
//! exhausting the pool itself: before a transaction takes one of the last connections, it waits briefly for another
//! transaction to end, and then finds that one's connection kept.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use sqlx::PgPool;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::pooled_transaction::PooledTransaction;
use crate::postgres::background::{detach, elapsed_since, instant, lock, sleep, timeout};
use crate::postgres::connection::checkout::Checkout;

/// How long the store keeps an unused connection. Handlers start in bursts, one per dispatch cycle, so this spans several
/// cycles.
const MAX_IDLE: Duration = Duration::from_millis(25);
/// How often the store looks for unused connections. It also replaces [`MAX_IDLE`] while the pool is exhausted.
const CHECK_INTERVAL: Duration = Duration::from_millis(5);
/// Even a busy connection returns to the pool after this time, so that the pool can check and retire it.
const MAX_CHECKOUT: Duration = Duration::from_secs(1);
/// A transaction goes to the pool without a permit if its turn has not come this long after the previous grant. It
/// therefore does not wait at all while long transactions hold the permits.
const MAX_WAIT: Duration = Duration::from_millis(20);

/// The connections that the store keeps for reuse after their commits, each with the time at which it became idle,
/// oldest first.
type Idle = Vec<(Checkout<PooledTransaction>, Instant)>;

#[derive(Debug)]
pub(crate) struct ReusableConnections {
    pool: PgPool,
    /// One permit for each connection, except for the last eighth of the pool.
    permits: Arc<Semaphore>,
    granted_at: Mutex<Instant>,
    /// The connections that are kept after a commit for the next transaction, or `None` while the task that returns
    /// unused ones to the pool is not running.
    idle: Mutex<Option<Idle>>,
}

impl ReusableConnections {
    pub(crate) fn new(pool: PgPool) -> Arc<Self> {
        let idle = Mutex::default();
        let size = (pool.options().get_max_connections() as usize).min(Semaphore::MAX_PERMITS);
        let permits = Arc::new(Semaphore::new(size - size / 8));
        Arc::new(Self {
            pool,
            permits,
            granted_at: Mutex::new(instant()),
            idle,
        })
    }

    fn pool_has_spare(&self) -> bool {
        self.pool.num_idle() > 0 || self.pool.size() < self.pool.options().get_max_connections()
    }

    pub(crate) async fn permit(&self) -> Option<OwnedSemaphorePermit> {
        let permit = match Arc::clone(&self.permits).try_acquire_owned() {
            Ok(permit) => permit,
            Err(_) => {
                let left = MAX_WAIT.checked_sub(elapsed_since(*lock(&self.granted_at)))?;
                timeout(left, Arc::clone(&self.permits).acquire_owned())
                    .await?
                    .ok()?
            }
        };
        *lock(&self.granted_at) = instant();
        Some(permit)
    }

    /// Takes the most recently used connection.
    pub(crate) fn take(&self) -> Option<Checkout<PooledTransaction>> {
        let (pooled, since) = lock(&self.idle).as_mut()?.pop()?;
        // Do not reuse a connection that has been idle for too long. A background task normally returns it to the pool
        // earlier, but that task cannot run while the application blocks the runtime.
        (elapsed_since(since) < MAX_CHECKOUT && !self.pool.is_closed()).then_some(pooled)
    }

    /// Keeps a connection briefly after its commit, so that the next transaction can skip the pool. The connection
    /// returns to the pool instead if the pool is exhausted or the connection has been checked out for too long.
    pub(crate) fn put(self: &Arc<Self>, mut pooled: Checkout<PooledTransaction>) {
        if !self.pool_has_spare() || elapsed_since(pooled.since) >= MAX_CHECKOUT {
            return;
        }
        // Release the permit only when the next transaction can find this connection.
        let _permit = pooled.permit.take();
        let mut idle = lock(&self.idle);
        let needs_task = idle.is_none();
        idle.get_or_insert_default().push((pooled, instant()));
        drop(idle);
        if needs_task {
            detach(Returning(Arc::clone(self)).run());
        }
    }
}

/// The background task that returns unused kept connections to the pool. If the task is dropped, as at a runtime
/// shutdown, it returns all kept connections immediately. Later would be too late, because sqlx needs the runtime to
/// return a connection.
struct Returning(Arc<ReusableConnections>);

impl Returning {
    async fn run(self) {
        loop {
            sleep(CHECK_INTERVAL).await;
            let limit = match self.0.pool_has_spare() && !self.0.pool.is_closed() {
                true => MAX_IDLE,
                false => CHECK_INTERVAL,
            };
            let mut idle = lock(&self.0.idle);
            let all = idle.get_or_insert_default();
            all.retain(|(_, since)| elapsed_since(*since) < limit);
            if all.is_empty() {
                return;
            }
        }
    }
}

impl Drop for Returning {
    fn drop(&mut self) {
        *lock(&self.0.idle) = None;
    }
}
