//! The store interface: the trait for persisting events and deliveries, and the contract that every store must
//! meet.
//!
//! You need this module only to implement or wrap a store. A store implements one trait, [`EventStore`], whose
//! methods work on batches. The contract test suite in `relaybus-testing` defines the required behaviour, and every
//! store passes it unchanged.
//!
//! **This interface is not stable.** Any release may change the traits and types that stores implement, including those
//! in [`operate`], [`queues`], [`subscriptions`] and [`timers`]. The changelog then gives the upgrade step. What
//! applications use stays compatible: [`EventStore`] as a bound, its `setup`, and the types that the bus and
//! [`crate::admin`] take or return.
//!
//! A store only does storage. The bus adds tracing, timeouts, validation and retries around each call. A store uses
//! the timestamps that the bus passes in, with one exception: if its server has a clock that all workers share, the
//! store reports that time ([`EventStore::server_time`]) and, on request, uses it to timestamp events
//! ([`AppendBatch::by_store_clock`]).
//!
//! # Terms
//!
//! - A **delivery** is one event for one handler. It is pending, processing, dead (dead-lettered) or completed.
//!   Completing a delivery deletes its row.
//! - A **session** is the registration of one dispatcher in the store. [`EventStore::open_session`] creates it, and
//!   it stays valid as long as it is renewed. Every session is new: it is never identified by a host name and never
//!   reused. Session methods take `&mut Session`, so the statements of one session run one at a time. The lease
//!   protocol relies on this, so that a late response is never confused with a newer statement.
//! - To **claim** a due delivery is to take a lease on it, so that no other session receives it.
//! - A **lease** identifies a claimed delivery and carries its fencing token. Every later write to the delivery
//!   must present the lease.
//! - The **fencing token** has the form `<lane>:<epoch>:<claims>`. `claims` is the number of earlier claims of the
//!   delivery that have ended, so the token of an older attempt never matches a newer claim, even one by the same
//!   worker.
//! - **Steady time** is monotonic time, and is used to measure leases. The wall-clock time `now` decides which
//!   deliveries are due.
//! - A **run** is a sequence of consecutive due deliveries with the same handler and key, claimed together by one
//!   worker.
//! - A **turn** is one dispatch cycle: a single call that completes deliveries, renews the session's lease and
//!   claims more deliveries ([`EventStore::turn`]). A turn that **sweeps** also checks the other sessions and takes
//!   over dead ones.
//! - A **lane** is one of the [`LANES`] hash partitions into which deliveries are divided by key. Some stores
//!   assign whole lanes to sessions.
//!
//! # Invariants
//!
//! 1. *Atomic*: [`append`](EventStore::append) writes only in the caller's transaction.
//! 2. *Deduplicated by id*: each event id is stored once. Appending the event again adds deliveries only for
//!    handlers that never had one, even if the earlier deliveries have completed. An event with the same id but a
//!    different type is rejected with [`crate::Error::EventIdConflict`], together with the rest of its batch. The
//!    caller's transaction stays usable. The same id from another source is a different event: see
//!    [`NewEvent::alias`].
//! 3. *Fenced*: completing, rescheduling, dead-lettering or releasing a delivery has no effect unless the lease's
//!    token is still valid.
//! 4. *Ordered*: a delivery with a key can be claimed only when no earlier delivery with the same handler and key
//!    is unfinished. "Earlier" means committed earlier. Dead-lettering a delivery unblocks the later ones,
//!    unless it [parks the key](#parked-keys). The
//!    deliveries of an unordered event ([`NewEvent::is_unordered`]) have no key until they
//!    [join](#delayed-events) it, including deliveries that are added later.
//! 5. *Single owner*: at most one live session is processing a delivery at any time.
//! 6. *Crashes count as attempts*: when a session ends without being closed, one attempt is counted for each
//!    delivery that it may have started. These are all its deliveries without a key, and the first unfinished
//!    delivery of each key. No attempt is counted for the later deliveries of a run. The [`AfterCrash`] policy of
//!    the session that takes over decides when the deliveries are due again.
//! 7. *Isolated handlers*: a claim neither reads nor modifies the deliveries of handlers that it did not request.
//! 8. *Tolerant of clock jumps*: a jump of the wall clock neither shortens nor extends a lease, and does not block
//!    a due delivery. The next sweep finds an event without a delay regardless of `now`, and also finds retries
//!    after the clock has jumped back. Delayed events become due according to the new time.
//!
//! Each store documents how it meets this contract: see [`crate::memory`] and the modules of `relaybus-stores`.
//!
//! In a store that assigns lanes to sessions, a session may not see unclaimed deliveries in another session's
//! lanes. The trait only guarantees that a session that keeps calling `turn` eventually claims every delivery that
//! no other session holds.
//!
//! # Delayed events
//!
//! A delayed event with a key is stored as unordered, so that it blocks nothing. The dispatcher that claims its delivery
//! does not run it, but settles it with [`Verdict::Join`].
//!
//! **Invariant:** a handler gets an event with a key only through a delivery that has that key. A joined delivery follows
//! every delivery of its key that had committed, and precedes those that are published afterwards.
//!
//! | Interleaving | Rule |
//! | --- | --- |
//! | A crash before the join | The delivery is claimed without a key again. The join itself is one atomic write. |
//! | A repeated or late join | It matches only a delivery without a key, so it cannot end a later claim. |
//! | A publisher's transaction on the key is open | The join takes no lock, and either event may be first. |
//! | Several delayed events of a key are due | The dispatcher joins them in due order. They share their key's lane, and a store without lanes first joins the earlier ones that other workers hold. |
//! | A worker of release 0.11.0 claims the delivery | It runs outside the order, unless it has already joined. |
//!
//! # Parked keys
//!
//! Invariant 4 has one exception. When a session dead-letters a keyed
//! delivery of a handler in [`SessionRequest::parking`], the dead letter is *parked*, unless
//! [`Settlement::may_park`] is `false`.
//!
//! **Invariant:** no claim returns a delivery that is later than a parked dead letter with the same handler and key.
//! Only a requeue or a discard ends this. To a claim, a parked dead letter is an unfinished delivery that never
//! becomes due. To every count and listing, it is a dead letter.
//!
//! | Interleaving | Rule |
//! | --- | --- |
//! | A crash between dead-lettering and parking | They are one atomic write. |
//! | The session holds later deliveries of the run | They are released with it, and then wait. |
//! | A publish on the key, before or after | It gets a later position, so it waits. |
//! | A claim during a requeue | The dead letter becomes pending in the write that unparks it, so it runs first. |
//! | An earlier delivery is requeued or added | It runs, because only later deliveries are blocked. It can be parked too. |
//! | A session that does not park claims the key | It is blocked too: the state belongs to the dead letter. |
//! | A repeated or late settlement | Parking ends the claim, so the fencing token no longer matches. |
//! | A purge, `RunNow`, `GiveUp` or a clock correction | They skip a parked dead letter. `GiveUp` never parks. |
//! | A hand-over | The dead letter moves no later than the deliveries that it blocks, and stays parked. |

mod admin;
mod alarm;
mod announce;
mod any;
mod append;
mod claim;
mod commit;
mod database;
mod defaults;
mod erase;
mod fault;
mod forward;
mod handle;
mod identity;
mod lease;
pub mod operate;
mod pauses;
pub mod queues;
mod session_waker;
mod settle;
mod share;
pub mod subscriptions;
pub mod timers;
mod transaction;
mod watchers;

pub use admin::{
    DEFAULT_PAGE, DeliveryCursor, DeliveryId, DeliveryPage, DeliveryQuery, DeliveryRecord,
    DeliveryStatus, EventPage, EventQuery, HandlerBacklog, MAX_PAGE, PurgeRequest, Purged,
    Requeued, Statistics,
};
pub use alarm::{ALARM_TIME, LeaseAlarm};
pub(crate) use announce::{announce, announce_within};
pub use any::{AnyFamily, AnySession, AnyStore, AnyTransaction};
pub use append::{AppendBatch, AppendOutcome, Appended, NewEvent};
pub use claim::{ClaimRequest, Claimed, HandlerLoad, HandlerSlots, Run, Turn, TurnRequest};
pub use commit::{CommitRequest, CompletionError};
pub use database::Database;
pub(crate) use database::{inside, with_marks};
pub(crate) use erase::ERASED_HEADER;
pub(crate) use erase::is_erased;
pub use erase::{ERASED_HEADERS, ERASED_PAYLOAD, EraseRequest};
pub use fault::StoreFault;
pub use handle::{Family, HandleOf, Lends, TypeRef};
pub(crate) use identity::original_id;
pub use identity::{ORIGINAL_ID, StoredCopy};
pub use lease::{
    AfterCrash, LANES, Lease, LeaseState, LeaseToken, SessionRequest, lane_of, stable_hash,
};
pub(crate) use pauses::RateLimits;
pub use pauses::{PauseSet, RateLimit};
pub use session_waker::SessionWaker;
pub use settle::{Completed, RunPart, Settled, Settlement, Verdict};
pub use share::Share;
pub(crate) use share::Sharer;
pub use transaction::{
    CommitError, IsolationLevel, LeftSavepoint, StoreTransaction, TransactionOptions,
};
pub use watchers::Watchers;

#[doc(inline)]
pub use crate::__forward_store as forward_store;

use std::any::Any;
use std::future::Future;
use std::sync::Arc;

use crate::clock::Timestamp;
use crate::error::Result;
use crate::event::EventId;

/// The optional features that a store supports. The store contract tests in `relaybus-testing` read these values, and
/// do not require a feature that is set to `false`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Capabilities {
    /// Events are persisted and survive a restart of the process.
    pub durable: bool,
    /// Several processes can use the same store concurrently.
    pub several_processes: bool,
    /// The store keeps a record of completed deliveries.
    pub completion_history: bool,
    /// Several write transactions can be open at the same time.
    pub concurrent_writers: bool,
    /// Whether the store detects events that an application commits in its own transaction, in this process or another
    /// one. If `true`, the store wakes dispatchers after such a commit, through [`EventStore::watch`].
    pub reports_commits: bool,
    /// The strictest isolation level that [`EventStore::begin`] accepts. It also accepts all weaker levels.
    pub strictest_isolation: Option<IsolationLevel>,
    /// The maximum number of handler transactions that can be open at once, if the store has such a limit. When the
    /// limit is reached, other transactional handlers wait for one of those transactions to end.
    pub handler_transactions: Option<usize>,
    /// The store keeps [queues] and rate limits, which event priorities and tenants need.
    pub scheduling: bool,
    /// The store keeps [timers], and they are enabled.
    pub timers: bool,
    /// After one of the store's transactions has ended early, no write through it can commit.
    pub rejects_stray_writes: bool,
    /// After [`StoreTransaction::protect_writes`], the application cannot commit the earlier writes by itself.
    pub protects_shared_writes: bool,
    /// A sentence that the bus adds to its error when a handler takes a transaction type that the store does not
    /// provide.
    pub handle_advice: Option<&'static str>,
}

impl Capabilities {
    /// Returns capabilities with no features enabled. Set the fields for the features that the store supports.
    #[must_use]
    pub const fn none() -> Self {
        Self {
            durable: false,
            several_processes: false,
            completion_history: false,
            concurrent_writers: false,
            reports_commits: false,
            strictest_isolation: None,
            handler_transactions: None,
            scheduling: false,
            timers: false,
            rejects_stray_writes: false,
            protects_shared_writes: false,
            handle_advice: None,
        }
    }
}

/// A callback that a store calls when deliveries may have become due. The call is only a hint: there may be nothing to
/// claim. The callback must be cheap and must not block.
pub type WakeUp = Arc<dyn Fn() + Send + Sync>;

/// A guard that keeps a [`WakeUp`] callback registered with a store. Dropping the guard unregisters the callback.
pub type WatchGuard = Box<dyn Any + Send + Sync>;

/// A storage backend for events and deliveries. See the [module documentation](self) for the contract.
///
/// To wrap another store, implement the methods that you want to change and generate the rest with
/// [`forward_store`].
///
/// The caller may drop any returned future at any await point. Your implementation must then leave no open transaction
/// or lock behind. A dropped call may already have taken effect, and the dispatcher retries it anyway, so every
/// operation must be safe to repeat.
#[doc(alias = "outbox", alias = "storage backend")]
pub trait EventStore: Send + Sync + 'static {
    /// The marker type that determines which connection and transaction types this store can write through.
    type Family: Family;
    /// The transaction type that [`EventStore::begin`] returns. It has no lifetime parameter, so that closures that
    /// use it can be spawned.
    type Transaction: HandleOf<Self::Family> + StoreTransaction;
    /// The state that the store keeps for one registered dispatcher (a session). See the [module documentation](self).
    type Session: Send + 'static;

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
    fn setup(&self) -> impl Future<Output = Result<()>> + Send;

    /// Checks that the store is ready to use, without creating or changing anything. `start` calls this instead of
    /// `setup` when automatic setup is disabled.
    fn verify(&self) -> impl Future<Output = Result<()>> + Send;

    /// Opens a transaction.
    fn begin<'a>(
        &'a self,
        options: &'a TransactionOptions,
    ) -> impl Future<Output = Result<Self::Transaction>> + Send + 'a;

    /// Writes events and their deliveries through `handle`, in the caller's transaction.
    ///
    /// An event that cannot be stored is rejected before the first statement runs. If an id belongs to a stored
    /// event of a different type ([`NewEvent::conflict_with`]), the whole batch is undone. In both cases the
    /// caller's transaction stays usable. A store that can only detect the id conflict at commit time fails the
    /// commit instead.
    fn append<'c>(
        &'c self,
        handle: <Self::Family as Family>::Handle<'c>,
        batch: &AppendBatch,
    ) -> impl Future<Output = Result<Appended>> + Send;

    /// Reads the subscriptions for a publisher that is about to append `batch` through `handle`, without waiting indefinitely
    /// for a second connection. With the default, `None`, the bus reads them from [`Self::subscription_store`].
    #[doc(hidden)]
    fn subscriptions_in<'c>(
        &'c self,
        handle: <Self::Family as Family>::Handle<'c>,
        batch: &'c AppendBatch,
    ) -> impl Future<Output = Result<Option<subscriptions::Versioned>>> + Send {
        self.__inner_subscriptions_in(handle, batch)
    }

    /// Not public API. [`forward_store`] defines this method instead of [`Self::subscriptions_in`], which a wrapper may
    /// define without listing it after `except`.
    #[doc(hidden)]
    fn __inner_subscriptions_in<'c>(
        &'c self,
        _handle: <Self::Family as Family>::Handle<'c>,
        _batch: &'c AppendBatch,
    ) -> impl Future<Output = Result<Option<subscriptions::Versioned>>> + Send {
        std::future::ready(Ok(None))
    }

    /// Not public API. Like [`Self::server_time`], for a publisher that holds `handle` and must not wait for a second
    /// connection. With the default, `None`, the bus calls that method with a timeout.
    #[doc(hidden)]
    fn __server_time_in<'c>(
        &'c self,
        _handle: <Self::Family as Family>::Handle<'c>,
    ) -> impl Future<Output = Result<Option<Timestamp>>> + Send {
        std::future::ready(Ok(None))
    }

    /// Writes events and their deliveries in a transaction of their own, with as few round trips as possible.
    fn append_alone<'a>(
        &'a self,
        batch: &'a AppendBatch,
    ) -> impl Future<Output = Result<Appended>> + Send + 'a;

    /// Sets, replaces or cancels a [timer](timers) through `handle`, in the caller's transaction. It makes the same checks of the
    /// handle as [`append`](Self::append), and a rejected write leaves the transaction usable.
    ///
    /// # Errors
    /// The default implementation returns `RELAYBUS_CONFIGURATION`.
    fn put_timer<'c>(
        &'c self,
        _handle: <Self::Family as Family>::Handle<'c>,
        _timer: &'c timers::TimerWrite<'c>,
    ) -> impl Future<Output = Result<timers::TimerFound>> + Send {
        std::future::ready(Err(timers::unsupported(self.name())))
    }

    /// Deletes those of the named timers that are due at `now`, including empty ones, and returns them in any order. `handle`
    /// belongs to a transaction from [`begin`](Self::begin).
    ///
    /// # Errors
    /// The default implementation returns `RELAYBUS_CONFIGURATION`.
    fn take_timers<'c>(
        &'c self,
        _handle: <Self::Family as Family>::Handle<'c>,
        _names: &'c [&'c str],
        _now: Timestamp,
    ) -> impl Future<Output = Result<Vec<timers::StoredTimer>>> + Send {
        std::future::ready(Err(timers::unsupported(self.name())))
    }

    /// Returns one page of committed timers, including empty ones. It takes no locks, and reads only the rows that it returns.
    ///
    /// # Errors
    /// The default implementation returns `RELAYBUS_CONFIGURATION`.
    fn list_timers<'a>(
        &'a self,
        _query: &'a timers::TimerQuery,
    ) -> impl Future<Output = Result<Vec<timers::StoredTimer>>> + Send + 'a {
        std::future::ready(Err(timers::unsupported(self.name())))
    }

    /// Not public API. Used by [`forward_store`], for a wrapper of the family `F`.
    #[doc(hidden)]
    fn __forward_timers<F>(&self) -> timers::ForwardTimers<'_, Self, F> {
        timers::ForwardTimers(self, std::marker::PhantomData)
    }

    /// Registers a dispatcher in the store, and returns the session under which it claims deliveries.
    ///
    /// Some stores can declare a session dead before its lease expires, and may do so wrongly. Such a store must
    /// ring the request's [`LeaseAlarm`] whenever the session is at risk of this.
    fn open_session<'a>(
        &'a self,
        request: &'a SessionRequest,
    ) -> impl Future<Output = Result<Self::Session>> + Send + 'a;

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
    fn turn<'a>(
        &'a self,
        session: &'a mut Self::Session,
        request: &'a TurnRequest<'a>,
    ) -> impl Future<Output = Result<Turn>> + Send + 'a;

    /// Records the outcome of attempts that did not complete: reschedules, dead-letters or releases each delivery,
    /// provided that its lease is still valid.
    ///
    /// Returns one result per settlement. Repeating a settlement changes nothing, and returns [`Settled::Lost`] or
    /// [`Settled::Gone`].
    #[doc(alias = "nack")]
    fn settle<'a>(
        &'a self,
        session: &'a mut Self::Session,
        settlements: &'a [Settlement],
        now: Timestamp,
    ) -> impl Future<Output = Result<Vec<Settled>>> + Send + 'a;

    /// Completes a delivery inside its handler's transaction. Any result other than [`Settled::Applied`] means that
    /// the lease is no longer valid, and the caller must roll back.
    fn complete_in<'a>(
        &'a self,
        transaction: &'a mut Self::Transaction,
        completed: &'a Completed,
        now: Timestamp,
    ) -> impl Future<Output = Result<Settled>> + Send + 'a;

    /// Completes several deliveries of one handler inside its transaction. Those of one key are in their order. Returns
    /// `false` if any lease is no longer valid, in which case the caller must roll back.
    ///
    /// The default calls [`complete_in`](Self::complete_in) for each delivery. [`forward_store`] does not forward this
    /// method, so a wrapper's own `complete_in` sees every completion.
    fn complete_all_in<'a>(
        &'a self,
        transaction: &'a mut Self::Transaction,
        completed: &'a [Completed],
        now: Timestamp,
    ) -> impl Future<Output = Result<bool>> + Send + 'a {
        async move {
            for one in completed {
                if self.complete_in(transaction, one, now).await? != Settled::Applied {
                    return Ok(false);
                }
            }
            Ok(true)
        }
    }

    /// Completes deliveries inside their handler's transaction and commits it. The transaction commits only if every
    /// lease is still valid. Returns the next transaction if the store has opened one for [`CommitRequest::chains`].
    ///
    /// The default is [`CommitRequest::in_two_steps`]. [`forward_store`] does not forward this method.
    fn complete_and_commit<'a>(
        &'a self,
        transaction: Self::Transaction,
        request: &'a CommitRequest<'a>,
    ) -> impl Future<Output = Result<Option<Self::Transaction>, CompletionError>> + Send + 'a {
        request.in_two_steps(self, transaction)
    }

    /// Looks up the state of a lease, to find out whether its handler's transaction committed after the response to
    /// the commit was lost.
    fn inspect<'a>(
        &'a self,
        lease: &'a Lease,
    ) -> impl Future<Output = Result<LeaseState>> + Send + 'a;

    /// Unregisters a dispatcher and returns all its claimed deliveries to the queue, without counting an attempt.
    fn close_session(
        &self,
        session: Self::Session,
        now: Timestamp,
    ) -> impl Future<Output = Result<()>> + Send;

    /// Returns one page of deliveries, oldest event first.
    fn list_deliveries<'a>(
        &'a self,
        query: &'a DeliveryQuery,
        now: Timestamp,
    ) -> impl Future<Output = Result<DeliveryPage>> + Send + 'a;

    /// Returns one page of stored events, ordered by id. Events are listed until they are purged, whether or not
    /// they still have deliveries.
    ///
    /// Events whose ids a bus generated appear in the order in which that bus published them. The order of other
    /// ids depends on the store.
    fn list_events<'a>(
        &'a self,
        query: &'a EventQuery,
    ) -> impl Future<Output = Result<EventPage>> + Send + 'a;

    /// Makes dead letters pending again and resets their attempt counts. Returns one result per id. Deliveries that
    /// are not dead letters are left unchanged.
    ///
    /// The default implementation uses [`operate`](Self::operate). It writes one audit log entry for each handler and
    /// for every 500 dead letters, with the actor `application`.
    ///
    /// # Errors
    /// The default implementation returns `RELAYBUS_CONFIGURATION` if `operate` returns `None`.
    fn requeue<'a>(
        &'a self,
        ids: &'a [DeliveryId],
        now: Timestamp,
    ) -> impl Future<Output = Result<Vec<Requeued>>> + Send + 'a {
        async move {
            let admin = defaults::required(self.operate(), self.name(), "requeue")?;
            // A caller whose clock is ahead of the store's must not delay the deliveries.
            let now = self.server_time().await?.map_or(now, |time| time.min(now));
            defaults::requeue(admin, ids, now).await
        }
    }

    /// Returns the exact number of deliveries in each status, and the due time of the oldest due delivery.
    ///
    /// The default implementation uses [`operate`](Self::operate), and takes time in proportion to the backlog.
    ///
    /// # Errors
    /// The default implementation returns `RELAYBUS_CONFIGURATION` if `operate` returns `None`.
    fn statistics(&self, now: Timestamp) -> impl Future<Output = Result<Statistics>> + Send {
        async move {
            let admin = defaults::required(self.operate(), self.name(), "statistics")?;
            let mut statistics = defaults::statistics(admin, now).await?;
            if self.capabilities().completion_history {
                statistics.completed = Some(admin.count_completed().await?);
            }
            Ok(statistics)
        }
    }

    /// Returns the exact number of unfinished deliveries of every handler that has any, including handlers that are not
    /// registered in this process.
    ///
    /// The default implementation uses [`operate`](Self::operate), and takes time in proportion to the backlog.
    ///
    /// # Errors
    /// The default implementation returns `RELAYBUS_CONFIGURATION` if `operate` returns `None`.
    fn backlog(&self) -> impl Future<Output = Result<Vec<HandlerBacklog>>> + Send {
        async move {
            let admin = defaults::required(self.operate(), self.name(), "backlog")?;
            defaults::backlog(admin).await
        }
    }

    /// Deletes rows whose retention period has ended, up to approximately `limit` rows. Call it again while the
    /// result's `more` is `true`.
    fn purge<'a>(
        &'a self,
        request: &'a PurgeRequest,
    ) -> impl Future<Output = Result<Purged>> + Send + 'a;

    /// Replaces the payloads and headers of finished events with [`ERASED_PAYLOAD`] and [`ERASED_HEADERS`], and returns
    /// how many events it changed. The events stay stored for deduplication, and get no new deliveries.
    ///
    /// An event with a pending or processing delivery is never erased, even if that delivery is added concurrently.
    /// The exception is a concurrent requeue of a dead letter that the request does not keep, which may have the same
    /// result as a requeue after the call.
    fn erase_payloads<'a>(
        &'a self,
        request: &'a EraseRequest<'a>,
    ) -> impl Future<Output = Result<u64>> + Send + 'a;

    /// Returns one page of the events that have not been erased, in any stable order. `after` is `None` for the first
    /// page, or the cursor of the previous one. Each call reads a bounded number of events.
    fn unerased_events<'a>(
        &'a self,
        after: Option<&'a str>,
    ) -> impl Future<Output = Result<operate::Page<EventId>>> + Send + 'a;

    /// Returns the store's current time, if it has a clock that workers on different machines share. The bus then
    /// uses that clock. Sessions also receive this time in [`Turn::store_time`].
    ///
    /// The default returns `None`, which suits stores that run on the same machine as their workers.
    fn server_time(&self) -> impl Future<Output = Result<Option<Timestamp>>> + Send {
        std::future::ready(Ok(None))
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
    fn watch(&self, wake: WakeUp) -> impl Future<Output = Result<Option<WatchGuard>>> + Send;

    /// Returns the interface through which [`Admin`](crate::admin::Admin) queries and changes the store.
    ///
    /// The default returns `None`. Such a store delivers events, but does not support the admin API, and
    /// must implement `requeue`, `statistics` and `backlog` itself.
    fn operate(&self) -> Option<&dyn operate::AdminStore> {
        None
    }

    /// Returns the interface through which the bus reads and changes durable subscriptions.
    ///
    /// The default returns `None`. A bus with such a store cannot start with durable subscriptions, and ignores those
    /// of other processes when it publishes. A store that wraps another one must therefore forward this method.
    fn subscription_store(&self) -> Option<&dyn subscriptions::SubscriptionStore> {
        None
    }

    /// Returns the count of buses that use this store and its clones, if the store can be cloned. A stopping bus
    /// closes the store only if no other bus still uses it.
    ///
    /// The default returns `None`, so every bus closes its store when it stops.
    fn share(&self) -> Option<&Share> {
        None
    }

    /// Closes the connections that the store opened itself, for all clones. This is idempotent.
    fn close(&self) -> impl Future<Output = Result<()>> + Send;

    /// Immediately closes the connections that the store opened itself, without waiting for running statements.
    fn force_close(&self);
}
