//! Handles: the connections and transactions that the store writes through, from sqlx or from another client.
//!
//! Another client takes part through [`PgClient`]. The `clients` module has the adapters that come with the store.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use relaybus::store::{Family, HandleOf};
use relaybus::{BoxError, Error, Result};
use sqlx::Postgres;
use sqlx::pool::PoolConnection;
use sqlx::postgres::PgConnection;

use super::own_locks::{OwnLocks, TransactionLocks};
use super::silence::Origin;
use super::values::PgValue;
use crate::postgres::background::instant;
use crate::waking::WakeTargets;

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
    /// A sqlx connection or transaction that the application passed in.
    AppSqlx(&'c mut PgConnection),
    /// The store's own sqlx connection or transaction, for a publish that runs without a transaction of the caller.
    Detached(&'c mut PgConnection),
    /// A sqlx transaction that the store opened for a handler or for `bus.transaction`.
    StoreSqlx(&'c mut PgConnection, &'c mut TransactionState),
    /// A connection or transaction of a client other than sqlx 0.9, which the application passed in.
    AppClient(&'c mut dyn PgClient),
    /// A transaction that the store opened with a client other than sqlx 0.9.
    StoreClient(&'c mut dyn PgClient, &'c mut TransactionState),
}

/// The state that the store tracks for a transaction that it has opened.
#[derive(Debug)]
pub(crate) struct TransactionState {
    /// The stored deliveries that are due at once. Their owners are woken after the commit.
    pub(crate) published: WakeTargets,
    /// Set while a store call runs in this transaction. If it is still set at the next call or at the commit, that
    /// call's future was dropped midway, and the transaction must not commit.
    pub(crate) call_in_progress: bool,
    /// Whether the transaction's connection was lost.
    pub(crate) lost: bool,
    /// Whether the commit can skip its check that the application has not ended the transaction. That is so if the last
    /// statement stored an event, because that statement makes the same check, and the application has not had access
    /// to the connection since.
    pub(crate) is_verified: bool,
    /// The transaction's timeout.
    pub(crate) budget: Option<Duration>,
    pub(crate) holder: TransactionLocks,
    /// The transaction began between `origin.since` and `begun`.
    pub(crate) origin: Origin,
    pub(crate) begun: Instant,
}

impl TransactionState {
    pub(crate) fn new(locks: &Arc<OwnLocks>, budget: Option<Duration>, origin: Origin) -> Self {
        Self {
            origin,
            begun: instant(),
            published: WakeTargets::default(),
            call_in_progress: false,
            lost: false,
            is_verified: false,
            budget,
            holder: TransactionLocks::new(locks),
        }
    }

    /// Creates the initial state for the next transaction on the same connection, whose `BEGIN` was `sent` then.
    pub(crate) fn next(&self, sent: Instant) -> Self {
        Self::new(&self.holder.locks, self.budget, Origin::since(Some(sent)))
    }
}

impl<'c> PgHandle<'c> {
    /// Wraps a PostgreSQL client other than sqlx, so that the store can run its statements in that client's
    /// transaction.
    pub fn client(client: &'c mut dyn PgClient) -> Self {
        Self(Kind::AppClient(client))
    }
}

impl fmt::Debug for PgHandle<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PgHandle")
    }
}

/// An adapter for publishing through the transaction of a PostgreSQL client. It runs one statement at a time.
///
/// Implement this trait only for a client that the [`clients`](crate::postgres::clients) module does not cover.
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

    /// Like [`query`](Self::query), but leaves no prepared statement on the server. The store calls this method when
    /// its prepared statements are turned off. The default calls `query`.
    ///
    /// The store also calls it, without values and columns, to check that a transaction is open. Send such a statement
    /// in one round trip, so that a pooler cannot split it between sessions. Override this method if `query` needs more
    /// than one round trip.
    ///
    /// # Errors
    /// The same as for `query`.
    fn query_unprepared<'a>(
        &'a mut self,
        statement: &'a str,
        values: &'a [PgValue<'a>],
        columns: &'a [PgColumn],
    ) -> BoxFuture<'a, std::result::Result<PgAnswer, PgClientError>> {
        self.query(statement, values, columns)
    }

    /// Returns whether the client knows that a transaction is open. The default is `false`, which makes the store ask
    /// the server before each publish. That costs one round trip. Through a pooler, or without prepared statements, the
    /// store asks in any case.
    fn knows_transaction_is_open(&mut self) -> bool {
        false
    }

    /// Sends `statement` ahead of the next query without waiting for its result, and returns whether it did.
    ///
    /// Implement this if the client parses and runs a query in one round trip and also implements
    /// [`knows_transaction_is_open`](Self::knows_transaction_is_open).
    ///
    /// A publish must fail if the caller's transaction has ended, because the event would otherwise commit by itself.
    /// The store's query normally detects autocommit mode by checking whether the transaction began with the query's
    /// `Bind` message. With such a client, an autocommit transaction already begins with the preceding `Parse` message,
    /// so the check can miss it. The store therefore sends `statement` first, which changes a setting for the current
    /// transaction only. The query then fails unless it finds that setting.
    ///
    /// `prepared` is whether the store will call `query` rather than `query_unprepared`.
    fn send_ahead(&mut self, _statement: &str, _prepared: bool) -> bool {
        false
    }
}

/// The result of a statement that a [`PgClient`] ran.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PgAnswer {
    /// The returned rows, each with one value per column.
    pub rows: Vec<Vec<PgValue<'static>>>,
    /// The number of rows that the statement changed.
    pub affected: u64,
}

impl PgAnswer {
    pub(crate) fn affecting(affected: u64) -> Self {
        let rows = Vec::new();
        Self { rows, affected }
    }

    /// Converts a client's result rows to a `PgAnswer`. `value` reads the column at an index.
    pub(crate) fn read<R, E>(
        rows: &[R],
        columns: &[PgColumn],
        value: impl Fn(&R, usize, PgColumn) -> Result<PgValue<'static>, E>,
    ) -> Result<Self, E> {
        let read = |row: &R| -> Result<Vec<PgValue<'static>>, E> {
            let columns = columns.iter().enumerate();
            columns
                .map(|(index, column)| value(row, index, *column))
                .collect()
        };
        let rows = rows.iter().map(read).collect::<Result<_, E>>()?;
        Ok(Self { rows, affected: 0 })
    }
}

/// Converts a client's `$rows` to a [`PgAnswer`]. `$get` is the rows' method that decodes the column at an index. The
/// clients share no trait for it, so this cannot be a function.
macro_rules! read_answer {
    ($rows:expr, $columns:expr, $get:ident) => {
        PgAnswer::read($rows, $columns, |row, index, column| {
            Ok(match column {
                PgColumn::Int8 => PgValue::Int8(row.$get(index)?),
                PgColumn::Bytes => PgValue::owned_bytes(row.$get(index)?),
                PgColumn::Text => PgValue::owned_text(row.$get(index)?),
                PgColumn::Int2s => PgValue::Int2s(row.$get(index)?),
            })
        })
    };
}
pub(crate) use read_answer;

/// An error returned by a [`PgClient`].
#[derive(Debug)]
pub struct PgClientError {
    /// The five-character SQLSTATE code, if the error came from the server. Use `08006` for a lost connection, and
    /// `08001` if no connection was available.
    pub sqlstate: Option<String>,
    /// The client's error.
    pub source: BoxError,
}

#[allow(dead_code, reason = "only the adapters use it, and each has a feature")]
impl PgClientError {
    pub(crate) const LOST: &str = "08006";
    pub(crate) const NO_CONNECTION: &str = "08001";

    pub(crate) fn new(sqlstate: Option<impl Into<String>>, source: impl Into<BoxError>) -> Self {
        Self {
            sqlstate: sqlstate.map(Into::into),
            source: source.into(),
        }
    }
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
    pub(crate) fn state(&mut self) -> Option<&mut TransactionState> {
        match &mut self.0 {
            Kind::StoreSqlx(_, state) | Kind::StoreClient(_, state) => Some(state),
            Kind::AppSqlx(_) | Kind::Detached(_) | Kind::AppClient(_) => None,
        }
    }

    /// Marks a call on the store's own transaction as in progress. Fails if an earlier call was dropped unfinished.
    pub(crate) fn begin_call(&mut self) -> Result<()> {
        let mark =
            |state: &mut TransactionState| std::mem::replace(&mut state.call_in_progress, true);
        match self.state().is_some_and(mark) {
            true => Err(unusable()),
            false => Ok(()),
        }
    }
}

impl HandleOf<PostgreSql> for PgConnection {
    fn handle(&mut self) -> PgHandle<'_> {
        PgHandle(Kind::AppSqlx(self))
    }
}

impl HandleOf<PostgreSql> for sqlx::Transaction<'_, Postgres> {
    fn handle(&mut self) -> PgHandle<'_> {
        PgHandle(Kind::AppSqlx(self))
    }
}

impl HandleOf<PostgreSql> for PoolConnection<Postgres> {
    fn handle(&mut self) -> PgHandle<'_> {
        PgHandle(Kind::AppSqlx(self))
    }
}

/// Reads a `bigint` column that is never null, and fails if the client returned anything else.
pub(crate) fn number(value: Option<&PgValue<'_>>) -> Result<i64> {
    match value {
        Some(PgValue::Int8(Some(number))) => Ok(*number),
        _ => Err(Error::store(
            "one of the store's SQL statements did not return the expected `bigint` value: check the client's implementation of `PgClient`",
            None,
        )),
    }
}

pub(crate) fn unusable() -> Error {
    Error::store(
        "the transaction was rolled back, because a call on it was dropped before it finished: await every call on the transaction",
        None,
    )
}
