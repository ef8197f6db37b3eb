//! The adapter for sqlx 0.8.

use std::borrow::{Borrow, BorrowMut};

use relaybus::BoxError;
use relaybus::store::{HandleOf, Lends};
use sqlx_core_0_8::connection::Connection;
use sqlx_core_0_8::encode::{Encode, IsNull};
use sqlx_core_0_8::error::{DatabaseError, Error};
use sqlx_core_0_8::executor::Executor;
use sqlx_core_0_8::pool::PoolConnection;
use sqlx_core_0_8::query::{Query, query};
use sqlx_core_0_8::row::Row;
use sqlx_core_0_8::transaction::TransactionManager;
use sqlx_core_0_8::types::Type;
use sqlx_postgres_0_8::types::Oid;
use sqlx_postgres_0_8::{
    PgArgumentBuffer, PgArguments, PgConnection, PgHasArrayType, PgPool, PgRow, PgTransaction,
    PgTransactionManager as Manager, PgTypeInfo, Postgres,
};

use super::pool::{BEGIN_TIMEOUT, ClientResult, PgClientPool, unanswered};
use crate::background::{detach, timeout};
use crate::postgres::clients::call::Call;
use crate::postgres::connection::checkout::Checkout;
use crate::postgres::connection::handle::read_answer;
use crate::postgres::connection::stale::close_idle;
use crate::postgres::encoding::args::Time;
use crate::postgres::{PgAnswer, PgClientError, PgColumn, PgHandle, PgValue, PostgreSql};

adapter!(PgConnection, run, |connection| connection
    .is_in_transaction());

impl Lends<PgConnection> for PostgreSql {}

impl HandleOf<PostgreSql> for PgTransaction<'_> {
    fn handle(&mut self) -> PgHandle<'_> {
        PgHandle::client(&mut **self)
    }
}

impl HandleOf<PostgreSql> for PoolConnection<Postgres> {
    fn handle(&mut self) -> PgHandle<'_> {
        PgHandle::client(&mut **self)
    }
}

async fn run(connection: &mut PgConnection, call: Call<'_>) -> ClientResult<PgAnswer> {
    if call.values.is_empty() && call.columns.is_empty() {
        // Use the simple query protocol, which takes one message. Outside a transaction, a pooler could send the
        // messages of an extended query to different server sessions.
        let done = connection.execute(call.statement).await.map_err(failed)?;
        return Ok(PgAnswer::affecting(done.rows_affected()));
    }
    let query = call.values.iter().fold(query(call.statement), bind);
    let query = query.persistent(call.prepared);
    if call.columns.is_empty() {
        let done = connection.execute(query).await.map_err(failed)?;
        return Ok(PgAnswer::affecting(done.rows_affected()));
    }
    let rows: Vec<PgRow> = connection.fetch_all(query).await.map_err(failed)?;
    read_answer!(&rows, call.columns, try_get).map_err(failed)
}

fn bind<'q>(
    query: Query<'q, Postgres, PgArguments>,
    value: &'q PgValue<'_>,
) -> Query<'q, Postgres, PgArguments> {
    match value {
        PgValue::Time(at) => query.bind(at.map(Time::from)),
        PgValue::Bytes(bytes) => query.bind(bytes.as_deref()),
        PgValue::Text(text) | PgValue::Json(text) => query.bind(text.as_deref()),
        PgValue::Int2(number) => query.bind(number),
        PgValue::Int4(number) => query.bind(number),
        PgValue::Int8(number) => query.bind(number),
        PgValue::Int2s(all) => query.bind(all),
        PgValue::Int4s(all) => query.bind(all),
        PgValue::Int8s(all) => query.bind(all),
        PgValue::Times(all) => query.bind(Time::all(all)),
        PgValue::BytesList(all) => query.bind(Vec::from_iter(all.iter().map(Option::as_deref))),
        PgValue::Texts(all) | PgValue::Jsons(all) => {
            query.bind(Vec::from_iter(all.iter().map(Option::as_deref)))
        }
    }
}

impl Type<Postgres> for Time {
    fn type_info() -> PgTypeInfo {
        PgTypeInfo::with_oid(Oid(1184))
    }
}

impl PgHasArrayType for Time {
    fn array_type_info() -> PgTypeInfo {
        PgTypeInfo::with_oid(Oid(1185))
    }
}

impl Encode<'_, Postgres> for Time {
    fn encode_by_ref(&self, buffer: &mut PgArgumentBuffer) -> Result<IsNull, BoxError> {
        Encode::<Postgres>::encode(self.0, buffer)
    }
}

fn failed(error: Error) -> PgClientError {
    PgClientError::new(PgPool::sqlstate(&error), error)
}

/// A connection with an open transaction. Unlike sqlx's `Transaction`, it frees its place in the pool if it is silent.
/// The flag makes a drop close the connection.
pub struct Open(PoolConnection<Postgres>, bool);

impl Drop for Open {
    fn drop(&mut self) {
        if self.1 {
            return self.0.close_on_drop();
        }
        Manager::start_rollback(&mut self.0);
        let returning = Box::pin(self.0.return_to_pool());
        detach(async move {
            timeout(BEGIN_TIMEOUT / 2, returning).await;
        });
    }
}

impl Borrow<PgConnection> for Open {
    fn borrow(&self) -> &PgConnection {
        &self.0
    }
}

impl BorrowMut<PgConnection> for Open {
    fn borrow_mut(&mut self) -> &mut PgConnection {
        &mut self.0
    }
}

impl PgClientPool for PgPool {
    type Handle = PgConnection;
    type Transaction = Open;

    fn max_connections(&self) -> u32 {
        self.options().get_max_connections()
    }

    fn __close_idle(&self) {
        close_idle!(self);
    }

    fn __close(mut open: Open) {
        open.1 = true;
        drop(open);
    }

    async fn begin_transaction(&self, modes: &str, settings: &str) -> ClientResult<Open> {
        let connection = self.acquire().await.map_err(failed)?;
        let mut connection = Checkout::new(connection, |connection| drop(connection.detach()));
        let begin = Manager::begin(
            &mut connection,
            Some(format!("BEGIN {modes}; {settings}").into()),
        );
        timeout(BEGIN_TIMEOUT, begin)
            .await
            .ok_or_else(unanswered)?
            .map_err(failed)?;
        Ok(Open(connection.release(), false))
    }

    async fn execute_batch(open: &mut Open, statements: &str) -> ClientResult<()> {
        open.0.execute(statements).await.map(drop).map_err(failed)
    }

    async fn roll_back(mut open: Open) {
        drop(Manager::rollback(&mut open.0).await);
    }

    async fn end_empty(mut open: Open) {
        drop(Manager::commit(&mut open.0).await);
    }

    fn sqlstate(error: &(dyn std::error::Error + 'static)) -> Option<String> {
        // Accept the server's error as well as sqlx's `Error`. A wrapper such as `anyhow::Error` hides sqlx's `Error`
        // from a downcast. The caller also passes each `source` of an error to this function, and that chain still
        // leads to the server's error.
        if let Some(error) = error.downcast_ref::<Box<dyn DatabaseError>>() {
            return error.code().map(Into::into);
        }
        match error.downcast_ref()? {
            Error::Database(error) => error.code().map(Into::into),
            Error::Io(_) | Error::Protocol(_) | Error::Tls(_) | Error::WorkerCrashed => {
                Some(PgClientError::LOST.to_owned())
            }
            Error::PoolTimedOut => Some(PgClientError::NO_CONNECTION.to_owned()),
            _ => None,
        }
    }
}

precompile_pool!(PgPool);
