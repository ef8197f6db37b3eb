//! A connection of a sqlx pool on which every wait has a bound, from acquiring it to returning it.

use std::pin::pin;
use std::sync::Arc;

use sqlx::pool::PoolConnection;
use sqlx::postgres::{PgArguments, PgConnection, PgPool, PgRow};
use sqlx::query::Query;
use sqlx::{AssertSqlSafe, Postgres};

use super::silence::{Origin, PING_TIMEOUT, Watchdog};
use super::sqlx_internals::return_to_pool;
use crate::postgres::background::{detach, timed_out, timeout};

/// Begins a transaction that runs no application code. The timeout releases its locks if this process vanishes.
pub(crate) const BEGIN_INTERNAL: &str =
    "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL idle_in_transaction_session_timeout = '30s'";

/// It does not dereference to the connection, so that a statement cannot bypass the [`Watchdog`].
#[derive(Debug)]
pub(crate) struct Pooled {
    pub(crate) connection: PoolConnection<Postgres>,
    pub(crate) watchdog: Arc<Watchdog>,
    /// Whether a drop returns the connection to the pool, instead of closing it.
    pub(crate) is_reusable: bool,
}

impl Pooled {
    pub(crate) async fn acquire(pool: &PgPool, watchdog: &Arc<Watchdog>) -> sqlx::Result<Self> {
        let mut acquiring = Box::pin(pool.acquire());
        let connection = match timeout(PING_TIMEOUT, &mut acquiring).await {
            Some(acquired) => acquired?,
            None => {
                test_idle(pool, watchdog);
                acquiring.await?
            }
        };
        Ok(Self::new(connection, watchdog))
    }

    pub(super) fn new(connection: PoolConnection<Postgres>, watchdog: &Arc<Watchdog>) -> Self {
        Self {
            connection,
            watchdog: Arc::clone(watchdog),
            is_reusable: true,
        }
    }

    /// Runs the statements of `call`, and fails if the connection is silent.
    pub(crate) fn run<'c, T: Send, F: Future<Output = sqlx::Result<T>> + Send>(
        &'c mut self,
        call: impl FnOnce(&'c mut PgConnection) -> F,
    ) -> impl Future<Output = sqlx::Result<T>> + Send {
        let call = call(&mut self.connection);
        let (watchdog, is_reusable) = (&self.watchdog, &mut self.is_reusable);
        async move {
            let result = watchdog.watch(Origin::now(), pin!(call)).await;
            *is_reusable &= result.is_some();
            result.unwrap_or_else(timed_out)
        }
    }

    /// Sends statements without parameters in one message, which also works through a connection pooler.
    pub(crate) async fn send(&mut self, text: &str) -> sqlx::Result<Vec<PgRow>> {
        self.run(|on| sqlx::Executor::fetch_all(on, sqlx::raw_sql(AssertSqlSafe(text))))
            .await
    }

    /// Begins a transaction with further `settings`. A drop before [`Pooled::commit`] closes the connection.
    pub(crate) async fn begin(&mut self, settings: &str) -> sqlx::Result<()> {
        self.is_reusable = false;
        self.send(&format!("{BEGIN_INTERNAL}; {settings}"))
            .await
            .map(drop)
    }

    /// Begins a transaction that holds the advisory lock with these two keys, and waits for that lock.
    pub(crate) async fn begin_locked(&mut self, class: i32, key: i32) -> sqlx::Result<()> {
        let lock: String = format!("SELECT pg_advisory_xact_lock({class}, {key})");
        self.begin(&lock).await
    }

    /// Runs `query` in a transaction of its own, which begins with `settings`, and returns its rows.
    pub(crate) async fn fetch_in_transaction(
        mut self,
        settings: &str,
        query: Query<'static, Postgres, PgArguments>,
    ) -> sqlx::Result<Vec<PgRow>> {
        self.begin(settings).await?;
        let rows = self.run(|on| query.fetch_all(on)).await?;
        self.commit().await.map(|()| rows)
    }

    pub(crate) async fn commit(mut self) -> sqlx::Result<()> {
        self.send("COMMIT").await?;
        self.is_reusable = true;
        Ok(())
    }
}

impl Drop for Pooled {
    fn drop(&mut self) {
        if self.is_reusable {
            let mut returning = return_to_pool(&mut self.connection);
            let watchdog = Arc::clone(&self.watchdog);
            detach(async move {
                watchdog.watch(Origin::now(), returning.as_mut()).await;
                watchdog.returned.notify_waiters();
            });
        } else {
            self.connection.close_on_drop();
        }
    }
}

/// Pings all idle connections at once. They usually go silent together, and would otherwise delay one call each.
pub(crate) fn test_idle(pool: &PgPool, watchdog: &Arc<Watchdog>) {
    for mut idle in (0..pool.num_idle()).map_while(|_| pool.try_acquire()) {
        let (returning, watchdog) = (return_to_pool(&mut idle), Arc::clone(watchdog));
        detach(async move {
            watchdog.ping(returning).await;
        });
    }
}
