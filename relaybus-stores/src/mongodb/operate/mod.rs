//! What operators ask and change.
//!
//! # Invariant
//!
//! A step reads and writes in one snapshot, and commits with its record. It counts up the claims of
//! each delivery that it leaves in the outbox changed. So of a step and an attempt of one delivery, only
//! one counts. A question takes no lock and one connection, and only a few are under way at once.
//!
//! # Interleavings
//!
//! - *A claim came first.* The session's document lists the delivery, and the step leaves it alone.
//! - *A claim passes the step.* It writes no delivery, so neither notices the other. Its handler runs,
//!   and what it then completes or settles misses the fence. A takeover charges nothing for it.
//! - *A completion, a verdict, a takeover or a purge* writes the delivery after the step's snapshot.
//!   That is a conflict: the step runs again and finds it changed. One that comes after the step's
//!   write waits for the commit and misses, or is a transaction and runs again.
//! - *A purge or a publish of the same id*, while an event gains a handler. All three write the
//!   event, and a purge deletes only with the handlers and hand-overs that it has seen.
//! - *A publish on the same key.* A step draws no position: each delivery keeps that of its event.
//! - *The same step twice at once.* Both write the record, or insert it under the unique index of
//!   plans. The loser runs again and finds the step counted. Two actions that draw one number do so too.
//! - *The commit is in doubt.* That is an error, and the caller may send the same step again.

mod changes;
mod cursor;
mod dead;
mod events;
mod hand_over;
mod locate;
mod page;
mod pauses;
mod queues;
mod reports;
mod sessions;
mod step;
mod subscriptions;

use std::ops::Range;
use std::time::Duration;

use futures_util::FutureExt;
use relaybus::event::EventId;
use relaybus::registry::HandlerId;
use relaybus::store::operate::{
    AdminStore, Answer, Chain, Change, Count, Counting, DeadGroup, DeadRange, Delivery,
    EventSearch, Existing, Listing, Located, Page, Pause, Queue, Record, Report, ReportKind,
    Session, Step, StoredEvent,
};
use relaybus::{Result, clock::Timestamp};

use super::connection::commands::Commands;
use super::inner::Inner;
use crate::step_work::Work;

/// How long a command may take that counts everything.
const EXACT_LIMIT: Duration = Duration::from_secs(3_600);

impl AdminStore for Inner {
    fn description(&self) -> String {
        format!("MongoDB, database {}", self.server.db.name())
    }

    fn queues(&self, counting: Counting, now: Timestamp) -> Answer<'_, Vec<Queue>> {
        self.in_turn(self.read_queues(counting, now))
    }

    fn count_retries<'a>(
        &'a self,
        handler: &'a HandlerId,
        after: Timestamp,
        counting: Counting,
    ) -> Answer<'a, Count> {
        self.in_turn(self.read_retries(handler, after, counting))
    }

    fn page<'a>(
        &'a self,
        listing: &'a Listing,
        after: Option<&'a str>,
        limit: usize,
    ) -> Answer<'a, Page<Delivery>> {
        self.in_turn(self.read_page(listing, after, limit))
    }

    fn parked<'a>(
        &'a self,
        handler: &'a HandlerId,
        after: Option<&'a str>,
        limit: usize,
    ) -> Answer<'a, Page<Delivery>> {
        self.in_turn(self.read_parked(handler, after, limit))
    }

    fn locate<'a>(&'a self, event: &'a EventId) -> Answer<'a, Option<Located>> {
        self.in_turn(self.read_located(event))
    }

    fn chain<'a>(&'a self, delivery: &'a Delivery) -> Answer<'a, Option<Chain>> {
        self.in_turn(self.read_chain(delivery))
    }

    fn dead_groups<'a>(
        &'a self,
        handler: Option<&'a HandlerId>,
        counted: u64,
        limit: usize,
    ) -> Answer<'a, Vec<DeadGroup>> {
        self.in_turn(self.read_groups(handler, counted, limit))
    }

    fn count_dead<'a>(&'a self, range: &'a DeadRange, counting: Counting) -> Answer<'a, Count> {
        self.in_turn(self.count("errors", dead::within(range), counting))
    }

    fn count_completed(&self) -> Answer<'_, u64> {
        self.in_turn(self.read_completed())
    }

    fn events<'a>(
        &'a self,
        search: EventSearch<'a>,
        limit: usize,
    ) -> Answer<'a, Page<StoredEvent>> {
        self.in_turn(self.read_events(search, limit))
    }

    fn sessions(&self, now: Timestamp, steady: Timestamp) -> Answer<'_, Vec<Session>> {
        self.in_turn(self.read_sessions(now, steady))
    }

    fn rate_limits(&self) -> Answer<'_, Vec<relaybus::store::RateLimit>> {
        self.in_turn(self.list_rate_limits())
    }

    fn pauses(&self) -> Answer<'_, Vec<Pause>> {
        self.in_turn(self.read_pauses())
    }

    fn step<'a>(&'a self, step: &'a Step) -> Answer<'a, Record> {
        self.make_step(step, Work::Own).boxed()
    }

    fn step_each<'a>(
        &'a self,
        step: &'a Step,
        changes: &'a [(Change, Timestamp)],
    ) -> Answer<'a, Record> {
        self.make_step(step, Work::Each(changes)).boxed()
    }

    fn purge_slack(&self) -> Duration {
        super::settle::SOON
    }

    fn records(&self, before: Option<u64>, limit: usize) -> Answer<'_, Vec<Record>> {
        self.in_turn(self.read_records(before, limit))
    }

    fn put_reports<'a>(&'a self, reports: &'a [Report], existing: Existing) -> Answer<'a, ()> {
        self.write_reports(reports, existing).boxed()
    }

    fn reports(
        &self,
        kind: ReportKind,
        range: Range<Timestamp>,
        limit: usize,
    ) -> Answer<'_, Vec<Report>> {
        self.in_turn(self.read_reports(kind, range, limit))
    }

    fn delete_reports<'a>(
        &'a self,
        kind: ReportKind,
        range: Range<Timestamp>,
        name: Option<&'a str>,
    ) -> Answer<'a, ()> {
        self.remove_reports(kind, range, name).boxed()
    }
}

impl Inner {
    fn in_turn<'a, T>(
        &'a self,
        question: impl Future<Output = Result<T>> + Send + 'a,
    ) -> Answer<'a, T> {
        Box::pin(async move {
            let _turn = self.questions.acquire().await;
            question.await
        })
    }

    fn looking(&self) -> Commands<'_> {
        self.server.to("run an admin query")
    }

    /// Commands that count, and how far they do.
    fn counting(&self, counting: Counting) -> (Commands<'_>, u64) {
        match counting {
            Counting::Bounded | Counting::Any => (self.looking(), counting.limit()),
            Counting::Exact => (self.looking().within(EXACT_LIMIT), u64::MAX),
        }
    }
}
