//! Runs the store's internal statements that do not belong to a session: lookups, lists, counts and purge batches.
//!
//! Each statement is its own transaction. Behind a pooler it is wrapped in an explicit transaction, because sqlx
//! sends a statement in two parts and the pooler could switch the server session between them.
//!
//! These statements are rare, so their pool normally has one connection. It grows only while statements really overlap,
//! and [`trim`] shrinks it again.

use std::sync::Arc;
use std::time::Duration;

use futures_util::TryFutureExt;
use relaybus::store::operate::Answer;
use relaybus::{Error, Result};
use sqlx::postgres::{PgArguments, PgConnection, PgRow};
use sqlx::{AssertSqlSafe, Connection, PgPool};

use super::activity::Route;
use super::pooled::Pooled;
use super::pooler::{SessionFeatures, adapt_options};
use super::{CHECK_CLIENT, Connections, INTERNAL_CONNECTIONS};
use crate::postgres::background::{SERVER_TIMEOUT, run_to_completion, sleep, timeout};
use crate::postgres::encoding::args::{Binds, query};
use crate::postgres::encoding::decode::each_row;
use crate::postgres::error::{is_connection_lost, is_stale_plan, store_error, with_address};
use crate::statements::Statement;

const SETTINGS: [(&str, &str); 2] = [
    ("default_transaction_isolation", "read committed"),
    ("jit", "off"),
];
/// How long a statement waits for an idle connection before it opens a new one. sqlx tests a released connection
/// in another task, so without this wait the next statement would not find it idle yet.
const RETURN_TIMEOUT: Duration = Duration::from_millis(50);
/// How often that wait checks the pool anyway, because only a [`Pooled`] signals its return.
const RETURN_CHECK_INTERVAL: Duration = Duration::from_millis(1);
const TRIM_INTERVAL: Duration = Duration::from_secs(3);

/// With these TCP keepalives, the server detects a lost client after 19 seconds, before that worker's lease has
/// expired.
pub(crate) const KEEPALIVES: [&str; 3] = [
    "tcp_keepalives_idle = 10",
    "tcp_keepalives_interval = 3",
    "tcp_keepalives_count = 3",
];

impl Connections {
    pub(crate) fn start_watchdog(self: &Arc<Self>) {
        let connections = Arc::downgrade(self);
        let router = move || {
            let connections = connections.upgrade()?;
            let features = connections.link.features();
            // A pooler in session mode queues only new connections, and the question must wait in that queue too.
            Some(Route {
                pool: (!features.pools_sessions()).then(|| connections.internal_pool.clone()),
                options: adapt_options(connections.login.options(), features, &[]),
            })
        };
        self.link.watchdog.start(Box::new(router));
    }

    /// Returns a connection for internal statements. `what` names the operation in error messages.
    pub(crate) async fn internal(&self, what: &str) -> Result<Pooled> {
        self.ready_internal_pool().await?;
        let acquired = self.acquire_internal().await;
        acquired.map_err(|error| self.failed(what, error))
    }

    /// Acquires in a task of its own. A caller with a short timeout would otherwise close one connection after another
    /// while their pings wait in a pooler's queue.
    async fn acquire_internal(&self) -> std::result::Result<Pooled, Option<sqlx::Error>> {
        let (pool, watchdog) = (self.internal_pool.clone(), Arc::clone(&self.link.watchdog));
        let acquired = run_to_completion(async move { Pooled::acquire(&pool, &watchdog).await });
        acquired.await.ok_or(None)?.map_err(Some)
    }

    /// Returns the pool for internal statements, after giving it the transaction pool's current connect options. It
    /// waits briefly for an idle connection, so that the pool does not grow needlessly.
    async fn ready_internal_pool(&self) -> Result<&PgPool> {
        self.detect_pooler().await?;
        self.login.if_changed(|options| {
            self.internal_pool.set_connect_options(adapt_options(
                options,
                self.link.features(),
                &SETTINGS,
            ));
        });
        let pool: &PgPool = &self.internal_pool;
        let returning = async {
            loop {
                let returned = self.link.watchdog.returned.notified();
                if pool.num_idle() > 0 || !(1..INTERNAL_CONNECTIONS).contains(&pool.size()) {
                    break;
                }
                timeout(RETURN_CHECK_INTERVAL, returned).await;
            }
        };
        timeout(RETURN_TIMEOUT, returning).await;
        Ok(pool)
    }

    /// Runs a query that checks how the application's connections are configured, such as TLS and
    /// `search_path`. If the store has created the transaction pool itself, the internal pool has the same options and
    /// is used instead, so that the transaction pool opens no connection until it is needed.
    pub(crate) async fn check_connection(&self, what: &str, text: &str) -> Result<Vec<PgRow>> {
        let failed = |error| store_error(what, error);
        let mut connection = match self.owns_pool {
            true => self.internal(what).await?,
            false => Pooled::acquire(&self.pool, &self.link.watchdog)
                .await
                .map_err(failed)?,
        };
        connection.send(text).await.map_err(failed)
    }

    /// Probes for a pooler between the store and the server, unless that has already been done.
    pub(crate) async fn detect_pooler(&self) -> Result<()> {
        if self.link.is_known() {
            return Ok(());
        }
        let plain = self.login.options();
        let found = |features: SessionFeatures| {
            match (features.keeps_sessions, self.has_listen_url) {
                (true, _) => {}
                (false, true) => {
                    tracing::info!("detected a connection pooler in transaction mode")
                }
                (false, false) => tracing::info!(
                    "detected a connection pooler in transaction mode, which does not deliver notifications: events from other processes are only found by polling, unless the store has a `listen_url`"
                ),
            }
            if self.owns_pool {
                self.pool
                    .set_connect_options(adapt_options(plain.clone(), features, &[]));
            }
        };
        // The future that opens a connection is large. Unboxed, it would enlarge the future of nearly every store call,
        // because they call this function.
        let probed = Box::pin(self.link.probe(&plain, found)).await;
        probed.map_err(|error| store_error("reach the server", error))
    }

    /// Whether the store uses prepared statements.
    pub(crate) fn prepared(&self) -> bool {
        self.link.features().prepared
    }

    /// Runs a statement in its own transaction on the internal pool, and returns its rows. `what` names the operation
    /// in error messages.
    pub(crate) async fn fetch(
        &self,
        what: &str,
        statement: &Statement,
        binds: Binds,
    ) -> Result<Vec<PgRow>> {
        self.ready_internal_pool().await?;
        Box::pin(self.try_fetch(statement, binds))
            .await
            .map_err(|error| self.failed(what, error))
    }

    /// Runs a statement in its own transaction on the internal pool, and returns sqlx's error, or `Err(None)` if the
    /// Tokio runtime has shut down. `detect_pooler` must have run already, because the statement needs an explicit
    /// transaction behind a connection pooler.
    async fn try_fetch(
        &self,
        statement: &Statement,
        binds: Binds,
    ) -> std::result::Result<Vec<PgRow>, Option<sqlx::Error>> {
        let features = self.link.features();
        if features.settings {
            let mut connection = Pooled::acquire(&self.internal_pool, &self.link.watchdog).await?;
            let rows = connection.run(|on| fetch_from(on, statement, binds, features.prepared));
            return rows.await.map_err(Some);
        }
        let query = query(statement, binds).persistent(features.prepared);
        let connection = self.acquire_internal().await?;
        let ended = run_to_completion(connection.fetch_in_transaction("", query));
        ended.await.ok_or(None)?.map_err(Some)
    }

    pub(crate) fn failed(&self, what: &str, error: Option<sqlx::Error>) -> Error {
        let Some(error) = error else {
            return Error::store(
                format!("could not {what}, because the Tokio runtime shut down"),
                None,
            );
        };
        self.link.inspect_error(&error);
        store_error(what, error)
    }

    /// Runs a read-only statement and decodes its rows with `read`. If an idle connection turns out to be dead, it
    /// retries on another.
    pub(crate) async fn fetch_with_retry<T>(
        &self,
        what: &str,
        statement: &Statement,
        read: impl Fn(&PgRow) -> sqlx::Result<T>,
    ) -> Result<Vec<T>> {
        self.ready_internal_pool().await?;
        for _ in 0..INTERNAL_CONNECTIONS {
            match self.try_fetch(statement, Binds::default()).await {
                Err(Some(error)) if is_connection_lost(&error) => {}
                Err(error) => return Err(self.failed(what, error)),
                Ok(rows) => return each_row(what, &rows, read),
            }
        }
        let rows = self.fetch(what, statement, Binds::default()).await?;
        each_row(what, &rows, read)
    }

    /// Returns the `SET` statements that make the server notice a lost client, each preceded by a semicolon. `scope` is
    /// `LOCAL` or `SESSION`.
    pub(crate) fn liveness_settings(&self, scope: &str) -> String {
        let check = self.link.server().checks_client.then_some(CHECK_CLIENT);
        let settings = KEEPALIVES.into_iter().chain(check);
        settings
            .flat_map(|one| ["; SET ", scope, " ", one])
            .collect()
    }

    pub(crate) fn answer<'a, T>(
        &'a self,
        call: impl Future<Output = Result<T>> + Send + 'a,
    ) -> Answer<'a, T> {
        Box::pin(call.map_err(|error| with_address(error, &self.address)))
    }
}

/// The background task that periodically closes all idle connections but one. sqlx's idle timeout would not do that,
/// because the pool rotates through its connections.
pub(crate) async fn trim(pool: PgPool) {
    loop {
        sleep(TRIM_INTERVAL).await;
        while pool.num_idle() > 1
            && let Some(connection) = pool.try_acquire()
        {
            // Ignore the result. After an error or a timeout the connection is dropped, which also closes it.
            let _ = timeout(SERVER_TIMEOUT, connection.close()).await;
        }
    }
}

/// Runs a statement and returns its rows. A prepared statement that a schema change has invalidated fails without any
/// effect, so this function prepares it again and retries once.
async fn fetch_from(
    connection: &mut PgConnection,
    statement: &Statement,
    binds: Binds,
    prepare: bool,
) -> sqlx::Result<Vec<PgRow>> {
    let text = statement.checked_sql(&binds.1);
    let query = |binds: PgArguments| {
        sqlx::query_with(AssertSqlSafe(Arc::clone(&text)), binds).persistent(prepare)
    };
    let (binds, again) = (binds.0.clone(), binds.0);
    match query(binds).fetch_all(&mut *connection).await {
        Err(error) if prepare && is_stale_plan(&error) => {
            connection.clear_cached_statements().await?;
            query(again).fetch_all(&mut *connection).await
        }
        result => result,
    }
}
