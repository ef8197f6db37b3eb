//! The admin queries and actions of the PostgreSQL store: its implementation of [`AdminStore`].
//!
//! # Invariant
//!
//! A step locks its audit log row before it makes its change, and holds the lock until it commits. It changes a
//! delivery only if no session's row lists the delivery as claimed, and it increments the delivery's `claims`.
//!
//! # Races
//!
//! - *The same step runs twice concurrently.* The second waits for the audit log row, finds a different step count,
//!   and changes nothing.
//! - *A claim.* A claim does not lock deliveries, so a step cannot see an uncommitted claim. That claim returns the
//!   old value of `claims`, with which the worker can no longer complete or settle the delivery.
//! - *A worker for the old handler starts during a hand-over.* The step locks the handler's lanes before it checks
//!   for sessions. Either it sees the new session, or that session cannot acquire a lane until the step commits.
//! - *A settlement, a takeover or another action.* These also increment `claims`. A step that waited for such a row
//!   compares `claims` again and skips the row.
//! - *A session continues a key after a sequence number*, while a step inserts deliveries before and after that
//!   number. The turn claims a delivery with nonzero `claims` only if it is the first of its key. The next sweep
//!   finds any delivery that a cursor has already passed.
//! - *A publish with the same key.* A step assigns no sequence numbers, so it does not need the key's lock.
//! - *A publish of the same event.* Both lock the event's row to add a handler, so the second sees the first one's
//!   change.
//! - *A purge.* The purge skips dead letters and events that a step has locked, and the step does not find rows
//!   that the purge has deleted.
//! - *Locks are taken in a different order.* A step's lock timeout is shorter than the server's deadlock detection
//!   delay. When it expires, the step releases all its locks and starts again.
//!
//! Queries lock no rows. `admin_query` documents their limits.

mod admin_query;
mod dead;
mod deliver;
mod error_ids;
mod events;
mod hand_over;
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
use std::time::Duration;

use futures_util::TryFutureExt;
use relaybus::store::operate::{
    AdminStore, Answer, Chain, Change, Count, Counting, DeadGroup, DeadRange, Delivery,
    EventSearch, Existing, Listing, Located, Page, Pause, Queue, Record, Report, ReportKind,
    Session, Step, StoredEvent,
};
use relaybus::{Result, clock::Timestamp, event::EventId, registry::HandlerId};

use super::error::located;
use super::inner::Inner;
use crate::step_work::Work;

impl AdminStore for Inner {
    fn description(&self) -> String {
        format!("PostgreSQL, schema {}", self.names.schema)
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

    fn sessions(&self, now: Timestamp, steady: Timestamp) -> Answer<'_, Vec<Session>> {
        self.answer(sessions::list(self, now, steady))
    }

    fn pauses(&self) -> Answer<'_, Vec<Pause>> {
        self.answer(pauses::list(self))
    }

    fn rate_limits(&self) -> Answer<'_, Vec<relaybus::store::RateLimit>> {
        self.answer(pauses::rate_limits(self))
    }

    fn step<'a>(&'a self, step: &'a Step) -> Answer<'a, Record> {
        self.answer(step::make(self, step, Work::Own))
    }

    fn step_each<'a>(
        &'a self,
        step: &'a Step,
        changes: &'a [(Change, Timestamp)],
    ) -> Answer<'a, Record> {
        self.answer(step::make(self, step, Work::Each(changes)))
    }

    fn purge_slack(&self) -> Duration {
        Duration::from_secs(super::settle::SLACK_SECONDS)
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

    fn delete_reports<'a>(
        &'a self,
        kind: ReportKind,
        range: Range<Timestamp>,
        name: Option<&'a str>,
    ) -> Answer<'a, ()> {
        self.answer(reports::delete(self, kind, range, name))
    }
}

impl Inner {
    fn answer<'a, T>(&'a self, call: impl Future<Output = Result<T>> + Send + 'a) -> Answer<'a, T> {
        Box::pin(call.map_err(|error| located(error, &self.address)))
    }
}
