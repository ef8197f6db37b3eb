//! The side of the store that operators use: questions, and the steps of their actions.
//!
//! Questions take no lock and have connections of their own: no worker waits for one.
//!
//! # Invariant
//!
//! A step is one transaction with its record, under the only write lock. It leaves every delivery in
//! exactly one of `ready`, `waiting` and `dead`, every key that has followers with a head, and what a
//! session has marked as it was. A parked dead letter also has a marker: see `parked`.
//!
//! # Interleavings
//!
//! Nothing meets a step in its middle. What threatens is what came since its deliveries were read:
//! - *A claim*: a step changes no row with a session.
//! - *A claim of a run*, which marks only its head: a follower that may be in a run is not given up,
//!   and nothing is handed over beside a session. A follower that is not due is made due; should a
//!   claim at a later time have taken it, its `claims` have risen, and it becomes a head that is free.
//! - *A settlement or a takeover*: both raise `claims`, which the step compares. Ending a session is
//!   the first step of a takeover, and the next sweep of anybody, or a hand-over, does the rest.
//! - *A publish on the same key*: whatever becomes pending goes through the view `place`, which orders
//!   it by its event's number; where a head leaves, the next is promoted in the same transaction.
//! - *A purge*: it reads in one statement which events have deliveries, so it sees one that moves.
//!   Delivering changes the event's `handlers`, which its delete compares.
//! - *The same step twice at once*: the second finds another number of steps in the record.
//! - *A dropped future*: the transaction is rolled back as a whole, or was committed as a whole.

mod cursor;
mod dead;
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

pub(super) use cursor::hex;

use std::ops::Range;
use std::time::Duration;

use relaybus::store::operate::{
    AdminStore, Answer, Chain, Change, Count, Counting, DeadGroup, DeadRange, Delivery,
    EventSearch, Existing, Listing, Located, Page, Pause, Queue, Record, Report, ReportKind,
    Session, Step, StoredEvent,
};
use relaybus::{clock::Timestamp, event::EventId, registry::HandlerId};

use super::inner::Inner;
use super::options::DEFAULT_TABLE_PREFIX;
use crate::step_work::Work;

impl AdminStore for Inner {
    fn description(&self) -> String {
        let file = self.path.file_name().unwrap_or_default().display();
        match self.sql.prefix() {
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

    fn sessions(&self, now: Timestamp, steady: Timestamp) -> Answer<'_, Vec<Session>> {
        Box::pin(sessions::sessions(self, now, steady))
    }

    fn pauses(&self) -> Answer<'_, Vec<Pause>> {
        Box::pin(pauses::pauses(self))
    }

    fn rate_limits(&self) -> Answer<'_, Vec<relaybus::store::RateLimit>> {
        Box::pin(self.list_rate_limits())
    }

    fn step<'a>(&'a self, step: &'a Step) -> Answer<'a, Record> {
        Box::pin(step::step(self, step, Work::Own))
    }

    fn step_each<'a>(
        &'a self,
        step: &'a Step,
        changes: &'a [(Change, Timestamp)],
    ) -> Answer<'a, Record> {
        Box::pin(step::step(self, step, Work::Each(changes)))
    }

    fn purge_slack(&self) -> Duration {
        super::purge::SLACK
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
        Box::pin(reports::delete(self, kind, range, name))
    }
}
