//! The adapter for SeaORM. It is compiled once for each supported release. The parent module imports that release as
//! `client`, and supplies the functions that differ between releases.
//!
//! SeaORM panics on an array that contains a null, and has no timestamp type without further features. Such values are
//! therefore bound as text, which the statements cast. SeaORM always prepares a statement that has parameters.

use std::error::Error;

use relaybus::store::Lends;

use super::client::{
    ConnAcquireErr, ConnectionTrait, DatabaseConnection, DatabaseTransaction, DbBackend, DbErr,
    QueryResult, RuntimeErr, Statement, TransactionTrait, Value,
};
use super::{execute, is_postgres, query_all, sqlstate};
use crate::postgres::clients::call::Call;
use crate::postgres::clients::pool::{ClientResult, PgClientPool};
use crate::postgres::connection::handle::read_answer;
use crate::postgres::connection::stale::close_idle;
use crate::postgres::encoding::args::Time;
use crate::postgres::{PgAnswer, PgClientError, PgColumn, PgValue, PostgreSql};

adapter!(DatabaseTransaction, run, |_| true);
// Also allow publishing through a shared reference, which is all that the closure of SeaORM's `transaction` gets.
adapter!(&DatabaseTransaction, run, |_| true);

impl Lends<DatabaseTransaction> for PostgreSql {}

async fn run(transaction: &DatabaseTransaction, call: Call<'_>) -> ClientResult<PgAnswer> {
    if transaction.get_database_backend() != DbBackend::Postgres {
        return Err(not_postgres());
    }
    if call.values.is_empty() && call.columns.is_empty() {
        // Use the simple query protocol, which takes one message. Outside a transaction, a pooler could send the
        // messages of an extended query to different server sessions.
        let done = transaction.execute_unprepared(call.statement).await;
        return Ok(PgAnswer::affecting(done.map_err(failed)?.rows_affected()));
    }
    let values = call.values.iter().map(value);
    let statement = Statement::from_sql_and_values(DbBackend::Postgres, call.statement, values);
    if call.columns.is_empty() {
        let done = execute(transaction, statement).await.map_err(failed)?;
        return Ok(PgAnswer::affecting(done.rows_affected()));
    }
    let rows: Vec<QueryResult> = query_all(transaction, statement).await.map_err(failed)?;
    read_answer!(&rows, call.columns, try_get_by).map_err(failed)
}

fn value(value: &PgValue<'_>) -> Value {
    match value {
        PgValue::Time(at) => at.map(|at| Time::from(at).to_string()).into(),
        PgValue::Bytes(bytes) => bytes.as_deref().map(<[u8]>::to_vec).into(),
        PgValue::Text(text) | PgValue::Json(text) => text.as_deref().map(str::to_owned).into(),
        PgValue::Int2(number) => (*number).into(),
        PgValue::Int4(number) => (*number).into(),
        PgValue::Int8(number) => (*number).into(),
        PgValue::Int2s(all) => all.clone().into(),
        PgValue::Int4s(all) => all.clone().into(),
        PgValue::Int8s(all) => array_literal(all, ToString::to_string),
        PgValue::Times(all) => array_literal(all, |at| Time::from(*at).to_string()),
        PgValue::BytesList(all) => array_literal(all, |bytes| format!("\\x{}", hex::encode(bytes))),
        PgValue::Texts(all) | PgValue::Jsons(all) => array_literal(all, ToString::to_string),
    }
}

fn array_literal<T>(all: &[Option<T>], text: impl Fn(&T) -> String) -> Value {
    let element = |element: &Option<T>| match element.as_ref().map(&text) {
        Some(text) => format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"")),
        None => "NULL".to_owned(),
    };
    let elements: Vec<String> = all.iter().map(element).collect();
    format!("{{{}}}", elements.join(",")).into()
}

fn failed(error: DbErr) -> PgClientError {
    PgClientError::new(DatabaseConnection::sqlstate(&error), error)
}

fn not_postgres() -> PgClientError {
    let message =
        "the SeaORM connection is not a PostgreSQL connection: connect it to the store's database";
    PgClientError::new(None::<String>, message)
}

impl PgClientPool for DatabaseConnection {
    type Handle = DatabaseTransaction;
    type Transaction = DatabaseTransaction;

    fn max_connections(&self) -> u32 {
        // `get_postgres_connection_pool` panics if the connection is not a PostgreSQL one. `begin_transaction` reports
        // that mistake as an error.
        let pool = is_postgres(self).then(|| self.get_postgres_connection_pool());
        pool.map_or(1, |pool| pool.options().get_max_connections())
    }

    fn __acquire_timeout(&self) -> Option<std::time::Duration> {
        let pool = is_postgres(self).then(|| self.get_postgres_connection_pool());
        pool.map(|pool| pool.options().get_acquire_timeout())
    }

    fn __close_idle(&self) {
        if is_postgres(self) {
            close_idle!(self.get_postgres_connection_pool());
        }
    }

    async fn begin_transaction(
        &self,
        modes: &str,
        settings: &str,
    ) -> ClientResult<DatabaseTransaction> {
        if !is_postgres(self) {
            return Err(not_postgres());
        }
        let mut transaction: DatabaseTransaction = self.begin().await.map_err(failed)?;
        let statements: String = match modes {
            "" => settings.to_owned(),
            _ => format!("SET TRANSACTION {modes}; {settings}"),
        };
        Self::execute_batch(&mut transaction, &statements).await?;
        Ok(transaction)
    }

    async fn execute_batch(
        transaction: &mut DatabaseTransaction,
        statements: &str,
    ) -> ClientResult<()> {
        let done = transaction.execute_unprepared(statements).await;
        done.map(drop).map_err(failed)
    }

    async fn roll_back(transaction: DatabaseTransaction) {
        drop(transaction.rollback().await);
    }

    async fn end_empty(transaction: DatabaseTransaction) {
        drop(transaction.commit().await);
    }

    fn sqlstate(error: &(dyn Error + 'static)) -> Option<String> {
        // A wrapper such as `anyhow::Error` prevents a downcast to `DbErr`. But this function is also called for each
        // `source` of an error, and so receives the inner `RuntimeErr` directly.
        let runtime: &RuntimeErr = match error.downcast_ref() {
            Some(DbErr::Conn(runtime) | DbErr::Exec(runtime) | DbErr::Query(runtime)) => runtime,
            Some(DbErr::ConnectionAcquire(ConnAcquireErr::Timeout)) => {
                return Some(PgClientError::NO_CONNECTION.to_owned());
            }
            _ => error.downcast_ref()?,
        };
        let RuntimeErr::SqlxError(error) = runtime else {
            return None;
        };
        sqlstate(error)
    }
}

precompile_pool!(DatabaseConnection);
