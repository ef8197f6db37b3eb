//! The connections that the application's code gets hold of, and what it must not leave on them.
//!
//! Invariant: a connection that comes back is as it was made, or is closed. A handler may send any
//! statement through its transaction: a `PRAGMA`, a temporary table of the same name as one of
//! ours, an attached file or a `BEGIN` would meet whoever gets the connection next.

use std::sync::{Arc, OnceLock};

use sqlx::sqlite::{SqliteConnectOptions, SqliteConnection, SqlitePoolOptions};
use sqlx::{Connection, Row, SqlitePool};

use super::call::{Call, Outcome, first_row, run};
use super::hooks::Hooks;
use crate::sqlite::args::Binds;
use crate::sqlite::error::is_plain;
use crate::sqlite::options::CONNECTION_WAIT;
use crate::statements::Statement;

/// Connections that read, for the store and as many each for operators and for the application,
/// beside those of the sessions.
const READERS: u32 = 4;
/// Connections for transactions. Only one can write; the others wait for it.
const TRANSACTIONS: u32 = 8;

async fn state_of(
    connection: &mut SqliteConnection,
    statement: &Statement,
) -> Result<String, sqlx::Error> {
    let outcomes = run(connection, Call::new(statement, Binds::default())).await?;
    state_in(&outcomes).ok_or(sqlx::Error::RowNotFound)
}

/// The result of `connection_state`, from a call in which no other statement returns a row.
pub(super) fn state_in(outcomes: &[Outcome]) -> Option<String> {
    first_row(outcomes)?.try_get_unchecked(0).ok()
}

/// Connections for the store's own reads.
pub(crate) fn readers(options: SqliteConnectOptions) -> SqlitePool {
    pool(READERS).connect_lazy_with(options)
}

/// Connections for the application's reads; `state` reads what it must not leave on them.
pub(crate) fn lent_readers(options: SqliteConnectOptions, state: &Statement) -> SqlitePool {
    watched(READERS, None, state, Arc::default()).connect_lazy_with(options)
}

/// Connections for transactions.
pub(super) fn transactions(
    options: SqliteConnectOptions,
    state: &Statement,
    first_state: Arc<OnceLock<String>>,
    hooks: Arc<Hooks>,
) -> SqlitePool {
    watched(TRANSACTIONS, Some(hooks), state, first_state).connect_lazy_with(options)
}

fn pool(size: u32) -> SqlitePoolOptions {
    SqlitePoolOptions::new()
        .max_connections(size)
        .acquire_timeout(CONNECTION_WAIT)
        .test_before_acquire(false)
}

/// Connections that are compared with their first state when they come back. Those for transactions have `hooks`.
/// All have the same options, so `made` receives the state of the first one.
fn watched(
    size: u32,
    hooks: Option<Arc<Hooks>>,
    state: &Statement,
    made: Arc<OnceLock<String>>,
) -> SqlitePoolOptions {
    // The store ends the transactions on its connections, including any that application code began.
    let is_ended_by_store: bool = hooks.is_some();
    let first = Arc::clone(&made);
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
            let (made, read) = (Arc::clone(&made), read_again.clone());
            Box::pin(async move {
                // Comes after the end of the transaction before, which may still be on its way
                // to the connection.
                let state = state_of(connection, &read).await?;
                // A connection whose rollback failed believes in a transaction that
                // SQLite has ended.
                let open = connection.is_in_transaction()
                    || (!is_ended_by_store && is_open_on(connection).await?);
                Ok(!open && Some(&state) == made.get())
            })
        })
}

/// Whether a transaction is open on the connection.
///
/// sqlx does not see the application's own `BEGIN`, `COMMIT` and `ROLLBACK` or SQLite's automatic rollbacks, and it may
/// only have queued a rollback of its own. So this asks SQLite with a statement that always fails and changes nothing, and
/// whose error depends on whether a transaction is open.
pub(crate) async fn is_open_on(connection: &mut SqliteConnection) -> Result<bool, sqlx::Error> {
    match sqlx::query("VACUUM INTO NULL").execute(connection).await {
        Err(error) if is_plain(&error) => Ok(error.to_string().contains("within a transaction")),
        answer => answer.map(|_| false),
    }
}
