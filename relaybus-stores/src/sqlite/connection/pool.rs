//! The store's connection pools, and the check that application code has left no state on a connection.
//!
//! Invariant: a connection that application code has used returns to its pool in its initial state, or is closed. A
//! handler can run any statement in its transaction. A changed `PRAGMA`, a temporary table that shadows one of the
//! store's, an attached database or an open `BEGIN` would otherwise affect the connection's next user.

use std::sync::{Arc, OnceLock};

use sqlx::sqlite::{SqliteConnectOptions, SqliteConnection, SqlitePoolOptions};
use sqlx::{Connection, Row, SqlitePool};

use super::ACQUIRE_TIMEOUT;
use super::call::{Call, Outcome, first_row, run};
use super::hooks::Hooks;
use crate::sqlite::encoding::args::Binds;
use crate::sqlite::error::is_generic_error;
use crate::statements::Statement;

/// The size of each of the three read pools: for the store, for admin queries and for the application. Each session has
/// one more read connection of its own.
const READERS: u32 = 4;
/// The size of the pool for transactions. Only one of its connections can hold the write lock, and the others wait.
const TRANSACTIONS: u32 = 8;

async fn state_of(
    connection: &mut SqliteConnection,
    statement: &Statement,
) -> Result<String, sqlx::Error> {
    let outcomes = run(connection, Call::new(statement, Binds::default())).await?;
    state_in(&outcomes).ok_or(sqlx::Error::RowNotFound)
}

/// Extracts the fingerprint of a connection's settings, which the query `connection_state` returns, from the results of
/// a SQL script. No other statement of the script may return a row.
pub(crate) fn state_in(outcomes: &[Outcome]) -> Option<String> {
    first_row(outcomes)?.try_get_unchecked(0).ok()
}

/// Creates a pool for the store's own reads or for admin queries.
pub(crate) fn readers(options: SqliteConnectOptions) -> SqlitePool {
    pool(READERS).connect_lazy_with(options)
}

/// Creates the pool for the application's reads. `state` is the query that detects changed connection settings.
pub(crate) fn application_readers(options: SqliteConnectOptions, state: &Statement) -> SqlitePool {
    state_checked_pool(READERS, None, state, Arc::default()).connect_lazy_with(options)
}

/// Creates the pool for transactions, whose connections have the commit and rollback `hooks` installed.
pub(crate) fn transactions(
    options: SqliteConnectOptions,
    state: &Statement,
    first_state: Arc<OnceLock<String>>,
    hooks: Arc<Hooks>,
) -> SqlitePool {
    state_checked_pool(TRANSACTIONS, Some(hooks), state, first_state).connect_lazy_with(options)
}

fn pool(size: u32) -> SqlitePoolOptions {
    SqlitePoolOptions::new()
        .max_connections(size)
        .acquire_timeout(ACQUIRE_TIMEOUT)
        .test_before_acquire(false)
}

/// Returns the options of a pool that closes a returned connection if it has an open transaction, or if the result of
/// the query `state` has changed. All connections start with the same settings, so `initial_state` stores the first
/// connection's result as the reference. Only the pool for transactions passes `hooks`.
fn state_checked_pool(
    size: u32,
    hooks: Option<Arc<Hooks>>,
    state: &Statement,
    initial_state: Arc<OnceLock<String>>,
) -> SqlitePoolOptions {
    // Only the pool for transactions has hooks. The store commits or rolls back on those connections itself, which also
    // ends a transaction that application code began, so they need no extra query to detect an open one.
    let is_ended_by_store: bool = hooks.is_some();
    let first = Arc::clone(&initial_state);
    let (read_first, read_again) = (state.clone(), state.clone());
    pool(size)
        .after_connect(move |connection, _| {
            let (first, read) = (Arc::clone(&first), read_first.clone());
            let hooks: Option<Arc<Hooks>> = hooks.clone();
            Box::pin(async move {
                if let Some(hooks) = hooks {
                    hooks.install(connection).await?;
                }
                if first.get().is_none() {
                    let _ = first.set(state_of(connection, &read).await?);
                }
                Ok(())
            })
        })
        .after_release(move |connection, _| {
            let (initial_state, read) = (Arc::clone(&initial_state), read_again.clone());
            Box::pin(async move {
                // sqlx may only have queued the previous transaction's rollback on the connection's thread. This query
                // runs after that rollback, so the checks below see the connection's final state.
                let state = state_of(connection, &read).await?;
                // Close the connection whenever sqlx believes that a transaction is open. After a failed rollback, sqlx
                // keeps that belief even if SQLite has ended the transaction, so the connection cannot be reused.
                let open = connection.is_in_transaction()
                    || (!is_ended_by_store && is_open_on(connection).await?);
                Ok(!open && Some(&state) == initial_state.get())
            })
        })
}

/// Whether a transaction is open on the connection.
///
/// sqlx does not see the application's own `BEGIN`, `COMMIT` and `ROLLBACK` or SQLite's automatic rollbacks, and it may
/// only have queued a rollback of its own. So this asks SQLite with a statement that always fails and changes nothing,
/// and whose error depends on whether a transaction is open.
pub(crate) async fn is_open_on(connection: &mut SqliteConnection) -> Result<bool, sqlx::Error> {
    match sqlx::query("VACUUM INTO NULL").execute(connection).await {
        Err(error) if is_generic_error(&error) => {
            Ok(error.to_string().contains("within a transaction"))
        }
        result => result.map(|_| false),
    }
}
