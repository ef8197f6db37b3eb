//! The connections that the store uses.
//!
//! | Connections | Purpose | Module |
//! | --- | --- | --- |
//! | The pool | Transactions; handlers never use the whole pool | `transaction` |
//! | Two | Publishing without a transaction | `append/shared_connections` |
//! | One per dispatcher | The dispatcher's session | `session_connection` |
//! | Up to four | Lists, lookups and purges | `own_statements` |
//! | Two | Notifications: one listens, one sends | `wakeups` |
//!
//! The store's internal work never waits for the pool. All connections use the pool's credentials (`login`).
//!
//! Every wait for the server has a bound. Sessions and notifications have timeouts. All other statements may be slow, and
//! pass the watchdog of `silence` in `pooled`, `handle_statements` or `transaction/commit`.

mod activity;
pub(super) mod admin_query;
pub(super) mod checkout;
pub(super) mod handle;
mod handle_statements;
pub(super) mod login;
pub(super) mod own_locks;
pub(super) mod own_pool;
pub(super) mod own_statements;
pub(super) mod pooled;
pub(super) mod pooler;
pub(super) mod read_only;
pub(super) mod second_connection;
pub(super) mod session_connection;
pub(super) mod silence;
pub(super) mod sqlx_internals;
pub(super) mod stale;
pub(super) mod timeline;
mod tls;
mod type_cache;
pub(super) mod values;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use sqlx::PgPool;
use tokio::sync::Semaphore;

use self::login::CurrentOptions;
use self::own_pool::own_pool;
use self::own_statements::trim;
use self::pooler::ServerLink;
use self::read_only::replace;
use self::second_connection::WaitingSince;
use super::background::{AbortOnDrop, spawn};
use super::error::address_of;

/// How long a call waits for a free connection.
pub(super) const CONNECTION_WAIT: Duration = Duration::from_secs(10);

/// The size of the pool for the store's internal statements that belong to no session, such as lists, purges and
/// lookups.
pub(super) const INTERNAL_CONNECTIONS: u32 = 4;

/// Makes the server check that the client is still connected while a statement runs. Otherwise a killed process keeps
/// its locks until the statement ends, and blocks the worker that retries the event.
pub(super) const CHECK_CLIENT: &str = "client_connection_check_interval = 250";

/// The store's pools and credentials, and what this process has learned about the server.
#[derive(Debug)]
pub(crate) struct Connections {
    has_listen_url: bool,
    /// The connection pool for transactions, which is either supplied by the application or owned by the store.
    pool: PgPool,
    owns_pool: bool,
    is_pool_lent: AtomicBool,
    login: CurrentOptions,
    /// The connection pool for the store's internal statements that belong to no session.
    internal_pool: PgPool,
    /// Limits admin queries to half of the connections of `internal_pool`.
    admin_query_permits: Arc<Semaphore>,
    link: Arc<ServerLink>,
    /// The database's name and the server's address, for error messages.
    address: String,
    waiting_since: WaitingSince,
    /// The background task that replaces read-only connections after a failover.
    _replacing: AbortOnDrop,
    _trimming: AbortOnDrop,
}

impl Connections {
    pub(crate) fn new(
        pool: PgPool,
        owns_pool: bool,
        link: Arc<ServerLink>,
        has_listen_url: bool,
    ) -> Self {
        let login = CurrentOptions::of_pool(&pool);
        // The tables refer to handlers by numbers, which the store caches. Each new connection of the main pool
        // invalidates that cache, because the database may have been restored from a backup, and events must not be
        // stored with outdated numbers. The internal pool stores no events, so its connections leave the cache alone.
        let internal_pool = own_pool(INTERNAL_CONNECTIONS, login.options(), &link, |_| {});
        let pools = vec![pool.clone(), internal_pool.clone()];
        let replacing = replace(Arc::clone(&link), pools, login.clone());
        Self {
            _replacing: spawn(replacing),
            _trimming: spawn(trim(internal_pool.clone())),
            admin_query_permits: Arc::new(Semaphore::new(INTERNAL_CONNECTIONS as usize / 2)),
            address: address_of(&login.options()),
            waiting_since: WaitingSince::default(),
            is_pool_lent: AtomicBool::new(false),
            has_listen_url,
            pool,
            owns_pool,
            login,
            internal_pool,
            link,
        }
    }

    pub(crate) fn pool(&self) -> &PgPool {
        &self.pool
    }

    /// Returns the pool for the application's own queries, which may reset the settings of its connections.
    pub(crate) fn lend_pool(&self) -> &PgPool {
        self.is_pool_lent.store(true, Ordering::SeqCst);
        &self.pool
    }

    pub(crate) fn is_pool_lent(&self) -> bool {
        self.is_pool_lent.load(Ordering::SeqCst)
    }

    pub(crate) fn owns_pool(&self) -> bool {
        self.owns_pool
    }

    pub(crate) fn login(&self) -> &CurrentOptions {
        &self.login
    }

    pub(crate) fn internal_pool(&self) -> &PgPool {
        &self.internal_pool
    }

    pub(crate) fn link(&self) -> &Arc<ServerLink> {
        &self.link
    }

    pub(crate) fn address(&self) -> &str {
        &self.address
    }
}
