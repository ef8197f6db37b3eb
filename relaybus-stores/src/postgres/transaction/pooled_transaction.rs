//! Holds the sqlx pool connection of a transaction that the store has opened, and cleans it up before it returns to the
//! pool.
//!
//! Unless a connection pooler is in use, the connection is *guarded*: it is read-only
//! outside the store's transaction. If that transaction ends early, the application's later writes fail instead of
//! committing one by one.
//!
//! Invariant: the pool never hands out a connection that is still guarded or inside a transaction.
//!
//! | How the store's use ends | What removes the guard |
//! | --- | --- |
//! | A commit | The message that commits |
//! | A rollback, a failed commit, or a future that is dropped at any point | [`PooledTransaction::end`], in a task of its own |
//! | That task or `BEGIN` fails, the connection is silent, or the runtime ends | Nothing, because the connection is closed |

use std::pin::pin;
use std::sync::Arc;
use std::time::Instant;

use sqlx::{AssertSqlSafe, Connection, PgConnection, PgPool, SqlSafeStr};
use tokio::sync::OwnedSemaphorePermit;

use crate::lent::Registered;
use crate::postgres::background::{detach, instant};
use crate::postgres::connection::checkout::Checkout;
use crate::postgres::connection::pooled::{Pooled, test_idle};
use crate::postgres::connection::silence::{Origin, Watchdog};
use crate::postgres::connection::sqlx_internals;
use crate::postgres::error::is_connection_lost;

/// Makes the connection read-only outside the store's transaction, so that writes fail instead of autocommitting if the
/// application ends that transaction early. The `COMMIT` makes the setting permanent, so these statements must run in
/// an empty transaction. `AND CHAIN` then begins the store's transaction. It inherits the access mode of the empty
/// transaction, so the new setting does not make it read-only.
pub(super) const GUARD: &str = "SET default_transaction_read_only = on; COMMIT AND CHAIN";
pub(super) const UNGUARD: &str = "RESET default_transaction_read_only";
/// The maximum number of tries for a rollback or a check. sqlx first reports the pending errors of statements whose futures were
/// dropped, one per call.
pub(super) const MAX_TRIES: usize = 8;

/// A pool connection with an open transaction.
#[derive(Debug)]
pub(crate) struct PooledTransaction {
    pub(super) open: Registered<Pooled>,
    /// When the connection was taken from the pool.
    pub(super) since: Instant,
    /// Whether this is the empty transaction that the store begins after each commit, because sqlx expects one to be
    /// open. The commit has already removed the store's read-only setting from the connection, so there is nothing to
    /// undo.
    pub(super) is_empty: bool,
    /// See `reuse`.
    pub(super) permit: Option<OwnedSemaphorePermit>,
    pool: PgPool,
    is_guarded: bool,
}

impl PooledTransaction {
    /// Takes a pool connection and sends `begin`. Dropping the future closes the connection.
    pub(super) async fn begin(
        pool: PgPool,
        watchdog: Arc<Watchdog>,
        begin: String,
        is_guarded: bool,
    ) -> sqlx::Result<Checkout<Self>> {
        let mut open = Pooled::acquire(&pool, &watchdog).await?;
        open.is_reusable = false;
        let begin = AssertSqlSafe(begin).into_sql_str();
        let begun = open.run(|on| sqlx_internals::begin(on, begin)).await;
        if begun.as_ref().is_err_and(is_connection_lost) {
            test_idle(&pool, &watchdog);
        }
        begun?;
        let pooled = Self {
            open: Registered::new(open, |open| &*open.connection),
            since: instant(),
            is_empty: false,
            permit: None,
            pool,
            is_guarded,
        };
        Ok(Checkout::new(pooled, |pooled| detach(pooled.end())))
    }

    /// Undoes any uncommitted work, and returns the connection to the pool. Dropping the future closes the connection.
    pub(super) async fn end(self) {
        let mut open = self.open.into_inner();
        let origin = Origin::since(Some(self.since));
        let ending = async {
            if !self.is_empty {
                let mut closed = self.pool.close_event();
                closed
                    .do_until(roll_back(&mut open.connection, self.is_guarded))
                    .await??;
            }
            // Only an empty transaction is left, which sqlx still has to end. Commit it, because a rollback would appear
            // as a failure in the server's statistics.
            sqlx_internals::commit(&mut open.connection).await
        };
        let ended = open.watchdog.watch(origin, pin!(ending)).await;
        open.is_reusable = matches!(ended, Some(Ok(())));
    }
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
            Err(sqlx::Error::Database(_)) if tries < MAX_TRIES => tries += 1,
            result => return result.map(drop),
        }
    }
}
