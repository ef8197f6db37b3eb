//! Transactions that the store opens, and the handles its statements run through.
//!
//! Invariant: a transaction ends as a whole. It begins with `BEGIN IMMEDIATE`, so it never
//! fails for having read first, and goes through the gate like every write of the store.
//! Dropped, it rolls back.
//!
//! Faults and what stops them:
//! - *The disk fills up inside it*: SQLite rolls back by itself, and the next statement would
//!   commit on its own. After such an error the transaction runs nothing more, and its connection
//!   is closed. The error may have met a statement of the application, which the store does not
//!   see: so completing a delivery first releases a savepoint that this transaction made and that
//!   went with the rollback; the commit fails too.
//! - *Its code ends it*, by a `COMMIT` or `ROLLBACK` of its own: noticed in the same way.
//! - *Its code changes the connection*, by a `PRAGMA` or a temporary table: such a connection is
//!   closed; see `pool`.
//! - *A call of the store on it is dropped midway*: it can no longer be committed.

use std::any::{Any, TypeId};
use std::fmt;
use std::ops::{Deref, DerefMut};
use std::path::PathBuf;
use std::sync::Arc;

use relaybus::store::{
    CommitError, Database, Family, HandleOf, Lends, StoreTransaction, TransactionOptions, Watchers,
};
use relaybus::{Error, Result};
use sqlx::pool::PoolConnection;
use sqlx::sqlite::SqliteConnection;

use super::call::{Call, run};
use super::fair_lock::Pass;
use crate::sqlite::error::{
    ends_transaction, in_doubt, is_missed, is_over, refuse_inside, store_error,
};
use crate::sqlite::foreign_commits::Own;
use crate::sqlite::inner::Inner;

const BEGIN: &str = "BEGIN IMMEDIATE";
/// Begins a handler's transaction, with a savepoint that ends with it: releasing it tells that the
/// transaction is still this one (`complete_in` in `settle.sql`). It makes large transactions a tenth to a fifth slower, so others
/// do without: their commit tells.
const BEGIN_WATCHED: &str = "BEGIN IMMEDIATE; SAVEPOINT relaybus_transaction";
/// A marker type for the SQLite store. It tells the compiler which sqlx connection and transaction types you can use to
/// publish events.
#[derive(Debug)]
pub enum Sqlite {}

impl Family for Sqlite {
    type Handle<'c> = &'c mut SqliteConnection;
    const NAME: &'static str = "SQLite";
}

impl Lends<SqliteConnection> for Sqlite {}

impl Lends<SqliteTransaction> for Sqlite {}

impl HandleOf<Sqlite> for SqliteConnection {
    fn handle(&mut self) -> &mut SqliteConnection {
        self
    }
}

impl HandleOf<Sqlite> for sqlx::Transaction<'_, sqlx::Sqlite> {
    fn handle(&mut self) -> &mut SqliteConnection {
        self
    }
}

impl HandleOf<Sqlite> for PoolConnection<sqlx::Sqlite> {
    fn handle(&mut self) -> &mut SqliteConnection {
        self
    }
}

impl HandleOf<Sqlite> for SqliteTransaction {
    fn handle(&mut self) -> &mut SqliteConnection {
        &mut self.transaction
    }

    fn database(&self) -> Option<&Database> {
        Some(&self.database)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Open,
    /// A call of the store is under way; found at its end, the call was dropped.
    Running,
    /// SQLite may have ended it by itself.
    Failed,
}

/// A transaction of a [`SqliteStore`](crate::SqliteStore). It dereferences to a sqlx `SqliteConnection`, so you can
/// run your own queries in it.
///
/// The transaction holds the file's only write lock, so keep it short. If a statement fails because the disk is
/// full or faulty, return the error and run no further statements: SQLite has already rolled back the transaction.
pub struct SqliteTransaction {
    /// Rolls back when dropped. A connection whose rollback fails is closed when it comes
    /// back to the pool.
    transaction: sqlx::Transaction<'static, sqlx::Sqlite>,
    state: State,
    /// Whether it has the savepoint.
    is_watched: bool,
    path: Arc<PathBuf>,
    database: Database,
    watchers: Watchers,
    own: Arc<Own>,
    pass: Pass,
}

impl fmt::Debug for SqliteTransaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SqliteTransaction")
            .field("state", &self.state)
            .finish()
    }
}

impl Deref for SqliteTransaction {
    type Target = SqliteConnection;

    fn deref(&self) -> &SqliteConnection {
        &self.transaction
    }
}

impl DerefMut for SqliteTransaction {
    fn deref_mut(&mut self) -> &mut SqliteConnection {
        &mut self.transaction
    }
}

impl Inner {
    pub(crate) async fn begin(&self, options: &TransactionOptions) -> Result<SqliteTransaction> {
        refuse_inside(&self.database).map_err(|error| self.error("open a transaction", error))?;
        let pass = if options.completes {
            self.gate.enter_for_handler().await
        } else {
            self.gate.enter().await
        };
        let transaction = self
            .transactions
            .begin_with(if options.completes {
                BEGIN_WATCHED
            } else {
                BEGIN
            })
            .await;
        let transaction = transaction.map_err(|error| self.error("open a transaction", error))?;
        self.own.began();
        Ok(SqliteTransaction {
            transaction,
            state: State::Open,
            is_watched: options.completes,
            path: Arc::clone(&self.path),
            database: self.database.clone(),
            watchers: self.watchers.clone(),
            own: Arc::clone(&self.own),
            pass,
        })
    }
}

impl SqliteTransaction {
    /// Returns the transaction's connection, for use with sqlx: `query.execute(tx.connection()).await`.
    ///
    /// The store manages the transaction, so do not run `COMMIT` or `ROLLBACK` on this connection. If you change
    /// the connection's settings, the store closes the connection after the transaction instead of reusing it.
    pub fn connection(&mut self) -> &mut SqliteConnection {
        &mut self.transaction
    }

    pub(crate) fn is_watched(&self) -> bool {
        self.is_watched
    }

    /// Runs the call that completes a delivery in it; false when the lease is gone.
    pub(crate) async fn complete(&mut self, call: Call) -> Result<bool> {
        if self.state != State::Open {
            return Err(self.unusable());
        }
        self.state = State::Running;
        match run(&mut self.transaction, call).await {
            Ok(_) => {
                self.state = State::Open;
                Ok(true)
            }
            Err(error) if is_missed(&error) => {
                self.state = State::Open;
                Ok(false)
            }
            Err(error) if is_over(&error) => {
                self.state = State::Failed;
                Err(ended_early(error))
            }
            Err(error) => {
                self.state = if ends_transaction(&error) {
                    State::Failed
                } else {
                    State::Open
                };
                Err(store_error(&self.path, "use a transaction", error))
            }
        }
    }

    fn unusable(&self) -> Error {
        Error::store(
            match self.state {
                State::Running => {
                    "the transaction was rolled back, because a call on it was dropped before it finished: await every call on the transaction"
                }
                _ => {
                    "the transaction was rolled back after an earlier error: return that error, and retry the whole transaction"
                }
            },
            None,
        )
    }
}

/// The error of a transaction that its own code, or an error of the disk, ended
/// before the store did.
fn ended_early(error: sqlx::Error) -> Error {
    Error::store(
        "the transaction had ended before the bus could commit it, because application code ran `COMMIT` or `ROLLBACK`, or ignored a disk error: let the bus end the transaction, and return errors instead of ignoring them",
        Some(Box::new(error)),
    )
}

impl StoreTransaction for SqliteTransaction {
    async fn commit(self) -> std::result::Result<(), CommitError> {
        if self.state != State::Open {
            return Err(CommitError::RolledBack(self.unusable()));
        }
        let Self {
            transaction,
            path,
            watchers,
            own,
            pass,
            ..
        } = self;
        let (commit, is_due) = own.committing();
        match transaction.commit().await {
            Ok(()) => {
                commit.done();
                drop(pass);
                if is_due {
                    watchers.wake();
                }
                Ok(())
            }
            Err(error) if is_over(&error) => Err(CommitError::RolledBack(ended_early(error))),
            Err(error) => {
                let doubt = in_doubt(&error);
                let error = store_error(&path, "commit a transaction", error);
                Err(if doubt {
                    CommitError::InDoubt(error)
                } else {
                    CommitError::RolledBack(error)
                })
            }
        }
    }

    async fn rollback(self) -> Result<()> {
        let Self {
            transaction, pass, ..
        } = self;
        // When SQLite has rolled back by itself this fails, and nothing is left to undo.
        let _ = transaction.rollback().await;
        drop(pass);
        Ok(())
    }

    fn lend(&mut self, wanted: TypeId) -> Option<&mut (dyn Any + Send)> {
        if wanted == TypeId::of::<Self>() {
            return Some(self);
        }
        if wanted == TypeId::of::<SqliteConnection>() {
            let connection: &mut SqliteConnection = &mut self.transaction;
            return Some(connection);
        }
        None
    }

    fn database(&self) -> Option<&Database> {
        Some(&self.database)
    }
}
