//! A wrapper of the in-memory store that records every call, and can fail or delay selected calls.

use std::collections::HashMap;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use relaybus::memory::{Memory, MemorySession, MemoryTransaction};
use relaybus::store::operate::AdminStore;
use relaybus::store::subscriptions::SubscriptionStore;
use relaybus::store::{
    Capabilities, LeaseAlarm, PurgeRequest, Purged, SessionRequest, TransactionOptions, Turn,
    TurnRequest, WakeUp, WatchGuard, forward_store,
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

/// The record of one dispatch cycle (`EventStore::turn`).
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Take {
    /// Virtual time since the store was made.
    pub(crate) at: Duration,
    pub(crate) completed: usize,
    /// The most deliveries that this cycle could claim, or `None` if it requested none.
    pub(crate) claim: Option<usize>,
    pub(crate) renew: bool,
    /// The number of calls to `EventStore::settle` before this cycle.
    pub(crate) settlements: usize,
    /// The number of deliveries that this cycle claimed.
    pub(crate) claimed: usize,
}

#[derive(Clone)]
pub(crate) struct Probe {
    inner: MemoryStore,
    shared: Arc<Shared>,
}

struct Shared {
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
        let shared = Shared {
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
        };
        Self {
            inner,
            shared: Arc::new(shared),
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

    /// How often the bus has asked for the admin operations.
    pub(crate) fn admin_uses(&self) -> usize {
        self.shared.admin_uses.count()
    }

    /// How often the bus has asked for the operations on subscriptions.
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
        let mut capabilities = self.capabilities();
        change(&mut capabilities);
        *self.shared.capabilities.lock().unwrap() = Some(capabilities);
    }

    fn fault(&self, call: &'static str) -> Option<Fault> {
        let once = self
            .shared
            .once
            .lock()
            .unwrap()
            .get_mut(call)
            .and_then(VecDeque::pop_front);
        once.or_else(|| self.shared.always.lock().unwrap().get(call).cloned())
    }

    async fn call<T>(
        &self,
        call: &'static str,
        work: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        if call == "settle" {
            self.shared.settlements.push(());
        }
        if call != "turn" {
            self.shared.calls.push(call);
        }
        self.meet(call, work).await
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

impl EventStore for Probe {
    type Family = Memory;
    type Transaction = MemoryTransaction;
    type Session = MemorySession;

    fn name(&self) -> &'static str {
        "probe"
    }

    fn capabilities(&self) -> Capabilities {
        self.shared
            .capabilities
            .lock()
            .unwrap()
            .unwrap_or_else(|| self.inner.capabilities())
    }

    async fn begin(&self, options: &TransactionOptions) -> Result<MemoryTransaction> {
        self.shared.begun.push(options.clone());
        let mut plain = options.clone();
        plain.isolation = None;
        self.call("begin", self.inner.begin(&plain)).await
    }

    async fn open_session(&self, request: &SessionRequest) -> Result<MemorySession> {
        self.shared.alarms.push(request.alarm.clone());
        self.call("open_session", self.inner.open_session(request))
            .await
    }

    async fn turn(&self, session: &mut MemorySession, request: &TurnRequest<'_>) -> Result<Turn> {
        if request.sweep {
            let full = request.loads.iter().filter(|load| load.full_for.is_some());
            *self.shared.full_handlers.lock().unwrap() =
                full.map(|load| load.handler.to_string()).collect();
        }
        let mut take = Take {
            at: self.shared.born.elapsed_virtual(),
            completed: request.completed.len(),
            claim: request.claim.map(|claim| claim.limit),
            renew: request.renew.is_some(),
            settlements: self.shared.settlements.count(),
            claimed: 0,
        };
        let work = async {
            if request.claim.is_some() && self.fault("pass over").is_some() {
                let mut passing = request.clone();
                passing.claim = None;
                let mut turn = self.inner.turn(session, &passing).await?;
                turn.more = true;
                Ok(turn)
            } else if request.completed.is_empty() {
                self.inner.turn(session, request).await
            } else {
                self.meet("complete", self.inner.turn(session, request))
                    .await
            }
        };
        let turn = self.call("turn", work).await;
        take.claimed = turn.as_ref().map_or(0, |turn| {
            turn.runs.iter().map(|run| run.deliveries.len()).sum()
        });
        self.shared.takes.push(take);
        let deletes = !request.completed.is_empty() && self.fault("delete completed").is_some();
        turn.map(|mut turn| {
            turn.wakes_by_name = self.fault("wake by name").is_some();
            if deletes {
                turn.completed.fill(relaybus::store::Settled::Gone);
            }
            turn
        })
    }

    async fn server_time(&self) -> Result<Option<Timestamp>> {
        self.meet("server_time", std::future::ready(Ok(None))).await
    }

    async fn purge(&self, request: &PurgeRequest) -> Result<Purged> {
        self.shared.purges.push(*request);
        self.call("purge", self.inner.purge(request)).await
    }

    async fn watch(&self, wake: WakeUp) -> Result<Option<WatchGuard>> {
        let reports = self.capabilities().reports_commits;
        let work = async {
            if reports {
                self.inner.watch(wake).await
            } else {
                Ok(None)
            }
        };
        self.call("watch", work).await
    }

    /// Returns `None` if a fault of any kind is injected for `operate`.
    fn operate(&self) -> Option<&dyn AdminStore> {
        self.shared.admin_uses.push(());
        self.inner
            .operate()
            .filter(|_| self.fault("operate").is_none())
    }

    fn subscription_store(&self) -> Option<&dyn SubscriptionStore> {
        self.shared.subscription_uses.push(());
        self.inner.subscription_store()
    }

    fn force_close(&self) {
        self.shared.calls.push("force_close");
    }

    forward_store!(
        inner,
        through call,
        except name, capabilities, begin, open_session, turn, server_time, purge, watch, operate, subscription_store, force_close
    );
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
