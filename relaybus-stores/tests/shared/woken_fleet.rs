//! A fleet of buses that never poll, so that only wake-ups bring events. The test decides when each of them sweeps.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use relaybus::clock::Timestamp;
use relaybus::store::{
    AppendBatch, EventStore, Intercepted, Interceptor, Outbox, StoreSession, Turn, TurnRequest,
};
use relaybus::{DispatcherOptions, Handler, RelayBus, Result};
use relaybus_servers::wait::Wait;
use relaybus_testing::store_suite::kit::{Draft, at, batch, event};

/// Whether the tests run at full size, as they do before a release.
pub fn is_full() -> bool {
    std::env::var("RELAYBUS_FLEET").is_ok_and(|size| size == "full")
}

/// A batch that is due at once by the store's clock.
pub fn due_now(drafts: impl IntoIterator<Item = Draft>) -> AppendBatch {
    let mut batch = batch(drafts, at(0));
    batch.by_store_clock = true;
    batch
}

/// Creates an event with a unique id, addressed to the first handler.
pub fn next_event() -> Draft {
    static COUNT: AtomicUsize = AtomicUsize::new(0);
    event(&format!("e{}", COUNT.fetch_add(1, SeqCst))).to(&["h0"])
}

/// A store wrapper that counts dispatch cycles and lets the test trigger a sweep.
pub type Steered<S> = Intercepted<S, Steering>;

pub struct Steering {
    sweeps: AtomicBool,
    /// If set, the next requested sweep claims no deliveries.
    is_blind: AtomicBool,
    is_resting: AtomicBool,
    pub claims: AtomicUsize,
    /// The largest number of handlers in one claim request.
    widest: AtomicUsize,
    completed: AtomicUsize,
}

impl Interceptor for Steering {
    async fn turn(
        &self,
        session: &mut dyn StoreSession,
        request: &TurnRequest<'_>,
    ) -> Result<Turn> {
        let mut request = request.clone();
        self.is_resting.store(false, SeqCst);
        if request.claim.is_some_and(|claim| !claim.is_partial) && self.sweeps.swap(false, SeqCst) {
            request.sweep = true;
            request.claim.take_if(|_| self.is_blind.swap(false, SeqCst));
        }
        if let Some(claim) = request.claim {
            self.claims.fetch_add(1, SeqCst);
            self.widest.fetch_max(claim.handlers.len(), SeqCst);
        }
        let mut turn = session.turn(&request).await?;
        // Drop the store's request for a later sweep, which would distort the counts.
        turn.look_again.take_if(|wait| !wait.is_zero());
        self.completed.fetch_add(turn.completed.len(), SeqCst);
        self.is_resting.store(!turn.more, SeqCst);
        Ok(turn)
    }

    /// Avoids the bus's periodic queries for the server's time, which would distort the cost per event.
    async fn server_time(&self, _: &dyn Outbox) -> relaybus::Result<Option<Timestamp>> {
        Ok(None)
    }
}

pub struct Fleet<S: EventStore> {
    pub buses: Vec<RelayBus<Steered<S>>>,
    handlers: usize,
}

impl<S: EventStore> Fleet<S> {
    /// Starts a worker on each store, and lets them share the lanes.
    pub async fn start(stores: Vec<S>, handlers: usize) -> Self {
        let mut fleet = Self {
            buses: Vec::new(),
            handlers,
        };
        for store in stores {
            fleet.join(store).await;
        }
        for _ in 0..6 {
            for worker in 0..fleet.buses.len() {
                fleet.sweep(worker).await;
            }
        }
        fleet
    }

    pub async fn join(&mut self, inner: S) {
        let store = Steered::new(
            inner,
            Steering {
                sweeps: false.into(),
                is_blind: false.into(),
                is_resting: false.into(),
                claims: 0.into(),
                widest: 0.into(),
                completed: 0.into(),
            },
        );
        let options = DispatcherOptions::default().poll_interval("1h").lease("6h");
        let builder = RelayBus::builder(store)
            .durable_subscriptions(false)
            .dispatcher(options)
            .reports(false);
        let handlers = (0..self.handlers)
            .map(|number| Handler::raw(format!("h{number}"), ["suite.happened"], async |_, _| {}));
        let bus = handlers
            .fold(builder, |builder, one| builder.handler(one))
            .build()
            .unwrap();
        bus.start().await.unwrap();
        until("the first claim", || bus.store().is_resting.load(SeqCst)).await;
        self.buses.push(bus);
    }

    pub async fn sweep(&self, worker: usize) {
        let (bus, store) = (&self.buses[worker], self.buses[worker].store());
        store.sweeps.store(true, SeqCst);
        bus.wake();
        until("a sweep", || {
            !store.sweeps.load(SeqCst) && store.is_resting.load(SeqCst)
        })
        .await;
    }

    fn stores(&self) -> impl Iterator<Item = &Steered<S>> {
        self.buses.iter().map(RelayBus::store)
    }

    fn completed(&self) -> usize {
        self.stores().map(|one| one.completed.load(SeqCst)).sum()
    }

    /// Waits until the `deliveries` that `publish` stores are completed.
    pub async fn handles(&self, deliveries: usize, publish: impl Future) {
        let expected = self.completed() + deliveries;
        publish.await;
        until("a wake-up", || self.completed() >= expected).await;
    }

    /// Publishes events without a key, each after the previous one is completed.
    pub async fn trickle(&self, publisher: &S, events: usize) {
        for _ in 0..events {
            let batch = due_now([next_event().fresh()]);
            self.handles(1, async {
                publisher.parts().outbox.append_alone(&batch).await.unwrap()
            })
            .await;
        }
    }

    /// Checks that publishing to one key wakes only one worker, which claims for only one handler. `way` is a label for
    /// assertion messages.
    pub async fn wakes_only_the_owner(&self, way: &str, publish: impl AsyncFn(AppendBatch)) {
        let next = || publish(due_now([next_event().key("k")]));
        // Warm up, so that claims caused by the last sweep finish before the measurement.
        for _ in 0..3 {
            self.handles(1, next()).await;
        }
        for store in self.stores() {
            store.claims.store(0, SeqCst);
            store.widest.store(0, SeqCst);
        }
        for _ in 0..5 {
            self.handles(1, next()).await;
        }
        let woken = self.stores().filter(|one| one.claims.load(SeqCst) > 0);
        let widths: Vec<usize> = woken.map(|one| one.widest.load(SeqCst)).collect();
        assert_eq!(widths, [1], "{way}");
    }

    pub async fn stop(self) {
        for bus in self.buses {
            bus.stop().await.unwrap();
        }
    }
}

/// Events are published to lanes without an owner, so no worker is woken. The sweep that acquires those lanes claims
/// nothing, so the worker must claim again by itself.
pub async fn a_worker_claims_from_newly_acquired_lanes_without_a_poll<S: EventStore>(
    stores: [S; 3],
) {
    let [publisher, first, second] = stores;
    let mut fleet = Fleet::start(vec![first], 2).await;
    fleet.join(second).await;
    fleet.sweep(1).await;
    fleet.sweep(0).await;
    let events = due_now((0..64).map(|_| next_event()));
    fleet
        .handles(1, publisher.parts().outbox.append_alone(&events))
        .await;
    fleet.buses[1].store().is_blind.store(true, SeqCst);
    fleet.sweep(1).await;
    until("all events", || fleet.completed() == 64).await;
    assert!(fleet.stores().all(|one| one.completed.load(SeqCst) > 0));
    fleet.stop().await;
}

async fn until(what: &str, is_so: impl Fn() -> bool) {
    let wait = Wait::at_most(Duration::from_secs(60)).every(Duration::from_millis(2));
    wait.until(what, async || is_so()).await;
}
