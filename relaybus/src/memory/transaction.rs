//! Transactions: what is staged, and the commit that applies all of it at once.
//!
//! A transaction locks only the names of its timers. Everything else it stages. Its commit takes the store's
//! mutex once and, inside, (1) checks every completion against its lease and every event's type
//! against its id, (2) applies everything, (3) runs the closures of
//! [`MemoryTransaction::on_commit`]. The sequence of events is therefore the sequence of commits,
//! and whoever sees a delivery also sees what the closures did.
//!
//! The closures run under the mutex because nothing weaker is correct: before the commit they could
//! not be undone when a lease turns out to be lost, and after the mutex is released a handler may
//! already be running.

use std::any::{Any, TypeId};
use std::cmp::Reverse;
use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

use smallvec::SmallVec;

use super::state::State;
use super::subscriptions::OpenPublisher;
use super::timers::StagedTimers;
use super::{Memory, Shared};
use crate::clock::Timestamp;
use crate::error::{Error, Result};
use crate::event::{EventId, HandlerId};
use crate::store::operate::Delivery;
use crate::store::timers::unsupported;
use crate::store::{
    AppendBatch, AppendOutcome, Appended, CommitError, Completed, Database, HandleOf, Lends,
    NewEvent, Settled, StoreTransaction, StoredCopy,
};

/// A transaction of a [`MemoryStore`](super::MemoryStore).
///
/// The transaction buffers published events and completed deliveries, and applies them atomically when it commits.
/// Dropping it rolls it back.
///
/// # When two open transactions publish the same event id
///
/// Neither transaction sees the other's uncommitted event, so both publish calls report a new event. The first
/// transaction to commit stores the event. The second commit adds deliveries only for handlers that never had a
/// delivery of this event, so it can add fewer than its publish call reported. If the two events have different types,
/// the second commit fails with [`Error::EventIdConflict`].
pub struct MemoryTransaction {
    shared: Arc<Shared>,
    events: Vec<(NewEvent, Timestamp)>,
    /// What is staged under each id, for the answers to appends.
    staged: HashMap<EventId, StagedId>,
    completed: Vec<(Completed, Timestamp)>,
    announced: Vec<Delivery>,
    on_commit: Vec<Box<dyn FnOnce() + Send>>,
    /// Set by the first append.
    publisher: Option<OpenPublisher>,
    timers: Option<StagedTimers>,
}

/// The index of the first event that is staged under an id, and the handlers of all of them.
struct StagedId {
    first: usize,
    handlers: SmallVec<Arc<[HandlerId]>, 1>,
}

impl fmt::Debug for MemoryTransaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemoryTransaction")
            .field("events", &self.events.len())
            .field("completed", &self.completed.len())
            .field("on_commit", &self.on_commit.len())
            .finish()
    }
}

impl MemoryTransaction {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        Self {
            timers: shared.timers.get().map(StagedTimers::new),
            shared,
            events: Vec::new(),
            staged: HashMap::new(),
            completed: Vec::new(),
            announced: Vec::new(),
            on_commit: Vec::new(),
            publisher: None,
        }
    }

    /// Registers `apply` to run as part of the commit, so that the application's own in-memory data changes
    /// atomically with the events. Any code that sees an event of this transaction in the store also sees the
    /// effects of `apply`. If the transaction does not commit, `apply` never runs.
    ///
    /// The closures of one transaction run in registration order, and those of different transactions run in commit
    /// order. They run while the store's mutex is held. Therefore `apply` must be short, must not use the store,
    /// and must not wait for a lock that other code holds while it uses the store. If `apply` panics, the
    /// transaction still commits, but the remaining closures do not run.
    ///
    /// ```
    /// use std::sync::{Arc, Mutex};
    /// use relaybus::memory::MemoryStore;
    /// use relaybus::store::{EventStore, StoreTransaction, TransactionOptions};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), relaybus::Error> {
    /// let orders = Arc::new(Mutex::new(Vec::new()));
    /// let store = MemoryStore::new();
    /// let mut tx = store.begin(&TransactionOptions::default()).await?;
    /// let table = orders.clone();
    /// tx.on_commit(move || table.lock().unwrap().push("order-1"));
    /// assert!(orders.lock().unwrap().is_empty());
    /// tx.commit().await?;
    /// assert_eq!(*orders.lock().unwrap(), ["order-1"]);
    /// # Ok(())
    /// # }
    /// ```
    pub fn on_commit(&mut self, apply: impl FnOnce() + Send + 'static) {
        self.on_commit.push(Box::new(apply));
    }

    pub(super) fn belongs_to(&self, shared: &Arc<Shared>) -> Result<()> {
        if Arc::ptr_eq(&self.shared, shared) {
            return Ok(());
        }
        Err(Error::configuration(
            "this transaction belongs to another in-memory store: use a transaction from this bus's store",
        ))
    }

    pub(super) fn timers_of(&mut self, shared: &Arc<Shared>) -> Result<&mut StagedTimers> {
        self.belongs_to(shared)?;
        self.timers.as_mut().ok_or_else(|| unsupported("memory"))
    }

    pub(super) fn append(&mut self, batch: &AppendBatch) -> Result<Appended> {
        let shared = self.shared.clone();
        let state = shared.lock();
        state.check_version(batch)?;
        let staged = |id: &EventId| {
            let (event, _) = self.events.get(self.staged.get(id)?.first)?;
            Some(StoredCopy::of(&event.envelope))
        };
        batch.check_ids(|id| state.copy_of(id).or_else(|| staged(id)))?;
        self.publisher
            .get_or_insert_with(|| shared.open_publishers.open());
        let outcomes = batch.events.iter().map(|event| {
            let outcome = self.predict(&state, event);
            let first = self.events.len();
            let new = || StagedId {
                first,
                handlers: SmallVec::new(),
            };
            let staged = self
                .staged
                .entry(event.envelope.id.clone())
                .or_insert_with(new);
            staged.handlers.push(event.handlers.clone());
            self.events.push((event.clone(), batch.now));
            outcome
        });
        Ok(Appended {
            outcomes: outcomes.collect(),
        })
    }

    /// What the commit will do with an event if nobody else commits its id before.
    fn predict(&self, state: &State, event: &NewEvent) -> AppendOutcome {
        let id = &event.envelope.id;
        let row = state
            .ids
            .get(id)
            .and_then(|position| state.events.get(position));
        let staged = self.staged.get(id);
        let is_new = |&(index, handler): &(usize, &HandlerId)| {
            let is_staged = staged
                .is_some_and(|staged| staged.handlers.iter().any(|list| list.contains(handler)));
            (row.is_none() || event.extends_known)
                && !is_staged
                && state.accepts(row, handler)
                && !event.handlers[..index].contains(handler)
        };
        let deliveries = event.handlers.iter().enumerate().filter(is_new).count();
        if row.is_none() && staged.is_none() {
            AppendOutcome::Stored { deliveries }
        } else {
            AppendOutcome::Known { added: deliveries }
        }
    }

    /// Stages a completion, if its lease stands. The commit checks it again.
    pub(super) fn complete(&mut self, completed: &Completed, now: Timestamp) -> Settled {
        if self
            .completed
            .iter()
            .any(|(staged, _)| staged.lease == completed.lease)
        {
            return Settled::Gone;
        }
        match self.shared.lock().fence(&completed.lease) {
            Ok(_) => {
                self.completed.push((completed.clone(), now));
                Settled::Applied
            }
            Err(settled) => settled,
        }
    }

    /// Stages the marks, and returns whether all the dead letters can get one. The commit checks that again.
    pub(super) fn mark_announced(&mut self, letters: &[&Delivery]) -> bool {
        self.announced.extend(letters.iter().copied().cloned());
        self.shared.lock().unannounced(&self.announced).is_some()
    }

    /// Applies everything, or nothing. The answer is whether something became due.
    fn apply(mut self) -> std::result::Result<bool, CommitError> {
        // From the last, so that the end of a run gives nothing back that is completed here too.
        self.completed
            .sort_by_key(|(completed, _)| Reverse(completed.lease.position));
        let mut state = self.shared.lock();
        if self
            .completed
            .iter()
            .any(|(completed, _)| state.fence(&completed.lease).is_err())
        {
            return Err(CommitError::RolledBack(Error::LeaseLost));
        }
        for (event, _) in &mut self.events {
            check_id_again(&state, event).map_err(CommitError::RolledBack)?;
        }
        let conflict = || CommitError::RolledBack(Error::SerializationFailure { source: None });
        for place in state.unannounced(&self.announced).ok_or_else(conflict)? {
            let status = state.delivery(place).map(|(_, letter)| letter.status);
            state.set_status(place, status, |letter| letter.is_announced = true);
        }
        for (completed, now) in &self.completed {
            if let Ok(place) = state.fence(&completed.lease) {
                state.complete(place, completed, *now);
            }
        }
        self.timers.iter_mut().for_each(StagedTimers::commit);
        let mut is_due = false;
        for (event, now) in self.events {
            let (_, adds_due) = state.append(event, now);
            is_due |= adds_due;
        }
        for apply in self.on_commit {
            apply();
        }
        drop(state);
        Ok(is_due)
    }
}

/// Another transaction may have stored an event under the same id since the append.
fn check_id_again(state: &State, event: &mut NewEvent) -> Result {
    if let Some(copy) = state.copy_of(&event.envelope.id)
        && event.needs_alias(&copy)?
    {
        event.use_alias()?;
    }
    Ok(())
}

impl Lends<MemoryTransaction> for Memory {}

impl HandleOf<Memory> for MemoryTransaction {
    fn handle(&mut self) -> &mut MemoryTransaction {
        self
    }
}

impl StoreTransaction for MemoryTransaction {
    async fn commit(self) -> std::result::Result<(), CommitError> {
        let shared = self.shared.clone();
        if self.apply()? {
            shared.watchers.wake();
        }
        Ok(())
    }

    async fn rollback(self) -> Result<()> {
        Ok(())
    }

    fn database(&self) -> Option<&Database> {
        self.timers.as_ref().map(|timers| &timers.transaction)
    }

    fn lend(&mut self, wanted: TypeId) -> Option<&mut (dyn Any + Send)> {
        (wanted == TypeId::of::<Self>()).then_some(self)
    }
}
