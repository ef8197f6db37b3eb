//! The adapter for synchronous Diesel with its r2d2 pool, which closes a connection that comes back inside a
//! transaction.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};

use diesel::connection::{AnsiTransactionManager as Manager, SimpleConnection, TransactionManager};
use diesel::r2d2::{ConnectionManager, Pool, PoolError, PooledConnection};
use diesel::result::Error;
use diesel::{PgConnection, QueryResult, RunQueryDsl};
use relaybus::store::{HandleOf, Lends};
use tokio::runtime::{Handle, RuntimeFlavor};

use super::diesel_query::{Sql, answer, depth, failed, require_outermost, unfinished};
use super::diesel_sqlstate::sqlstate;
use super::pool::{ClientResult, PgClientPool};
use crate::background::{blocking, detach};
use crate::postgres::clients::call::Call;
use crate::postgres::{PgAnswer, PgClientError, PgColumn, PgHandle, PostgreSql};

type Pooled = PooledConnection<ConnectionManager<PgConnection>>;

/// Lets synchronous code publish, for example in the closure of Diesel's `transaction`.
pub trait BlockingPublish<T>: Future<Output = relaybus::Result<T>> + Sized {
    /// Blocks the current thread until the publish has finished. Call it where you call Diesel, which is usually inside
    /// `tokio::task::spawn_blocking`.
    ///
    /// # Errors
    /// The errors of the publish. `RELAYBUS_CONFIGURATION` if the thread has no Tokio runtime, or if it runs async code
    /// on a single-threaded runtime, where blocking would deadlock.
    fn blocking(self) -> relaybus::Result<T> {
        let runtime: Handle = Handle::try_current().map_err(|_| {
            relaybus::Error::configuration(
                "a blocking publish needs the bus's Tokio runtime: call it inside `spawn_blocking`, or call `enter` on the runtime's handle first",
            )
        })?;
        // Tokio reveals only by a panic that this thread may not block.
        if catch_unwind(AssertUnwindSafe(|| block_on(&runtime, async {}))).is_err() {
            return Err(relaybus::Error::configuration(
                "a blocking publish cannot run in async code on a single-threaded runtime: move the Diesel transaction into `spawn_blocking`",
            ));
        }
        block_on(&runtime, self)
    }
}

fn block_on<F: Future>(runtime: &Handle, future: F) -> F::Output {
    match runtime.runtime_flavor() {
        RuntimeFlavor::CurrentThread => runtime.block_on(future),
        _ => tokio::task::block_in_place(|| runtime.block_on(future)),
    }
}

impl<T, F: Future<Output = relaybus::Result<T>>> BlockingPublish<T> for F {}

/// An open transaction of synchronous Diesel, for use in async code such as a transactional handler.
pub struct DieselTransaction(Option<Pooled>);

impl DieselTransaction {
    /// Runs `work` with the transaction's connection, on a thread that may block.
    ///
    /// # Errors
    /// The error of `work`, or Diesel's `BrokenTransactionManager` if an earlier call did not finish.
    ///
    /// # Cancel safety
    /// If the future is dropped, `work` still runs to its end. The transaction is then rolled back.
    pub async fn run<T, E>(
        &mut self,
        work: impl FnOnce(&mut PgConnection) -> Result<T, E> + Send + 'static,
    ) -> Result<T, E>
    where
        T: Send + 'static,
        E: From<Error> + Send + 'static,
    {
        let mut connection: Pooled = self.0.take().ok_or(Error::BrokenTransactionManager)?;
        let done = blocking(move || (work(&mut connection), connection)).await;
        let (result, connection) = done.ok_or(Error::BrokenTransactionManager)?;
        self.0 = Some(connection);
        result
    }
}

impl fmt::Debug for DieselTransaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DieselTransaction")
    }
}

adapter!(PgConnection, run_here, |connection| depth_of(connection)
    > 0);
adapter!(DieselTransaction, run_elsewhere, |_| true);

impl Lends<DieselTransaction> for PostgreSql {}

impl HandleOf<PostgreSql> for Pooled {
    fn handle(&mut self) -> PgHandle<'_> {
        PgHandle::client(&mut **self)
    }
}

fn depth_of(connection: &mut PgConnection) -> u32 {
    depth(Manager::transaction_manager_status_mut(connection))
}

fn send(connection: &mut PgConnection, sql: Sql, columns: &[PgColumn]) -> QueryResult<PgAnswer> {
    if columns.is_empty() {
        return Ok(PgAnswer::affecting(sql.execute(connection)? as u64));
    }
    answer(&sql.load(connection)?, columns)
}

/// Runs a statement synchronously, which blocks the thread that polls this future.
async fn run_here(connection: &mut PgConnection, call: Call<'_>) -> ClientResult<PgAnswer> {
    send(connection, Sql::new(call), call.columns).map_err(failed)
}

async fn run_elsewhere(
    transaction: &mut DieselTransaction,
    call: Call<'_>,
) -> ClientResult<PgAnswer> {
    let (sql, columns) = (Sql::new(call), call.columns.to_vec());
    let sent = transaction.run(move |connection| send(connection, sql, &columns));
    sent.await.map_err(failed)
}

impl PgClientPool for Pool<ConnectionManager<PgConnection>> {
    type Handle = DieselTransaction;
    type Transaction = DieselTransaction;
    const REUSES_SAVEPOINTS: bool = false;

    fn max_connections(&self) -> u32 {
        self.max_size()
    }

    fn __acquire_timeout(&self) -> Option<std::time::Duration> {
        Some(self.connection_timeout())
    }

    fn __close_idle(&self) {
        let pool: Self = self.clone();
        let close = move || {
            for mut idle in (0..pool.state().idle_connections).map_while(|_| pool.try_get()) {
                Manager::transaction_manager_status_mut(&mut *idle).set_in_error();
            }
        };
        detach(async move { blocking(close).await.unwrap_or_default() });
    }

    async fn begin_transaction(
        &self,
        modes: &str,
        settings: &str,
    ) -> ClientResult<DieselTransaction> {
        let (pool, text): (Self, String) = (self.clone(), format!("BEGIN {modes}; {settings}"));
        let begun = blocking(move || {
            let mut connection: Pooled = pool.get().map_err(no_connection)?;
            if let Err(error) = Manager::begin_transaction_sql(&mut *connection, &text) {
                // If only one of the `settings` failed, `BEGIN` has opened a transaction that Diesel does not know
                // about. Mark the connection as broken, so that the pool closes it instead of reusing it.
                Manager::transaction_manager_status_mut(&mut *connection).set_in_error();
                return Err(failed(error));
            }
            Ok(DieselTransaction(Some(connection)))
        });
        let begun = begun.await;
        begun.unwrap_or_else(|| Err(failed(Error::BrokenTransactionManager)))
    }

    async fn execute_batch(
        transaction: &mut DieselTransaction,
        statements: &str,
    ) -> ClientResult<()> {
        let Some(connection) = transaction.0.as_deref_mut() else {
            return Err(unfinished("a call of `DieselTransaction::run`"));
        };
        require_outermost(Manager::transaction_manager_status_mut(connection))?;
        let statements: String = statements.to_owned();
        let done = transaction.run(move |connection| connection.batch_execute(&statements));
        done.await.map_err(failed)
    }

    async fn roll_back(mut transaction: DieselTransaction) {
        drop(transaction.run(Manager::rollback_transaction).await);
    }

    async fn end_empty(mut transaction: DieselTransaction) {
        drop(transaction.run(Manager::commit_transaction).await);
    }

    fn sqlstate(error: &(dyn std::error::Error + 'static)) -> Option<String> {
        sqlstate(error.downcast_ref()?)
    }
}

precompile_pool!(Pool<ConnectionManager<PgConnection>>);

/// r2d2 reports every failure as a timeout. Only the server's English message shows a rejected login.
fn no_connection(error: PoolError) -> PgClientError {
    let message = error.to_string();
    let is_rejected = ["authentication failed", "FATAL:  role ", "pg_hba.conf"]
        .iter()
        .any(|words| message.contains(words));
    let code = if is_rejected {
        "28000"
    } else {
        PgClientError::NO_CONNECTION
    };
    PgClientError::new(Some(code), error)
}
