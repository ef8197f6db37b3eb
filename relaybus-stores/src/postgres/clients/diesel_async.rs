//! The adapter for diesel-async with its deadpool pool.

use std::borrow::{Borrow, BorrowMut};
use std::error::Error;

use diesel::ConnectionError::CouldntSetupConfiguration;
use diesel_async::methods::{ExecuteDsl, LoadQuery};
use diesel_async::pooled_connection::PoolError::ConnectionError;
use diesel_async::pooled_connection::deadpool::{Object, Pool, PoolError};
use diesel_async::{
    AnsiTransactionManager as Manager, AsyncPgConnection, SimpleAsyncConnection, TransactionManager,
};
use futures_util::TryStreamExt;
use relaybus::store::{HandleOf, Lends};

use super::diesel_query::{Sql, UntypedRow, answer, depth, failed, require_outermost};
use super::diesel_sqlstate::sqlstate;
use super::pool::{BEGIN_TIMEOUT, ClientResult, PgClientPool, get_from, unanswered};
use crate::background::timeout;
use crate::postgres::clients::call::Call;
use crate::postgres::connection::checkout::Checkout;
use crate::postgres::{PgAnswer, PgClientError, PgHandle, PostgreSql};

adapter!(AsyncPgConnection, run, |connection| depth_of(connection)
    > 0);

impl Lends<AsyncPgConnection> for PostgreSql {}

impl HandleOf<PostgreSql> for Object<AsyncPgConnection> {
    fn handle(&mut self) -> PgHandle<'_> {
        PgHandle::client(&mut **self)
    }
}

fn depth_of(connection: &mut AsyncPgConnection) -> u32 {
    depth(Manager::transaction_manager_status_mut(connection))
}

/// Whether a nested transaction was cancelled while it began or ended. Diesel's next transaction call would then panic
/// in a debug build.
fn was_cancelled(connection: &mut AsyncPgConnection) -> bool {
    // Diesel's check for a broken connection detects the cancellation, but also reports every open transaction as
    // broken. So hide the transaction status during the check, and restore it afterwards.
    let status = std::mem::take(Manager::transaction_manager_status_mut(connection));
    let is_broken: bool = Manager::is_broken_transaction_manager(connection);
    *Manager::transaction_manager_status_mut(connection) = status;
    is_broken
}

async fn run(connection: &mut AsyncPgConnection, call: Call<'_>) -> ClientResult<PgAnswer> {
    if call.values.is_empty() && call.columns.is_empty() {
        // Use the simple query protocol, which takes one message. Outside a transaction, a pooler could send the
        // messages of an extended query to different server sessions.
        connection
            .batch_execute(call.statement)
            .await
            .map_err(failed)?;
        return Ok(PgAnswer::default());
    }
    let sql = Sql::new(call);
    if call.columns.is_empty() {
        let affected: usize = ExecuteDsl::execute(sql, connection).await.map_err(failed)?;
        return Ok(PgAnswer::affecting(affected as u64));
    }
    // Call `internal_load` instead of the usual `RunQueryDsl::load`, because `RunQueryDsl` cannot be implemented for
    // `Sql` in a way that both supported releases of diesel-async accept.
    let rows = LoadQuery::<_, UntypedRow>::internal_load(sql, connection)
        .await
        .map_err(failed)?;
    let rows: Vec<UntypedRow> = rows.try_collect().await.map_err(failed)?;
    answer(&rows, call.columns).map_err(failed)
}

fn not_connected(error: PoolError) -> PgClientError {
    match error {
        PoolError::Backend(ConnectionError(CouldntSetupConfiguration(error))) => failed(error),
        PoolError::Closed => PgClientError::new(None::<String>, error),
        _ => PgClientError::new(Some(PgClientError::NO_CONNECTION), error),
    }
}

type Open = Checkout<Object<AsyncPgConnection>>;

impl Borrow<AsyncPgConnection> for Open {
    fn borrow(&self) -> &AsyncPgConnection {
        self
    }
}

impl BorrowMut<AsyncPgConnection> for Open {
    fn borrow_mut(&mut self) -> &mut AsyncPgConnection {
        self
    }
}

impl PgClientPool for Pool<AsyncPgConnection> {
    type Handle = AsyncPgConnection;
    type Transaction = Open;
    const REUSES_SAVEPOINTS: bool = false;

    fn max_connections(&self) -> u32 {
        self.status().max_size.try_into().unwrap_or(u32::MAX)
    }

    fn __close_idle(&self) {
        drop(self.retain(|_, _| false));
    }

    async fn begin_transaction(&self, modes: &str, settings: &str) -> ClientResult<Open> {
        let connection = get_from(|| self.status().available > 0, || self.get())
            .await
            .map_err(not_connected)?;
        let mut open: Open = Checkout::new(connection, |pooled| drop(Object::take(pooled)));
        let text: String = format!("BEGIN {modes}; {settings}");
        let begin = Manager::begin_transaction_sql::<AsyncPgConnection>(&mut open, &text);
        let begun = timeout(BEGIN_TIMEOUT, begin).await.ok_or_else(unanswered)?;
        begun.map(|()| open).map_err(failed)
    }

    async fn execute_batch(open: &mut Open, statements: &str) -> ClientResult<()> {
        let connection: &mut AsyncPgConnection = open;
        require_outermost(Manager::transaction_manager_status_mut(connection))?;
        connection.batch_execute(statements).await.map_err(failed)
    }

    async fn roll_back(mut open: Open) {
        let connection: &mut AsyncPgConnection = &mut open;
        // If a nested transaction is still open, Diesel would roll back only its savepoint. In that case skip
        // `release`, which returns the connection to the pool. Dropping `open` then closes the connection, which rolls
        // back everything.
        if depth_of(connection) == 1
            && !was_cancelled(connection)
            && Manager::rollback_transaction(connection).await.is_ok()
        {
            drop(open.release());
        }
    }

    async fn end_empty(mut open: Open) {
        let connection: &mut AsyncPgConnection = &mut open;
        if !was_cancelled(connection) && Manager::commit_transaction(connection).await.is_ok() {
            drop(open.release());
        }
    }

    fn sqlstate(error: &(dyn Error + 'static)) -> Option<String> {
        sqlstate(error.downcast_ref()?)
    }
}

precompile_pool!(Pool<AsyncPgConnection>);
