//! Transactions that the store opens.
//!
//! Invariant: a transaction commits or rolls back as a whole, and its connection never returns to the pool with the
//! transaction still open.
//!
//! Failure cases and how they are handled:
//! - *The `begin` future is dropped.* sqlx forgets a transaction whose `BEGIN` is in flight, and returns the
//!   connection to the pool with the transaction open. So `BEGIN` runs to completion in its own task. If the caller
//!   has gone by then, the transaction is rolled back.
//! - *A statement failed and the application ignored the error.* PostgreSQL reports success for the `COMMIT` of a
//!   failed transaction, and sqlx does not reveal that it was rolled back. So the commit starts with a statement
//!   that fails in a failed transaction.
//! - *Application code runs its own `COMMIT` or `ROLLBACK`*, and possibly begins another transaction. The
//!   completion of the delivery would then commit separately from the handler's writes. So `BEGIN` sets a marker, a
//!   setting that is local to the transaction, and the statements that complete a delivery and commit both check
//!   it. Events that are published after such an early end are still stored, because the insert cannot detect it,
//!   but the commit returns an error that reports the early end.
//! - *The future of a store call on the transaction is dropped midway.* The transaction can no longer be committed.
//! - *The client's machine loses power or its network.* By default the server would keep the transaction and its
//!   locks for two hours, so the transaction enables TCP keepalives ([`KEEPALIVES`]). Keepalives do not cover a
//!   server response that was never acknowledged. A second timeout covers that case, but it would also disconnect
//!   slow readers, so it only applies once the delivery has been completed and nothing but the commit remains.
//!
//! The commit takes one round trip. It chains an empty transaction, which sqlx rolls back while it returns the
//! connection to the pool.

use std::any::{Any, TypeId};
use std::fmt;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::time::Duration;

use relaybus::store::{
    AppendBatch, CommitError, Database, HandleOf, IsolationLevel, Lends, StoreTransaction,
    TransactionOptions,
};
use relaybus::{BoxError, Error, Result};
use sqlx::postgres::PgConnection;
use sqlx::{AssertSqlSafe, Connection, Postgres};

use super::handle::{Kind, Marks, PgHandle, PostgreSql};
use super::read_only::Uncommitted;
use super::shares::Share;
use crate::postgres::append::own_locks::Holder;
use crate::postgres::background::to_its_end;
use crate::postgres::error::{
    budget_error, is_connection_lost, is_disconnect, is_outside, lacks_mark, store_error,
};
use crate::postgres::inner::Inner;
use crate::postgres::wakeups::Wakeups;

/// Marks the transaction. It goes with its end, whoever ends it; no savepoint undoes it, for it
/// is older than all.
const MARK: &str = "SET LOCAL relaybus.transaction = 'open'";
/// The server looks whether a silent client is still there: after 19 seconds it knows, before the
/// lease of a lost worker has ended.
const KEEPALIVES: &str = "SET LOCAL tcp_keepalives_idle = 10; SET LOCAL tcp_keepalives_interval = 3; SET LOCAL tcp_keepalives_count = 3";
/// Fails in a transaction that has failed, and where the mark is gone; else commits and
/// opens an empty one.
const COMMIT: &str = "SELECT CASE WHEN current_setting('relaybus.transaction', true) IS DISTINCT FROM 'open' \
    THEN current_setting('relaybus.transaction_has_ended') END; COMMIT AND CHAIN";
/// Fails where no transaction is open.
const PROBE: &str = "SAVEPOINT relaybus_probe; RELEASE relaybus_probe";
/// First version whose `transaction_timeout` ends a whole transaction.
const TRANSACTION_TIMEOUT_SINCE: u32 = 17;

/// A transaction of a [`PostgresStore`](crate::PostgresStore). It dereferences to a sqlx `PgConnection`, so you can
/// run your own queries in it. Dropping it rolls it back.
pub struct PgTransaction {
    transaction: sqlx::Transaction<'static, Postgres>,
    marks: Marks,
    budget: Option<Duration>,
    /// Its connection is gone.
    lost: bool,
    wakeups: Arc<Wakeups>,
    end: Uncommitted,
    /// A handler's share of the pool: given back behind its connection.
    share: Option<Share>,
}

impl fmt::Debug for PgTransaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PgTransaction")
            .field("published", &self.marks.published)
            .finish_non_exhaustive()
    }
}

impl Deref for PgTransaction {
    type Target = PgConnection;

    fn deref(&self) -> &PgConnection {
        &self.transaction
    }
}

impl DerefMut for PgTransaction {
    fn deref_mut(&mut self) -> &mut PgConnection {
        &mut self.transaction
    }
}

impl HandleOf<PostgreSql> for PgTransaction {
    fn handle(&mut self) -> PgHandle<'_> {
        PgHandle(Kind::Own(&mut self.transaction, &mut self.marks))
    }
}

impl Lends<PgConnection> for PostgreSql {}

impl Lends<PgTransaction> for PostgreSql {}

impl Inner {
    pub(crate) async fn begin(&self, options: &TransactionOptions) -> Result<PgTransaction> {
        self.know_the_way().await?;
        let share = if options.completes {
            Some(self.shares.handler().await?)
        } else {
            None
        };
        let text = begin_text(options, self.server_version());
        let pool = self.pool.clone();
        let begun = to_its_end(async move { pool.begin_with(AssertSqlSafe(text)).await }).await;
        let begun = begun.ok_or_else(|| {
            Error::store(
                "the Tokio runtime shut down while a transaction was being opened",
                None,
            )
        })?;
        let transaction = begun.map_err(|error| store_error("open a transaction", error))?;
        Ok(PgTransaction {
            transaction,
            marks: Marks {
                published: false,
                running: false,
                holder: Holder::new(&self.own_locks),
            },
            budget: options.budget,
            lost: false,
            wakeups: Arc::clone(&self.wakeups),
            end: Uncommitted(Some(Arc::clone(&self.way))),
            share,
        })
    }
}

/// `BEGIN` with the level, the mark and the budget, in one message. The budget is the transaction's
/// own: the session's settings stay.
fn begin_text(options: &TransactionOptions, version: u32) -> String {
    let level = match options.isolation {
        None => "",
        Some(IsolationLevel::ReadCommitted) => " ISOLATION LEVEL READ COMMITTED",
        Some(IsolationLevel::RepeatableRead) => " ISOLATION LEVEL REPEATABLE READ",
        Some(IsolationLevel::Serializable) => " ISOLATION LEVEL SERIALIZABLE",
    };
    let mut text = format!("BEGIN{level}; {MARK}; {KEEPALIVES}");
    if let Some(budget) = options.budget {
        let millis = budget.as_millis().clamp(1, 2_147_483_647);
        let mut limit = |name: &str| text.push_str(&format!("; SET LOCAL {name} = {millis}"));
        limit("statement_timeout");
        limit("idle_in_transaction_session_timeout");
        if version >= TRANSACTION_TIMEOUT_SINCE {
            limit("transaction_timeout");
        }
    }
    text
}

impl PgTransaction {
    /// Returns the transaction's connection, for use with sqlx: `query.execute(tx.connection()).await`.
    ///
    /// The store manages the transaction, so do not run `COMMIT` or `ROLLBACK` on this connection.
    pub fn connection(&mut self) -> &mut PgConnection {
        &mut self.transaction
    }

    /// The connection, for a call of the store that must not be dropped midway.
    pub(crate) fn start(&mut self) -> Result<&mut PgConnection> {
        if self.marks.running {
            return Err(unusable());
        }
        self.marks.running = true;
        Ok(&mut self.transaction)
    }

    pub(crate) fn finish(&mut self) {
        self.marks.running = false;
    }

    /// The error of a call of the store on it.
    pub(crate) fn error(&mut self, what: &str, error: sqlx::Error) -> Error {
        self.lost |= is_connection_lost(&error);
        budget_error(what, self.budget, error)
    }
}

/// The error of a transaction that its own code ended before the store did.
pub(crate) fn ended_early(source: Option<BoxError>) -> Error {
    Error::store(
        "the transaction had ended before the bus could commit it, because application code ran `COMMIT` or `ROLLBACK`: let the bus end the transaction, and return an error to roll it back",
        source,
    )
}

/// Refuses a connection of the application on which no transaction is open: the event would be
/// committed by itself.
///
/// The client knows of transactions that it began, which costs nothing. Of those that were begun
/// by a text of the application's own the server is asked. Other clients lend their transactions,
/// and are not asked.
pub(crate) async fn require_open(handle: &mut PgHandle<'_>, batch: &AppendBatch) -> Result<()> {
    let (Kind::Sqlx(connection), Some(event)) = (&mut handle.0, batch.events.first()) else {
        return Ok(());
    };
    if connection.is_in_transaction() {
        return Ok(());
    }
    match sqlx::raw_sql(PROBE).execute(&mut **connection).await {
        Ok(_) => Ok(()),
        Err(error) if is_outside(&error) => Err(Error::TransactionRequired {
            message: format!(
                "cannot publish `{}`, because the connection has no open transaction: begin one on it, or use `publish_detached`",
                event.envelope.event_type
            ),
        }),
        Err(error) => Err(store_error("store events", error)),
    }
}

pub(crate) fn unusable() -> Error {
    Error::store(
        "the transaction was rolled back, because a call on it was dropped before it finished: await every call on the transaction",
        None,
    )
}

impl StoreTransaction for PgTransaction {
    async fn commit(self) -> std::result::Result<(), CommitError> {
        let Self {
            mut transaction,
            marks,
            budget,
            wakeups,
            end,
            share: _share,
            ..
        } = self;
        if marks.running {
            return Err(CommitError::RolledBack(unusable()));
        }
        match sqlx::raw_sql(COMMIT).execute(&mut *transaction).await {
            Ok(_) => {
                drop(transaction);
                end.committed();
                if marks.published {
                    wakeups.published();
                }
                Ok(())
            }
            Err(error) if lacks_mark(&error) => {
                Err(CommitError::RolledBack(ended_early(Some(Box::new(error)))))
            }
            Err(error) => {
                let doubt = is_disconnect(&error);
                let error = budget_error("commit a transaction", budget, error);
                Err(if doubt {
                    CommitError::InDoubt(error)
                } else {
                    CommitError::RolledBack(error)
                })
            }
        }
    }

    async fn rollback(self) -> Result<()> {
        // When the server has ended it, nothing is left to undo; a connection in doubt is
        // closed by the pool.
        let _ = self.transaction.rollback().await;
        Ok(())
    }

    fn lend(&mut self, wanted: TypeId) -> Option<&mut (dyn Any + Send)> {
        if wanted == TypeId::of::<Self>() {
            return Some(self);
        }
        if wanted == TypeId::of::<PgConnection>() {
            let connection: &mut PgConnection = &mut self.transaction;
            return Some(connection);
        }
        None
    }

    fn is_lost(&self) -> bool {
        self.lost
    }

    /// Its own: what it holds is refused to other publishes of the code inside it.
    fn database(&self) -> Option<&Database> {
        Some(&self.marks.holder.transaction)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mark_and_the_budget_travel_with_begin() {
        let mut options = TransactionOptions::default();
        assert_eq!(
            begin_text(&options, 17),
            format!("BEGIN; SET LOCAL relaybus.transaction = 'open'; {KEEPALIVES}")
        );
        options.isolation = Some(IsolationLevel::Serializable);
        options.budget = Some(Duration::from_millis(1500));
        assert_eq!(
            begin_text(&options, 15),
            format!(
                "BEGIN ISOLATION LEVEL SERIALIZABLE; SET LOCAL relaybus.transaction = 'open'; {KEEPALIVES}; SET LOCAL statement_timeout = 1500; \
                 SET LOCAL idle_in_transaction_session_timeout = 1500"
            )
        );
        assert!(begin_text(&options, 17).ends_with("; SET LOCAL transaction_timeout = 1500"));
    }
}
