//! Replaces connections that remain read-only after a failover, although the server accepts writes.
//!
//! A connection can be stuck in two ways. It is read-only for its whole life if `default_transaction_read_only` was
//! on for the database or role when it was opened. Or it is still connected to a demoted primary, while the host
//! name or proxy now points to the new one. Neither kind closes by itself, and the pool keeps reusing it.
//! (Connections to a promoted standby are not affected: they can write after the promotion.)
//!
//! The store closes an internal connection as soon as a write on it is rejected. Pool connections also run
//! application statements, whose errors the store does not see. So every transaction that does not commit, and
//! every SQLSTATE `25006`, triggers a check of the pools' idle connections, at most once per [`CHECK_INTERVAL`]. If one
//! of them is read-only, or a write was rejected, the store opens a new connection to test whether the server accepts
//! writes:
//!
//! - If it does not, nothing is closed, because a replacement would be read-only too. The store tests again after
//!   [`CHECK_INTERVAL`]. Until the checks end, it attributes rejected writes to the database rather than to handlers.
//! - If it does, the store closes the idle read-only connections, and checks again later for those that were in
//!   use.
//!
//! Transactions therefore recover within [`CHECK_INTERVAL`] plus one check after the server becomes writable. Behind a
//! pooler in transaction mode, the server sessions belong to the pooler, so closing a connection would not help.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use relaybus::store::StoreFault;
use sqlx::postgres::{PgConnectOptions, PgConnection, PgPool};
use sqlx::{ConnectOptions, Connection, Row};
use tokio::sync::Notify;

use super::login::CurrentOptions;
use super::pooled::Pooled;
use super::pooler::ServerLink;
use crate::postgres::background::{SERVER_TIMEOUT, sleep, timeout};
use crate::postgres::error::{fault_of_code, sqlstate};

/// The minimum interval between two checks for read-only connections.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The delay between a failed transaction and the check for read-only connections that it triggers. The check sees only
/// idle connections, so the transaction's connection needs time to return to the pool.
const RETURN_DELAY: Duration = Duration::from_millis(20);
/// How many times the check for read-only connections is repeated after it has closed a connection or found no writable
/// server. A check sees only idle connections, so the repetitions catch the connections that were in use.
const RECHECKS: u32 = 4;

/// The state of the background task that replaces pool connections which have stayed read-only after a failover.
#[derive(Debug, Default)]
pub(crate) struct ReadOnly {
    check_requested: Notify,
    /// Whether a write was rejected since the last check. Its connection may be in use again, or in another client's pool.
    was_rejected: AtomicBool,
    /// Whether even a new connection could not write. It stays set until the connections of that time are replaced.
    is_server: AtomicBool,
}

impl ReadOnly {
    /// Asks the background task to check the pools for read-only connections and replace them, because a statement may
    /// have run on one.
    fn request_check(&self) {
        self.check_requested.notify_one();
    }

    /// Asks the background task to check the pools for read-only connections, if the error is a write that was rejected
    /// as read-only.
    pub(crate) fn note(&self, error: &sqlx::Error) {
        if is_read_only_error(error) {
            self.request_check();
        }
    }

    /// Classifies the SQLSTATE of a handler's error, and has the server tested if it means a rejected write.
    pub(crate) fn fault_of(&self, code: &str) -> Option<StoreFault> {
        if code == "25006" {
            self.was_rejected.store(true, Ordering::Relaxed);
            self.request_check();
        }
        fault_of_code(code, self.server_is_read_only())
    }

    fn server_is_read_only(&self) -> bool {
        self.is_server.load(Ordering::Relaxed)
    }

    fn set(&self, is_server: bool) {
        if self.is_server.swap(is_server, Ordering::Relaxed) == is_server {
            return;
        }
        if is_server {
            tracing::warn!(
                "the PostgreSQL server rejects writes on new connections: it is a standby or is configured as read-only"
            );
        } else {
            tracing::info!("the PostgreSQL server accepts writes again");
        }
    }
}

/// Whether a statement was rejected because its transaction is read-only.
pub(crate) fn is_read_only_error(error: &sqlx::Error) -> bool {
    sqlstate(error).is_some_and(|code| code == "25006")
}

/// A drop guard that requests a check for read-only connections unless its transaction has committed. The store does
/// not see the errors of the application's statements, and one of them may have been a rejected write.
#[derive(Debug)]
pub(crate) struct Uncommitted(pub(crate) Option<Arc<ServerLink>>);

impl Uncommitted {
    pub(crate) fn committed(&mut self) {
        self.0 = None;
    }
}

impl Drop for Uncommitted {
    fn drop(&mut self) {
        if let Some(link) = &self.0 {
            link.read_only.request_check();
        }
    }
}

/// The background task that closes the pools' read-only connections when new connections can write.
pub(crate) async fn replace(link: Arc<ServerLink>, pools: Vec<PgPool>, login: CurrentOptions) {
    loop {
        link.read_only.check_requested.notified().await;
        sleep(RETURN_DELAY).await;
        let mut checks = 1;
        while checks > 0 && link.features().keeps_sessions {
            checks -= 1;
            if link.read_only.was_rejected.swap(false, Ordering::Relaxed)
                || link.read_only.server_is_read_only()
                || count_read_only(&link, &pools, false).await > 0
            {
                match can_write(&login.options()).await {
                    Some(true) => {
                        let closed = count_read_only(&link, &pools, true).await;
                        if closed > 0 {
                            tracing::info!(
                                closed,
                                "replacing read-only connections, because the server accepts writes on new connections"
                            );
                            checks = RECHECKS;
                        }
                    }
                    Some(false) => {
                        link.read_only.set(true);
                        checks = RECHECKS;
                    }
                    // The test connection failed, so it is unknown whether the server accepts writes. Close nothing: if
                    // the server is unreachable, the pools' connections fail by themselves. Check again later.
                    None => checks = RECHECKS,
                }
            }
            sleep(CHECK_INTERVAL).await;
        }
        link.read_only.set(false);
    }
}

/// Counts the pools' idle connections that are read-only, and closes them if `close` is set.
async fn count_read_only(link: &ServerLink, pools: &[PgPool], close: bool) -> usize {
    let mut found = 0;
    for pool in pools {
        for _ in 0..pool.num_idle() {
            let Some(connection) = pool.try_acquire() else {
                break;
            };
            let mut pooled = Pooled::new(connection, &link.watchdog);
            if timeout(SERVER_TIMEOUT, is_read_only(&mut pooled.connection)).await == Some(true) {
                found += 1;
                pooled.is_reusable = !close;
            }
        }
    }
    found
}

/// Whether a new connection can write, or `None` if none could be opened and queried in time.
pub(super) async fn can_write(options: &PgConnectOptions) -> Option<bool> {
    let mut connection = timeout(SERVER_TIMEOUT, options.connect()).await?.ok()?;
    let result = timeout(SERVER_TIMEOUT, is_read_only(&mut connection)).await?;
    let _ = timeout(SERVER_TIMEOUT, connection.close()).await;
    Some(!result)
}

/// Whether a new transaction on this connection would be read-only.
pub(crate) async fn is_read_only(connection: &mut PgConnection) -> bool {
    let result = sqlx::raw_sql("SHOW transaction_read_only")
        .fetch_one(connection)
        .await;
    result
        .and_then(|row| row.try_get::<String, _>(0))
        .is_ok_and(|result| result == "on")
}
