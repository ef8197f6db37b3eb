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
//! - *The transaction ends early*, through a cancelled or failed nested `begin` or the application's own `COMMIT` or
//!   `ROLLBACK`, and another one may begin. Events and completions would then commit separately from the earlier writes.
//!   So `BEGIN` sets a marker, a setting that is local to the transaction, and the statements that store events, complete
//!   a delivery and commit all check it. The commit omits its check only directly after a statement that stored an event.
//! - *The future of a store call on the transaction is dropped midway.* The transaction can no longer be committed.
//! - *The client's machine loses power or its network.* By default the server would keep the transaction and its
//!   locks for two hours, so the store enables TCP keepalives ([`KEEPALIVES`]): for the session when it takes a
//!   connection from its own pool, and otherwise in each transaction.

use std::any::{Any, TypeId};
use std::fmt;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use futures_util::StreamExt;
use relaybus::store::{
    CommitError, Database, HandleOf, IsolationLevel, Lends, StoreTransaction, TransactionOptions,
};
use relaybus::{Error, Result};
use sqlx::postgres::PgConnection;
use sqlx::{AssertSqlSafe, Connection};

pub(crate) use super::commit::unusable;
use super::commit::{CHECK, Commits, Sent, TransactionState, commit_after};
use super::handle::{Kind, PgHandle, PostgreSql, RunError};
use super::kept::{Kept, Taken};
use crate::lent::Lent;
use crate::postgres::background::{instant, to_its_end};
use crate::postgres::error::store_error;
use crate::postgres::inner::Inner;

/// Sets the marker, which disappears however the transaction ends. No savepoint can undo it, because it is set first.
pub(crate) const MARK: &str = "SET LOCAL relaybus.transaction = 'open'";
/// The server detects a lost client after 19 seconds, before the lease of its worker has ended.
const KEEPALIVES: &str = "SET LOCAL tcp_keepalives_idle = 10; SET LOCAL tcp_keepalives_interval = 3; SET LOCAL tcp_keepalives_count = 3";
const SESSION_KEEPALIVES: &str =
    "SET tcp_keepalives_idle = 10; SET tcp_keepalives_interval = 3; SET tcp_keepalives_count = 3";
/// The first server version that has `transaction_timeout`.
const TRANSACTION_TIMEOUT_SINCE: u32 = 17;

/// A transaction of a [`PostgresStore`](crate::PostgresStore). It dereferences to a sqlx `PgConnection`, so you can
/// run your own queries in it. Dropping it rolls it back.
pub struct PgTransaction {
    taken: Taken,
    /// Where the connection goes after the commit, unless that is the pool.
    kept: Option<Arc<Kept>>,
    state: TransactionState,
}

impl fmt::Debug for PgTransaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PgTransaction")
            .field("published", &self.state.marks.published)
            .finish_non_exhaustive()
    }
}

impl Deref for PgTransaction {
    type Target = PgConnection;

    fn deref(&self) -> &PgConnection {
        &self.taken.transaction
    }
}

impl DerefMut for PgTransaction {
    fn deref_mut(&mut self) -> &mut PgConnection {
        self.connection()
    }
}

impl HandleOf<PostgreSql> for PgTransaction {
    fn handle(&mut self) -> PgHandle<'_> {
        self.state.marks.is_verified = false;
        PgHandle(Kind::Own(
            &mut self.taken.transaction,
            &mut self.state.marks,
        ))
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
        let is_own_session = self.owns_pool && self.way.reach().settings;
        let settings = settings_text(options, self.server_version(), !is_own_session);
        let text = format!("BEGIN{}; {settings}", isolation_text(options));
        let taken = match self.kept.take() {
            Some(taken) => begin_again(taken, &text).await,
            None => None,
        };
        Ok(PgTransaction {
            taken: match taken {
                Some(taken) => taken,
                None if is_own_session => {
                    self.begin_on_pool(format!("{text}; {SESSION_KEEPALIVES}"))
                        .await?
                }
                None => self.begin_on_pool(text).await?,
            },
            kept: is_own_session.then(|| Arc::clone(&self.kept)),
            state: TransactionState::new(self, options, settings, share),
        })
    }

    async fn begin_on_pool(&self, text: String) -> Result<Taken> {
        let pool = self.pool.clone();
        let begun = to_its_end(async move { pool.begin_with(AssertSqlSafe(text)).await }).await;
        let begun = begun.ok_or_else(runtime_ended)?;
        let begun = begun.map_err(|error| store_error("open a transaction", error))?;
        Ok(Taken {
            transaction: Lent::new(begun, Deref::deref),
            since: instant(),
        })
    }
}

/// Replaces the empty transaction of a kept connection. Returns `None` if the connection has failed meanwhile.
async fn begin_again(mut taken: Taken, begin: &str) -> Option<Taken> {
    let text = sqlx::raw_sql(AssertSqlSafe(format!("COMMIT; {begin}")));
    text.execute(&mut **taken.transaction).await.ok()?;
    Some(taken)
}

pub(crate) fn runtime_ended() -> Error {
    Error::store(
        "the Tokio runtime shut down while a transaction was being opened",
        None,
    )
}

/// What follows `BEGIN` to select the isolation level.
pub(crate) fn isolation_text(options: &TransactionOptions) -> &'static str {
    match options.isolation {
        None => "",
        Some(IsolationLevel::ReadCommitted) => " ISOLATION LEVEL READ COMMITTED",
        Some(IsolationLevel::RepeatableRead) => " ISOLATION LEVEL REPEATABLE READ",
        Some(IsolationLevel::Serializable) => " ISOLATION LEVEL SERIALIZABLE",
    }
}

/// The statements that set the mark and the timeout of a transaction, and `keepalives` if its session lacks them.
pub(crate) fn settings_text(
    options: &TransactionOptions,
    version: u32,
    keepalives: bool,
) -> String {
    let mut text = MARK.to_owned();
    if keepalives {
        text.extend(["; ", KEEPALIVES]);
    }
    let mut set = |name: &str, value: &str| text.extend(["; SET LOCAL ", name, " = ", value]);
    if let Some(budget) = options.budget {
        let millis = budget.as_millis().clamp(1, 2_147_483_647).to_string();
        set("statement_timeout", &millis);
        set("idle_in_transaction_session_timeout", &millis);
        if version >= TRANSACTION_TIMEOUT_SINCE {
            set("transaction_timeout", &millis);
        }
    }
    text
}

impl PgTransaction {
    /// Returns the transaction's connection, for use with sqlx: `query.execute(tx.connection()).await`.
    ///
    /// The store manages the transaction, so do not run `COMMIT` or `ROLLBACK` on this connection.
    pub fn connection(&mut self) -> &mut PgConnection {
        self.state.marks.is_verified = false;
        &mut self.taken.transaction
    }
}

impl Commits for PgTransaction {
    fn state(&mut self) -> &mut TransactionState {
        &mut self.state
    }

    async fn send(&mut self, text: String, _chains: bool) -> Sent {
        let (mut finished, mut failure): (usize, Option<RunError>) = (0, None);
        let before_commit: usize = usize::from(!text.starts_with("COMMIT"));
        let mut results = sqlx::raw_sql(AssertSqlSafe(text)).execute_many(self.connection());
        while let Some(result) = results.next().await {
            match result {
                Ok(_) => finished += 1,
                Err(error) => failure = Some(RunError::Sqlx(error)),
            }
        }
        let is_usable: bool = failure.is_none();
        match failure {
            Some(error) if finished <= before_commit => {
                let is_in_doubt: bool = error.is_connection_lost();
                Sent::Failed { error, is_in_doubt }
            }
            _ => Sent::Committed { is_usable },
        }
    }

    async fn release(self, is_usable: bool) {
        if let Some(kept) = self.kept.filter(|_| is_usable) {
            kept.put(self.taken);
        }
    }
}

impl StoreTransaction for PgTransaction {
    async fn commit(self) -> std::result::Result<(), CommitError> {
        let check: &str = if self.state.marks.is_verified {
            ""
        } else {
            CHECK
        };
        commit_after(self, check, false).await.map(drop)
    }

    async fn rollback(mut self) -> Result<()> {
        if !self.is_in_transaction() {
            // sqlx has ended the transaction, but application code may have begun another one with SQL.
            drop(sqlx::raw_sql("ROLLBACK").execute(self.connection()).await);
        }
        // An error needs no handling: either the server has ended the transaction, or the pool closes the connection.
        let _ = self.taken.transaction.into_inner().rollback().await;
        Ok(())
    }

    fn lend(&mut self, wanted: TypeId) -> Option<&mut (dyn Any + Send)> {
        if wanted == TypeId::of::<Self>() {
            return Some(self);
        }
        if wanted == TypeId::of::<PgConnection>() {
            return Some(self.connection());
        }
        None
    }

    fn is_lost(&self) -> bool {
        self.state.marks.lost
    }

    async fn check_open(&mut self) -> Result<()> {
        if self.is_in_transaction() {
            return Ok(());
        }
        Err(Error::transaction_ended(None))
    }

    /// Identifies this transaction, so that code inside it cannot wait for its locks through another publish.
    fn database(&self) -> Option<&Database> {
        Some(&self.state.marks.holder.transaction)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_mark_and_the_budget_travel_with_begin() {
        let mut options = TransactionOptions::default();
        assert_eq!(settings_text(&options, 17, false), MARK);
        assert!(
            settings_text(&options, 17, true).ends_with("; SET LOCAL tcp_keepalives_count = 3")
        );
        options.budget = Some(Duration::from_millis(1500));
        assert_eq!(
            settings_text(&options, 15, false),
            format!(
                "{MARK}; SET LOCAL statement_timeout = 1500; SET LOCAL idle_in_transaction_session_timeout = 1500"
            )
        );
        assert!(
            settings_text(&options, 17, false).ends_with("; SET LOCAL transaction_timeout = 1500")
        );
    }
}
