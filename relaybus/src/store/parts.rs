//! The parts of a store that do not depend on the application's connection type, with one trait for each caller.

use std::fmt;
use std::sync::Arc;

use super::operate::{AdminStore, Answer, Page};
use super::subscriptions::SubscriptionStore;
use super::timers::{StoredTimer, TimerFound, TimerQuery, TimerWrite};
use super::{
    AppendBatch, Appended, Capabilities, Database, DeliveryId, EraseRequest, Lease, LeaseState,
    PurgeRequest, Purged, Requeued, SessionRequest, Settled, Settlement, Share, StateStore,
    Statistics, StoreFault, Turn, TurnRequest, TypeRef, WakeUp, WatchGuard,
};
use crate::clock::Timestamp;
use crate::event::EventId;

/// The parts of a store that do not depend on the application's connection type. Cloning is cheap.
///
/// Any release may change this type and the traits of its parts. See the [module documentation](super).
#[derive(Clone)]
#[non_exhaustive]
pub struct Parts {
    /// Describes the store, sets it up and closes it.
    pub backend: Arc<dyn Backend>,
    /// Serves the dispatchers, and publishers without a transaction.
    pub outbox: Arc<dyn Outbox>,
    /// Purges and erases finished events.
    pub retention: Arc<dyn RetentionStore>,
    /// Reads and changes the durable subscriptions.
    pub subscriptions: Arc<dyn SubscriptionStore>,
    /// Keeps retention settings, schedules and the transports' positions.
    pub state: Arc<dyn StateStore>,
    /// Runs admin queries and actions, and keeps the workers' reports.
    pub admin: Arc<dyn AdminStore>,
    /// Counts the buses that use the store and its clones. A stopping bus closes the store only if no other bus still uses
    /// it. With `None`, every bus closes the store when it stops.
    pub share: Option<Share>,
}

impl Parts {
    /// Groups the parts of a store that every bus closes when it stops. To keep a part in a type of its own, replace its field.
    #[must_use]
    pub fn new(
        backend: Arc<impl Backend + Outbox + 'static>,
        retention: Arc<impl RetentionStore + 'static>,
        admin: Arc<impl AdminStore + SubscriptionStore + StateStore + 'static>,
    ) -> Self {
        Self {
            backend: backend.clone(),
            outbox: backend,
            retention,
            subscriptions: admin.clone(),
            state: admin.clone(),
            admin,
            share: None,
        }
    }

    /// Makes only the last bus that uses these parts or their clones close the store.
    #[must_use]
    pub fn shared(mut self) -> Self {
        self.share.get_or_insert_default();
        self
    }

    /// Calls [`AdminStore::requeue`], with the store's own time if that is earlier than `now`. A caller whose clock is ahead
    /// therefore does not delay the deliveries.
    ///
    /// # Errors
    /// Returns the store's error.
    pub fn requeue<'a>(
        &'a self,
        ids: &'a [DeliveryId],
        now: Timestamp,
    ) -> Answer<'a, Vec<Requeued>> {
        Box::pin(async move {
            let now = self
                .outbox
                .server_time()
                .await?
                .map_or(now, |time| time.min(now));
            self.admin.requeue(ids, now).await
        })
    }

    /// Calls [`AdminStore::statistics`], and adds the number of completed deliveries if the store keeps them.
    ///
    /// # Errors
    /// Returns the store's error.
    pub fn statistics(&self, now: Timestamp) -> Answer<'_, Statistics> {
        Box::pin(async move {
            let mut statistics = self.admin.statistics(now).await?;
            if self.backend.capabilities().completion_history {
                statistics.completed = Some(self.admin.count_completed().await?);
            }
            Ok(statistics)
        })
    }
}

impl fmt::Debug for Parts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Parts").field(&self.backend.name()).finish()
    }
}

/// The part of a store that describes it, sets it up and closes it. Any release may change this trait.
pub trait Backend: Send + Sync {
    /// A short name for messages and spans, such as `sqlite`.
    fn name(&self) -> &'static str;

    /// Returns the optional features that this store supports.
    fn capabilities(&self) -> Capabilities;

    /// Returns the connection and transaction types that a transactional handler may take as a parameter. The bus
    /// checks its handlers against this list at startup.
    fn handles(&self) -> &'static [TypeRef];

    /// Returns the database that the store writes to. The bus rejects a connection or transaction that is known to
    /// belong to a different database.
    ///
    /// The default returns `None`, which disables this check.
    fn database(&self) -> Option<&Database> {
        None
    }

    /// Returns whether `error` is a serialization failure from the store's database client. If so, the bus retries
    /// a transaction that was opened with an isolation level. The bus calls this for the error that the
    /// transaction's closure returned, and for each error in its source chain.
    ///
    /// The default returns `false`, so only the store's own errors count as serialization failures.
    fn is_serialization_failure(&self, error: &(dyn std::error::Error + 'static)) -> bool {
        let _ = error;
        false
    }

    /// Classifies `error` if it comes from the store's database client and was caused by the database.
    ///
    /// The bus calls this for the error that a handler returned, and for each error in its source chain. An attempt
    /// that failed because of the database may not count toward the attempt limit.
    ///
    /// The default returns `None`, which attributes every error to the handler.
    fn fault_in(&self, error: &(dyn std::error::Error + 'static)) -> Option<StoreFault> {
        let _ = error;
        None
    }

    /// Creates or upgrades the store's schema. This is idempotent, and safe to call from many processes at once.
    #[doc(alias = "migrate")]
    fn setup(&self) -> Answer<'_, ()>;

    /// Checks that the store is ready to use, without creating or changing anything. `start` calls this instead of
    /// `setup` when automatic setup is disabled.
    fn verify(&self) -> Answer<'_, ()>;

    /// Closes the connections that the store opened itself, for all clones. This is idempotent.
    fn close(&self) -> Answer<'_, ()>;

    /// Immediately closes the connections that the store opened itself, without waiting for running statements.
    fn force_close(&self);
}

/// The part of a store that serves the dispatchers, and publishers without a transaction. Any release may change this
/// trait.
pub trait Outbox: Send + Sync {
    /// Writes events and their deliveries in a transaction of their own, with as few round trips as possible.
    fn append_alone<'a>(&'a self, batch: &'a AppendBatch) -> Answer<'a, Appended>;

    /// Sets a timer in a transaction of its own, if the store has a faster way than [`put_timer`](super::EventStore::put_timer).
    /// Returns `None` if it has written nothing, as the default does. It must do that if the timer is overdue.
    fn put_timer_alone<'a>(&'a self, _timer: &'a TimerWrite<'a>) -> Answer<'a, Option<TimerFound>> {
        Box::pin(std::future::ready(Ok(None)))
    }

    /// Registers a dispatcher in the store, and returns the session under which it claims deliveries.
    ///
    /// Some stores can declare a session dead before its lease expires, and may do so wrongly. Such a store must
    /// ring the request's [`LeaseAlarm`](super::LeaseAlarm) whenever the session is at risk of this.
    fn open_session<'a>(&'a self, request: &'a SessionRequest)
    -> Answer<'a, Box<dyn StoreSession>>;

    /// Looks up the state of a lease, to find out whether its handler's transaction committed after the response to
    /// the commit was lost.
    fn inspect<'a>(&'a self, lease: &'a Lease) -> Answer<'a, LeaseState>;

    /// Returns one page of committed timers, including empty ones. It takes no locks, and reads only the rows that it returns, or
    /// [a window](TimerQuery::containing).
    ///
    /// # Errors
    /// Any error if the database has no table of timers.
    fn list_timers<'a>(&'a self, query: &'a TimerQuery) -> Answer<'a, Vec<StoredTimer>>;

    /// Returns the store's current time, if it has a clock that workers on different machines share. The bus then
    /// uses that clock. Sessions also receive this time in [`Turn::store_time`].
    ///
    /// The default returns `None`, which suits stores that run on the same machine as their workers.
    fn server_time(&self) -> Answer<'_, Option<Timestamp>> {
        Box::pin(std::future::ready(Ok(None)))
    }

    /// Registers `wake` to be called whenever deliveries may have become due, including through commits in other
    /// processes if the store can detect them. Each call makes the dispatcher query the store for deliveries, so call
    /// `wake` once for a commit that stored due deliveries, and not for other commits.
    ///
    /// Returns `None` if the store cannot report commits. The bus then checks for deliveries after each of its own
    /// commits, and finds all others by polling.
    ///
    /// # Errors
    /// `RELAYBUS_CONFIGURATION` makes `start` fail. After any other error, the bus polls.
    fn watch(&self, wake: WakeUp) -> Answer<'_, Option<WatchGuard>>;
}

/// The registration of one dispatcher in a store, from [`Outbox::open_session`]. Dropping it without
/// [`close`](Self::close) has the same effect as a crash. Any release may change this trait.
pub trait StoreSession: Send {
    /// Runs one dispatch cycle: completes deliveries, renews the lease, takes over the deliveries of dead workers, and
    /// then claims due deliveries.
    ///
    /// After an `Err`, the outcome of the call is unknown. The caller resends its completions, and the store
    /// returns [`Settled::Gone`] for those that were already applied. Deliveries that the failed call claimed never
    /// reached the caller, so the store releases them before the session's next claim and counts no attempt.
    ///
    /// [`crate::Error::SessionLost`] means that the session was taken over. The call claimed nothing, and the
    /// caller must open a new session.
    #[doc(alias = "dispatch cycle", alias = "claim")]
    fn turn<'a>(&'a mut self, request: &'a TurnRequest<'a>) -> Answer<'a, Turn>;

    /// Records the outcome of attempts that did not complete: reschedules, dead-letters or releases each delivery,
    /// provided that its lease is still valid.
    ///
    /// Returns one result per settlement. Repeating a settlement changes nothing, and returns [`Settled::Lost`] or
    /// [`Settled::Gone`].
    #[doc(alias = "nack")]
    fn settle<'a>(
        &'a mut self,
        settlements: &'a [Settlement],
        now: Timestamp,
    ) -> Answer<'a, Vec<Settled>>;

    /// Unregisters the dispatcher and returns all its claimed deliveries to the queue, without counting an attempt.
    fn close(self: Box<Self>, now: Timestamp) -> Answer<'static, ()>;
}

/// The part of a store that purges and erases finished events. Any release may change this trait.
pub trait RetentionStore: Send + Sync {
    /// Deletes rows whose retention period has ended, up to approximately `limit` rows. Call it again while the
    /// result's `more` is `true`.
    fn purge<'a>(&'a self, request: &'a PurgeRequest) -> Answer<'a, Purged>;

    /// Replaces the payloads and headers of finished events with [`ERASED_PAYLOAD`](super::ERASED_PAYLOAD) and
    /// [`ERASED_HEADERS`](super::ERASED_HEADERS), and returns how many events it changed.
    /// The events stay stored for deduplication, and get no new deliveries.
    ///
    /// An event with a pending or processing delivery is never erased, even if that delivery is added concurrently.
    /// The exception is a concurrent requeue of a dead letter that the request does not keep, which may have the same
    /// result as a requeue after the call.
    fn erase_payloads<'a>(&'a self, request: &'a EraseRequest<'a>) -> Answer<'a, u64>;

    /// Returns one page of the events that have had a delivery and have not been erased, in any stable order. `after` is `None` for the first
    /// page, or the cursor of the previous one. Each call reads a bounded number of events.
    fn unerased_events<'a>(&'a self, after: Option<&'a str>) -> Answer<'a, Page<EventId>>;
}
