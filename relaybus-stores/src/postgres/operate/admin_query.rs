//! Runs an admin query in a transaction with a timeout, on one of a few connections.
//!
//! Admin queries may use half of the internal pool that workers use for lookups, and no other connections. They are
//! not prepared, because the server would keep using a plan that it made while the tables were empty.

use std::sync::Arc;
use std::time::Duration;

use relaybus::store::operate::Counting;
use relaybus::{Error, Result};
use sqlx::AssertSqlSafe;
use sqlx::postgres::PgRow;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::postgres::args::{Binds, query};
use crate::postgres::background::{SERVER_TIMEOUT, timed_out, to_its_end, within};
use crate::postgres::decode::each_row;
use crate::postgres::inner::Inner;
use crate::postgres::sql::BEGIN;
use crate::postgres::sql::BY_INDEXES;
use crate::statements::Statement;

/// The time limit of a statement that reads a page,
pub(super) const SHORT: Duration = Duration::from_secs(10);
/// and of one that may read everything.
pub(super) const LONG: Duration = Duration::from_secs(300);

/// A statement of an operator.
pub(super) struct AdminQuery<'a> {
    /// What it does, for messages.
    what: &'static str,
    statement: &'a Statement,
    binds: Binds,
    limit: Duration,
    /// Planner settings that follow [`BY_INDEXES`].
    settings: &'static str,
}

impl<'a> AdminQuery<'a> {
    pub(super) fn new(what: &'static str, statement: &'a Statement, binds: Binds) -> Self {
        Self {
            what,
            statement,
            binds,
            limit: SHORT,
            settings: "",
        }
    }

    /// Lets the planner use a BRIN index, which only a bitmap scan can read.
    pub(super) fn with_bitmap_scan(self) -> Self {
        let settings = "; SET LOCAL enable_bitmapscan = on";
        Self { settings, ..self }
    }

    /// Gives it the time to read that far.
    pub(super) fn reading(self, counting: Counting) -> Self {
        let limit = match counting {
            Counting::Bounded | Counting::Any => SHORT,
            Counting::Exact => LONG,
        };
        Self { limit, ..self }
    }

    /// What `read` makes of each row of the answer.
    pub(super) async fn ask<T>(
        self,
        store: &Inner,
        read: impl Fn(&PgRow) -> sqlx::Result<T>,
    ) -> Result<Vec<T>> {
        let what = self.what;
        each_row(what, &self.rows(store).await?, read)
    }

    async fn rows(self, store: &Inner) -> Result<Vec<PgRow>> {
        let pool = store.work().await?.clone();
        let seat = seat(&store.questions, self.what).await?;
        let (millis, settings) = (self.limit.as_millis(), self.settings);
        let begin = format!(
            "{BEGIN}; SET LOCAL statement_timeout = {millis}; \
             SET LOCAL idle_in_transaction_session_timeout = {millis}; {BY_INDEXES}{settings}"
        );
        let query = query(self.statement, self.binds).persistent(false);
        let patience = self.limit + SERVER_TIMEOUT;
        let ended = to_its_end(async move {
            // Kept while the server works, also when nobody waits for the answer any more.
            let _seat = seat;
            let mut connection = pool.acquire().await?;
            let asked = async {
                sqlx::raw_sql(AssertSqlSafe(begin))
                    .execute(&mut *connection)
                    .await?;
                let rows = query.fetch_all(&mut *connection).await?;
                sqlx::raw_sql("COMMIT").execute(&mut *connection).await?;
                Ok(rows)
            };
            let answer = within(patience, asked).await.unwrap_or_else(timed_out);
            if answer.is_err() {
                // What is open ends with the connection.
                drop(connection.detach());
            }
            answer
        });
        let answer = ended.await.ok_or_else(|| store.failed(self.what, None))?;
        answer.map_err(|error| store.failed(self.what, Some(error)))
    }
}

/// Waits until one of the few that may be at the server at once is through.
pub(super) async fn seat(seats: &Arc<Semaphore>, what: &str) -> Result<OwnedSemaphorePermit> {
    match within(SHORT, Arc::clone(seats).acquire_owned()).await {
        Some(Ok(seat)) => Ok(seat),
        _ => Err(Error::store_retryable(
            format!("could not {what}, because earlier admin calls are still running: try again"),
            "all connections for admin calls are in use",
        )),
    }
}
