//! A wrapper that forwards every call to an in-memory store and applies one planted fault.

use std::any::{Any, TypeId};
use std::collections::{HashMap, HashSet};
use std::sync::Mutex;

use relaybus::memory::{MemoryStore, MemoryTransaction};
use relaybus::store::operate::AdminStore;
use relaybus::store::timers::{StoredTimer, TimerFound, TimerWrite};
use relaybus::store::{
    AfterCrash, AppendBatch, Appended, CommitError, Completed, DeliveryId, DeliveryPage,
    DeliveryQuery, EraseRequest, EventPage, EventQuery, Family, HandleOf, HandlerBacklog, Lease,
    LeaseState, PurgeRequest, Purged, Requeued, Run, SessionRequest, Settled, Settlement,
    Statistics, StoreTransaction, TransactionOptions, Turn, TurnRequest, WakeUp, WatchGuard,
    forward_store,
};
use relaybus::{
    Result, clock::Timestamp, event::OrderingKey, registry::HandlerId, store::EventStore,
};

use super::fault::Fault;
use crate::erased::Erased;

/// The factory of stores with this fault.
pub(crate) fn mutants(fault: Fault) -> Erased {
    let factory = Erased::new(move || Mutant {
        fault,
        inner: MemoryStore::new()
            .completion_history(fault == Fault::HasNoHistory)
            .timers(true),
        notes: Mutex::default(),
        sessions: tokio::sync::Mutex::default(),
    });
    factory.with_early_rollback(|transaction| {
        let transaction = transaction.downcast_mut::<MutantTransaction>().unwrap();
        transaction.has_ended = transaction.fault != Fault::IgnoresEarlyEnds;
    })
}

/// An in-memory store with a fault.
pub(crate) struct Mutant {
    pub(crate) fault: Fault,
    pub(crate) inner: MemoryStore,
    pub(crate) notes: Mutex<Notes>,
    pub(crate) sessions: tokio::sync::Mutex<Sessions>,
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
    pub(crate) overcharged: HashSet<DeliveryId>,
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
    pub(crate) inner: <MemoryStore as EventStore>::Session,
    pub(crate) request: SessionRequest,
    pub(crate) expires_at: Timestamp,
    pub(crate) held: Vec<Run>,
}

/// A session handle, which holds the session's key in `Sessions::living`.
pub(crate) struct MutantSession(pub(crate) usize);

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

impl EventStore for Mutant {
    type Family = Memory;
    type Transaction = MutantTransaction;
    type Session = MutantSession;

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
            return self.inner.append_alone(batch).await;
        }
        self.inner.append(handle, &self.spoiled(batch)).await
    }

    async fn append_alone(&self, batch: &AppendBatch) -> Result<Appended> {
        self.append_spoiled(batch).await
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

    async fn open_session(&self, request: &SessionRequest) -> Result<MutantSession> {
        let mut sessions = self.sessions.lock().await;
        let mut request = request.clone();
        if self.is(Fault::RunsPoisonAtOnce) {
            request.after_crash = AfterCrash::default();
        }
        if self.is(Fault::ReleasesParkedKeys) {
            request.parking.clear();
        }
        let inner = self.inner.open_session(&request).await?;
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
        Ok(MutantSession(number))
    }

    async fn turn(&self, session: &mut MutantSession, request: &TurnRequest<'_>) -> Result<Turn> {
        self.turn_spoiled(session.0, request).await
    }

    async fn settle(
        &self,
        session: &mut MutantSession,
        settlements: &[Settlement],
        now: Timestamp,
    ) -> Result<Vec<Settled>> {
        self.settle_spoiled(session.0, settlements, now).await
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

    async fn inspect(&self, lease: &Lease) -> Result<LeaseState> {
        if self.is(Fault::SaysHeld) {
            return Ok(LeaseState::Held);
        }
        self.inner.inspect(&self.inward(lease)).await
    }

    async fn close_session(&self, session: MutantSession, now: Timestamp) -> Result<()> {
        self.close_spoiled(session.0, now).await
    }

    async fn list_deliveries(&self, query: &DeliveryQuery, now: Timestamp) -> Result<DeliveryPage> {
        let mut page = self.inner.list_deliveries(query, now).await?;
        if self.is(Fault::ListsBackwards) {
            page.deliveries.reverse();
        }
        if let (Fault::SkipsBetweenPages, Some(next)) = (self.fault, &mut page.next) {
            next.handler = HandlerId::stored("\u{10ffff}".to_owned());
        }
        Ok(page)
    }

    async fn list_events(&self, query: &EventQuery) -> Result<EventPage> {
        let mut page = self.inner.list_events(query).await?;
        if self.is(Fault::ForgetsTheHandled) {
            let backlog = self
                .inner
                .list_deliveries(&DeliveryQuery::all(), Timestamp::MAX)
                .await?;
            page.events.retain(|event| {
                backlog
                    .deliveries
                    .iter()
                    .any(|delivery| *delivery.id.event_id() == event.id)
            });
        }
        Ok(page)
    }

    async fn requeue(&self, ids: &[DeliveryId], now: Timestamp) -> Result<Vec<Requeued>> {
        let mut answers = self.inner.requeue(ids, now).await?;
        if self.is(Fault::RequeuesAnything) {
            answers.fill(Requeued::Requeued);
        }
        Ok(answers)
    }

    async fn statistics(&self, now: Timestamp) -> Result<Statistics> {
        let mut statistics = self.inner.statistics(now).await?;
        if self.is(Fault::CountsTheHeldAsPending) {
            statistics.pending += std::mem::take(&mut statistics.processing);
        }
        if self.is(Fault::HasNoHistory) {
            statistics.completed = Some(0);
        }
        Ok(statistics)
    }

    async fn backlog(&self) -> Result<Vec<HandlerBacklog>> {
        let mut backlog = self.inner.backlog().await?;
        if self.is(Fault::HidesUnknownHandlers) {
            let sessions = self.sessions.lock().await;
            backlog.retain(|of| {
                sessions
                    .living
                    .values()
                    .any(|session| session.request.handlers.contains(&of.handler))
            });
        }
        Ok(backlog)
    }

    async fn purge(&self, request: &PurgeRequest) -> Result<Purged> {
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
        self.inner.purge(&request).await
    }

    async fn erase_payloads(&self, request: &EraseRequest<'_>) -> Result<u64> {
        self.erase_spoiled(request).await
    }

    async fn watch(&self, wake: WakeUp) -> Result<Option<WatchGuard>> {
        if self.is(Fault::WakesTwice) {
            let twice = move || [(), ()].into_iter().for_each(|()| wake());
            return self.inner.watch(std::sync::Arc::new(twice)).await;
        }
        self.inner.watch(wake).await
    }

    fn operate(&self) -> Option<&dyn AdminStore> {
        (!self.is(Fault::CannotBeOperated)).then_some(self)
    }

    forward_store!(
        inner,
        except begin, append, append_alone, open_session, turn, settle, complete_in, inspect,
        close_session, list_deliveries, list_events, requeue, statistics, backlog, purge, watch,
        operate, erase_payloads, put_timer, take_timers
    );
}
