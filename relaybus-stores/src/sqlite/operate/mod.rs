//! The admin queries and actions of the SQLite store.
//!
//! Queries take no lock and use their own connections, so no worker waits for them.
//!
//! # Invariant
//!
//! An admin action runs in *steps*. A step and its audit log entry are one transaction, which holds the only write
//! lock. Afterwards, every delivery is in exactly one of the tables `ready`, `waiting` (followers) and `dead`. Every
//! key with followers has a head, and the rows that a session has claimed are unchanged. A parked dead letter also has
//! a placeholder row that blocks its key: see `parked`.
//!
//! # Races
//!
//! No other writer runs during a step, but the following can happen after the action has read its deliveries:
//! - *A claim.* A step changes no row that a session has claimed.
//! - *A claim of a run*, which records the owner only in the head's row. A step therefore does not dead-letter a
//!   follower that may be in a run, and reassigns no deliveries while a session runs their handler. A step may make a
//!   follower due, which raises the follower's `claims`. If a run already includes that follower, the run's claim on
//!   the follower becomes invalid, and the follower must be claimed again.
//! - *A retry, release, dead letter or takeover.* Each raises the delivery's `claims`, so the step notices the change.
//!   A step that ends a session only marks it as ended. The next sweep or a reassignment of its handler's deliveries
//!   finishes the takeover.
//! - *A publish with the same key.* A step inserts pending deliveries through the view `place`, whose trigger sorts
//!   them into the key's order by sequence number. When a head is removed, its follower is promoted in the same
//!   transaction.
//! - *A purge.* It reads in one statement which events have deliveries, so it sees a delivery that moves between
//!   tables. Adding a delivery changes the event's list of handlers, and the purge skips an event whose list has
//!   changed.
//! - *The same step runs twice concurrently.* The second finds a different step count in the audit log entry.
//! - *The future is dropped.* The transaction has either rolled back or committed as a whole.

mod cursor;
mod database_problems;
mod dead;
mod events;
mod hand_over;
mod listing;
mod locate;
mod page;
mod parked;
mod pauses;
mod queues;
mod reports;
mod rows;
mod sessions;
mod step;
mod subscriptions;

use std::ops::Range;
use std::sync::Arc;

use relaybus::Result;
use relaybus::clock::Timestamp;
use relaybus::event::{EventId, OrderingKey};
use relaybus::registry::HandlerId;
use relaybus::store::operate::{
    AdminStore, Answer, Chain, Count, Counting, DatabaseProblem, DeadGroup, DeadRange, Delivery,
    DeliveryFacts, EventSearch, Existing, Listing, Page, Pause, Queue, Record, Report, ReportKind,
    Session, Sought, Step, StoredEvent, Waiters,
};
use relaybus::store::{DeliveryId, DeliveryPage, DeliveryQuery, EventPage, EventQuery, RateLimit};
use sqlx::SqlitePool;

use super::db::Db;
use super::dispatch::Sessions;
use super::options::DEFAULT_TABLE_PREFIX;
use super::retention::Retention;
use super::transaction::Transactions;
use crate::forward::forward;
use crate::sqlite::connection::pool;
use crate::sqlite::encoding::args::Binds;

/// Runs admin queries and actions, and changes subscriptions.
#[derive(Debug)]
pub(crate) struct Operator {
    db: Arc<Db>,
    transactions: Arc<Transactions>,
    retention: Arc<Retention>,
    sessions: Arc<Sessions>,
    /// A separate connection pool for admin queries, so that a slow admin query never delays a worker.
    admin_pool: SqlitePool,
}

impl Operator {
    pub(crate) fn new(
        db: Arc<Db>,
        transactions: Arc<Transactions>,
        retention: Arc<Retention>,
        sessions: Arc<Sessions>,
    ) -> Self {
        Self {
            admin_pool: pool::readers(db.connections.reader_options().clone()),
            db,
            transactions,
            retention,
            sessions,
        }
    }

    pub(crate) fn admin_pool(&self) -> &SqlitePool {
        &self.admin_pool
    }

    fn answer<'a, T>(&'a self, call: impl Future<Output = Result<T>> + Send + 'a) -> Answer<'a, T> {
        Box::pin(call)
    }
}

impl AdminStore for Operator {
    fn description(&self) -> String {
        let file = self
            .db
            .connections
            .path()
            .file_name()
            .unwrap_or_default()
            .display();
        match self.db.sql.prefix() {
            DEFAULT_TABLE_PREFIX => format!("SQLite, file {file}"),
            prefix => format!("SQLite, file {file}, prefix {prefix}"),
        }
    }

    forward! {
        answer;
        fn queues(counting: Counting, now: Timestamp) -> Vec<Queue> = queues::queues;
        fn count_retries(handler: &'a HandlerId, after: Timestamp, counting: Counting)
            -> Count = queues::retries;
        fn list_events(query: &'a EventQuery) -> EventPage = Self::events_page;
        fn page(listing: &'a Listing, after: Option<&'a str>, limit: usize)
            -> Page<Delivery> = page::page;
        fn locate_deliveries(ids: &'a [DeliveryId]) -> Vec<Delivery> = locate::deliveries;
        fn delivery_facts(sought: &'a [Sought]) -> Vec<DeliveryFacts> = locate::facts;
        fn chain(delivery: &'a Delivery) -> Option<Chain> = locate::chain;
        fn dead_groups(handler: Option<&'a HandlerId>, counted: u64, limit: usize)
            -> Vec<DeadGroup> = dead::groups;
        fn count_dead(range: &'a DeadRange, counting: Counting) -> Count = dead::count;
        fn count_completed() -> u64 = queues::completed;
        fn events(search: EventSearch<'a>, limit: usize) -> Page<StoredEvent> = events::events;
        fn ids_of_key(key: &'a OrderingKey, after: Option<&'a str>)
            -> Page<EventId> = events::ids_of_key;
        fn sessions(now: Timestamp, monotonic: Timestamp) -> Vec<Session> = sessions::sessions;
        fn pauses() -> Vec<Pause> = pauses::pauses;
        fn rate_limits() -> Vec<RateLimit> = Self::list_rate_limits;
        fn database_problems(now: Timestamp) -> Vec<DatabaseProblem> = database_problems::large_log;
        fn held_locks(now: Timestamp)
            -> Vec<(Waiters, DatabaseProblem)> = database_problems::held_locks;
        fn step(step: &'a Step) -> Record = step::apply;
        fn records(before: Option<u64>, limit: usize) -> Vec<Record> = step::records;
        fn unfinished_records() -> Vec<Record> = step::unfinished_records;
        fn put_reports(reports: &'a [Report], existing: Existing) -> () = reports::put;
        fn reports(kind: ReportKind, range: Range<Timestamp>, limit: usize)
            -> Vec<Report> = reports::list;
    }

    fn list_deliveries<'a>(
        &'a self,
        query: &'a DeliveryQuery,
        _now: Timestamp,
    ) -> Answer<'a, DeliveryPage> {
        Box::pin(self.deliveries_page(query))
    }

    fn has_timers(&self) -> Answer<'_, bool> {
        let found = self.fetch(
            &self.db.sql.operate.has_timers,
            Binds::default(),
            |_| Ok(()),
        );
        Box::pin(async move { Ok(!found.await?.is_empty()) })
    }

    fn delete_reports<'a>(
        &'a self,
        kind: ReportKind,
        range: Range<Timestamp>,
        name: Option<&'a str>,
    ) -> Answer<'a, ()> {
        Box::pin(reports::delete(self, kind as i64, range, name))
    }
}
