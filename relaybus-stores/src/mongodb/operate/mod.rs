//! The admin queries and actions of the MongoDB store.
//!
//! # Invariant
//!
//! An admin action consists of *steps*. Each step is one transaction, which reads and writes in one snapshot and also
//! updates the audit log entry. It increments the claim counter of each delivery that it changes without deleting it.
//! If a step races with an attempt of the same delivery, only one of them therefore takes effect. An admin query takes
//! no lock and uses one connection, and only a few queries run at once.
//!
//! # Races
//!
//! - *A claim comes first.* The session's document lists the delivery, so the step skips it.
//! - *A claim runs during the step.* A claim does not write the delivery, so neither notices the other. The handler
//!   runs, but its outcome is rejected because its fencing token is outdated. A takeover counts no attempt for it.
//! - *A worker, a takeover or a purge writes the delivery* after the step's snapshot. That is a write conflict, so the
//!   step is retried and finds the delivery changed. A write that comes after the step's write either waits for the
//!   commit and then matches nothing, or is part of a transaction, which is retried.
//! - *A purge or a publish of the same id runs while the step adds a handler to an event.* All three write the event's
//!   document. The purge deletes the event only if the length of its list of handlers and its hand-over counter are
//!   still what the purge has read.
//! - *A publish uses the same key.* The key's order is unaffected, because a step never renumbers an event or its
//!   deliveries.
//! - *The same step runs twice concurrently.* Both update the same audit log entry, or both insert it, which a unique
//!   index allows only once. The loser is retried and finds the step already applied. Two different actions that choose
//!   the same entry number also conflict.
//! - *The outcome of the commit is unknown.* The step returns an error, and the caller may send the same step again.

mod again;
mod changes;
mod cursor;
mod dead;
mod events;
mod hand_over;
mod listing;
mod locate;
mod page;
mod pauses;
mod queues;
mod reports;
mod scan;
mod sessions;
mod step;
mod subscriptions;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use relaybus::Result;
use relaybus::clock::Timestamp;
use relaybus::event::{EventId, OrderingKey};
use relaybus::registry::HandlerId;
use relaybus::store::operate::{
    AdminStore, Answer, Chain, Count, Counting, DatabaseProblem, DeadGroup, DeadRange, Delivery,
    DeliveryFacts, EventSearch, Existing, Listing, Located, Page, Pause, Queue, Record, Report,
    ReportKind, Session, Sought, Step, StoredEvent,
};
use relaybus::store::{DeliveryId, DeliveryPage, DeliveryQuery, EventPage, EventQuery, RateLimit};
use tokio::sync::Semaphore;

use super::append::Publisher;
use super::connection::Collection;
use super::connection::commands::Commands;
use super::db::Db;
use super::dispatch::Sessions;
use super::retention::Retention;
use super::schema::Schema;
use super::transaction::Transactions;
use crate::forward::forward;
use crate::optional_steps::index_problem;

/// The timeout of a command that counts without a limit, which can take long on a large outbox.
const EXACT_COUNT_TIMEOUT: Duration = Duration::from_secs(3_600);

/// The maximum number of concurrent admin queries. Each occupies a connection, and the driver's default pool has only
/// ten.
const MAX_ADMIN_QUERIES: usize = 4;

/// Runs admin queries and actions, and changes subscriptions.
#[derive(Debug)]
pub(crate) struct Operator {
    db: Arc<Db>,
    schema: Arc<Schema>,
    transactions: Arc<Transactions>,
    publisher: Arc<Publisher>,
    retention: Arc<Retention>,
    sessions: Arc<Sessions>,
    admin_query_permits: Semaphore,
}

impl Operator {
    pub(crate) fn new(
        db: Arc<Db>,
        schema: Arc<Schema>,
        transactions: Arc<Transactions>,
        publisher: Arc<Publisher>,
        retention: Arc<Retention>,
        sessions: Arc<Sessions>,
    ) -> Self {
        Self {
            db,
            schema,
            transactions,
            publisher,
            retention,
            sessions,
            admin_query_permits: Semaphore::new(MAX_ADMIN_QUERIES),
        }
    }

    async fn read_dead_count(&self, range: &DeadRange, counting: Counting) -> Result<Count> {
        self.count("errors", dead::range_filter(range), counting)
            .await
    }

    async fn read_problems(&self, _now: Timestamp) -> Result<Vec<DatabaseProblem>> {
        Ok(Vec::from_iter(index_problem(
            &self.schema.missing_index_names().await?,
        )))
    }

    /// Runs an admin query after acquiring a permit from the semaphore that limits concurrent admin queries.
    fn with_query_permit<'a, T>(
        &'a self,
        query: impl Future<Output = Result<T>> + Send + 'a,
    ) -> Answer<'a, T> {
        Box::pin(async move {
            let _permit = self.admin_query_permits.acquire().await;
            query.await
        })
    }

    fn admin_commands(&self) -> Commands<'_> {
        self.db.connections.commands("run an admin query")
    }

    /// Returns a command sender with a suitable timeout for this kind of count, and the number at which counting stops.
    fn counting(&self, counting: Counting) -> (Commands<'_>, u64) {
        let mut commands = self.admin_commands();
        if counting == Counting::Exact {
            commands = commands.with_timeout(EXACT_COUNT_TIMEOUT);
        }
        (commands, counting.limit())
    }
}

impl AdminStore for Operator {
    fn description(&self) -> String {
        format!(
            "MongoDB, database {}",
            self.db.connections.database().name()
        )
    }

    forward! {
        with_query_permit;
        fn queues(counting: Counting, now: Timestamp) -> Vec<Queue> = Self::read_queues;
        fn count_retries(handler: &'a HandlerId, after: Timestamp, counting: Counting)
            -> Count = Self::read_retries;
        fn page(listing: &'a Listing, after: Option<&'a str>, limit: usize)
            -> Page<Delivery> = Self::read_page;
        fn locate(event: &'a EventId) -> Option<Located> = Self::read_located;
        fn locate_deliveries(ids: &'a [DeliveryId]) -> Vec<Delivery> = Self::read_deliveries;
        fn delivery_facts(sought: &'a [Sought]) -> Vec<DeliveryFacts> = Self::read_facts;
        fn chain(delivery: &'a Delivery) -> Option<Chain> = Self::read_chain;
        fn dead_groups(handler: Option<&'a HandlerId>, counted: u64, limit: usize)
            -> Vec<DeadGroup> = Self::read_groups;
        fn count_dead(range: &'a DeadRange, counting: Counting) -> Count = Self::read_dead_count;
        fn count_completed() -> u64 = Self::read_completed;
        fn events(search: EventSearch<'a>, limit: usize) -> Page<StoredEvent> = Self::read_events;
        fn ids_of_key(key: &'a OrderingKey, after: Option<&'a str>)
            -> Page<EventId> = Self::read_ids_of_key;
        fn sessions(now: Timestamp, monotonic: Timestamp) -> Vec<Session> = Self::read_sessions;
        fn pauses() -> Vec<Pause> = Self::read_pauses;
        fn rate_limits() -> Vec<RateLimit> = Self::read_rate_limits;
        fn database_problems(now: Timestamp) -> Vec<DatabaseProblem> = Self::read_problems;
        fn records(before: Option<u64>, limit: usize) -> Vec<Record> = Self::read_records;
        fn unfinished_records() -> Vec<Record> = Self::read_unfinished_records;
        fn reports(kind: ReportKind, range: Range<Timestamp>, limit: usize)
            -> Vec<Report> = Self::read_reports;
        fn report_time(kind: ReportKind, newer: usize)
            -> Option<Timestamp> = Self::read_report_time;
    }

    fn list_deliveries<'a>(
        &'a self,
        query: &'a DeliveryQuery,
        _now: Timestamp,
    ) -> Answer<'a, DeliveryPage> {
        Box::pin(self.deliveries_page(query))
    }

    fn list_events<'a>(&'a self, query: &'a EventQuery) -> Answer<'a, EventPage> {
        Box::pin(self.events_page(query))
    }

    fn has_timers(&self) -> Answer<'_, bool> {
        Box::pin(async move { Ok(!self.schema.indexes(Collection::TIMERS).await?.is_empty()) })
    }

    fn step<'a>(&'a self, step: &'a Step) -> Answer<'a, Record> {
        Box::pin(self.apply_step(step))
    }

    fn put_reports<'a>(&'a self, reports: &'a [Report], existing: Existing) -> Answer<'a, ()> {
        let rows = reports
            .iter()
            .map(|one| (one.kind as i32, one.at, &*one.name, &*one.body));
        Box::pin(self.write_reports(rows.collect(), existing))
    }

    fn delete_reports<'a>(
        &'a self,
        kind: ReportKind,
        range: Range<Timestamp>,
        name: Option<&'a str>,
    ) -> Answer<'a, ()> {
        Box::pin(self.remove_reports(kind as i32, range, name))
    }
}
