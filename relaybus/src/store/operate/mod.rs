//! The store interface behind [`Admin`](crate::admin::Admin): paginated queries, and changes that are written
//! together with their audit log entry.
//!
//! A store makes no policy decisions here. The logic that selects rows for an action, interprets results and
//! redacts fields is shared by all stores, and lives in [`crate::admin`].
//!
//! # Invariants
//!
//! 1. *No overhead on success*: a delivery that succeeds on its first attempt causes no writes for this module.
//! 2. *Bounded queries*: a query reads only the rows that it returns, plus at most [`COUNTED`] entries for each
//!    count, regardless of how much is stored. Exceptions are documented on the query.
//! 3. *Audited changes*: a [`Step`] changes rows and its audit log entry atomically, and is applied at most once.
//! 4. *Workers take precedence*: a step changes a delivery only if the delivery is unchanged since it was read
//!    ([`Delivery::claims`]) and no session has claimed it. The step invalidates the fencing tokens of the
//!    deliveries that it changes. If a claim races with a step and neither sees the other, the outcome of that
//!    attempt is therefore discarded.
//! 5. *Pauses*: a claim returns no deliveries of a paused handler or key. A new session observes a pause from its
//!    first turn, and a running session from its next sweep at the latest. That turn returns the pauses in
//!    [`Turn::paused`](super::Turn::paused). Pausing does not modify the waiting deliveries.

pub(crate) mod bodies;
mod count;
mod database_problem;
mod delivery;
mod error_id;
mod outcome;
mod queries;
mod reports;
mod step;

pub use bodies::largest_body;
pub use count::{COUNTED, Count, Counting};
pub use database_problem::DatabaseProblem;
#[doc(hidden)]
pub use database_problem::Waiters;
pub use delivery::{Chain, Delivery, FAILURES_KEPT, Failure, Located, StoredEvent};
pub use error_id::ErrorId;
pub(crate) use error_id::pattern_of;
pub use outcome::{DeliveryFacts, DeliveryOutcome, Sought};
#[doc(hidden)]
pub use queries::invalid_cursor;
pub use queries::{
    DeadGroup, DeadRange, EventSearch, KEY_MATCHES, KEY_WINDOW, Listing, Page, Pause, PauseTarget,
    Queue, Session,
};
pub use reports::{Existing, Report, ReportKind};
pub use step::{Change, Record, Step};

use std::ops::Range;

pub use futures_util::future::BoxFuture;
use futures_util::{StreamExt, TryStreamExt, stream};

use super::pauses::RateLimit;
use super::{
    DeliveryId, DeliveryPage, DeliveryQuery, EventPage, EventQuery, HandlerBacklog, Requeued,
    Statistics, defaults,
};
use crate::clock::Timestamp;
use crate::error::Result;
use crate::event::{EventId, HandlerId, OrderingKey};

/// The maximum number of deliveries in one call of [`AdminStore::delivery_facts`].
pub(crate) const MAX_SOUGHT: usize = 5_000;

/// The boxed future that the methods of a store's [parts](super::Parts) return.
pub type Answer<'a, T> = BoxFuture<'a, Result<T>>;

/// The administrative queries and changes that a store supports. See the [module documentation](self) for the
/// contract. Any release may change this trait.
///
/// Every returned future may be dropped at any await point. Querying a handler that is unknown to the store is not
/// an error: the result is empty, and nothing is written.
pub trait AdminStore: Send + Sync {
    /// Returns a human-readable description of the store, such as `PostgreSQL, schema app`. It must not contain an
    /// address or a password.
    fn description(&self) -> String;

    /// Returns the delivery counts of every handler that has unfinished or dead-lettered deliveries, in any order.
    fn queues(&self, counting: Counting, now: Timestamp) -> Answer<'_, Vec<Queue>>;

    /// Counts the pending deliveries of `handler` that have at least one counted attempt and are due after `after`.
    /// A store need not have an index for this. It may stop after reading [`Counting::limit`] deliveries, and then
    /// returns a lower bound. It may omit deliveries that wait for an earlier one with the same key.
    fn count_retries<'a>(
        &'a self,
        handler: &'a HandlerId,
        after: Timestamp,
        counting: Counting,
    ) -> Answer<'a, Count>;

    /// Returns one page of deliveries, oldest event first.
    fn list_deliveries<'a>(
        &'a self,
        query: &'a DeliveryQuery,
        now: Timestamp,
    ) -> Answer<'a, DeliveryPage>;

    /// Returns one page of stored events, ordered by id. Events are listed until they are purged, whether or not
    /// they still have deliveries.
    ///
    /// Events whose ids a bus generated appear in the order in which that bus published them. The order of other
    /// ids depends on the store.
    fn list_events<'a>(&'a self, query: &'a EventQuery) -> Answer<'a, EventPage>;

    /// Returns the exact number of deliveries in each status except completed, and the due time of the oldest due delivery.
    ///
    /// The default uses [`queues`](Self::queues), and takes time in proportion to the backlog.
    fn statistics(&self, now: Timestamp) -> Answer<'_, Statistics> {
        defaults::statistics(self.queues(Counting::Exact, now))
    }

    /// Returns the exact number of unfinished deliveries of every handler that has any, including handlers that are not
    /// registered in this process.
    ///
    /// The default uses [`queues`](Self::queues), and takes time in proportion to the backlog.
    fn backlog(&self) -> Answer<'_, Vec<HandlerBacklog>> {
        // The time only divides the pending deliveries into two counts, which are added again.
        defaults::backlog(self.queues(Counting::Exact, Timestamp::EPOCH))
    }

    /// Returns a page of up to `limit` deliveries. `after` is `None` for the first page, or the [`Page::next`] cursor
    /// of the previous page. An invalid cursor fails with `RELAYBUS_CONFIGURATION`.
    fn page<'a>(
        &'a self,
        listing: &'a Listing,
        after: Option<&'a str>,
        limit: usize,
    ) -> Answer<'a, Page<Delivery>>;

    /// Looks up an event together with its unfinished and dead-lettered deliveries.
    ///
    /// The default calls [`events`](Self::events) and [`locate_deliveries`](Self::locate_deliveries). A store on a server
    /// overrides it to save a round trip.
    fn locate<'a>(&'a self, event: &'a EventId) -> Answer<'a, Option<Located>> {
        Box::pin(async move {
            let search = EventSearch::Ids(std::slice::from_ref(event));
            let Some(stored) = self.events(search, 1).await?.items.pop() else {
                return Ok(None);
            };
            let id = |handler: &HandlerId| DeliveryId::new(handler.clone(), event.clone());
            let ids: Vec<DeliveryId> = stored.handlers.iter().map(id).collect();
            let deliveries: Vec<Delivery> = self.locate_deliveries(&ids).await?;
            Ok(Some(Located {
                event: stored,
                deliveries,
            }))
        })
    }

    /// Returns those of the deliveries `ids` that are unfinished or dead-lettered, in any order. The result may also
    /// include other deliveries of the same events. A requeue by id passes up to 500 ids in each call.
    fn locate_deliveries<'a>(&'a self, ids: &'a [DeliveryId]) -> Answer<'a, Vec<Delivery>>;

    /// Returns the facts of each of up to 5,000 deliveries, in the same order. All facts of a delivery must come from one
    /// snapshot of committed data. While [`wait_for`](crate::RelayBus::wait_for) waits, it calls this ten times per second, so use one
    /// query.
    fn delivery_facts<'a>(&'a self, sought: &'a [Sought]) -> Answer<'a, Vec<DeliveryFacts>>;

    /// Returns the position of `delivery` among the unfinished deliveries with the same handler and key. Returns
    /// `None` if the delivery has no key, or if the key has no unfinished deliveries.
    /// A dead letter that parks the key counts as unfinished here.
    fn chain<'a>(&'a self, delivery: &'a Delivery) -> Answer<'a, Option<Chain>>;

    /// Returns the [`chain`](Self::chain) of each delivery, in the same order. The default calls that method for each.
    fn chains<'a>(&'a self, deliveries: &'a [Delivery]) -> Answer<'a, Vec<Option<Chain>>> {
        let lookups: Vec<_> = deliveries.iter().map(|one| self.chain(one)).collect();
        Box::pin(stream::iter(lookups).buffered(1).try_collect())
    }

    /// Returns up to `limit` groups of dead letters, for one handler or for all handlers, in any order. The dead
    /// letters in a group have the same error fingerprint. The store counts at most `counted` of them, and reports a
    /// larger group's size as [`Count::AtLeast`].
    fn dead_groups<'a>(
        &'a self,
        handler: Option<&'a HandlerId>,
        counted: u64,
        limit: usize,
    ) -> Answer<'a, Vec<DeadGroup>>;

    /// Counts the dead letters in `range`.
    fn count_dead<'a>(&'a self, range: &'a DeadRange, counting: Counting) -> Answer<'a, Count>;

    /// Counts the entries of the completion history exactly. It is called only on a store that has
    /// [`Capabilities::completion_history`](super::Capabilities::completion_history).
    fn count_completed(&self) -> Answer<'_, u64>;

    /// Returns up to `limit` events that match `search`, without the bodies that exceed [`largest_body`].
    fn events<'a>(&'a self, search: EventSearch<'a>, limit: usize)
    -> Answer<'a, Page<StoredEvent>>;

    /// Examines the next [`KEY_WINDOW`] events in the order of [`EventSearch::Newest`], and returns the ids of those that
    /// have the ordering key `key`, including delayed ones. It stops after [`KEY_MATCHES`] ids, and the next page continues there.
    fn ids_of_key<'a>(
        &'a self,
        key: &'a OrderingKey,
        after: Option<&'a str>,
    ) -> Answer<'a, Page<EventId>>;

    /// Returns whether the database has the table of timers, even if this store was opened without them. If so, the store
    /// must be able to list and cancel them. The default returns `false`, and leaves it to the store's capabilities.
    fn has_timers(&self) -> Answer<'_, bool> {
        Box::pin(std::future::ready(Ok(false)))
    }

    /// Returns the sessions (dispatcher registrations) that have been neither closed nor taken over by another worker.
    /// `monotonic` is the current monotonic time, for stores that use it to measure leases.
    fn sessions(&self, now: Timestamp, monotonic: Timestamp) -> Answer<'_, Vec<Session>>;

    /// Returns all active pauses.
    fn pauses(&self) -> Answer<'_, Vec<Pause>>;

    /// Returns the stored rate limits, which may include expired ones. [`Change::Resume`] of a whole handler deletes
    /// the handler's rate limits, and counts as a hit if it had any.
    fn rate_limits(&self) -> Answer<'_, Vec<RateLimit>>;

    /// Returns the conditions of the database itself that need an operator. Every overview calls this method, and
    /// continues without its result if it fails. The default returns none.
    fn database_problems(&self, now: Timestamp) -> Answer<'_, Vec<DatabaseProblem>> {
        let _ = now;
        Box::pin(std::future::ready(Ok(Vec::new())))
    }

    /// Not public API. Describes the transactions whose locks others have been waiting for.
    #[doc(hidden)]
    fn held_locks(&self, now: Timestamp) -> Answer<'_, Vec<(Waiters, DatabaseProblem)>> {
        let _ = now;
        Box::pin(std::future::ready(Ok(Vec::new())))
    }

    /// Applies one step of an admin action, such as a requeue, and updates the action's audit log entry in the same
    /// transaction. Then wakes the workers, as publishing an event does. Returns the updated entry.
    fn step<'a>(&'a self, step: &'a Step) -> Answer<'a, Record>;

    /// Makes dead letters pending again and resets their attempt counts. Returns one result per id. Deliveries that
    /// are not dead letters are left unchanged.
    ///
    /// The default uses [`step`](Self::step). It writes one audit log entry for each handler and for every 500 dead
    /// letters, with the actor `application`.
    fn requeue<'a>(&'a self, ids: &'a [DeliveryId], now: Timestamp) -> Answer<'a, Vec<Requeued>> {
        defaults::requeue(self, ids, now)
    }

    /// Returns up to `limit` audit log entries whose number is below `before`, newest first.
    fn records(&self, before: Option<u64>, limit: usize) -> Answer<'_, Vec<Record>>;

    /// Returns the audit log entries of all unfinished actions, newest first, without reading the others.
    fn unfinished_records(&self) -> Answer<'_, Vec<Record>>;

    /// Saves workers' status and metrics reports in one statement. The write need not be durable, and does not wake
    /// workers.
    fn put_reports<'a>(&'a self, reports: &'a [Report], existing: Existing) -> Answer<'a, ()>;

    /// Returns up to `limit` reports of the given kind whose time is in `range`, newest first. The range may extend
    /// from [`Timestamp::EPOCH`] to [`Timestamp::MAX`].
    fn reports(
        &self,
        kind: ReportKind,
        range: Range<Timestamp>,
        limit: usize,
    ) -> Answer<'_, Vec<Report>>;

    /// Not public API. Returns the time of the report that `newer` reports of its kind follow. A store on a server
    /// overrides this, so that it need not transfer them.
    #[doc(hidden)]
    fn report_time(&self, kind: ReportKind, newer: usize) -> Answer<'_, Option<Timestamp>> {
        let reports = self.reports(kind, Timestamp::EPOCH..Timestamp::MAX, newer + 1);
        Box::pin(async move { Ok(reports.await?.get(newer).map(|report| report.at)) })
    }

    /// Deletes the reports of the given kind whose time is in `range`. If `name` is set, deletes only reports with
    /// that name.
    fn delete_reports<'a>(
        &'a self,
        kind: ReportKind,
        range: Range<Timestamp>,
        name: Option<&'a str>,
    ) -> Answer<'a, ()>;
}
