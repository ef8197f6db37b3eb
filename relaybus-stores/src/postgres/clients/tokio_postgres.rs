//! The adapter for tokio-postgres. That client has no statement cache, so the server plans each statement anew.

use std::error::Error as _;

use futures_util::FutureExt;
use relaybus::BoxError;
use tokio_postgres::types::private::BytesMut;
use tokio_postgres::types::{IsNull, ToSql, Type, to_sql_checked};
use tokio_postgres::{Client, Error, Row, Transaction};

use super::pool::ClientResult;
use crate::postgres::clients::call::Call;
use crate::postgres::connection::handle::read_answer;
use crate::postgres::encoding::args::Time;
use crate::postgres::{PgAnswer, PgClientError, PgColumn, PgValue};

adapter!(
    Transaction<'_>,
    run,
    |_| true,
    fn send_ahead(&mut self, statement: &str, _prepared: bool) -> bool {
        send_ahead(self.client(), statement)
    }
);

/// Sends a statement without waiting for its result. The first poll of the future queues the request, and the
/// connection sends its requests in order.
pub(super) fn send_ahead(client: &Client, statement: &str) -> bool {
    drop(client.batch_execute(statement).now_or_never());
    true
}

async fn run(transaction: &mut Transaction<'_>, call: Call<'_>) -> ClientResult<PgAnswer> {
    let answer = run_unprepared(transaction.client(), call).await;
    answer.map_err(failed)
}

pub(super) async fn run_unprepared(client: &Client, call: Call<'_>) -> Result<PgAnswer, Error> {
    let owned: Vec<(Parameter<'_>, Type)> = call.values.iter().map(parameter).collect();
    let parameters: Vec<(&(dyn ToSql + Sync), Type)> = owned
        .iter()
        .map(|(value, kind)| (&**value as _, kind.clone()))
        .collect();
    if call.columns.is_empty() {
        let affected: u64 = client.execute_typed(call.statement, &parameters).await?;
        return Ok(PgAnswer::affecting(affected));
    }
    let rows: Vec<Row> = client.query_typed(call.statement, &parameters).await?;
    read(&rows, call.columns)
}

pub(super) type Parameter<'a> = Box<dyn ToSql + Sync + Send + 'a>;

pub(super) fn parameter<'a>(value: &'a PgValue<'a>) -> (Parameter<'a>, Type) {
    match value {
        PgValue::Time(at) => (Box::new(at.map(Time::from)), Type::TIMESTAMPTZ),
        PgValue::Bytes(bytes) => (Box::new(bytes), Type::BYTEA),
        PgValue::Text(text) | PgValue::Json(text) => (Box::new(text), Type::TEXT),
        PgValue::Int2(number) => (Box::new(number), Type::INT2),
        PgValue::Int4(number) => (Box::new(number), Type::INT4),
        PgValue::Int8(number) => (Box::new(number), Type::INT8),
        PgValue::Int2s(all) => (Box::new(all), Type::INT2_ARRAY),
        PgValue::Int4s(all) => (Box::new(all), Type::INT4_ARRAY),
        PgValue::Int8s(all) => (Box::new(all), Type::INT8_ARRAY),
        PgValue::Times(all) => (Box::new(Time::all(all)), Type::TIMESTAMPTZ_ARRAY),
        PgValue::BytesList(all) => (Box::new(all), Type::BYTEA_ARRAY),
        PgValue::Texts(all) | PgValue::Jsons(all) => (Box::new(all), Type::TEXT_ARRAY),
    }
}

impl ToSql for Time {
    fn to_sql(&self, kind: &Type, out: &mut BytesMut) -> Result<IsNull, BoxError> {
        self.0.to_sql(kind, out)
    }

    fn accepts(kind: &Type) -> bool {
        *kind == Type::TIMESTAMPTZ
    }

    to_sql_checked!();
}

pub(super) fn read(rows: &[Row], columns: &[PgColumn]) -> Result<PgAnswer, Error> {
    read_answer!(rows, columns, try_get)
}

pub(super) fn sqlstate(error: &Error) -> Option<&str> {
    let is_io: bool = error
        .source()
        .is_some_and(|cause| cause.is::<std::io::Error>());
    let lost: Option<&str> = (is_io || error.is_closed()).then_some(PgClientError::LOST);
    error.code().map(|code| code.code()).or(lost)
}

pub(super) fn failed(error: Error) -> PgClientError {
    PgClientError::new(sqlstate(&error).map(str::to_owned), error)
}
