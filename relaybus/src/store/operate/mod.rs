//! What [`Admin`](crate::admin::Admin) asks of a store: facts a page at a time, and changes that are
//! recorded with them.
//!
//! A store decides nothing here. Which rows an action selects, what a fact means and what is hidden
//! from whom is the same for all stores, and is in [`crate::admin`].
//!
//! # Invariants
//!
//! 1. *Free*: nothing is written for this module about a delivery that succeeds at its first attempt.
//! 2. *Bounded*: a question reads its answer and at most [`COUNTED`] entries for each count in it,
//!    however much is stored. The exceptions say so.
//! 3. *Recorded*: a [`Step`] changes rows and its record together, or neither; and only once.
//! 4. *Workers win*: a step changes a delivery only as it was read ([`Delivery::claims`]), and none
//!    that a session holds. It ends the tokens of what it changes: so where a claim and a step pass
//!    each other unseen, that attempt counts for nothing.
//! 5. *Paused*: a claim hands out nothing of a paused handler or key, from a session's first turn on,
//!    or else from its next turn that sweeps. That turn tells the pauses
//!    ([`Turn::paused`](super::Turn::paused)). What waits is not written to.

mod count;
mod delivery;
mod error_id;
mod questions;
mod reports;
mod step;

pub use count::{COUNTED, Count, Counting};
pub use delivery::{Chain, Delivery, FAILURES_KEPT, Failure, Located, StoredEvent};
pub use error_id::ErrorId;
pub(crate) use error_id::pattern_of;
pub use questions::{
    DeadGroup, DeadRange, EventSearch, Listing, Page, Pause, PauseTarget, Queue, Session,
};
pub use reports::{Existing, Report, ReportKind};
pub use step::{Change, Record, Step};

use std::ops::Range;

pub use futures_util::future::BoxFuture;

use crate::clock::Timestamp;
use crate::error::Result;
use crate::event::EventId;
use crate::handler_id::HandlerId;

/// What an [`AdminStore`] answers with.
pub type Answer<'a, T> = BoxFuture<'a, Result<T>>;

/// The side of a store that operators use. The module page has its contract.
///
/// Every future may be dropped at any await. A handler that the store has never heard of has nothing:
/// asking about it is no error and writes nothing.
pub trait AdminStore: Send + Sync {
    /// Which store this is, for people: `PostgreSQL, schema app`. It has no address or password.
    fn description(&self) -> String;

    /// Every handler with unfinished or dead deliveries, in any order.
    fn queues(&self, counting: Counting, now: Timestamp) -> Answer<'_, Vec<Queue>>;

    /// Up to `limit` deliveries behind `after`, which is the [`Page::next`] of the page before. Any
    /// other text there is `RELAYBUS_CONFIGURATION`.
    fn page<'a>(
        &'a self,
        listing: &'a Listing,
        after: Option<&'a str>,
        limit: usize,
    ) -> Answer<'a, Page<Delivery>>;

    /// An event with those of its deliveries that are unfinished or dead.
    fn locate<'a>(&'a self, event: &'a EventId) -> Answer<'a, Option<Located>>;

    /// Where a delivery stands among the unfinished of its handler and key. `None` when it has no
    /// key, or the key has none of them.
    fn chain<'a>(&'a self, delivery: &'a Delivery) -> Answer<'a, Option<Chain>>;

    /// Up to `limit` groups of dead letters, of one handler or of all, in any order. Each is counted
    /// up to `counted`: a larger one has [`Count::AtLeast`] that.
    fn dead_groups<'a>(
        &'a self,
        handler: Option<&'a HandlerId>,
        counted: u64,
        limit: usize,
    ) -> Answer<'a, Vec<DeadGroup>>;

    /// How many dead letters are in a range.
    fn count_dead<'a>(&'a self, range: &'a DeadRange, counting: Counting) -> Answer<'a, Count>;

    /// Up to `limit` events.
    fn events<'a>(&'a self, search: EventSearch<'a>, limit: usize)
    -> Answer<'a, Page<StoredEvent>>;

    /// The sessions that nobody has closed or taken over. `steady` is `now` by the clock that only
    /// passes, for stores that measure leases by it.
    fn sessions(&self, now: Timestamp, steady: Timestamp) -> Answer<'_, Vec<Session>>;

    /// All pauses.
    fn pauses(&self) -> Answer<'_, Vec<Pause>>;

    /// Makes a change and records it, in one transaction; then wakes workers as a publish does.
    /// Returns the record as it is afterwards.
    fn step<'a>(&'a self, step: &'a Step) -> Answer<'a, Record>;

    /// Up to `limit` records with a number below `before`, the highest first.
    fn records(&self, before: Option<u64>, limit: usize) -> Answer<'_, Vec<Record>>;

    /// Writes reports, with one statement. It need not be durable, and wakes nobody.
    fn put_reports<'a>(&'a self, reports: &'a [Report], existing: Existing) -> Answer<'a, ()>;

    /// Up to `limit` reports of a kind whose time is in `range`, the latest first. The range may reach
    /// from [`Timestamp::EPOCH`] to [`Timestamp::MAX`].
    fn reports(
        &self,
        kind: ReportKind,
        range: Range<Timestamp>,
        limit: usize,
    ) -> Answer<'_, Vec<Report>>;

    /// Deletes the reports of a kind whose time is in `range`: those of one name, or all.
    fn delete_reports<'a>(
        &'a self,
        kind: ReportKind,
        range: Range<Timestamp>,
        name: Option<&'a str>,
    ) -> Answer<'a, ()>;
}
