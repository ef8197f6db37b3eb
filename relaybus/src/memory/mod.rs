//! The in-memory store, for tests and small tools. It is also the reference implementation of the store contract.
//!
//! All data is lost when the process exits, so by default the store fails to start when `RELAYBUS_ENV` is
//! `production`.
//!
//! # How it works
//!
//! All data lives in one `State` behind one mutex. Each operation is a single critical section without an await
//! point, so a dropped future has done either all of its work or none of it. Events are stored in `Arc`s, and a
//! claim clones the `Arc`. Each handler has a queue of claimable deliveries, ordered by due time and then by commit
//! order. The queue contains the deliveries without a key, and only the first delivery of each key. A claim takes
//! deliveries from the front of the requested handlers' queues.
//!
//! # Invariants
//!
//! 1. The delivery statuses stored with each event are the source of truth. All queues, per-key lists, counts and
//!    sets of claimed deliveries are derived from them in `State::set_status`, the only function that changes a
//!    status.
//! 2. A key is in its handler's queue if and only if it has pending deliveries and has no claimed
//!    delivery. The queue entry is the key's earliest pending delivery.
//!    A key is also left out while a parked dead letter comes before that delivery.
//! 3. A delivery is processing if and only if one existing session has claimed it.
//! 4. A fencing token is never issued twice.
//!
//! # Concurrent operations
//!
//! The mutex serializes all operations, with these results:
//!
//! - *Two claims*: the second claim sees the queues as the first one left them. A claimed delivery is in no queue.
//! - *A completion and a takeover*: the operation that runs second finds that the delivery has a different owner or
//!   no longer exists, and changes nothing.
//! - *A handler's transaction and a takeover*: the commit checks the lease in the same critical section. If the
//!   lease was lost, the whole transaction is rolled back.
//! - *Two publishers with the same key*: an event gets its position when its transaction commits. Positions
//!   therefore follow commit order, and an event never appears after one with a higher position.
//! - *Two publishers with the same event id*: the second commit finds the stored event, and adds deliveries only
//!   for handlers that never had one. If the event types differ, the second commit fails and is rolled back.
//! - *A duplicate publish and a purge*: either the event still exists and the publish is deduplicated, or it has
//!   been purged and is stored as a new event.
//! - *A session whose lease has expired*: if the session has not been taken over yet, its turn succeeds as usual.
//!   Otherwise the turn has no effect.
//! - *A requeue while a run of the same key is in progress*: the run finishes first, and the requeued delivery is
//!   then the next one for that key.
//!
//! Wake-up callbacks are called after the mutex is released, so they may use the store.
//!
//! # How each store operation is implemented
//!
//! | Operation | Implementation |
//! | --- | --- |
//! | `append` | Buffered in the transaction, and applied when the transaction commits |
//! | `turn` | One critical section that completes, renews, takes over, and then claims from the queues |
//! | `settle` | One critical section |
//! | `complete_in` | Buffered in the transaction; the lease is checked when the transaction commits |
//! | `watch` | Calls the callback after the mutex is released |
//! | `AdminStore` | Each step is one critical section; counts are exact, and a listing scans all events |
//! | `server_time` | `None`: the store uses the times that the caller passes |

mod admin;
mod append;
mod claim;
mod clock;
mod due;
mod erase;
mod lease;
mod operate;
mod settle;
mod state;
mod subscriptions;
#[cfg(test)]
mod tests;
mod timers;
mod transaction;

pub use transaction::MemoryTransaction;

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use state::State;
use subscriptions::OpenPublishers;
use timers::Timers;

use crate::clock::Timestamp;
use crate::error::{Error, Result};
use crate::event::EventId;
use crate::store::operate::{Answer, Page};
use crate::store::timers::{StoredTimer, TimerFound, TimerQuery, TimerWrite, unsupported};
use crate::store::{
    AppendBatch, Appended, Backend, Capabilities, Completed, EraseRequest, EventStore, Family,
    Lease, LeaseState, Outbox, Parts, PurgeRequest, Purged, RetentionStore, SessionRequest,
    Settled, Settlement, StoreSession, TransactionOptions, Turn, TurnRequest, TypeRef, Verdict,
    WakeUp, WatchGuard, Watchers,
};

/// The handle family of the in-memory store. Its only handle type is [`MemoryTransaction`].
#[derive(Debug)]
pub enum Memory {}

impl Family for Memory {
    type Handle<'c> = &'c mut MemoryTransaction;
    const NAME: &'static str = "memory";
}

/// An in-memory store for tests and tools. Cloning is cheap, and all clones share the same data.
///
/// ```
/// use relaybus::memory::MemoryStore;
/// use relaybus::store::EventStore;
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), relaybus::Error> {
/// let store = MemoryStore::new().completion_history(true);
/// store.setup().await?;
/// assert!(store.parts().backend.capabilities().completion_history);
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct MemoryStore {
    shared: Arc<Shared>,
    parts: Parts,
}

impl Default for MemoryStore {
    fn default() -> Self {
        let shared: Arc<Shared> = Arc::default();
        let all = Arc::new(MemoryParts {
            shared: Arc::clone(&shared),
        });
        let parts = Parts::new(all.clone(), all.clone(), all);
        Self { shared, parts }
    }
}

impl fmt::Debug for MemoryStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemoryStore")
            .field("events", &self.shared.lock().events.len())
            .finish_non_exhaustive()
    }
}

impl MemoryStore {
    /// Creates an empty store.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets whether the store keeps completed deliveries, so that they can be listed and counted until they are
    /// purged. Defaults to `false`, which deletes a delivery as soon as it completes.
    #[must_use]
    pub fn completion_history(self, retain: bool) -> Self {
        self.shared.lock().completion_history = retain;
        self
    }

    /// Enables [timers](crate::publish::Publish::timer) for this store and its clones. They are disabled by default, and stay
    /// enabled once they are.
    #[must_use]
    pub fn timers(self, enabled: bool) -> Self {
        if enabled {
            self.shared.timers.get_or_init(Arc::default);
        }
        self
    }

    /// Allows the store to start when the environment variable `RELAYBUS_ENV` is `production`. By default that is
    /// an error, because all stored events are lost when the process exits.
    #[must_use]
    pub fn allow_in_production(self) -> Self {
        self.shared.lock().allow_in_production = true;
        self
    }
}

/// Implements all of the store's [`Parts`], because one mutex guards all of its state.
struct MemoryParts {
    shared: Arc<Shared>,
}

/// Names the environment the process runs in.
const ENVIRONMENT_VARIABLE: &str = "RELAYBUS_ENV";
/// The environment in which the store refuses to start.
const PRODUCTION: &str = "production";

/// What the clones, sessions, transactions and watches of one store share.
#[derive(Default)]
pub(crate) struct Shared {
    state: Mutex<State>,
    watchers: Watchers,
    open_publishers: Arc<OpenPublishers>,
    timers: OnceLock<Arc<Timers>>,
}

impl Shared {
    /// The tables. A panic of an `on_commit` closure cannot leave them half changed, so poison
    /// means nothing here.
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A dispatcher's session with a [`MemoryStore`]. Dropping the session without closing it simulates a crash: its
/// deliveries stay claimed until its lease expires.
struct MemorySession {
    shared: Arc<Shared>,
    id: i64,
    _liveness: Arc<()>,
}

impl EventStore for MemoryStore {
    type Family = Memory;
    type Transaction = MemoryTransaction;

    fn parts(&self) -> &Parts {
        &self.parts
    }

    async fn begin(&self, options: &TransactionOptions) -> Result<MemoryTransaction> {
        if let Some(level) = options.isolation {
            return Err(Error::configuration(format!(
                "the in-memory store has no isolation levels, but `{}` was requested: omit the isolation level",
                level.as_str()
            )));
        }
        Ok(MemoryTransaction::new(self.shared.clone()))
    }

    async fn append<'c>(
        &'c self,
        handle: &'c mut MemoryTransaction,
        batch: &AppendBatch,
    ) -> Result<Appended> {
        handle.belongs_to(&self.shared)?;
        handle.append(batch)
    }

    async fn put_timer<'c>(
        &'c self,
        handle: &'c mut MemoryTransaction,
        timer: &'c TimerWrite<'c>,
    ) -> Result<TimerFound> {
        handle.timers_of(&self.shared)?.put(timer).await
    }

    async fn take_timers<'c>(
        &'c self,
        handle: &'c mut MemoryTransaction,
        names: &'c [&'c str],
        now: Timestamp,
    ) -> Result<Vec<StoredTimer>> {
        Ok(handle.timers_of(&self.shared)?.take(names, now))
    }

    async fn mark_announced<'c>(
        &'c self,
        handle: &'c mut MemoryTransaction,
        letters: &'c [&'c crate::store::operate::Delivery],
    ) -> Result<bool> {
        Ok(handle.mark_announced(letters))
    }

    async fn complete_in(
        &self,
        transaction: &mut MemoryTransaction,
        completed: &Completed,
        now: Timestamp,
    ) -> Result<Settled> {
        transaction.belongs_to(&self.shared)?;
        Ok(transaction.complete(completed, now))
    }
}

impl Backend for MemoryParts {
    fn name(&self) -> &'static str {
        "memory"
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities {
            completion_history: self.shared.lock().completion_history,
            concurrent_writers: true,
            reports_commits: true,
            scheduling: true,
            lists_newest_first: true,
            timers: self.shared.timers.get().is_some(),
            ..Capabilities::none()
        }
    }

    fn handles(&self) -> &'static [TypeRef] {
        const HANDLES: &[TypeRef] = &[TypeRef::of::<MemoryTransaction>()];
        HANDLES
    }

    fn setup(&self) -> Answer<'_, ()> {
        self.answer(|state| {
let environment = std::env::var_os(ENVIRONMENT_VARIABLE);
let is_production = environment.is_some_and(|value| value == PRODUCTION);
if is_production && !state.allow_in_production {
return Err(Error::configuration(format!(
                    "`{ENVIRONMENT_VARIABLE}` is `{PRODUCTION}`, but the in-memory store loses every event when the \
                     process exits: use a database store, or call `allow_in_production`"
)));
}
Ok(())
})
    }

    fn verify(&self) -> Answer<'_, ()> {
        self.setup()
    }

    fn close(&self) -> Answer<'_, ()> {
        Box::pin(async move { Ok(()) })
    }

    fn force_close(&self) {}
}

impl Outbox for MemoryParts {
    fn append_alone<'a>(&'a self, batch: &'a AppendBatch) -> Answer<'a, Appended> {
        Box::pin(async move {
            let mut is_due = false;
            let mut outcomes = Vec::with_capacity(batch.events.len());
            let mut state = self.shared.lock();
            state.check_version(batch)?;
            batch.check_ids(|id| state.copy_of(id))?;
            for event in &batch.events {
                let (outcome, adds_due) = state.append(event.clone(), batch.now);
                is_due |= adds_due;
                outcomes.push(outcome);
            }
            drop(state);
            if is_due {
                self.shared.watchers.wake();
            }
            Ok(Appended { outcomes })
        })
    }

    fn open_session<'a>(
        &'a self,
        request: &'a SessionRequest,
    ) -> Answer<'a, Box<dyn StoreSession>> {
        Box::pin(async move {
            let liveness = Arc::new(());
            let id = self.shared.lock().open_session(request, liveness.clone());
            Ok(Box::new(MemorySession {
                shared: self.shared.clone(),
                id,
                _liveness: liveness,
            }) as Box<dyn StoreSession>)
        })
    }

    fn inspect<'a>(&'a self, lease: &'a Lease) -> Answer<'a, LeaseState> {
        Box::pin(async move { Ok(self.shared.lock().inspect(lease)) })
    }

    fn list_timers<'a>(&'a self, query: &'a TimerQuery) -> Answer<'a, Vec<StoredTimer>> {
        Box::pin(async move {
            let timers: Option<&Arc<Timers>> = self.shared.timers.get();
            Ok(timers.ok_or_else(|| unsupported(self.name()))?.list(query))
        })
    }

    fn watch(&self, wake: WakeUp) -> Answer<'_, Option<WatchGuard>> {
        Box::pin(async move { Ok(Some(self.shared.watchers.add(wake))) })
    }
}

impl StoreSession for MemorySession {
    fn turn<'a>(&'a mut self, request: &'a TurnRequest<'a>) -> Answer<'a, Turn> {
        Box::pin(async move {
            let turn = self.shared.lock().turn(self.id, request)?;
            if turn.taken_over > 0 {
                self.shared.watchers.wake();
            }
            Ok(turn)
        })
    }

    fn settle<'a>(
        &'a mut self,
        settlements: &'a [Settlement],
        now: Timestamp,
    ) -> Answer<'a, Vec<Settled>> {
        Box::pin(async move {
            let mut state = self.shared.lock();
            let settled: Vec<Settled> = settlements
                .iter()
                .map(|settlement| state.settle(self.id, settlement, now))
                .collect();
            drop(state);
            // A failure is due later, and whoever dead-lettered a delivery claims what it released. Only a
            // release hands work to others.
            let is_release = |(settlement, settled): (&Settlement, &Settled)| {
                settlement.verdict == Verdict::Release && *settled == Settled::Applied
            };
            if settlements.iter().zip(&settled).any(is_release) {
                self.shared.watchers.wake();
            }
            Ok(settled)
        })
    }

    fn close(self: Box<Self>, _now: Timestamp) -> Answer<'static, ()> {
        Box::pin(async move {
            let handed_back = self.shared.lock().close_session(self.id);
            if handed_back > 0 {
                self.shared.watchers.wake();
            }
            Ok(())
        })
    }
}

impl RetentionStore for MemoryParts {
    fn purge<'a>(&'a self, request: &'a PurgeRequest) -> Answer<'a, Purged> {
        Box::pin(async move { Ok(self.shared.lock().purge(request)) })
    }

    fn erase_payloads<'a>(&'a self, request: &'a EraseRequest<'a>) -> Answer<'a, u64> {
        Box::pin(async move { Ok(self.shared.lock().erase_payloads(request)) })
    }

    fn unerased_events<'a>(&'a self, after: Option<&'a str>) -> Answer<'a, Page<EventId>> {
        Box::pin(async move { Ok(self.shared.lock().unerased_events(after)) })
    }
}

impl State {
    /// `finished` needs nothing here: a commit that completed a delivery has freed it already.
    fn turn(&mut self, session: i64, request: &TurnRequest<'_>) -> Result<Turn> {
        if !self.sessions.contains_key(&session) {
            return Err(Error::SessionLost);
        }
        self.follow_the_clock(session, request.now);
        let mut turn = Turn::default();
        let complete = |done: &Completed| match self.fence_for(session, &done.lease) {
            Ok(place) => self.complete(place, done, request.now),
            Err(settled) => settled,
        };
        turn.completed
            .extend(request.completed.iter().map(complete));
        if let Some(expires_at) = request.renew {
            self.renew(session, expires_at);
        }
        if request.sweep {
            turn.taken_over = self.take_over_expired(session, request);
            let mut all = self.sessions.values();
            turn.has_unverified_peers = all.any(|row| Arc::strong_count(&row.liveness) == 1);
            turn.paused = Some(self.paused.targets());
            turn.rate_limits = Some(self.rate_limits.list());
        }
        if let Some(claim) = &request.claim {
            (turn.runs, turn.more) = self.claim(session, claim, request.now);
        }
        turn.found.extend(
            request
                .searches
                .iter()
                .map(|search| self.search_queues(search, request.now)),
        );
        Ok(turn)
    }
}
