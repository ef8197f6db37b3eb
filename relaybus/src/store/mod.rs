//! The store: where events and deliveries live, and the contract that every store keeps.
//!
//! One trait, [`EventStore`], with few methods and batch inputs. Its meaning is fixed by the
//! contract suite of `relaybus-testing`, which every store passes unchanged. A store does storage
//! and nothing else: spans, budgets, validation and retries of a call are around it, not in it. It
//! uses the times it is given. Only a store whose server has a clock that all its workers share
//! tells them that time ([`EventStore::server_time`]), and stores events by it when it is asked to
//! ([`AppendBatch::by_store_clock`]).
//!
//! # Words
//!
//! - A **delivery** is one event for one handler: pending, processing, dead, or completed (then
//!   its row is gone).
//! - A **session** is one dispatcher's presence in the store. It is created by
//!   [`EventStore::open_session`], lives as long as it is renewed, and is a fresh one each time:
//!   never a host name, never reused. `&mut Session` makes the statements of one session run one
//!   after another, which the lease protocol needs: a late answer can never meet a newer statement
//!   of the same session.
//! - A **lease** names a delivery together with the token under which it was claimed. Every later
//!   write carries it.
//! - The **token** is `<lane>:<epoch>:<claims>`. `claims` counts the claims of this delivery
//!   that ended before, so an older attempt's token never matches a newer claim, not even by
//!   the same worker.
//! - **Steady time** is that of a clock that never jumps. Leases are measured by it; what is due is
//!   told by `now`, a wall clock.
//! - A **run** is a series of consecutive due deliveries of one handler and key,
//!   handed to one worker.
//! - To **claim** is to take due deliveries under leases, so that nobody else gets them.
//! - A **turn** is one call of a session: it settles, renews and claims ([`EventStore::turn`]). A
//!   turn that **sweeps** also looks at others: it takes over sessions that have ended.
//! - A **lane** is one of the [`LANES`] groups that deliveries are spread over by their keys. Some
//!   stores give whole lanes to sessions.
//!
//! # Invariants
//!
//! 1. *Atomic*: [`append`](EventStore::append) writes in the caller's transaction, and only there.
//! 2. *Once by id*: an event id is stored once. Appending it again adds deliveries only for
//!    handlers the event never had, whatever has completed since. An event of another type is
//!    refused with [`crate::Error::EventIdConflict`], and with it all of its batch, while the
//!    caller's transaction stays usable.
//! 3. *Fenced*: completing, rescheduling, burying and releasing change nothing unless the lease's
//!    token still stands.
//! 4. *Order*: a keyed delivery is handed out only when no earlier one of its handler and key is
//!    unfinished. Earlier means earlier committed. A dead delivery releases its followers. An event
//!    that is stored outside of the order of its key ([`NewEvent::is_unordered`]) has deliveries
//!    without a key; one that a handler gets later is so too.
//! 5. *One owner*: a delivery is processing under at most one live session.
//! 6. *Charged*: a session that ended without a word costs an attempt for each delivery it may have
//!    started: every unkeyed one it held and the first unfinished of each key. Followers of a run
//!    that never started are not charged. When a charged delivery is due again, the [`AfterCrash`]
//!    of the session that takes over decides.
//! 7. *Untouched*: a claim neither reads nor marks deliveries of handlers it was not asked for.
//! 8. *Clocks may be set*: a step of a wall clock neither ends a lease nor stretches one, and holds
//!    up nothing that is due. The next sweep finds an event without a delay whatever `now` says,
//!    and a retry too when the clock went back. What was delayed is due by the clock as it is.
//!
//! How a store does all that is on its own page: [`crate::memory`], and those of `relaybus-stores`.
//!
//! Where a store owns groups of deliveries (lanes), two claimers may not see each other's
//! unclaimed work; the trait promises only that a claimer that keeps taking turns drains what
//! nobody else holds.

mod admin;
mod alarm;
mod any;
mod append;
mod claim;
mod database;
mod fault;
mod forward;
mod handle;
mod lease;
pub mod operate;
mod settle;
mod share;
mod transaction;
mod watchers;

pub use admin::{
    DEFAULT_PAGE, DeliveryCursor, DeliveryId, DeliveryPage, DeliveryQuery, DeliveryRecord,
    DeliveryStatus, EventPage, EventQuery, HandlerBacklog, MAX_PAGE, PurgeRequest, Purged,
    Requeued, Statistics,
};
pub use alarm::{ALARM_TIME, LeaseAlarm};
pub use any::{AnyFamily, AnySession, AnyStore, AnyTransaction};
pub use append::{AppendBatch, AppendOutcome, Appended, NewEvent};
pub use claim::{ClaimRequest, Claimed, HandlerSlots, Run, Turn, TurnRequest};
pub use database::Database;
pub(crate) use database::{inside, with_marks};
pub use fault::StoreFault;
pub use handle::{Family, HandleOf, Lends, TypeRef};
pub use lease::{
    AfterCrash, LANES, Lease, LeaseState, LeaseToken, SessionRequest, lane_of, stable_hash,
};
pub use settle::{Completed, RunPart, Settled, Settlement, Verdict};
pub use share::Share;
pub(crate) use share::Sharer;
pub use transaction::{CommitError, IsolationLevel, StoreTransaction, TransactionOptions};
pub use watchers::Watchers;

#[doc(inline)]
pub use crate::__forward_store as forward_store;

use std::any::Any;
use std::future::Future;
use std::sync::Arc;

use crate::clock::Timestamp;
use crate::error::{Error, Result};

/// What a store can and cannot do. Each `false` has a contract case that shows the
/// weaker behaviour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Capabilities {
    /// Events survive the end of the process.
    pub durable: bool,
    /// Several processes can work on one store.
    pub several_processes: bool,
    /// The store keeps a record of completed deliveries.
    pub completion_history: bool,
    /// Several transactions can be open for writing at once.
    pub concurrent_writers: bool,
    /// [`EventStore::watch`] reports commits of the caller's own transactions too, of any process.
    pub reports_commits: bool,
    /// The strictest level that [`EventStore::begin`] accepts; it accepts the weaker ones too.
    pub strictest_isolation: Option<IsolationLevel>,
    /// Transactions of handlers that can be open at once, where the store has such a limit:
    /// more of them wait.
    pub handler_transactions: Option<usize>,
    /// Whether [`EventStore::begin`] accepts every isolation level. When this is `true`, it takes
    /// precedence over `strictest_isolation`.
    #[deprecated(
        since = "0.3.0",
        note = "set `strictest_isolation`, and read `effective_isolation()`"
    )]
    pub isolation_levels: bool,
}

impl Capabilities {
    /// A store that can do nothing of it; set what it can.
    #[must_use]
    #[allow(deprecated, reason = "every field needs a value")]
    pub const fn none() -> Self {
        Self {
            durable: false,
            several_processes: false,
            completion_history: false,
            concurrent_writers: false,
            reports_commits: false,
            strictest_isolation: None,
            handler_transactions: None,
            isolation_levels: false,
        }
    }

    /// The strictest isolation level that the store accepts, whether it declares that with
    /// `strictest_isolation` or with the deprecated `isolation_levels`.
    #[must_use]
    #[allow(deprecated, reason = "older stores set only the deprecated field")]
    pub const fn effective_isolation(&self) -> Option<IsolationLevel> {
        if self.isolation_levels {
            Some(IsolationLevel::Serializable)
        } else {
            self.strictest_isolation
        }
    }
}

/// Called by a store when deliveries may have become due: a hint, never the truth. Cheap
/// and never blocking.
pub type WakeUp = Arc<dyn Fn() + Send + Sync>;

/// Keeps a watch alive; dropping it ends the watch.
pub type WatchGuard = Box<dyn Any + Send + Sync>;

/// A store of events and deliveries. The module page has its contract.
///
/// A store around another one writes what it changes and leaves the rest to [`forward_store`].
///
/// Every future may be dropped at any await: a store leaves no open transaction and no lock
/// behind. A dropped call may still have taken effect; the dispatcher repeats it, and every
/// operation can be repeated.
pub trait EventStore: Send + Sync + 'static {
    /// The family of transaction handles this store writes through.
    type Family: Family;
    /// The transaction that [`EventStore::begin`] opens. It has no lifetime parameter, so that
    /// closures over it can be spawned.
    type Transaction: HandleOf<Self::Family> + StoreTransaction;
    /// One dispatcher's presence in the store; see the module page.
    type Session: Send + 'static;

    /// A short name for messages and spans, such as `sqlite`.
    fn name(&self) -> &'static str;

    /// What this store can do.
    fn capabilities(&self) -> Capabilities;

    /// The handle types that a transactional handler may take, for the boot check.
    fn handles(&self) -> &'static [TypeRef];

    /// The database that the store writes to: a handle that is known to belong to
    /// another one is refused.
    ///
    /// Defaults to none: handles are not compared.
    fn database(&self) -> Option<&Database> {
        None
    }

    /// Whether `error` is one in which the store's database client says that the transaction could
    /// not be serialized: a transaction at an isolation level then runs again. Asked of what its
    /// work returned and of each cause of that.
    ///
    /// Defaults to no: only the store's own errors say so.
    fn is_serialization_failure(&self, error: &(dyn std::error::Error + 'static)) -> bool {
        let _ = error;
        false
    }

    /// What `error` says about whose fault it is, where it is one of the store's database client.
    /// Asked of what a handler returned and of each cause of that: an attempt that the database
    /// failed may cost its delivery nothing.
    ///
    /// Defaults to nothing: each error is the handler's.
    fn fault_in(&self, error: &(dyn std::error::Error + 'static)) -> Option<StoreFault> {
        let _ = error;
        None
    }

    /// Creates or upgrades what the store needs. Idempotent, and safe when many
    /// processes start at once.
    fn setup(&self) -> impl Future<Output = Result<()>> + Send;

    /// Checks that the store can be used as it is, without creating anything: what `start`
    /// does with setup off.
    fn verify(&self) -> impl Future<Output = Result<()>> + Send;

    /// Opens a transaction.
    fn begin<'a>(
        &'a self,
        options: &'a TransactionOptions,
    ) -> impl Future<Output = Result<Self::Transaction>> + Send + 'a;

    /// Writes events and their deliveries through `handle`, in the caller's transaction.
    ///
    /// What cannot be stored fails before the first statement, and an id that belongs to an event
    /// of another type ([`NewEvent::conflict_with`]) takes back the whole batch: the caller's
    /// transaction stays usable. A store that learns of the other event only when it commits
    /// fails the commit.
    fn append<'c>(
        &'c self,
        handle: <Self::Family as Family>::Handle<'c>,
        batch: &AppendBatch,
    ) -> impl Future<Output = Result<Appended>> + Send;

    /// Writes events and their deliveries in a transaction of the store's own, in as few round
    /// trips as it can.
    fn append_alone<'a>(
        &'a self,
        batch: &'a AppendBatch,
    ) -> impl Future<Output = Result<Appended>> + Send + 'a;

    /// Opens a session for a dispatcher. A store that can take a session for dead before its lease
    /// ends, and may be wrong, rings the request's [`LeaseAlarm`] when that threatens.
    fn open_session<'a>(
        &'a self,
        request: &'a SessionRequest,
    ) -> impl Future<Output = Result<Self::Session>> + Send + 'a;

    /// One turn of a session: settle what completed, renew, take over what is orphaned, then
    /// claim what is due.
    ///
    /// `Err` means that nothing is known: the caller sends its completions again, which answers
    /// [`Settled::Gone`] for those that were applied. What the lost turn claimed was never handed
    /// out: the store gives it back before the session's next claim, and charges nothing.
    /// [`crate::Error::SessionLost`] means that the session was taken over: nothing of this turn
    /// was claimed, and the caller opens a new one.
    fn turn<'a>(
        &'a self,
        session: &'a mut Self::Session,
        request: &'a TurnRequest<'a>,
    ) -> impl Future<Output = Result<Turn>> + Send + 'a;

    /// Ends attempts that did not complete: reschedules, buries or releases each,
    /// fenced by its lease.
    ///
    /// Returns one answer for each. Settling again what was settled before answers
    /// [`Settled::Lost`] or [`Settled::Gone`] and changes nothing.
    fn settle<'a>(
        &'a self,
        session: &'a mut Self::Session,
        settlements: &'a [Settlement],
        now: Timestamp,
    ) -> impl Future<Output = Result<Vec<Settled>>> + Send + 'a;

    /// Completes a delivery inside its handler's transaction. Anything but [`Settled::Applied`]
    /// means that the lease is gone: the caller rolls back.
    fn complete_in<'a>(
        &'a self,
        transaction: &'a mut Self::Transaction,
        completed: &'a Completed,
        now: Timestamp,
    ) -> impl Future<Output = Result<Settled>> + Send + 'a;

    /// What became of a lease whose transaction ended without an answer.
    fn inspect<'a>(
        &'a self,
        lease: &'a Lease,
    ) -> impl Future<Output = Result<LeaseState>> + Send + 'a;

    /// Ends a session and hands back everything it holds without charging an attempt.
    fn close_session(
        &self,
        session: Self::Session,
        now: Timestamp,
    ) -> impl Future<Output = Result<()>> + Send;

    /// Deliveries, oldest event first, a page at a time.
    fn list_deliveries<'a>(
        &'a self,
        query: &'a DeliveryQuery,
        now: Timestamp,
    ) -> impl Future<Output = Result<DeliveryPage>> + Send + 'a;

    /// Stored events, with or without deliveries, until they are purged: a page at a time, in the
    /// order of their ids. Those of ids that a bus made are in the order in which it published
    /// them. Others have an order of the store's own.
    ///
    /// # Errors
    /// The default implementation returns `RELAYBUS_CONFIGURATION`.
    fn list_events<'a>(
        &'a self,
        query: &'a EventQuery,
    ) -> impl Future<Output = Result<EventPage>> + Send + 'a {
        let _ = query;
        std::future::ready(Err(Error::configuration(format!(
            "the {} store cannot list events: implement `EventStore::list_events` for it",
            self.name()
        ))))
    }

    /// Makes dead deliveries pending again, with all their attempts. One answer for each; only
    /// dead ones change.
    fn requeue<'a>(
        &'a self,
        ids: &'a [DeliveryId],
        now: Timestamp,
    ) -> impl Future<Output = Result<Vec<Requeued>>> + Send + 'a;

    /// How many deliveries there are, by status, and when the oldest due one became due.
    fn statistics(&self, now: Timestamp) -> impl Future<Output = Result<Statistics>> + Send;

    /// Every handler with unfinished deliveries and how many it has, known to this process or not.
    fn backlog(&self) -> impl Future<Output = Result<Vec<HandlerBacklog>>> + Send;

    /// Deletes what is past its retention, at most about `limit` rows. Call again
    /// while `more` is true.
    fn purge<'a>(
        &'a self,
        request: &'a PurgeRequest,
    ) -> impl Future<Output = Result<Purged>> + Send + 'a;

    /// The store's own time, where it has a clock that workers on several machines share. The bus
    /// goes by it; a session is also told it with its turns ([`Turn::store_time`]).
    ///
    /// Defaults to none: the store is on the machine of its workers.
    fn server_time(&self) -> impl Future<Output = Result<Option<Timestamp>>> + Send {
        std::future::ready(Ok(None))
    }

    /// Starts calling `wake` whenever deliveries may have become due, from any process where the
    /// store can tell: once for a commit that stored something due, and not for one that did not,
    /// because each call costs a claim.
    ///
    /// `None` when the store has nothing to report: then the bus looks after each commit of its
    /// own, and the poll finds the rest.
    fn watch(&self, wake: WakeUp) -> impl Future<Output = Result<Option<WatchGuard>>> + Send;

    /// What [`Admin`](crate::admin::Admin) asks and changes.
    ///
    /// Defaults to none: the store works, and nobody can look into it.
    fn operate(&self) -> Option<&dyn operate::AdminStore> {
        None
    }

    /// Who works with this store and its clones, where it can be cloned: a bus that stops closes it
    /// unless others do.
    ///
    /// Defaults to none: each bus closes its store.
    fn share(&self) -> Option<&Share> {
        None
    }

    /// Closes what the store opened itself, for all clones. Idempotent.
    fn close(&self) -> impl Future<Output = Result<()>> + Send;

    /// Closes at once what the store opened itself, without waiting for statements that hang.
    fn force_close(&self);
}
