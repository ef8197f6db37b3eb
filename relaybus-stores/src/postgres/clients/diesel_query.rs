//! The statements, rows and errors that Diesel and diesel-async have in common.

use std::borrow::Cow;

use diesel::connection::TransactionManagerStatus;
use diesel::deserialize::{self, QueryableByName};
use diesel::pg::Pg;
use diesel::pg::data_types::PgTimestamp;
use diesel::query_builder::{AstPass, Query, QueryFragment, QueryId};
use diesel::result::Error;
use diesel::row::{Field, NamedRow, Row};
use diesel::sql_types::{Array, Bytea, Int2, Int4, Int8, Nullable, Text, Timestamptz, Untyped};
use diesel::{IntoSql, QueryResult, RunQueryDsl};
use relaybus::clock::Timestamp;

use super::diesel_sqlstate::sqlstate;
use super::pool::ClientResult;
use crate::postgres::clients::call::Call;
use crate::postgres::encoding::args::Time;
use crate::postgres::{PgAnswer, PgClientError, PgColumn, PgValue};

const BYTEA_OID: u32 = 17;
const INT8_OID: u32 = 20;
const INT2_ARRAY_OID: u32 = 1005;

type Parameter = Box<dyn QueryFragment<Pg> + Send>;

/// A statement with its parameters. Unlike `sql_query`, it can stay in Diesel's statement cache.
pub(super) struct Sql {
    text: String,
    parameters: Vec<Parameter>,
    prepared: bool,
}

impl Sql {
    pub(super) fn new(call: Call<'_>) -> Self {
        Self {
            text: call.statement.to_owned(),
            parameters: call.values.iter().map(parameter).collect(),
            prepared: call.prepared,
        }
    }
}

impl QueryFragment<Pg> for Sql {
    fn walk_ast<'b>(&'b self, mut out: AstPass<'_, 'b, Pg>) -> QueryResult<()> {
        if !self.prepared {
            out.unsafe_to_cache_prepared();
        }
        // Diesel appends a placeholder (`$n`) to the SQL for each parameter that it binds. `self.text` already contains
        // the placeholders, so wrap Diesel's copies in an SQL comment.
        out.push_sql("/*");
        for parameter in &self.parameters {
            parameter.walk_ast(out.reborrow())?;
        }
        out.push_sql("*/");
        out.push_sql(&self.text);
        Ok(())
    }
}

impl QueryId for Sql {
    type QueryId = ();
    const HAS_STATIC_QUERY_ID: bool = false;
}

impl Query for Sql {
    type SqlType = Untyped;
}

impl<C> RunQueryDsl<C> for Sql {}

fn parameter(value: &PgValue<'_>) -> Parameter {
    fn owned<T: ToOwned + ?Sized>(value: &Option<Cow<'_, T>>) -> Option<T::Owned> {
        value.as_deref().map(T::to_owned)
    }
    let time = |at: &Option<Timestamp>| at.map(|at| PgTimestamp(Time::from(at).0));
    match value {
        PgValue::Time(at) => Box::new(time(at).into_sql::<Nullable<Timestamptz>>()),
        PgValue::Bytes(bytes) => Box::new(owned(bytes).into_sql::<Nullable<Bytea>>()),
        PgValue::Text(text) | PgValue::Json(text) => {
            Box::new(owned(text).into_sql::<Nullable<Text>>())
        }
        PgValue::Int2(number) => Box::new((*number).into_sql::<Int2>()),
        PgValue::Int4(number) => Box::new((*number).into_sql::<Int4>()),
        PgValue::Int8(number) => Box::new((*number).into_sql::<Nullable<Int8>>()),
        PgValue::Int2s(all) => Box::new(all.clone().into_sql::<Array<Int2>>()),
        PgValue::Int4s(all) => Box::new(all.clone().into_sql::<Array<Int4>>()),
        PgValue::Int8s(all) => Box::new(all.clone().into_sql::<Array<Nullable<Int8>>>()),
        PgValue::Times(all) => Box::new(
            Vec::from_iter(all.iter().map(time)).into_sql::<Array<Nullable<Timestamptz>>>(),
        ),
        PgValue::BytesList(all) => {
            Box::new(Vec::from_iter(all.iter().map(owned)).into_sql::<Array<Nullable<Bytea>>>())
        }
        PgValue::Texts(all) | PgValue::Jsons(all) => {
            Box::new(Vec::from_iter(all.iter().map(owned)).into_sql::<Array<Nullable<Text>>>())
        }
    }
}

/// A result row. Diesel builds it through `QueryableByName::build`, which has no parameter for the expected column
/// types. So each value is decoded by the type that the server reports. Diesel exposes no type for a null, which
/// becomes `None`.
pub(super) struct UntypedRow(Vec<Option<PgValue<'static>>>);

impl QueryableByName<Pg> for UntypedRow {
    fn build<'a>(row: &impl NamedRow<'a, Pg>) -> deserialize::Result<Self> {
        let mut values: Vec<Option<PgValue<'static>>> = Vec::new();
        for index in 0..row.field_count() {
            let oid = Row::get(row, index).and_then(|field| Some(field.value()?.get_oid().get()));
            values.push(match oid {
                None => None,
                Some(INT8_OID) => Some(PgValue::Int8(Some(row.get_value::<Int8, _, _>(index)?))),
                Some(BYTEA_OID) => Some(PgValue::owned_bytes(Some(
                    row.get_value::<Bytea, _, _>(index)?,
                ))),
                Some(INT2_ARRAY_OID) => {
                    Some(PgValue::Int2s(row.get_value::<Array<Int2>, _, _>(index)?))
                }
                Some(_) => Some(PgValue::owned_text(Some(
                    row.get_value::<Text, _, _>(index)?,
                ))),
            });
        }
        Ok(Self(values))
    }
}

pub(super) fn answer(rows: &[UntypedRow], columns: &[PgColumn]) -> QueryResult<PgAnswer> {
    PgAnswer::read(rows, columns, |row, index, column| {
        Ok(row.0.get(index).cloned().flatten().unwrap_or(match column {
            PgColumn::Int8 => PgValue::Int8(None),
            PgColumn::Bytes => PgValue::Bytes(None),
            PgColumn::Text => PgValue::Text(None),
            PgColumn::Int2s => PgValue::Int2s(Vec::new()),
        }))
    })
}

pub(super) fn failed(error: Error) -> PgClientError {
    PgClientError::new(sqlstate(&error), error)
}

/// The number of nested transactions that Diesel has open.
pub(super) fn depth(status: &TransactionManagerStatus) -> u32 {
    let depth = status.transaction_depth().ok().flatten();
    depth.map_or(0, std::num::NonZeroU32::get)
}

/// Fails if a nested transaction was dropped midway. Diesel leaves its savepoint open, so a commit would include its
/// partial writes.
pub(super) fn require_outermost(status: &TransactionManagerStatus) -> ClientResult<()> {
    match depth(status) {
        0 | 1 => Ok(()),
        _ => Err(unfinished("a nested Diesel transaction")),
    }
}

/// The error of a transaction that cannot commit, because `what` was dropped midway.
pub(super) fn unfinished(what: &str) -> PgClientError {
    const INVALID_TRANSACTION_STATE: &str = "25000";
    let message: String = format!("{what} was dropped before it ended: await it to completion");
    PgClientError::new(Some(INVALID_TRANSACTION_STATE), message)
}
