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

mod again;
mod database_problems;
mod dead;
mod deliver;
mod events;
mod hand_over;
mod held_locks;
mod listing;
mod locate;
mod page;
mod pauses;
mod queues;
mod reports;
pub(crate) mod rows;
mod sessions;
pub(super) mod spare;
mod step;
mod subscriptions;

use crate::forward::forward;
use std::ops::Range;
use std::sync::Arc;

use relaybus::Result;
use relaybus::clock::Timestamp;
use relaybus::event::{EventId, OrderingKey};
use relaybus::registry::HandlerId;
use relaybus::store::operate::{
    AdminStore, Answer, Chain, Count, Counting, DatabaseProblem, DeadGroup, DeadRange, Delivery,
    DeliveryFacts, EventSearch, Existing, Listing, Located, Page, Pause, Queue, Record, Report,
    ReportKind, Session, Sought, Step, StoredEvent, Waiters,
};
use relaybus::store::{DeliveryId, DeliveryPage, DeliveryQuery, EventPage, EventQuery, RateLimit};
use tokio::sync::Semaphore;

use self::spare::IdleAdminConnection;
use super::append::Publisher;
use super::connection::admin_query::AdminQuery;
use super::db::Db;
use super::dispatch::Sessions;
use super::encoding::args::Binds;
use super::retention::Retention;
use crate::statements::Statement;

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

    fn query<'a>(&'a self, what: &'static str, sql: &'a Statement, binds: Binds) -> AdminQuery<'a> {
        AdminQuery::new(&self.db.connections, what, sql, binds)
    }

    /// Runs a statement that workers send, so it does not wait for running admin queries.
    async fn write(&self, what: &str, statement: &Statement, binds: Binds) -> Result {
        self.db.connections.fetch(what, statement, binds).await?;
        Ok(())
    }
}

impl AdminStore for Operator {
    fn description(&self) -> String {
        format!("PostgreSQL, schema {}", self.db.names.schema)
    }

    forward! {
        answer;
        fn queues(counting: Counting, now: Timestamp) -> Vec<Queue> = queues::count;
        fn count_retries(handler: &'a HandlerId, after: Timestamp, counting: Counting)
            -> Count = queues::retries;
        fn list_events(query: &'a EventQuery) -> EventPage = Self::events_page;
        fn page(listing: &'a Listing, after: Option<&'a str>, limit: usize)
            -> Page<Delivery> = page::read;
        fn locate(event: &'a EventId) -> Option<Located> = locate::event;
        fn locate_deliveries(ids: &'a [DeliveryId]) -> Vec<Delivery> = locate::deliveries;
        fn delivery_facts(sought: &'a [Sought]) -> Vec<DeliveryFacts> = again::read;
        fn chain(delivery: &'a Delivery) -> Option<Chain> = locate::chain;
        fn chains(deliveries: &'a [Delivery]) -> Vec<Option<Chain>> = locate::chains;
        fn dead_groups(handler: Option<&'a HandlerId>, counted: u64, limit: usize)
            -> Vec<DeadGroup> = dead::groups;
        fn count_dead(range: &'a DeadRange, counting: Counting) -> Count = dead::count;
        fn count_completed() -> u64 = queues::completed;
        fn events(search: EventSearch<'a>, limit: usize) -> Page<StoredEvent> = events::search;
        fn ids_of_key(key: &'a OrderingKey, after: Option<&'a str>)
            -> Page<EventId> = events::ids_of_key;
        fn sessions(now: Timestamp, monotonic: Timestamp) -> Vec<Session> = sessions::list;
        fn pauses() -> Vec<Pause> = pauses::list;
        fn rate_limits() -> Vec<RateLimit> = pauses::rate_limits;
        fn database_problems(now: Timestamp) -> Vec<DatabaseProblem> = database_problems::list;
        fn held_locks(now: Timestamp) -> Vec<(Waiters, DatabaseProblem)> = held_locks::list;
        fn step(step: &'a Step) -> Record = step::apply;
        fn records(before: Option<u64>, limit: usize) -> Vec<Record> = step::records;
        fn unfinished_records() -> Vec<Record> = step::unfinished_records;
        fn put_reports(reports: &'a [Report], existing: Existing) -> () = reports::put;
        fn reports(kind: ReportKind, range: Range<Timestamp>, limit: usize)
            -> Vec<Report> = reports::read;
        fn report_time(kind: ReportKind, newer: usize) -> Option<Timestamp> = reports::time;
    }

    fn list_deliveries<'a>(
        &'a self,
        query: &'a DeliveryQuery,
        _now: Timestamp,
    ) -> Answer<'a, DeliveryPage> {
        self.answer(self.deliveries_page(query))
    }

    fn has_timers(&self) -> Answer<'_, bool> {
        self.answer(self.db.schema.has_table("timers"))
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
