//! Buses whose store calls a test can count, stop and fail, and handlers that record their events.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use relaybus::admin::{Action, Actor, HandlerId, Need, NeedKind};
use relaybus::bus::{BusTransaction, RelayBusBuilder};
use relaybus::event::EventType;
use relaybus::store::{
    AnyStore, AppendBatch, Appended, EventStore, Family, Intercepted, Interceptor, Part,
    StoreSession, Turn, TurnRequest,
};
use relaybus::{DispatcherOptions, Error, Event, EventBatch, Handler, RelayBus, Result};
use relaybus_servers::wait::Wait;
use relaybus_tests::database::TestDatabase;
use relaybus_tests::deployment::{Closed, Opened, number_of, opened};
use tokio::sync::watch;

use crate::checks::by_key;

pub(super) const MINUTE: Duration = Duration::from_secs(60);
pub(super) const HOUR: Duration = Duration::from_secs(3_600);
const TIMEOUT: Duration = Duration::from_secs(120);

pub(super) type Store = Intercepted<AnyStore, Probe>;
pub(super) type Bus = RelayBus<Store>;

/// Counts a bus's store calls, and springs its trap.
#[derive(Default)]
pub(super) struct Probe {
    trap: Option<Trap>,
    /// The events that the bus publishes in transactions are stored as if this long ago.
    age: Duration,
    calls: Mutex<HashMap<&'static str, usize>>,
    /// The dispatch cycles that were polls. Only those read the pauses.
    polls: AtomicUsize,
    has_sprung: AtomicBool,
    is_released: watch::Sender<bool>,
}

/// Fails one store call, or stops it and its repetitions until [`Probe::release`].
#[derive(Clone, Copy, Debug)]
pub(super) struct Trap {
    pub(super) name: &'static str,
    /// How many calls with this name pass first.
    pub(super) skipped: usize,
    /// Whether the call takes effect first.
    pub(super) is_after: bool,
    pub(super) fails: bool,
}

impl Trap {
    /// Leaves a worker's new subscriptions marked.
    pub(super) const BEFORE_CATCH_UP: Self = Self::before("advance_version");

    pub(super) const fn before(name: &'static str) -> Self {
        Self {
            name,
            skipped: 0,
            is_after: false,
            fails: false,
        }
    }

    pub(super) const fn after(name: &'static str) -> Self {
        Self {
            is_after: true,
            ..Self::before(name)
        }
    }
}

impl Probe {
    pub(super) fn count(&self, name: &str) -> usize {
        self.calls.lock().unwrap().get(name).copied().unwrap_or(0)
    }

    pub(super) fn has_sprung(&self) -> bool {
        self.has_sprung.load(SeqCst)
    }

    pub(super) async fn sprung(&self) {
        until("the trap has sprung", async || self.has_sprung()).await;
    }

    pub(super) fn release(&self) {
        self.is_released.send_replace(true);
    }

    async fn spring(&self, trap: Option<Trap>) -> Result {
        let Some(trap) = trap else { return Ok(()) };
        self.has_sprung.store(true, SeqCst);
        if trap.fails {
            return Err(Error::store_retryable("the call failed", "a test's trap"));
        }
        let mut released = self.is_released.subscribe();
        released.wait_for(|is_so| *is_so).await.unwrap();
        Ok(())
    }
}

impl Interceptor for Probe {
    async fn call<'a, T: Send + 'a>(
        &'a self,
        _: Part,
        name: &'static str,
        work: impl Future<Output = Result<T>> + Send + 'a,
    ) -> Result<T> {
        let earlier: usize = {
            let mut calls = self.calls.lock().unwrap();
            *calls.entry(name).and_modify(|n| *n += 1).or_insert(1) - 1
        };
        let trap: Option<Trap> = self.trap.filter(|trap| {
            trap.name == name && (earlier == trap.skipped || earlier > trap.skipped && !trap.fails)
        });
        self.spring(trap.filter(|trap| !trap.is_after)).await?;
        let answer: T = work.await?;
        self.spring(trap.filter(|trap| trap.is_after)).await?;
        Ok(answer)
    }

    async fn turn<'a>(
        &'a self,
        inner: &'a mut dyn StoreSession,
        request: &'a TurnRequest<'a>,
    ) -> Result<Turn> {
        self.polls.fetch_add(request.sweep.into(), SeqCst);
        self.call(Part::Session, "turn", inner.turn(request)).await
    }

    fn append<'c, S: EventStore>(
        &'c self,
        inner: &'c S,
        handle: <S::Family as Family>::Handle<'c>,
        batch: &AppendBatch,
    ) -> impl Future<Output = Result<Appended>> + Send {
        let mut batch: AppendBatch = batch.clone();
        batch.by_store_clock &= self.age.is_zero();
        batch.now = batch.now.before(self.age);
        for event in &mut batch.events {
            event.due_at = event.due_at.before(self.age);
        }
        async move { inner.append(handle, &batch).await }
    }
}

/// The `number` of each event that one handler has handled, on any worker, with the number of its attempt.
#[derive(Clone, Default)]
pub(super) struct Handled(Arc<Mutex<Vec<(u32, u32)>>>);

impl Handled {
    pub(super) fn handler(&self, id: &str) -> Handler {
        self.taking(id, &[Opened::TYPE])
    }

    pub(super) fn of_both_types(&self, id: &str) -> Handler {
        self.taking(id, &[Opened::TYPE, Closed::TYPE])
    }

    pub(super) fn taking(&self, id: &str, types: &[EventType]) -> Handler {
        let handled = self.clone();
        Handler::raw(id, types, move |event, context| {
            let call: (u32, u32) = (number_of(&event), context.attempt());
            handled.0.lock().unwrap().push(call);
            async {}
        })
    }

    pub(super) fn numbers(&self) -> Vec<u32> {
        self.0.lock().unwrap().iter().map(|call| call.0).collect()
    }

    /// Asserts that exactly these events have run, in this order for each key, and at their first attempt.
    #[track_caller]
    pub(super) fn assert(&self, numbers: impl IntoIterator<Item = u32>) {
        assert_eq!(by_key(self.numbers()), by_key(numbers));
        assert!(self.0.lock().unwrap().iter().all(|call| call.1 == 1));
    }

    /// Waits for that many events first.
    pub(super) async fn expect(&self, numbers: impl IntoIterator<Item = u32>) {
        let numbers: Vec<u32> = Vec::from_iter(numbers);
        let has_all = async || self.numbers().len() >= numbers.len();
        until("all events are handled", has_all).await;
        self.assert(numbers);
    }
}

pub(super) async fn builder(database: &TestDatabase, trap: Option<Trap>) -> RelayBusBuilder<Store> {
    let probe = Probe {
        trap,
        ..Probe::default()
    };
    RelayBus::builder(Store::new(database.open().await, probe))
        .dispatcher(DispatcherOptions::default().poll_interval("100ms"))
}

pub(super) async fn built(
    database: &TestDatabase,
    trap: Option<Trap>,
    handlers: impl IntoIterator<Item = Handler>,
) -> Bus {
    let builder = builder(database, trap).await;
    let builder = handlers.into_iter().fold(builder, RelayBusBuilder::handler);
    builder.build().unwrap()
}

pub(super) async fn started(
    database: &TestDatabase,
    handlers: impl IntoIterator<Item = Handler>,
) -> Bus {
    let bus: Bus = built(database, None, handlers).await;
    in_time(bus.start()).await.unwrap();
    bus
}

/// A started worker, whose background work ends at the trap.
pub(super) async fn trapped(
    database: &TestDatabase,
    trap: Trap,
    handlers: impl IntoIterator<Item = Handler>,
) -> Bus {
    let bus: Bus = built(database, Some(trap), handlers).await;
    in_time(bus.start()).await.unwrap();
    bus
}

/// Runs a worker until it has nothing left to do.
pub(super) async fn run(database: &TestDatabase, handlers: impl IntoIterator<Item = Handler>) {
    finish([started(database, handlers).await]).await;
}

/// Releases the workers' traps, and stops each worker once it has nothing left to do.
pub(super) async fn finish(workers: impl IntoIterator<Item = Bus>) {
    let workers: Vec<Bus> = Vec::from_iter(workers);
    workers.iter().for_each(|bus| bus.store().release());
    for bus in workers {
        in_time(bus.until_idle()).await.unwrap();
        bus.stop().await.unwrap();
    }
}

/// Waits until the worker knows the pauses, and has had the chance to claim and run whatever is due.
pub(super) async fn claims(worker: &Bus) {
    let wanted: usize = worker.store().polls.load(SeqCst) + 3;
    let has_claimed = async || worker.store().polls.load(SeqCst) >= wanted;
    until("the worker has tried to claim", has_claimed).await;
}

/// A bus that only publishes and is not started, so it does nothing in the background. Its events have this age.
pub(super) async fn publisher(database: &TestDatabase, age: Duration) -> Bus {
    let probe = Probe {
        age,
        ..Probe::default()
    };
    let store = Store::new(database.open().await, probe);
    store.setup().await.unwrap();
    RelayBus::builder(store).source("api").build().unwrap()
}

pub(super) async fn api(database: &TestDatabase) -> Bus {
    publisher(database, Duration::ZERO).await
}

pub(super) fn batch(numbers: impl IntoIterator<Item = u32>) -> EventBatch {
    numbers.into_iter().map(opened).collect()
}

/// An open transaction that has published these events.
pub(super) async fn begin(bus: &Bus, events: EventBatch) -> BusTransaction<Store> {
    let mut transaction = bus.begin().await.unwrap();
    let published = bus.publish_all(transaction.store_transaction(), events);
    published.await.unwrap();
    transaction
}

pub(super) async fn publish(bus: &Bus, events: EventBatch) {
    begin(bus, events).await.commit().await.unwrap();
}

pub(super) fn id(handler: &str) -> HandlerId {
    HandlerId::new(handler).unwrap()
}

pub(super) fn backfill(handler: &str) -> Action {
    Action::Backfill {
        handler: id(handler),
        since: None,
    }
}

/// Returns the action's count. On MongoDB, it can time out behind the transactions of other tests.
pub(super) async fn act(bus: &Bus, action: Action) -> u64 {
    let admin = bus.admin().allow_unknown_handlers();
    let plan = admin.plan(action).await.unwrap();
    loop {
        match admin.act(plan.clone(), &Actor::new("test"), "").await {
            Err(error) if error.to_string().contains("of the MongoDB session") => {}
            done => return done.unwrap().count,
        }
    }
}

/// The problem of this kind that `status` shows.
pub(super) async fn need(bus: &Bus, kind: NeedKind) -> Option<Need> {
    let needs: Vec<Need> = bus.admin().needs().await.unwrap();
    needs.into_iter().find(|need| need.kind == kind)
}

/// The state of each subscription of the handler.
pub(super) async fn states(bus: &Bus, handler: &str) -> Vec<&'static str> {
    let all = bus.admin().subscriptions().await.unwrap();
    let own = all.iter().filter(|one| one.handler.as_str() == handler);
    own.map(|one| one.state()).collect()
}

pub(super) async fn until(what: &str, is_so: impl AsyncFnMut() -> bool) {
    let wait = Wait::at_most(TIMEOUT).every(Duration::from_millis(25));
    wait.until(what, is_so).await;
}

pub(super) async fn in_time<T>(work: impl Future<Output = T>) -> T {
    let done = tokio::time::timeout(TIMEOUT, work).await;
    done.expect("the bus hangs")
}
