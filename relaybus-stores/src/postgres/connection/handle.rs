//! Handles: the connections and transactions that the store writes through, from sqlx or from another client.
//!
//! To use a client other than sqlx, implement [`PgClient`] for a type that borrows the client's transaction, and
//! wrap that type in a [`PgHandle`]. The store then sends its statements through it.

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use relaybus::store::{Family, HandleOf, StoreFault};
use relaybus::{BoxError, Error, Result};
use sqlx::pool::PoolConnection;
use sqlx::postgres::{PgConnection, PgRow};
use sqlx::{AssertSqlSafe, Postgres, Row};

use super::values::{PgValue, Values};
use crate::postgres::append::own_locks::{Holder, OwnLocks};
use crate::postgres::error::store_error;
use crate::statements::Statement;

/// A marker type for the PostgreSQL store. It tells the compiler which connection and transaction types you can use to
/// publish events.
#[derive(Debug)]
pub enum PostgreSql {}

impl Family for PostgreSql {
    type Handle<'c> = PgHandle<'c>;
    const NAME: &'static str = "PostgreSQL";
}

/// A borrowed connection or transaction on which the store runs its statements.
pub struct PgHandle<'c>(pub(crate) Kind<'c>);

pub(crate) enum Kind<'c> {
    /// A connection or transaction of the application.
    Sqlx(&'c mut PgConnection),
    /// A connection or transaction on which the store does nothing else.
    Alone(&'c mut PgConnection),
    /// A transaction that the store opened.
    Own(&'c mut PgConnection, &'c mut Marks),
    /// Another client's.
    Foreign(&'c mut dyn PgClient),
}

/// What happened in a transaction.
#[derive(Debug)]
pub(crate) struct Marks {
    /// Something due at once was stored: others are woken after the commit.
    pub(crate) published: bool,
    /// A call of the store is under way; found at its end, the call was dropped.
    pub(crate) running: bool,
    pub(crate) holder: Holder,
}

impl Marks {
    pub(crate) fn new(locks: &Arc<OwnLocks>) -> Self {
        Self {
            published: false,
            running: false,
            holder: Holder::new(locks),
        }
    }

    /// The marks of the next transaction on the same connection.
    pub(crate) fn next(&self) -> Self {
        Self::new(&self.holder.locks)
    }
}

impl<'c> PgHandle<'c> {
    /// Wraps a PostgreSQL client other than sqlx, so that the store can run its statements in that client's
    /// transaction.
    pub fn client(client: &'c mut dyn PgClient) -> Self {
        Self(Kind::Foreign(client))
    }
}

impl fmt::Debug for PgHandle<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PgHandle")
    }
}

/// An adapter for publishing through the transaction of a PostgreSQL client other than sqlx. It runs one statement
/// at a time.
///
/// The implementor must ensure that a transaction is open. Otherwise each of the store's statements commits on its
/// own, and an event is stored even if the application's related writes fail.
pub trait PgClient: Send {
    /// Runs `statement` with `values` bound to `$1`, `$2` and so on, and returns the resulting rows. `columns`
    /// gives the type of each result column.
    ///
    /// # Errors
    /// The client's error, with its SQLSTATE if the error came from the server.
    fn query<'a>(
        &'a mut self,
        statement: &'a str,
        values: &'a [PgValue<'a>],
        columns: &'a [PgColumn],
    ) -> BoxFuture<'a, std::result::Result<PgAnswer, PgClientError>>;
}

/// The result of a statement that a [`PgClient`] ran.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PgAnswer {
    /// The returned rows, each with one value per column.
    pub rows: Vec<Vec<PgValue<'static>>>,
    /// The number of rows that the statement changed.
    pub affected: u64,
}

/// An error returned by a [`PgClient`].
#[derive(Debug)]
pub struct PgClientError {
    /// The five-character SQLSTATE code, if the error came from the server.
    pub sqlstate: Option<String>,
    /// The client's error.
    pub source: BoxError,
}

/// The type of a result column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PgColumn {
    /// `bigint`, a [`PgValue::Int8`].
    Int8,
    /// `bytea`, a [`PgValue::Bytes`].
    Bytes,
    /// `text`, a [`PgValue::Text`].
    Text,
    /// `smallint[]`, a [`PgValue::Int2s`].
    Int2s,
}

impl PgHandle<'_> {
    /// Runs a statement of the store; `prepared` when the connection keeps it.
    pub(crate) async fn run(
        &mut self,
        statement: &Statement,
        values: &Values<'_>,
        columns: &[PgColumn],
        prepared: bool,
    ) -> std::result::Result<PgAnswer, RunError> {
        let text = statement.sent_with(&values.names);
        let connection = match &mut self.0 {
            Kind::Sqlx(connection) | Kind::Alone(connection) | Kind::Own(connection, _) => {
                &mut **connection
            }
            Kind::Foreign(client) => {
                return client
                    .query(&text, &values.all, columns)
                    .await
                    .map_err(RunError::Foreign);
            }
        };
        let query = sqlx::query_with(AssertSqlSafe(text), values.encode()).persistent(prepared);
        if columns.is_empty() {
            let done = query.execute(connection).await.map_err(RunError::Sqlx)?;
            return Ok(PgAnswer {
                rows: Vec::new(),
                affected: done.rows_affected(),
            });
        }
        let rows = query.fetch_all(connection).await.map_err(RunError::Sqlx)?;
        let read = rows
            .iter()
            .map(|row| read_row(row, columns))
            .collect::<std::result::Result<_, _>>();
        Ok(PgAnswer {
            affected: 0,
            rows: read.map_err(RunError::Sqlx)?,
        })
    }

    pub(crate) fn marks(&mut self) -> Option<&mut Marks> {
        match &mut self.0 {
            Kind::Own(_, marks) => Some(marks),
            Kind::Sqlx(_) | Kind::Alone(_) | Kind::Foreign(_) => None,
        }
    }
}

fn read_row(
    row: &PgRow,
    columns: &[PgColumn],
) -> std::result::Result<Vec<PgValue<'static>>, sqlx::Error> {
    let read = columns.iter().enumerate().map(|(place, column)| {
        Ok(match column {
            PgColumn::Int8 => PgValue::Int8(row.try_get_unchecked(place)?),
            PgColumn::Bytes => PgValue::Bytes(
                row.try_get_unchecked::<Option<Vec<u8>>, _>(place)?
                    .map(Cow::Owned),
            ),
            PgColumn::Text => PgValue::Text(
                row.try_get_unchecked::<Option<String>, _>(place)?
                    .map(Cow::Owned),
            ),
            PgColumn::Int2s => PgValue::Int2s(row.try_get_unchecked(place)?),
        })
    });
    read.collect()
}

/// What a statement through a handle met.
#[derive(Debug)]
pub(crate) enum RunError {
    Sqlx(sqlx::Error),
    Foreign(PgClientError),
}

impl RunError {
    pub(crate) fn is_duplicate(&self) -> bool {
        match self {
            Self::Sqlx(error) => crate::postgres::error::is_duplicate(error),
            Self::Foreign(error) => error.sqlstate.as_deref() == Some("23505"),
        }
    }

    pub(crate) fn is_conflict(&self) -> bool {
        matches!(self, Self::Sqlx(error) if crate::postgres::error::fault_in(error, false) == Some(StoreFault::Conflict))
    }

    /// Whether a savepoint was refused because no transaction is open.
    pub(crate) fn is_outside_transaction(&self) -> bool {
        const NO_TRANSACTION: &str = "25P01";
        match self {
            Self::Sqlx(error) => {
                crate::postgres::error::sqlstate(error).is_some_and(|code| code == NO_TRANSACTION)
            }
            Self::Foreign(error) => error.sqlstate.as_deref() == Some(NO_TRANSACTION),
        }
    }

    pub(crate) fn is_lock_timeout(&self) -> bool {
        matches!(self, Self::Sqlx(error) if crate::postgres::error::sqlstate(error).is_some_and(|code| code == "55P03"))
    }

    pub(crate) fn is_outdated(&self) -> bool {
        matches!(self, Self::Sqlx(error) if crate::postgres::error::is_outdated(error))
    }

    pub(crate) fn is_disconnect(&self) -> bool {
        match self {
            Self::Sqlx(error) => crate::postgres::error::is_disconnect(error),
            Self::Foreign(error) => error.sqlstate.is_none(),
        }
    }

    pub(crate) fn into_error(self, what: &str) -> Error {
        match self {
            Self::Sqlx(error) => store_error(what, error),
            Self::Foreign(PgClientError {
                sqlstate: Some(code),
                source,
            }) if code == "40001" => Error::SerializationFailure {
                source: Some(source),
            },
            Self::Foreign(PgClientError { source, .. }) => Error::store(
                format!("could not {what} through the application's client, see the cause"),
                Some(source),
            ),
        }
    }
}

impl HandleOf<PostgreSql> for PgConnection {
    fn handle(&mut self) -> PgHandle<'_> {
        PgHandle(Kind::Sqlx(self))
    }
}

impl HandleOf<PostgreSql> for sqlx::Transaction<'_, Postgres> {
    fn handle(&mut self) -> PgHandle<'_> {
        PgHandle(Kind::Sqlx(self))
    }
}

impl HandleOf<PostgreSql> for PoolConnection<Postgres> {
    fn handle(&mut self) -> PgHandle<'_> {
        PgHandle(Kind::Sqlx(self))
    }
}

/// The value of a column that is never null.
pub(crate) fn number(value: Option<&PgValue<'_>>) -> Result<i64> {
    match value {
        Some(PgValue::Int8(Some(number))) => Ok(*number),
        _ => Err(Error::store(
            "one of the store's SQL statements did not return the expected `bigint` value: check the client's implementation of `PgClient`",
            None,
        )),
    }
}
