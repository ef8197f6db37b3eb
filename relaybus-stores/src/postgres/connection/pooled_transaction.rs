//! Holds the sqlx pool connection of a transaction that the store has opened, and cleans it up before it returns to the
//! pool.
//!
//! If the store created the pool and no connection pooler is in use, the connection is *guarded*: it is read-only
//! outside the store's transaction. If that transaction ends early, the application's later writes fail instead of
//! committing one by one.
//!
//! Invariant: the pool never hands out a connection that is still guarded or inside a transaction.
//!
//! | How the store's use ends | What removes the guard |
//! | --- | --- |
//! | A commit | The message that commits |
//! | A rollback, a failed commit, or a future that is dropped at any point | [`PooledTransaction::end`], in a task of its own |
//! | That task fails, or the message with `BEGIN` fails halfway | The pool replaces all its connections |
//! | The runtime ends, or the connection is lost | sqlx closes a connection that it could not test |
//!
//! One race remains. When `begin` fails, sqlx starts to return the connection before it reports the error. If this
//! thread is then suspended for a whole round trip, the pool can hand out the connection while it is still read-only.
//! The module `read_only` finds and closes such connections.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Instant;

use sqlx::postgres::{PgDatabaseError, PgSeverity};
use sqlx::{AssertSqlSafe, Connection, PgConnection, PgPool, Postgres, Transaction};

use super::checkout::Checkout;
use super::pooler::ServerLink;
use crate::lent::Registered;
use crate::postgres::background::{detach, instant};

/// Makes the connection read-only outside the store's transaction, so that writes fail instead of autocommitting if the
/// application ends that transaction early. The `COMMIT` makes the setting permanent, so these statements must run in
/// an empty transaction. `AND CHAIN` then begins the store's transaction. It inherits the access mode of the empty
/// transaction, so the new setting does not make it read-only.
pub(super) const GUARD: &str = "SET default_transaction_read_only = on; COMMIT AND CHAIN";
pub(super) const UNGUARD: &str = "RESET default_transaction_read_only";
/// The maximum number of tries for a rollback. sqlx first reports the pending errors of statements whose futures were
/// dropped, one per call.
const MAX_ROLLBACK_TRIES: usize = 8;

/// A pool connection with an open transaction.
#[derive(Debug)]
pub(crate) struct PooledTransaction {
    pub(super) transaction: Registered<Transaction<'static, Postgres>>,
    /// When the connection was taken from the pool.
    pub(super) since: Instant,
    /// Whether this is the empty transaction that the store begins after each commit, because sqlx expects one to be
    /// open. The commit has already removed the store's read-only setting from the connection, so there is nothing to
    /// undo.
    pub(super) is_empty: bool,
    pool: PgPool,
    /// Present if the connection is guarded, that is, read-only outside its transaction. If the store fails to remove
    /// the guard, it calls `retire_connections` through this value, so that the pool does not reuse the read-only
    /// connection.
    guard: Option<Arc<ServerLink>>,
}

impl PooledTransaction {
    /// Takes a pool connection and sends `begin`. The caller must not drop this future, because the connection could
    /// then return to the pool with an open transaction.
    pub(super) async fn begin(
        pool: PgPool,
        begin: String,
        guard: Option<Arc<ServerLink>>,
    ) -> sqlx::Result<Checkout<Self>> {
        let begun = pool.begin_with(AssertSqlSafe(begin)).await;
        if let (Err(error), Some(link)) = (&begun, &guard)
            && session_survives(error)
        {
            link.read_only.retire_connections();
        }
        let pooled = Self {
            transaction: Registered::new(begun?, Deref::deref),
            since: instant(),
            is_empty: false,
            pool,
            guard,
        };
        Ok(Checkout::new(pooled, |pooled| detach(pooled.end())))
    }

    /// Undoes any uncommitted work, and returns the connection to the pool. The caller must not drop this future,
    /// because the connection could then return while the store's settings still make it read-only.
    pub(super) async fn end(mut self) {
        if !self.is_empty {
            let mut closed = self.pool.close_event();
            let emptied = roll_back(&mut self.transaction, self.guard.is_some());
            match (closed.do_until(emptied).await, &self.guard) {
                (Ok(Ok(())), _) => {}
                (Err(_) | Ok(Err(sqlx::Error::Io(_))), _) | (_, None) => return,
                (Ok(Err(_)), Some(link)) => return link.read_only.retire_connections(),
            }
        }
        // Only an empty transaction is left, which sqlx still has to end. Commit it, because a rollback would appear as
        // a failure in the server's statistics.
        drop(self.transaction.into_inner().commit().await);
    }
}

fn session_survives(error: &sqlx::Error) -> bool {
    let error = error.as_database_error();
    let error = error.and_then(|error| error.try_downcast_ref::<PgDatabaseError>());
    error.is_some_and(|error| error.severity() == PgSeverity::Error)
}

/// Rolls back whichever transaction is open on the server. With `is_guarded`, also undoes the setting with which the
/// store made the connection read-only. sqlx tracks transactions itself and does not notice this raw `ROLLBACK`. If
/// sqlx still expects an open transaction, this function begins an empty one for sqlx to end.
async fn roll_back(connection: &mut PgConnection, is_guarded: bool) -> sqlx::Result<()> {
    let mut statements = vec!["ROLLBACK"];
    if is_guarded {
        statements.extend(["BEGIN", UNGUARD, "COMMIT"]);
    }
    if connection.is_in_transaction() {
        statements.push("BEGIN");
    }
    let mut tries = 1;
    loop {
        let sent = sqlx::raw_sql(AssertSqlSafe(statements.join("; ")));
        match sent.execute(&mut *connection).await {
            Err(sqlx::Error::Database(_)) if tries < MAX_ROLLBACK_TRIES => tries += 1,
            result => return result.map(drop),
        }
    }
}
