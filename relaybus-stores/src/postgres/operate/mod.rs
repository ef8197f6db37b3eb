//! The admin queries and actions of the PostgreSQL store: its implementation of [`AdminStore`].
//!
//! # Invariant
//!
//! An admin action consists of one or more *steps*, each of which is one transaction. A step locks the action's audit
//! log row before it makes its change, and holds the lock until it commits. It changes a delivery only if no session's
//! row lists the delivery as claimed. It also increments the delivery's `claims` counter, which invalidates its fencing
//! tokens.
//!
//! # Races
//!
//! - *The same step runs twice concurrently.* The second waits for the audit log row, finds that the step is already
//!   recorded there, and changes nothing.
//! - *A claim.* A claim does not lock deliveries, so a step cannot see an uncommitted claim. That claim returns the
//!   old value of `claims`, with which the worker can no longer complete or settle the delivery.
//! - *A worker starts for a handler whose deliveries are being reassigned to another.* The step locks the handler's
//!   lanes before it checks for sessions. Either it sees the new session, or that session cannot acquire a lane until
//!   the step commits.
//! - *A retry, a dead-lettering, a release, a takeover or another action.* These also increment `claims`. A step that
//!   waited for such a row compares `claims` again and skips the row.
//! - *A step requeues or reassigns deliveries of a key that a session is working through.* The session continues the
//!   key after the last sequence number that it ran. It could therefore claim a changed delivery above that number, and
//!   skip another below it. But the step has incremented `claims`, and a run with such a delivery must start at the
//!   key's first pending delivery. The next sweep finds that first delivery.
//! - *A publish with the same key.* A step assigns no sequence numbers, so it does not need the key's lock.
//! - *A publish of the same event.* Both lock the event's row to add a handler, so the second sees the first one's
//!   change.
//! - *A purge.* The purge skips dead letters and events that a step has locked, and the step does not find rows
//!   that the purge has deleted.
//! - *Locks are taken in a different order.* A step's lock timeout is shorter than the server's deadlock detection
//!   delay. When it expires, the step releases all its locks and starts again.
//!
//! Queries lock no rows. `admin_query` documents their limits.

mod database_problems;
mod dead;
mod deliver;
mod events;
mod hand_over;
mod held_locks;
mod listing;
mod locate;
mod page;
mod parked;
mod pauses;
mod queues;
mod reports;
pub(crate) mod rows;
mod sessions;
pub(super) mod spare;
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
    EventSearch, Existing, Listing, Located, Page, Pause, Queue, Record, Report, ReportKind,
    Session, Step, StoredEvent, Waiters,
};
use relaybus::store::{DeliveryId, DeliveryPage, DeliveryQuery, EventPage, EventQuery, RateLimit};
use tokio::sync::Semaphore;

use self::spare::IdleAdminConnection;
use super::append::Publisher;
use super::db::Db;
use super::dispatch::Sessions;
use super::retention::Retention;

/// Runs admin queries and actions, and changes subscriptions.
#[derive(Debug)]
pub(crate) struct Operator {
    db: Arc<Db>,
    publisher: Arc<Publisher>,
    retention: Arc<Retention>,
    sessions: Arc<Sessions>,
    /// Limits how many transactions of admin actions run at the same time, each on its own connection.
    admin_step_permits: Arc<Semaphore>,
    idle_admin_connection: Arc<IdleAdminConnection>,
}

impl Operator {
    pub(crate) fn new(
        db: Arc<Db>,
        publisher: Arc<Publisher>,
        retention: Arc<Retention>,
        sessions: Arc<Sessions>,
    ) -> Self {
        Self {
            db,
            publisher,
            retention,
            sessions,
            admin_step_permits: Arc::new(Semaphore::new(2)),
            idle_admin_connection: Arc::default(),
        }
    }

    pub(crate) fn idle_admin_connection(&self) -> &Arc<IdleAdminConnection> {
        &self.idle_admin_connection
    }

    fn answer<'a, T>(&'a self, call: impl Future<Output = Result<T>> + Send + 'a) -> Answer<'a, T> {
        self.db.connections.answer(call)
    }
}

impl AdminStore for Operator {
    fn description(&self) -> String {
        format!("PostgreSQL, schema {}", self.db.names.schema)
    }

    fn queues(&self, counting: Counting, now: Timestamp) -> Answer<'_, Vec<Queue>> {
        self.answer(queues::count(self, counting, now))
    }

    fn count_retries<'a>(
        &'a self,
        handler: &'a HandlerId,
        after: Timestamp,
        counting: Counting,
    ) -> Answer<'a, Count> {
        self.answer(queues::retries(self, handler, after, counting))
    }

    fn list_deliveries<'a>(
        &'a self,
        query: &'a DeliveryQuery,
        _now: Timestamp,
    ) -> Answer<'a, DeliveryPage> {
        self.answer(self.deliveries_page(query))
    }

    fn list_events<'a>(&'a self, query: &'a EventQuery) -> Answer<'a, EventPage> {
        self.answer(self.events_page(query))
    }

    fn page<'a>(
        &'a self,
        listing: &'a Listing,
        after: Option<&'a str>,
        limit: usize,
    ) -> Answer<'a, Page<Delivery>> {
        self.answer(page::read(self, listing, after, limit))
    }

    fn parked<'a>(
        &'a self,
        handler: &'a HandlerId,
        after: Option<&'a str>,
        limit: usize,
    ) -> Answer<'a, Page<Delivery>> {
        self.answer(parked::page(self, handler, after, limit))
    }

    fn locate<'a>(&'a self, event: &'a EventId) -> Answer<'a, Option<Located>> {
        self.answer(locate::event(self, event))
    }

    fn locate_deliveries<'a>(&'a self, ids: &'a [DeliveryId]) -> Answer<'a, Vec<Delivery>> {
        self.answer(locate::deliveries(self, ids))
    }

    fn chain<'a>(&'a self, delivery: &'a Delivery) -> Answer<'a, Option<Chain>> {
        self.answer(locate::chain(self, delivery))
    }

    fn dead_groups<'a>(
        &'a self,
        handler: Option<&'a HandlerId>,
        counted: u64,
        limit: usize,
    ) -> Answer<'a, Vec<DeadGroup>> {
        self.answer(dead::groups(self, handler, counted, limit))
    }

    fn count_dead<'a>(&'a self, range: &'a DeadRange, counting: Counting) -> Answer<'a, Count> {
        self.answer(dead::count(self, range, counting))
    }

    fn count_completed(&self) -> Answer<'_, u64> {
        self.answer(queues::completed(self))
    }

    fn events<'a>(
        &'a self,
        search: EventSearch<'a>,
        limit: usize,
    ) -> Answer<'a, Page<StoredEvent>> {
        self.answer(events::search(self, search, limit))
    }

    fn ids_of_key<'a>(
        &'a self,
        key: &'a OrderingKey,
        after: Option<&'a str>,
    ) -> Answer<'a, Page<EventId>> {
        self.answer(events::ids_of_key(self, key, after))
    }

    fn lists_newest_first(&self) -> bool {
        false
    }

    fn sessions(&self, now: Timestamp, steady: Timestamp) -> Answer<'_, Vec<Session>> {
        self.answer(sessions::list(self, now, steady))
    }

    fn pauses(&self) -> Answer<'_, Vec<Pause>> {
        self.answer(pauses::list(self))
    }

    fn rate_limits(&self) -> Answer<'_, Vec<RateLimit>> {
        self.answer(pauses::rate_limits(self))
    }

    fn database_problems(&self, now: Timestamp) -> Answer<'_, Vec<DatabaseProblem>> {
        self.answer(database_problems::list(self, now))
    }

    fn held_locks(&self, now: Timestamp) -> Answer<'_, Vec<(Waiters, DatabaseProblem)>> {
        self.answer(held_locks::list(self, now))
    }

    fn step<'a>(&'a self, step: &'a Step) -> Answer<'a, Record> {
        self.answer(step::apply(self, step))
    }

    fn purge_slack(&self) -> Duration {
        Duration::from_secs(super::dispatch::settle::SLACK_SECONDS)
    }

    fn unfinished_records(&self) -> Answer<'_, Vec<Record>> {
        self.answer(step::unfinished_records(self))
    }

    fn records(&self, before: Option<u64>, limit: usize) -> Answer<'_, Vec<Record>> {
        self.answer(step::records(self, before, limit))
    }

    fn put_reports<'a>(&'a self, reports: &'a [Report], existing: Existing) -> Answer<'a, ()> {
        self.answer(reports::put(self, reports, existing))
    }

    fn reports(
        &self,
        kind: ReportKind,
        range: Range<Timestamp>,
        limit: usize,
    ) -> Answer<'_, Vec<Report>> {
        self.answer(reports::read(self, kind, range, limit))
    }

    fn report_time(&self, kind: ReportKind, newer: usize) -> Answer<'_, Option<Timestamp>> {
        self.answer(reports::time(self, kind, newer))
    }

    fn delete_reports<'a>(
        &'a self,
        kind: ReportKind,
        range: Range<Timestamp>,
        name: Option<&'a str>,
    ) -> Answer<'a, ()> {
        self.answer(reports::delete(self, kind as i16, range, name))
    }
}
