//! Runs an admin query in a transaction with a timeout, on one of a few connections.
//!
//! Admin queries run only on the store's internal pool. Workers need that pool for their lookups, so admin queries may
//! use at most half of its connections. Most queries are not prepared, because the server would keep using a plan that
//! it made while the tables were empty.

use std::sync::Arc;
use std::time::Duration;

use relaybus::store::operate::Counting;
use relaybus::{Error, Result};
use sqlx::postgres::PgRow;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::Connections;
use crate::postgres::background::{SERVER_TIMEOUT, run_to_completion, timeout, within};
use crate::postgres::encoding::args::{Binds, query};
use crate::postgres::encoding::decode::each_row;
use crate::postgres::sql::BY_INDEXES;
use crate::statements::Statement;

/// The timeout of a query that reads one page or a bounded number of rows.
pub(crate) const PAGE_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout of a query that may read a whole table.
pub(crate) const FULL_SCAN_TIMEOUT: Duration = Duration::from_secs(300);

/// A statement of the admin API, with its bind parameters and its timeout.
pub(crate) struct AdminQuery<'a> {
    connections: &'a Connections,
    /// Describes the operation in error messages, such as "list pauses".
    what: &'static str,
    statement: &'a Statement,
    binds: Binds,
    limit: Duration,
    is_prepared: bool,
}

impl<'a> AdminQuery<'a> {
    pub(crate) fn new(
        connections: &'a Connections,
        what: &'static str,
        statement: &'a Statement,
        binds: Binds,
    ) -> Self {
        Self {
            connections,
            what,
            statement,
            binds,
            limit: PAGE_TIMEOUT,
            is_prepared: false,
        }
    }

    /// Chooses the timeout for `counting`: an exact count may read a whole table, so it gets the long one.
    pub(crate) fn timeout_for(self, counting: Counting) -> Self {
        let limit = match counting {
            Counting::Bounded | Counting::Any => PAGE_TIMEOUT,
            Counting::Exact => FULL_SCAN_TIMEOUT,
        };
        Self { limit, ..self }
    }

    /// Prepares a frequent query, whose plan must not depend on the tables' sizes.
    pub(crate) fn prepared(mut self) -> Self {
        self.is_prepared = true;
        self
    }

    /// Runs the query, and decodes each row of the result with `read`.
    pub(crate) async fn fetch<T>(self, read: impl Fn(&PgRow) -> sqlx::Result<T>) -> Result<Vec<T>> {
        let store: &Connections = self.connections;
        let permit = acquire_permit(&store.admin_query_permits, self.what).await?;
        let millis: u128 = self.limit.as_millis();
        let settings = format!("SET LOCAL statement_timeout = {millis}; {BY_INDEXES}");
        let connection = store.internal(self.what).await?;
        let is_prepared: bool = self.is_prepared && store.link().features().prepared;
        let query = query(self.statement, self.binds).persistent(is_prepared);
        let client_timeout = self.limit + SERVER_TIMEOUT;
        let ended = run_to_completion(async move {
            // The task holds the permit for as long as the query runs, even if the caller has been cancelled.
            let _permit = permit;
            let running = connection.fetch_in_transaction(&settings, query);
            within(client_timeout, running).await
        });
        let result = ended.await.ok_or_else(|| store.failed(self.what, None))?;
        let rows = result.map_err(|error| store.failed(self.what, Some(error)))?;
        each_row(self.what, &rows, read)
    }
}

/// Acquires a permit from `permits`, the semaphore that limits concurrent admin calls. Fails with a retryable error if
/// none becomes available within [`PAGE_TIMEOUT`].
pub(crate) async fn acquire_permit(
    permits: &Arc<Semaphore>,
    what: &str,
) -> Result<OwnedSemaphorePermit> {
    match timeout(PAGE_TIMEOUT, Arc::clone(permits).acquire_owned()).await {
        Some(Ok(permit)) => Ok(permit),
        _ => Err(Error::store_retryable(
            format!("could not {what}, because earlier admin calls are still running: try again"),
            "all connections for admin calls are in use",
        )),
    }
}
