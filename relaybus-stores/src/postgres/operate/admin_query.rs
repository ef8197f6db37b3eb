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

use crate::postgres::background::{SERVER_TIMEOUT, timed_out, to_its_end, within};
use crate::postgres::encoding::args::{Binds, query};
use crate::postgres::encoding::decode::each_row;
use crate::postgres::inner::Inner;
use crate::postgres::sql::BEGIN;
use crate::postgres::sql::BY_INDEXES;
use crate::statements::Statement;

/// The timeout of a query that reads one page or a bounded number of rows.
pub(super) const SHORT: Duration = Duration::from_secs(10);
/// The timeout of a query that may read a whole table.
pub(super) const LONG: Duration = Duration::from_secs(300);

/// A statement of the admin API, with its bind parameters and its timeout.
pub(super) struct AdminQuery<'a> {
    /// Describes the operation in error messages, such as "list pauses".
    what: &'static str,
    statement: &'a Statement,
    binds: Binds,
    limit: Duration,
    /// Additional planner settings, which are applied after [`BY_INDEXES`] and so override it.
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

    /// Chooses the timeout for `counting`: an exact count may read a whole table, so it gets the long one.
    pub(super) fn reading(self, counting: Counting) -> Self {
        let limit = match counting {
            Counting::Bounded | Counting::Any => SHORT,
            Counting::Exact => LONG,
        };
        Self { limit, ..self }
    }

    /// Runs the query, and decodes each row of the result with `read`.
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
            // The task holds the permit for as long as the query runs, even if the caller has been cancelled.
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
                // Close the connection instead of returning it to the pool, which also ends its open transaction.
                drop(connection.detach());
            }
            answer
        });
        let answer = ended.await.ok_or_else(|| store.failed(self.what, None))?;
        answer.map_err(|error| store.failed(self.what, Some(error)))
    }
}

/// Acquires a permit from `seats`, the semaphore that limits concurrent admin calls. Fails with a retryable error if
/// none becomes available within [`SHORT`].
pub(super) async fn seat(seats: &Arc<Semaphore>, what: &str) -> Result<OwnedSemaphorePermit> {
    match within(SHORT, Arc::clone(seats).acquire_owned()).await {
        Some(Ok(seat)) => Ok(seat),
        _ => Err(Error::store_retryable(
            format!("could not {what}, because earlier admin calls are still running: try again"),
            "all connections for admin calls are in use",
        )),
    }
}
