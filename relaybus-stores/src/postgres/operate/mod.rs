//! What operators ask and change: this store's [`AdminStore`].
//!
//! # Invariant
//!
//! A step holds the row of its record from before its change until its commit. It changes a
//! delivery only where no session's row lists it, and counts its `claims` up.
//!
//! # Interleavings
//!
//! - *The same step twice at once*: the second waits for the record, and finds another number of
//!   steps there.
//! - *A claim*: it locks no delivery, so one that has not committed passes a step unseen. It hands
//!   out the old `claims`, under which nothing is completed or settled any more.
//! - *A worker of the old handler starts during a hand-over*: the step locks the handler's lanes and
//!   then looks for sessions. So it sees that one, or the session gets no lane before the commit.
//! - *A settlement, a takeover, another action*: they count `claims` up as well. A step that has
//!   waited for such a row compares again, and leaves it.
//! - *A session goes on with a key behind a sequence*, and a step puts deliveries before and behind
//!   that: the turn takes one with `claims` only where it is the first of its key. What lies behind
//!   a cursor is found by the next sweep.
//! - *A publish on the same key*: a step draws no sequence, so it needs no lock of the key.
//! - *A publish of the same event*: both hold the event's row when they add a handler, so the
//!   second sees it.
//! - *A purge*: it skips the dead letters and events that a step holds; of what it has deleted the
//!   step finds nothing.
//! - *Locks in another order*: a step waits for none as long as the server does before it looks for
//!   a deadlock. It gives all of its own back, and begins again.
//!
//! A question locks no row; `question` has its limits.

mod dead;
mod deliver;
mod error_ids;
mod events;
mod hand_over;
mod locate;
mod page;
mod pauses;
mod question;
mod queues;
mod reports;
mod rows;
mod sessions;
mod step;

use std::ops::Range;

use futures_util::TryFutureExt;
use relaybus::store::operate::{
    AdminStore, Answer, Chain, Count, Counting, DeadGroup, DeadRange, Delivery, EventSearch,
    Existing, Listing, Located, Page, Pause, Queue, Record, Report, ReportKind, Session, Step,
    StoredEvent,
};
use relaybus::{Result, clock::Timestamp, event::EventId, registry::HandlerId};

use super::error::located;
use super::inner::Inner;

impl AdminStore for Inner {
    fn description(&self) -> String {
        format!("PostgreSQL, schema {}", self.names.schema)
    }

    fn queues(&self, counting: Counting, now: Timestamp) -> Answer<'_, Vec<Queue>> {
        self.answer(queues::count(self, counting, now))
    }

    fn page<'a>(
        &'a self,
        listing: &'a Listing,
        after: Option<&'a str>,
        limit: usize,
    ) -> Answer<'a, Page<Delivery>> {
        self.answer(page::read(self, listing, after, limit))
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

    fn step<'a>(&'a self, step: &'a Step) -> Answer<'a, Record> {
        self.answer(step::make(self, step))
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
