//! A call of SQLite: a text of one or more statements with its binds, and what they answer.

use std::sync::Arc;

use futures_util::{FutureExt, TryStreamExt};
use sqlx::sqlite::{SqliteArguments, SqliteConnection, SqliteRow};
use sqlx::{AssertSqlSafe, Either, Executor, SqlSafeStr};

use crate::sqlite::args::Binds;
use crate::statements::Statement;

/// A text to run, with its binds.
#[derive(Debug)]
pub(crate) struct Call {
    text: Arc<str>,
    binds: SqliteArguments,
}

impl Call {
    pub(crate) fn new(statement: &Statement, binds: Binds) -> Self {
        Self {
            text: statement.sent_with(&binds.names),
            binds: binds.values,
        }
    }
}

/// What one statement of a text answered.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    /// Rows that it inserted, updated or deleted; meaningless for other statements.
    pub(crate) changes: u64,
    /// Rows that it returned.
    pub(crate) rows: Vec<SqliteRow>,
}

/// The rows of the first statement of a call.
pub(crate) fn rows(outcomes: &[Outcome]) -> &[SqliteRow] {
    outcomes.first().map_or(&[], |outcome| &outcome.rows)
}

/// The rows that a statement of a call changed, by its place in the text.
pub(crate) fn changes(outcomes: &[Outcome], statement: usize) -> u64 {
    outcomes.get(statement).map_or(0, |outcome| outcome.changes)
}

/// The rows of the last statement of a call.
pub(crate) fn last_rows(outcomes: &[Outcome]) -> &[SqliteRow] {
    outcomes.last().map_or(&[], |outcome| &outcome.rows)
}

/// The first row that any statement of a call returned.
pub(crate) fn first_row(outcomes: &[Outcome]) -> Option<&SqliteRow> {
    outcomes.iter().flat_map(|outcome| &outcome.rows).next()
}

/// How often a reader of answers looks again before it waits to be woken.
///
/// A connection's thread sends each row and each statement's end by itself, about one a
/// microsecond. Woken for each, the two threads would spend most of their time waking one another.
const LOOKS: u32 = 24;
/// The number of results after which the reader does so. Each try costs a system call, which a short response does not repay.
const LONG_RESPONSE: usize = 8;

#[cfg(test)]
thread_local! {
    /// The number of calls that this thread has sent, and of their statements.
    pub(crate) static SENT: std::cell::Cell<(usize, usize)> = const { std::cell::Cell::new((0, 0)) };
}

/// Runs a call and collects what each of its statements answered.
pub(crate) async fn run(
    connection: &mut SqliteConnection,
    call: Call,
) -> Result<Vec<Outcome>, sqlx::Error> {
    let query = sqlx::query_with(AssertSqlSafe(call.text).into_sql_str(), call.binds);
    let mut stream = connection.fetch_many(query);
    let mut outcomes = Vec::new();
    let mut rows = Vec::new();
    let mut looks = 0;
    loop {
        let step = match stream.try_next().now_or_never() {
            Some(step) => step?,
            None if looks < LOOKS && rows.len() + outcomes.len() >= LONG_RESPONSE => {
                looks += 1;
                tokio::task::yield_now().await;
                continue;
            }
            None => stream.try_next().await?,
        };
        looks = 0;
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
