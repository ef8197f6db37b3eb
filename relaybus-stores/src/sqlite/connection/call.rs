//! A *call* is one round trip to SQLite: a script of one or more statements with its bind values. This module runs
//! calls and collects their results.

use std::sync::Arc;

use futures_util::{FutureExt, TryStreamExt};
use sqlx::sqlite::{SqliteArguments, SqliteConnection, SqliteRow};
use sqlx::{AssertSqlSafe, Either, Executor, SqlSafeStr};

use crate::sqlite::encoding::args::Binds;
use crate::statements::Statement;

/// A SQL script of one or more statements, with its bind values.
#[derive(Debug)]
pub(crate) struct Call {
    text: Arc<str>,
    binds: SqliteArguments,
}

impl Call {
    pub(crate) fn new(statement: &Statement, binds: Binds) -> Self {
        Self {
            text: statement.checked_sql(&binds.names),
            binds: binds.values,
        }
    }
}

/// The result of one statement of a SQL script.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    /// The number of rows that the statement inserted, updated or deleted. It is meaningless for other statements.
    pub(crate) changes: u64,
    /// The rows that the statement returned.
    pub(crate) rows: Vec<SqliteRow>,
}

/// The rows that the first statement of a SQL script returned.
pub(crate) fn rows(outcomes: &[Outcome]) -> &[SqliteRow] {
    outcomes.first().map_or(&[], |outcome| &outcome.rows)
}

/// Returns how many rows the statement with the index `statement` in a call changed.
pub(crate) fn changes(outcomes: &[Outcome], statement: usize) -> u64 {
    outcomes.get(statement).map_or(0, |outcome| outcome.changes)
}

/// The rows that the last statement of a SQL script returned.
pub(crate) fn last_rows(outcomes: &[Outcome]) -> &[SqliteRow] {
    outcomes.last().map_or(&[], |outcome| &outcome.rows)
}

/// The first row that any statement of a SQL script returned.
pub(crate) fn first_row(outcomes: &[Outcome]) -> Option<&SqliteRow> {
    outcomes.iter().flat_map(|outcome| &outcome.rows).next()
}

/// How many times [`run`] yields and polls for the next result before it waits to be woken.
///
/// sqlx's connection thread sends each row and each statement's completion as a separate message, about one per
/// microsecond. If every message woke the reading task, the two threads would spend most of their time on wake-ups.
const MAX_POLLS: u32 = 24;
/// [`run`] polls for results (see [`MAX_POLLS`]) only after it has received this many rows and statement results. Each
/// poll costs a system call, and a shorter response causes too few wake-ups to make up for that.
const LONG_RESPONSE: usize = 8;

#[cfg(test)]
thread_local! {
    /// The number of SQL scripts that this thread has sent, and the total number of statements in them.
    pub(crate) static SENT: std::cell::Cell<(usize, usize)> = const { std::cell::Cell::new((0, 0)) };
}

/// Runs a call, and returns the result of each of its statements.
pub(crate) async fn run(
    connection: &mut SqliteConnection,
    call: Call,
) -> Result<Vec<Outcome>, sqlx::Error> {
    let query = sqlx::query_with(AssertSqlSafe(call.text).into_sql_str(), call.binds);
    let mut stream = connection.fetch_many(query);
    let mut outcomes = Vec::new();
    let mut rows = Vec::new();
    let mut polls = 0;
    loop {
        let step = match stream.try_next().now_or_never() {
            Some(step) => step?,
            None if polls < MAX_POLLS && rows.len() + outcomes.len() >= LONG_RESPONSE => {
                polls += 1;
                tokio::task::yield_now().await;
                continue;
            }
            None => stream.try_next().await?,
        };
        polls = 0;
        match step {
            Some(Either::Right(row)) => rows.push(row),
            Some(Either::Left(result)) => {
                outcomes.push(Outcome {
                    changes: result.rows_affected(),
                    rows: std::mem::take(&mut rows),
                });
            }
            None => {
                #[cfg(test)]
                SENT.set((SENT.get().0 + 1, SENT.get().1 + outcomes.len()));
                return Ok(outcomes);
            }
        }
    }
}
