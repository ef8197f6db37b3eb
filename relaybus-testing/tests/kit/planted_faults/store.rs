//! A wrapper that forwards every call to an in-memory store and applies one planted fault.

use std::any::{Any, TypeId};
use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex};

use relaybus::event::EventId;
use relaybus::memory::{MemoryStore, MemoryTransaction};
use relaybus::store::operate::Delivery;
use relaybus::store::operate::{Answer, Page};
use relaybus::store::timers::{StoredTimer, TimerFound, TimerQuery, TimerWrite};
use relaybus::store::{
    AfterCrash, AppendBatch, Appended, CommitError, Completed, DeliveryId, EraseRequest, Family,
    HandleOf, Lease, LeaseState, Outbox, Parts, PurgeRequest, Purged, RetentionStore, Run,
    SessionRequest, Settled, Settlement, StoreSession, StoreTransaction, TransactionOptions, Turn,
    TurnRequest, WakeUp, WatchGuard,
};
use relaybus::{Result, clock::Timestamp, event::OrderingKey, store::EventStore};

use super::fault::Fault;
use crate::erased::Erased;

/// The factory of stores with this fault.
pub(crate) fn mutants(fault: Fault) -> Erased {
    let factory = Erased::new(move || {
        let inner = MemoryStore::new()
            .completion_history(fault == Fault::HasNoHistory)
            .timers(true);
        let mut parts: Parts = inner.parts().clone();
        let mutant = Mutant {
            fault,
            inner,
            notes: Arc::default(),
            sessions: Arc::default(),
        };
        let shared = Arc::new(mutant.clone());
        (parts.outbox, parts.retention, parts.admin) = (shared.clone(), shared.clone(), shared);
        MutantStore { mutant, parts }
    });
    factory.with_early_rollback(|transaction| {
        let transaction = transaction.downcast_mut::<MutantTransaction>().unwrap();
        transaction.has_ended = transaction.fault != Fault::IgnoresEarlyEnds;
    })
}

/// An in-memory store with a fault.
struct MutantStore {
    mutant: Mutant,
    parts: Parts,
}

impl std::ops::Deref for MutantStore {
    type Target = Mutant;

    fn deref(&self) -> &Mutant {
        &self.mutant
    }
}

/// The parts of a [`MutantStore`] that have faults.
#[derive(Clone)]
pub(crate) struct Mutant {
    pub(crate) fault: Fault,
    pub(crate) inner: MemoryStore,
    pub(crate) notes: Arc<Mutex<Notes>>,
    pub(crate) sessions: Arc<tokio::sync::Mutex<Sessions>>,
}

/// State that the faults keep between calls.
#[derive(Default)]
pub(crate) struct Notes {
    /// The ids of the stored events.
    pub(crate) seen: HashSet<String>,
    /// The ordering keys that a fault removed from events before storing them.
    pub(crate) keys: HashMap<String, OrderingKey>,
    /// The last lease of each delivery.
    pub(crate) leases: HashMap<DeliveryId, Lease>,
    /// Deliveries whose attempt count is reported one too high.
    pub(crate) overcounted: HashSet<DeliveryId>,
    /// Deliveries that remain claimed by a session that no longer tracks them.
    pub(crate) forgotten: HashSet<DeliveryId>,
    /// The number of claimed runs.
    pub(crate) claimed: usize,
}

#[derive(Default)]
pub(crate) struct Sessions {
    pub(crate) opened: usize,
    pub(crate) living: HashMap<usize, Living>,
}

/// A session that was not taken over.
pub(crate) struct Living {
    pub(crate) inner: Box<dyn StoreSession>,
    pub(crate) request: SessionRequest,
    pub(crate) expires_at: Timestamp,
    pub(crate) held: Vec<Run>,
}

/// A session handle, which holds the session's key in `Sessions::living`.
struct MutantSession(Mutant, usize);

/// A transaction of a [`Mutant`].
pub(crate) struct MutantTransaction {
    inner: MemoryTransaction,
    has_ended: bool,
    fault: Fault,
}

type Memory = <MemoryStore as EventStore>::Family;

impl HandleOf<Memory> for MutantTransaction {
    fn handle(&mut self) -> <Memory as Family>::Handle<'_> {
        &mut self.inner
    }
}

impl StoreTransaction for MutantTransaction {
    async fn commit(self) -> std::result::Result<(), CommitError> {
        match self.fault {
            _ if self.has_ended => Err(CommitError::RolledBack(
                relaybus::Error::transaction_ended(None),
            )),
            Fault::LosesCommits => self.inner.rollback().await.map_err(CommitError::RolledBack),
            _ => self.inner.commit().await,
        }
    }

    async fn rollback(self) -> Result<()> {
        match self.fault {
            Fault::CommitsOnRollback => Ok(self.inner.commit().await?),
            _ => self.inner.rollback().await,
        }
    }

    fn lend(&mut self, wanted: TypeId) -> Option<&mut (dyn Any + Send)> {
        self.inner.lend(wanted)
    }
}

impl Mutant {
    pub(crate) fn notes(&self) -> std::sync::MutexGuard<'_, Notes> {
        self.notes.lock().unwrap()
    }

    pub(crate) fn is(&self, fault: Fault) -> bool {
        self.fault == fault
    }
}

impl EventStore for MutantStore {
    type Family = Memory;
    type Transaction = MutantTransaction;

    fn parts(&self) -> &Parts {
        &self.parts
    }

    async fn begin(&self, options: &TransactionOptions) -> Result<MutantTransaction> {
        let options = if self.is(Fault::IgnoresIsolation) {
            TransactionOptions::default()
        } else {
            options.clone()
        };
        Ok(MutantTransaction {
            inner: self.inner.begin(&options).await?,
            has_ended: false,
            fault: self.fault,
        })
    }

    async fn append<'c>(
        &'c self,
        handle: &'c mut MemoryTransaction,
        batch: &AppendBatch,
    ) -> Result<Appended> {
        if self.is(Fault::StoresOutsideTheTransaction) {
            return self.inner.parts().outbox.append_alone(batch).await;
        }
        self.inner.append(handle, &self.spoiled(batch)).await
    }

    async fn put_timer<'c>(
        &'c self,
        handle: &'c mut MemoryTransaction,
        timer: &'c TimerWrite<'c>,
    ) -> Result<TimerFound> {
        if self.is(Fault::CancelsByDeleting) && timer.body.is_none() {
            // Like a plain `DELETE`, `take_timers` does not see a timer that another transaction
            // has not committed.
            let deleted: Vec<StoredTimer> = self
                .inner
                .take_timers(handle, &[timer.name], Timestamp::MAX)
                .await?;
            return Ok(match deleted[..] {
                [StoredTimer { body: Some(_), .. }] => TimerFound::Pending,
                _ => TimerFound::Nothing,
            });
        }
        let mut timer: TimerWrite<'_> = *timer;
        timer.max_wait.take_if(|_| self.is(Fault::IgnoresMaxWait));
        self.inner.put_timer(handle, &timer).await
    }

    async fn take_timers<'c>(
        &'c self,
        handle: &'c mut MemoryTransaction,
        names: &'c [&'c str],
        now: Timestamp,
    ) -> Result<Vec<StoredTimer>> {
        let now: Timestamp = if self.is(Fault::TakesTimersEarly) {
            Timestamp::MAX
        } else {
            now
        };
        self.inner.take_timers(handle, names, now).await
    }

    async fn mark_announced<'c>(
        &'c self,
        handle: &'c mut MemoryTransaction,
        letters: &'c [&'c Delivery],
    ) -> Result<bool> {
        if self.is(Fault::ForgetsAnnouncements) {
            return Ok(true);
        }
        self.inner.mark_announced(handle, letters).await
    }

    async fn complete_in(
        &self,
        transaction: &mut MutantTransaction,
        completed: &Completed,
        now: Timestamp,
    ) -> Result<Settled> {
        match self.fault {
            Fault::CompletesOutsideTheTransaction => {
                let mut own = self.inner.begin(&TransactionOptions::default()).await?;
                let settled = self.inner.complete_in(&mut own, completed, now).await?;
                own.commit().await?;
                Ok(settled)
            }
            Fault::DoesNotFenceTransactions => {
                self.inner
                    .complete_in(&mut transaction.inner, completed, now)
                    .await?;
                Ok(Settled::Applied)
            }
            _ => {
                self.inner
                    .complete_in(&mut transaction.inner, completed, now)
                    .await
            }
        }
    }
}

impl Outbox for Mutant {
    fn append_alone<'a>(&'a self, batch: &'a AppendBatch) -> Answer<'a, Appended> {
        Box::pin(self.append_spoiled(batch))
    }

    fn open_session<'a>(
        &'a self,
        request: &'a SessionRequest,
    ) -> Answer<'a, Box<dyn StoreSession>> {
        Box::pin(async move {
            let mut sessions = self.sessions.lock().await;
            let mut request = request.clone();
            if self.is(Fault::RunsPoisonAtOnce) {
                request.after_crash = AfterCrash::default();
            }
            if self.is(Fault::ReleasesParkedKeys) {
                request.parking.clear();
            }
            let inner = self.inner.parts().outbox.open_session(&request).await?;
            let expires_at = request.now.after(request.lease);
            sessions.opened += 1;
            let number = sessions.opened;
            sessions.living.insert(
                number,
                Living {
                    inner,
                    request,
                    expires_at,
                    held: Vec::new(),
                },
            );
            Ok(Box::new(MutantSession(self.clone(), number)) as Box<dyn StoreSession>)
        })
    }

    fn inspect<'a>(&'a self, lease: &'a Lease) -> Answer<'a, LeaseState> {
        Box::pin(async move {
            if self.is(Fault::SaysHeld) {
                return Ok(LeaseState::Held);
            }
            self.inner.parts().outbox.inspect(&self.inward(lease)).await
        })
    }

    fn watch(&self, wake: WakeUp) -> Answer<'_, Option<WatchGuard>> {
        Box::pin(async move {
            if self.is(Fault::WakesTwice) {
                let twice = move || [(), ()].into_iter().for_each(|()| wake());
                return self.inner.parts().outbox.watch(Arc::new(twice)).await;
            }
            self.inner.parts().outbox.watch(wake).await
        })
    }

    fn list_timers<'a>(&'a self, query: &'a TimerQuery) -> Answer<'a, Vec<StoredTimer>> {
        self.inner.parts().outbox.list_timers(query)
    }
}

impl StoreSession for MutantSession {
    fn turn<'a>(&'a mut self, request: &'a TurnRequest<'a>) -> Answer<'a, Turn> {
        Box::pin(self.0.turn_spoiled(self.1, request))
    }

    fn settle<'a>(
        &'a mut self,
        settlements: &'a [Settlement],
        now: Timestamp,
    ) -> Answer<'a, Vec<Settled>> {
        Box::pin(self.0.settle_spoiled(self.1, settlements, now))
    }

    fn close(self: Box<Self>, now: Timestamp) -> Answer<'static, ()> {
        Box::pin(async move { self.0.close_spoiled(self.1, now).await })
    }
}

impl RetentionStore for Mutant {
    fn purge<'a>(&'a self, request: &'a PurgeRequest) -> Answer<'a, Purged> {
        Box::pin(async move {
            let mut request = *request;
            match self.fault {
                Fault::PurgesWithoutEnd => request.limit = usize::MAX,
                Fault::PurgesTheYoung => {
                    request.completed_before = request.completed_before.and(Some(Timestamp::MAX))
                }
                Fault::PurgesTheDeadUnasked => request.dead_before = request.completed_before,
                Fault::KeepsTheDead => request.dead_before = None,
                _ => {}
            }
            self.inner.parts().retention.purge(&request).await
        })
    }

    fn erase_payloads<'a>(&'a self, request: &'a EraseRequest<'a>) -> Answer<'a, u64> {
        Box::pin(self.erase_spoiled(request))
    }

    fn unerased_events<'a>(&'a self, after: Option<&'a str>) -> Answer<'a, Page<EventId>> {
        self.inner.parts().retention.unerased_events(after)
    }
}
