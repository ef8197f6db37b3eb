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
use std::time::Duration;

use relaybus::clock::Timestamp;
use relaybus::event::{EventId, OrderingKey};
use relaybus::registry::HandlerId;
use relaybus::store::operate::{
    AdminStore, Answer, Chain, Count, Counting, DatabaseProblem, DeadGroup, DeadRange, Delivery,
    EventSearch, Existing, Listing, Located, Page, Pause, Queue, Record, Report, ReportKind,
    Session, Step, StoredEvent, Waiters,
};
use relaybus::store::{DeliveryId, DeliveryPage, DeliveryQuery, EventPage, EventQuery, RateLimit};
use sqlx::SqlitePool;

use super::db::Db;
use super::dispatch::Sessions;
use super::options::DEFAULT_TABLE_PREFIX;
use super::retention::Retention;
use super::transaction::Transactions;
use crate::sqlite::connection::pool;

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

    fn queues(&self, counting: Counting, now: Timestamp) -> Answer<'_, Vec<Queue>> {
        Box::pin(queues::queues(self, counting, now))
    }

    fn count_retries<'a>(
        &'a self,
        handler: &'a HandlerId,
        after: Timestamp,
        counting: Counting,
    ) -> Answer<'a, Count> {
        Box::pin(queues::retries(self, handler, after, counting))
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

    fn page<'a>(
        &'a self,
        listing: &'a Listing,
        after: Option<&'a str>,
        limit: usize,
    ) -> Answer<'a, Page<Delivery>> {
        Box::pin(page::page(self, listing, after, limit))
    }

    fn parked<'a>(
        &'a self,
        handler: &'a HandlerId,
        after: Option<&'a str>,
        limit: usize,
    ) -> Answer<'a, Page<Delivery>> {
        Box::pin(parked::page(self, handler, after, limit))
    }

    fn locate<'a>(&'a self, event: &'a EventId) -> Answer<'a, Option<Located>> {
        Box::pin(locate::locate(self, event))
    }

    fn locate_deliveries<'a>(&'a self, ids: &'a [DeliveryId]) -> Answer<'a, Vec<Delivery>> {
        Box::pin(locate::deliveries(self, ids))
    }

    fn chain<'a>(&'a self, delivery: &'a Delivery) -> Answer<'a, Option<Chain>> {
        Box::pin(locate::chain(self, delivery))
    }

    fn dead_groups<'a>(
        &'a self,
        handler: Option<&'a HandlerId>,
        counted: u64,
        limit: usize,
    ) -> Answer<'a, Vec<DeadGroup>> {
        Box::pin(dead::groups(self, handler, counted, limit))
    }

    fn count_dead<'a>(&'a self, range: &'a DeadRange, counting: Counting) -> Answer<'a, Count> {
        Box::pin(dead::count(self, range, counting))
    }

    fn count_completed(&self) -> Answer<'_, u64> {
        Box::pin(queues::completed(self))
    }

    fn events<'a>(
        &'a self,
        search: EventSearch<'a>,
        limit: usize,
    ) -> Answer<'a, Page<StoredEvent>> {
        Box::pin(events::events(self, search, limit))
    }

    fn ids_of_key<'a>(
        &'a self,
        key: &'a OrderingKey,
        after: Option<&'a str>,
    ) -> Answer<'a, Page<EventId>> {
        Box::pin(events::ids_of_key(self, key, after))
    }

    fn lists_newest_first(&self) -> bool {
        true
    }

    fn sessions(&self, now: Timestamp, steady: Timestamp) -> Answer<'_, Vec<Session>> {
        Box::pin(sessions::sessions(self, now, steady))
    }

    fn pauses(&self) -> Answer<'_, Vec<Pause>> {
        Box::pin(pauses::pauses(self))
    }

    fn rate_limits(&self) -> Answer<'_, Vec<RateLimit>> {
        Box::pin(self.list_rate_limits())
    }

    fn database_problems(&self, now: Timestamp) -> Answer<'_, Vec<DatabaseProblem>> {
        Box::pin(database_problems::list(self, now))
    }

    fn held_locks(&self, now: Timestamp) -> Answer<'_, Vec<(Waiters, DatabaseProblem)>> {
        Box::pin(database_problems::held_locks(self, now))
    }

    fn step<'a>(&'a self, step: &'a Step) -> Answer<'a, Record> {
        Box::pin(step::apply(self, step))
    }

    fn purge_slack(&self) -> Duration {
        crate::sqlite::retention::purge::SLACK
    }

    fn unfinished_records(&self) -> Answer<'_, Vec<Record>> {
        Box::pin(step::unfinished_records(self))
    }

    fn records(&self, before: Option<u64>, limit: usize) -> Answer<'_, Vec<Record>> {
        Box::pin(step::records(self, before, limit))
    }

    fn put_reports<'a>(&'a self, reports: &'a [Report], existing: Existing) -> Answer<'a, ()> {
        Box::pin(reports::put(self, reports, existing))
    }

    fn reports(
        &self,
        kind: ReportKind,
        range: Range<Timestamp>,
        limit: usize,
    ) -> Answer<'_, Vec<Report>> {
        Box::pin(reports::list(self, kind, range, limit))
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
