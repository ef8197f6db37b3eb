//! The connection pools that the store opens itself.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use relaybus::__private::Escaped;
use sqlx::Connection;
use sqlx::postgres::{PgConnectOptions, PgConnection, PgPool, PgPoolOptions};

use super::own_statements::KEEPALIVES;
use super::pooler::ServerLink;
use super::silence::Origin;
use super::sqlx_internals::flush;
use super::type_cache::cache_tid_types;
use super::{CHECK_CLIENT, CONNECTION_WAIT};
use crate::postgres::background::{instant, timed_out};

/// A pool connection that has been idle for longer than this is pinged before it is reused.
const TEST_AFTER: Duration = Duration::from_secs(1);

pub(crate) fn own_pool(
    connections: u32,
    options: PgConnectOptions,
    link: &Arc<ServerLink>,
    opened: fn(&ServerLink),
) -> PgPool {
    let [link, checked, released] = [(); 3].map(|()| Arc::clone(link));
    PgPoolOptions::new()
        .after_connect(move |connection, _| {
            opened(&link);
            let (features, server) = (link.features(), link.server());
            Box::pin(async move {
                if features.settings {
                    let mut set = format!("BEGIN; SET {}; COMMIT", KEEPALIVES.join("; SET "));
                    if server.checks_client {
                        set.extend(["; SET ", CHECK_CLIENT]);
                    }
                    // Ignore an error, because the connection works without the last setting. After a failover, the new
                    // server may lack it although `checks_client` is still true.
                    let set = sqlx::raw_sql(sqlx::AssertSqlSafe(set));
                    let _ = set.execute(&mut *connection).await;
                }
                if !features.prepared {
                    return cache_tid_types(connection).await;
                }
                // A full pooler in session mode accepts the login, and queues the first statement. Wait here, under the
                // pool's timeout. Returning an error would make sqlx reconnect until then, instead of failing the call.
                if features.pools_sessions()
                    && let Err(error) = sqlx::raw_sql("SELECT 1").execute(connection).await
                {
                    tracing::warn!(error = %Escaped(&error), "the connection pooler provided no server connection");
                }
                Ok(())
            })
        })
        .max_connections(connections)
        .acquire_timeout(CONNECTION_WAIT)
        // A ping costs a round trip, so `before_acquire` pings only connections that have been idle for a while.
        .test_before_acquire(false)
        .before_acquire(move |connection, idle| {
            let watchdog = Arc::clone(&checked.watchdog);
            Box::pin(async move {
                if idle.idle_for > TEST_AFTER {
                    watchdog.ping(Box::pin(connection.ping())).await.unwrap_or_else(timed_out)?;
                }
                Ok(true)
            })
        })
        .after_release(move |connection, used| Box::pin(keeps(Arc::clone(&released), connection, used.age)))
        .connect_lazy_with(options)
}

/// Whether the store's pool takes a connection back. It first awaits the responses to any statements that the application
/// has dropped, for which sqlx would wait forever on a silent connection.
async fn keeps(
    link: Arc<ServerLink>,
    connection: &mut PgConnection,
    age: Duration,
) -> sqlx::Result<bool> {
    if link.closes_on_release.load(Ordering::SeqCst) || link.stale.has_replaced(age) {
        return Ok(false);
    }
    let origin = Origin::since(instant().checked_sub(age));
    let flushed = link.watchdog.watch(origin, pin!(flush(connection))).await;
    flushed.unwrap_or_else(timed_out).map(|()| true)
}
