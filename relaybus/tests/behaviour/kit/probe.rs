//! A wrapper of the in-memory store that records every call, and can fail or delay selected calls.

use std::collections::HashMap;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use relaybus::memory::{Memory, MemoryTransaction};
use relaybus::store::operate::Delivery;
use relaybus::store::timers::{StoredTimer, TimerFound, TimerWrite};
use relaybus::store::{
    AppendBatch, Appended, Backend, Capabilities, Completed, Intercepted, Interceptor, LeaseAlarm,
    Outbox, Part, Parts, PurgeRequest, Purged, RetentionStore, SessionRequest, Settled,
    StoreSession, TransactionOptions, Turn, TurnRequest, WakeUp, WatchGuard,
};
use relaybus::{Error, MemoryStore, Result, clock::Timestamp, store::EventStore};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::Seen;

/// A fault to inject into a store call.
#[derive(Clone)]
pub(crate) enum Fault {
    /// The call fails without taking effect.
    Fail,
    /// The call takes effect, but its response is lost.
    LoseAnswer,
    /// The call never returns and has no effect.
    Hang,
    /// The call first waits for a permit.
    Wait(Arc<Semaphore>),
    /// The call takes this long.
    Delay(Duration),
    /// The call reports that the session is lost.
    SessionLost,
    Panic,
}

/// The record of one dispatch cycle (`StoreSession::turn`).
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Take {
    /// Virtual time since the store was made.
    pub(crate) at: Duration,
    pub(crate) completed: usize,
    /// The most deliveries that this cycle could claim, or `None` if it requested none.
    pub(crate) claim: Option<usize>,
    pub(crate) renew: bool,
    /// The number of calls to `StoreSession::settle` before this cycle.
    pub(crate) settlements: usize,
    /// The number of deliveries that this cycle claimed.
    pub(crate) claimed: usize,
}

#[derive(Clone)]
pub(crate) struct Probe {
    inner: Intercepted<MemoryStore, Shared>,
    shared: Arc<Shared>,
}

struct Shared {
    backend: Arc<dyn Backend>,
    born: Instant,
    calls: Seen,
    takes: Seen<Take>,
    purges: Seen<PurgeRequest>,
    begun: Seen<TransactionOptions>,
    alarms: Seen<LeaseAlarm>,
    admin_uses: Seen<()>,
    subscription_uses: Seen<()>,
    settlements: Seen<()>,
    full_handlers: Mutex<Vec<String>>,
    once: Mutex<HashMap<&'static str, VecDeque<Fault>>>,
    always: Mutex<HashMap<&'static str, Fault>>,
    capabilities: Mutex<Option<Capabilities>>,
}

impl Probe {
    #[allow(clippy::disallowed_methods, reason = "tests drive time themselves")]
    pub(crate) fn new(inner: MemoryStore) -> Self {
        let shared = Arc::new(Shared {
            backend: Arc::clone(&inner.parts().backend),
            born: Instant::now(),
            calls: Seen::default(),
            takes: Seen::default(),
            purges: Seen::default(),
            begun: Seen::default(),
            alarms: Seen::default(),
            admin_uses: Seen::default(),
            subscription_uses: Seen::default(),
            settlements: Seen::default(),
            full_handlers: Mutex::default(),
            once: Mutex::default(),
            always: Mutex::default(),
            capabilities: Mutex::default(),
        });
        Self {
            inner: Intercepted::sharing(Arc::new(inner), Arc::clone(&shared)),
            shared,
        }
    }

    /// The names of the calls so far, except for ordinary dispatch cycles.
    pub(crate) fn calls(&self) -> &Seen {
        &self.shared.calls
    }

    pub(crate) fn takes(&self) -> &Seen<Take> {
        &self.shared.takes
    }

    pub(crate) fn purges(&self) -> &Seen<PurgeRequest> {
        &self.shared.purges
    }

    pub(crate) fn begun(&self) -> &Seen<TransactionOptions> {
        &self.shared.begun
    }

    /// The handlers that had no free slot at the last sweep.
    pub(crate) fn full_handlers(&self) -> Vec<String> {
        self.shared.full_handlers.lock().unwrap().clone()
    }

    /// The number of admin calls that [`Self::calls`] does not list.
    pub(crate) fn admin_uses(&self) -> usize {
        self.shared.admin_uses.count()
    }

    /// The number of calls on subscriptions.
    pub(crate) fn subscription_uses(&self) -> usize {
        self.shared.subscription_uses.count()
    }

    /// The lease alarm of each session, in the order in which the sessions were opened.
    pub(crate) fn alarms(&self) -> &Seen<LeaseAlarm> {
        &self.shared.alarms
    }

    /// Queues a fault for the next call with this name.
    ///
    /// Three special names ignore the kind of fault. `pass over` makes a claim miss the due
    /// deliveries, `delete completed` makes completions find their deliveries deleted, and `wake by
    /// name` sets `Turn::wakes_by_name`.
    pub(crate) fn once(&self, call: &'static str, fault: Fault) {
        self.shared
            .once
            .lock()
            .unwrap()
            .entry(call)
            .or_default()
            .push_back(fault);
    }

    /// Injects the fault into every call with this name.
    pub(crate) fn always(&self, call: &'static str, fault: Fault) {
        self.shared.always.lock().unwrap().insert(call, fault);
    }

    pub(crate) fn heal(&self, call: &'static str) {
        self.shared.always.lock().unwrap().remove(call);
    }

    pub(crate) fn set_capabilities(&self, change: impl FnOnce(&mut Capabilities)) {
        let mut capabilities = self.parts().backend.capabilities();
        change(&mut capabilities);
        *self.shared.capabilities.lock().unwrap() = Some(capabilities);
    }
}

impl EventStore for Probe {
    type Family = Memory;
    type Transaction = MemoryTransaction;

    fn parts(&self) -> &Parts {
        self.inner.parts()
    }

    async fn begin(&self, options: &TransactionOptions) -> Result<MemoryTransaction> {
        self.shared.begun.push(options.clone());
        let mut plain = options.clone();
        plain.isolation = None;
        self.inner.begin(&plain).await
    }

    async fn append<'c>(
        &'c self,
        handle: &'c mut MemoryTransaction,
        batch: &AppendBatch,
    ) -> Result<Appended> {
        self.inner.append(handle, batch).await
    }

    async fn put_timer<'c>(
        &'c self,
        handle: &'c mut MemoryTransaction,
        timer: &'c TimerWrite<'c>,
    ) -> Result<TimerFound> {
        self.inner.put_timer(handle, timer).await
    }

    async fn take_timers<'c>(
        &'c self,
        handle: &'c mut MemoryTransaction,
        names: &'c [&'c str],
        now: Timestamp,
    ) -> Result<Vec<StoredTimer>> {
        self.inner.take_timers(handle, names, now).await
    }

    async fn mark_announced<'c>(
        &'c self,
        handle: &'c mut MemoryTransaction,
        letters: &'c [&'c Delivery],
    ) -> Result<bool> {
        self.inner.mark_announced(handle, letters).await
    }

    async fn complete_in(
        &self,
        transaction: &mut Self::Transaction,
        completed: &Completed,
        now: Timestamp,
    ) -> Result<Settled> {
        self.inner.complete_in(transaction, completed, now).await
    }
}

impl Shared {
    fn fault(&self, call: &'static str) -> Option<Fault> {
        let once = self
            .once
            .lock()
            .unwrap()
            .get_mut(call)
            .and_then(VecDeque::pop_front);
        once.or_else(|| self.always.lock().unwrap().get(call).cloned())
    }

    async fn meet<T>(
        &self,
        call: &'static str,
        work: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        match self.fault(call) {
            None => work.await,
            Some(Fault::Fail) => Err(Error::store_retryable(
                "the store is away",
                "connection refused",
            )),
            Some(Fault::SessionLost) => Err(Error::SessionLost),
            Some(Fault::LoseAnswer) => {
                work.await?;
                Err(Error::store_retryable(
                    "the answer was lost",
                    "connection reset",
                ))
            }
            Some(Fault::Delay(time)) => {
                super::pass(time).await;
                work.await
            }
            Some(Fault::Panic) => panic!("the store has a bug"),
            Some(Fault::Hang) => std::future::pending().await,
            Some(Fault::Wait(gate)) => {
                gate.acquire().await.unwrap().forget();
                work.await
            }
        }
    }
}

impl Interceptor for Shared {
    async fn call<'a, T: Send + 'a>(
        &'a self,
        part: Part,
        name: &'static str,
        work: impl Future<Output = Result<T>> + Send + 'a,
    ) -> Result<T> {
        let is_listed = [
            "list_deliveries",
            "list_events",
            "requeue",
            "statistics",
            "backlog",
        ]
        .contains(&name);
        match (part, name) {
            (Part::Admin | Part::State, _) if !is_listed => self.admin_uses.push(()),
            (Part::Subscriptions, _) => self.subscription_uses.push(()),
            (_, "turn") => {}
            (_, "settle") => {
                self.settlements.push(());
                self.calls.push(name);
            }
            _ => self.calls.push(name),
        }
        self.meet(name, work).await
    }

    fn name(&self, _: &dyn Backend) -> &'static str {
        "probe"
    }

    fn capabilities(&self, inner: &dyn Backend) -> Capabilities {
        self.capabilities
            .lock()
            .unwrap()
            .unwrap_or_else(|| inner.capabilities())
    }

    fn force_close(&self, _: &dyn Backend) {
        self.calls.push("force_close");
    }

    async fn open_session(
        &self,
        inner: &dyn Outbox,
        request: &SessionRequest,
    ) -> Result<Box<dyn StoreSession>> {
        self.alarms.push(request.alarm.clone());
        self.call(Part::Outbox, "open_session", inner.open_session(request))
            .await
    }

    async fn turn(
        &self,
        session: &mut dyn StoreSession,
        request: &TurnRequest<'_>,
    ) -> Result<Turn> {
        if request.sweep {
            let full = request.loads.iter().filter(|load| load.full_for.is_some());
            *self.full_handlers.lock().unwrap() =
                full.map(|load| load.handler.to_string()).collect();
        }
        let mut take = Take {
            at: self.born.elapsed_virtual(),
            completed: request.completed.len(),
            claim: request.claim.map(|claim| claim.limit),
            renew: request.renew.is_some(),
            settlements: self.settlements.count(),
            claimed: 0,
        };
        let work = async {
            if request.claim.is_some() && self.fault("pass over").is_some() {
                let mut passing = request.clone();
                passing.claim = None;
                let mut turn = session.turn(&passing).await?;
                turn.more = true;
                Ok(turn)
            } else if request.completed.is_empty() {
                session.turn(request).await
            } else {
                self.meet("complete", session.turn(request)).await
            }
        };
        let turn = self.call(Part::Session, "turn", work).await;
        take.claimed = turn.as_ref().map_or(0, |turn| {
            turn.runs.iter().map(|run| run.deliveries.len()).sum()
        });
        self.takes.push(take);
        let deletes = !request.completed.is_empty() && self.fault("delete completed").is_some();
        turn.map(|mut turn| {
            turn.wakes_by_name = self.fault("wake by name").is_some();
            if deletes {
                turn.completed.fill(relaybus::store::Settled::Gone);
            }
            turn
        })
    }

    async fn server_time(&self, _: &dyn Outbox) -> Result<Option<Timestamp>> {
        self.meet("server_time", std::future::ready(Ok(None))).await
    }

    async fn purge(&self, inner: &dyn RetentionStore, request: &PurgeRequest) -> Result<Purged> {
        self.purges.push(*request);
        self.call(Part::Retention, "purge", inner.purge(request))
            .await
    }

    async fn watch(&self, inner: &dyn Outbox, wake: WakeUp) -> Result<Option<WatchGuard>> {
        let reports = self.capabilities(&*self.backend).reports_commits;
        let work = async {
            if reports {
                inner.watch(wake).await
            } else {
                Ok(None)
            }
        };
        self.call(Part::Outbox, "watch", work).await
    }
}

trait Virtual {
    fn elapsed_virtual(&self) -> Duration;
}

impl Virtual for Instant {
    #[allow(
        clippy::disallowed_methods,
        reason = "tokio's instant is virtual while its time is paused"
    )]
    fn elapsed_virtual(&self) -> Duration {
        self.elapsed()
    }
}
