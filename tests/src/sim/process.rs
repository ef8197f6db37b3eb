//! One simulated process: a bus of its own, its publishers and its handlers, all behind one gate.

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use relaybus::store::{DeliveryQuery, DeliveryStatus};
use relaybus::{
    DispatcherOptions, RelayBus, RetryPolicy,
    bus::StopResult,
    clock::{Clock, Timestamp},
    event::EventId,
};
use tokio::sync::Notify;

use super::gate::Gate;
use super::observer::SimObserver;
use super::plan::{Batching, HandlerPlan};
use super::store::SimStore;
use super::timers::TimerWrites;
use super::world::{World, lock};
use super::{batch_handlers, handlers, publisher};

/// A process from its start to its end. A restart is another process in the same slot.
pub(crate) struct Process {
    pub(crate) name: String,
    pub(crate) slot: usize,
    pub(crate) world: Arc<World>,
    pub(crate) gate: Gate,
    pub(super) meter: Mutex<Meter>,
    pub(super) crash_in_call: Mutex<Option<(u64, bool)>>,
    pub(super) ids: AtomicU64,
    bus: Mutex<Option<RelayBus<SimStore>>>,
    /// The names of the process's transactions. A transaction is open while its `Weak` can be upgraded.
    transactions: Mutex<Vec<Weak<String>>>,
    pub(super) timer_writes: Mutex<Vec<Weak<TimerWrites>>>,
    pub(super) ended: Notify,
    started: AtomicBool,
    stopping: AtomicBool,
    graceful: AtomicBool,
}

/// Counts a process's store calls and timers, to detect busy loops.
#[derive(Debug, Default)]
pub(super) struct Meter {
    pub(super) calls: u64,
    pub(super) at: u128,
    pub(super) at_once: u64,
    timers_at: u128,
    timers: u64,
}

/// More timers than this from one process within a millisecond count as a busy loop.
const MAX_TIMERS_AT_ONCE: u64 = 20_000;

impl Process {
    /// Creates a process in `slot`. `life` is the number of earlier processes in that slot.
    pub(crate) fn new(world: &Arc<World>, slot: usize, life: u32) -> Arc<Self> {
        let process = Arc::new(Self {
            name: format!("p{slot}.{life}"),
            slot,
            world: world.clone(),
            gate: Gate::default(),
            meter: Mutex::default(),
            crash_in_call: Mutex::default(),
            ids: AtomicU64::new(0),
            bus: Mutex::default(),
            transactions: Mutex::default(),
            timer_writes: Mutex::default(),
            ended: Notify::new(),
            started: false.into(),
            stopping: false.into(),
            graceful: false.into(),
        });
        world.add_process(&process);
        process
    }

    pub(crate) fn say(&self, what: fmt::Arguments<'_>) {
        self.world.say(&self.name, what);
    }

    pub(crate) fn bus(&self) -> Option<RelayBus<SimStore>> {
        lock(&self.bus).clone()
    }

    /// Drops the bus, to break the reference cycle between its handlers and this process.
    pub(crate) fn forget_bus(&self) {
        drop(lock(&self.bus).take());
    }

    pub(crate) fn plans(&self) -> Vec<HandlerPlan> {
        let plan = &self.world.plan;
        plan.handlers
            .iter()
            .filter(|handler| handler.on[self.slot])
            .cloned()
            .collect()
    }

    /// Crashes the process, so that it has no further effects.
    pub(crate) fn die(&self, how: fmt::Arguments<'_>) {
        if self.gate.is_dead() {
            return;
        }
        self.say(format_args!("CRASH {how}"));
        self.gate.kill();
        self.roll_back_timers();
        self.world.model(|model| model.died(&self.name));
        self.ended.notify_one();
    }

    fn build_bus(self: &Arc<Self>) -> RelayBus<SimStore> {
        let plan = &self.world.plan;
        let options = DispatcherOptions::default()
            .concurrency(plan.concurrency)
            .batch_size(plan.batch)
            // Vary the poll interval by process, so that the same worker does not always poll first.
            .poll_interval(millis(plan.poll + self.slot as u64))
            .lease(millis(plan.lease))
            .shutdown_timeout(millis(plan.shutdown))
            .completion_window(millis(plan.window))
            .run_length(plan.run_length);
        let ids = Arc::downgrade(self);
        let make_id = move || {
            let id = ids
                .upgrade()
                .map(|process| format!("{}-{}", process.name, process.next_id()));
            EventId::new(id.unwrap_or_default()).expect("a short id")
        };
        let mut retry = RetryPolicy {
            initial_delay: millis(50),
            max_delay: millis(2000),
            ..RetryPolicy::default()
        };
        let mut builder = RelayBus::builder(SimStore::of(self))
            // All processes share a source, so that their events with the same id are deduplicated.
            .source("simulation")
            .seed(self.world.chance(|rng| rng.u64(..)))
            .clock(SimClock(self.clone()))
            .event_ids(make_id)
            .observer(Arc::new(SimObserver(self.clone())))
            .provide(self.clone())
            .dispatcher(options);
        for handler in self.plans() {
            if handler.batching != Batching::OneCall {
                builder = builder.handler(handlers::subscribe(self, &handler));
                continue;
            }
            // The batch handler takes its attempt limit and timeout from the bus's defaults. All other handlers set
            // their own.
            retry.attempts = Some(handler.attempts);
            if let Some(timeout) = handler.timeout {
                builder = builder.handler_timeout(millis(timeout));
            }
            builder = builder.handlers(batch_handlers::list(&handler));
        }
        let builder = plan.features.configure(builder.retry(retry));
        builder.build().expect("the options are valid")
    }

    /// Builds and starts the bus, retrying after store faults.
    pub(crate) async fn start(self: &Arc<Self>) {
        let bus: RelayBus<SimStore> = self.build_bus();
        *lock(&self.bus) = Some(bus.clone());
        self.say(format_args!(
            "starts with {:?}",
            bus.handlers()
                .iter()
                .map(|info| info.id.to_string())
                .collect::<Vec<_>>()
        ));
        while let Err(error) = bus.start().await {
            self.say(format_args!("cannot start ({})", error.code()));
            self.clock_sleep(millis(100)).await;
        }
        self.started.store(true, Ordering::SeqCst);
        self.say(format_args!("runs"));
        if self.world.plan.features.subscriptions {
            let ids = self.plans().into_iter().map(|handler| handler.id);
            self.world.model(|model| model.subscribed.extend(ids));
        }
    }

    /// Lists a transaction as open until the returned name is dropped.
    pub(super) fn open_transaction(&self) -> Arc<String> {
        let mut transactions = lock(&self.transactions);
        let name: Arc<String> = Arc::new(format!("{}/{}", self.name, transactions.len()));
        transactions.push(Arc::downgrade(&name));
        name
    }

    pub(super) fn open_transactions(&self) -> Vec<String> {
        if self.gate.is_dead() {
            return Vec::new();
        }
        let transactions = lock(&self.transactions);
        let open = transactions.iter().filter_map(Weak::upgrade);
        open.map(|name| name.to_string()).collect()
    }

    pub(crate) fn is_started(&self) -> bool {
        self.started.load(Ordering::SeqCst)
    }

    /// Marks the process as stopping. Returns `false` if it already was.
    pub(crate) fn begin_stop(&self) -> bool {
        !self.stopping.swap(true, Ordering::SeqCst)
    }

    /// Starts one publisher task. A restarted process starts none.
    pub(crate) fn publish(self: &Arc<Self>, writer: usize) {
        drop(tokio::spawn(publisher::run(self.clone(), writer)));
    }

    /// Shuts the bus down gracefully, and checks the duration and the result.
    pub(crate) async fn stop(self: &Arc<Self>) {
        let Some(bus) = self.bus() else { return };
        self.gate.open().await;
        let (pauses, began) = (self.gate.pauses(), self.world.now());
        self.say(format_args!("stops"));
        let result = match bus.stop().await {
            Ok(result) => result,
            Err(error) => {
                return self.world.violate(
                    "a bus stops",
                    error.to_string(),
                    vec![self.name.clone()],
                );
            }
        };
        self.gate.open().await;
        let took = self.world.now().saturating_sub(began);
        self.say(format_args!("stopped after {took:?}: {result:?}"));
        let calm = self.gate.pauses() == pauses;
        if calm && took > millis(self.world.plan.shutdown) + millis(20) {
            self.world.violate(
                "a stop ends in time",
                format!("{took:?}, {result:?}"),
                vec![self.name.clone()],
            );
        }
        self.check_stopped(result);
        self.graceful.store(result.graceful, Ordering::SeqCst);
        // The process has exited, so its remaining tasks must have no effect.
        self.gate.kill();
        self.world.model(|model| model.died(&self.name));
        self.forget_bus();
        self.ended.notify_one();
    }

    /// Publishes one event of each type.
    pub(crate) async fn publish_probe(&self) {
        let Some(bus) = self.bus() else { return };
        self.say(format_args!("publishes a probe"));
        for result in [
            bus.publish_detached(handlers::Alpha {
                number: 1,
                is_poison: false,
            })
            .await,
            bus.publish_detached(handlers::Beta {
                number: 1,
                is_poison: false,
            })
            .await,
        ] {
            drop(result);
        }
    }

    /// Whether the process shut down gracefully and was never frozen.
    pub(crate) fn stopped_in_order(&self) -> bool {
        self.graceful.load(Ordering::SeqCst) && self.gate.pauses() == 0
    }

    fn check_stopped(&self, result: StopResult) {
        let running = self
            .world
            .model(|model| model.is_running_anything(&self.name));
        if running
            && !result.graceful
            && result.abandoned_deliveries == 0
            && self.gate.pauses() == 0
        {
            let text = format!(
                "{} gave up a running handler and does not say so: {result:?}",
                self.name
            );
            self.world.violate(
                "a stop says what it abandoned",
                text,
                vec![self.name.clone()],
            );
        }
        if running && result.graceful {
            let text = format!("{} stopped in order and still runs a handler", self.name);
            self.world.violate(
                "a stop leaves nothing running",
                text,
                vec![self.name.clone()],
            );
        }
    }

    /// Requeues the dead letters through this process's bus, as an operator would.
    pub(crate) async fn requeue(&self) {
        let Some(bus) = self.bus() else { return };
        let query = DeliveryQuery::all().status(DeliveryStatus::Dead);
        let Ok(page) = bus.list_deliveries(&query).await else {
            return;
        };
        let ids: Vec<_> = page
            .deliveries
            .into_iter()
            .map(|delivery| delivery.id)
            .collect();
        drop(bus.requeue(&ids).await);
    }

    pub(crate) async fn clock_sleep(&self, duration: Duration) {
        tokio::time::sleep(duration).await;
        self.gate.open().await;
    }

    pub(crate) fn crash_after(&self, calls: u64, after: bool) {
        *lock(&self.crash_in_call) = Some((calls, after));
    }
}

/// The clock of a process. A timer that expires during a freeze fires when the process resumes.
pub(crate) struct SimClock(Arc<Process>);

impl Clock for SimClock {
    fn now(&self) -> Timestamp {
        self.0.world.wall()
    }

    fn monotonic(&self) -> Duration {
        self.0.world.clock.monotonic()
    }

    fn sleep(&self, duration: Duration) -> std::pin::Pin<Box<dyn Future<Output = ()> + Send>> {
        let process = self.0.clone();
        process.count_timer();
        let timer = tokio::time::sleep(duration);
        Box::pin(async move {
            timer.await;
            process.gate.open().await;
        })
    }
}

impl Process {
    fn count_timer(&self) {
        let now = self.world.now().as_millis();
        let timers = {
            let mut meter = lock(&self.meter);
            if meter.timers_at != now {
                (meter.timers_at, meter.timers) = (now, 0);
            }
            meter.timers += 1;
            meter.timers
        };
        if timers > MAX_TIMERS_AT_ONCE {
            let text = format!("{} set {timers} timers within a millisecond", self.name);
            self.world
                .violate("no busy loop", text, vec![self.name.clone()]);
            self.gate.kill();
        }
    }
}

pub(crate) fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}
