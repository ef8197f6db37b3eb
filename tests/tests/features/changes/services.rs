//! Two services under steady traffic. The first has a publisher, a worker and a route, each in a process of its own, and the second
//! receives what the route sends.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use relaybus::admin::{Action, Actor, HandlerId, NeedKind};
use relaybus::clock::{Timestamp, VirtualClock};
use relaybus::retry::RetryOverrides;
use relaybus::store::{DeliveryQuery, DeliveryStatus};
use relaybus::{DispatcherOptions, Error, EventBatch, RelayBus, Result, Route};
use relaybus_testing::InMemoryBroker;
use relaybus_tests::database::TestDatabase;
use relaybus_tests::deployment::start;
use serde::{Deserialize, Serialize};

use super::rows::{LEDGER, Placed, Row};

/// The timestamp of the upgraded publisher's events. The old publisher's events have earlier timestamps.
pub(super) const CUT_OVER: Timestamp = Timestamp::from_micros(1_000_000);
/// How often a condition is checked before the test fails.
const MAX_TICKS: usize = 3_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Part {
    Publisher,
    Worker,
    Route,
    Receiver,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Version {
    Old,
    New,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Order {
    pub(super) key: String,
    number: u64,
}

impl Order {
    /// Creates an order whose key decides how handlers treat it until `drain`: `healthy` succeeds, `pending` is
    /// postponed, and `dead-..` fails.
    fn new(number: u64) -> Self {
        let key = match number % 3 {
            0 => "healthy".to_owned(),
            1 => "pending".to_owned(),
            _ => format!("dead-{number}"),
        };
        Self { key, number }
    }

    pub(super) fn euros(&self) -> u64 {
        self.number + 1
    }
}

/// Orders with their amounts in cents, in the order in which they were handled.
type Done = Vec<(Order, u64)>;

/// The orders that one service's handlers have processed, by task name.
#[derive(Clone, Default)]
pub(super) struct Journal {
    done: Arc<Mutex<BTreeMap<&'static str, Done>>>,
    is_draining: Arc<AtomicBool>,
    tick: Duration,
}

impl Journal {
    pub(super) fn record(&self, duties: &[&'static str], order: &Order, cents: u64) -> Result {
        match order.key.as_str() {
            _ if self.is_draining.load(Ordering::SeqCst) => {}
            "healthy" => {}
            "pending" => return Err(Error::postponed(self.tick * 4)),
            _ => return Err(Error::non_retryable("not yet")),
        }
        let mut done = self.done.lock().unwrap();
        for duty in duties {
            done.entry(duty).or_default().push((order.clone(), cents));
        }
        Ok(())
    }

    fn of(&self, duty: &str) -> Done {
        self.done
            .lock()
            .unwrap()
            .get(duty)
            .cloned()
            .unwrap_or_default()
    }

    fn count(&self, duty: &str) -> usize {
        let numbers = self.of(duty).into_iter().map(|(order, _)| order.number);
        numbers.collect::<BTreeSet<u64>>().len()
    }
}

pub(super) struct Services<'r> {
    row: &'r Row,
    is_documented: bool,
    /// The database and the journal of the sending service, and then those of the receiving service.
    sides: [(TestDatabase, Journal); 2],
    broker: InMemoryBroker,
    clock: Option<VirtualClock>,
    tick: Duration,
    running: BTreeMap<Part, (RelayBus, Version)>,
    published: usize,
}

impl<'r> Services<'r> {
    pub(super) async fn start(
        row: &'r Row,
        database: fn() -> TestDatabase,
        is_documented: bool,
    ) -> Self {
        let databases = [database(), database()];
        let clock = databases[0]
            .is_memory()
            .then(|| VirtualClock::starting_at("2026-01-01T00:00:00Z".parse().unwrap()));
        let tick = Duration::from_millis(if clock.is_some() { 1_000 } else { 100 });
        let mut services = Self {
            row,
            is_documented,
            sides: databases.map(|database| {
                (
                    database,
                    Journal {
                        tick,
                        ..Journal::default()
                    },
                )
            }),
            broker: InMemoryBroker::new(),
            clock,
            tick,
            running: BTreeMap::new(),
            published: 0,
        };
        for part in [Part::Receiver, Part::Route, Part::Worker, Part::Publisher] {
            services.start_part(part, Version::Old).await;
        }
        services
    }

    /// Starts this version of `part`, and returns the previous version's bus, if any.
    async fn start_part(&mut self, part: Part, version: Version) -> Option<RelayBus> {
        let (database, journal) = &self.sides[usize::from(part == Part::Receiver)];
        let mut bus = RelayBus::builder(database.open().await)
            .source(format!("{part:?}"))
            .version(format!("{version:?}"))
            .dispatcher(DispatcherOptions::default().poll_interval(self.tick))
            .provide(journal.clone());
        if let Some(clock) = self.clock {
            bus = bus.clock(clock);
        }
        let handlers = self.row.handlers[usize::from(version == Version::New)];
        let transport = Arc::new(self.broker.transport("broker", "receiver"));
        let route = Route::to("broker", "orders").retry(RetryOverrides {
            initial_delay: Some(self.tick),
            max_delay: Some(self.tick),
            ..RetryOverrides::NONE
        });
        let bus = match (part, version) {
            (Part::Publisher, _) => bus,
            (Part::Worker, _) => handlers(bus, journal),
            (Part::Route, Version::Old) => bus.transport(transport).route(route.event::<Placed>()),
            (Part::Route, Version::New) => bus.transport(transport).route((self.row.route)(route)),
            (Part::Receiver, _) => handlers(bus, journal)
                .transport(transport)
                .receive_from("broker", ["orders"]),
        };
        let bus = bus.build().unwrap();
        start(&bus).await.unwrap();
        self.running
            .insert(part, (bus, version))
            .map(|(bus, _)| bus)
    }

    /// The broker is down while the route is upgraded, so that the route has pending deliveries too.
    pub(super) async fn roll(&mut self, part: Part, version: Version) {
        self.broker.set_away(part == Part::Route);
        let before = self.start_part(part, version).await;
        self.traffic().await;
        before.unwrap().stop().await.unwrap();
        self.broker.set_away(false);
    }

    pub(super) async fn replace(&mut self, part: Part, version: Version) {
        self.running[&part].0.stop().await.unwrap();
        self.traffic().await;
        self.start_part(part, version).await;
    }

    /// Publishes one event of each kind of key, and lets the services work on them.
    pub(super) async fn traffic(&mut self) {
        self.pass().await;
        let (bus, version) = &self.running[&Part::Publisher];
        for _ in 0..3 {
            let order = Order::new(self.published as u64);
            let (events, at) = match version {
                Version::Old => (
                    EventBatch::from_iter([Placed::from(order)]),
                    Timestamp::EPOCH,
                ),
                Version::New => ((self.row.event)(order), CUT_OVER),
            };
            bus.publish_all_detached(events)
                .occurred_at(at)
                .await
                .unwrap();
            self.published += 1;
        }
        self.pass().await;
    }

    async fn pass(&self) {
        // sleep: time for the workers to poll. No result depends on how far they get.
        tokio::time::sleep(self.tick).await;
    }

    fn services(&self) -> [&RelayBus; 2] {
        [Part::Publisher, Part::Receiver].map(|part| &self.running[&part].0)
    }

    pub(super) async fn act_on_both(&self, action: Action) {
        for bus in self.services() {
            self.act(bus, action.clone()).await;
        }
    }

    /// Backfills the sending service's worker or route. `status` does not report an event that the other one has had.
    pub(super) async fn backfill(&self, reader: Part) {
        let handler: &str = match reader {
            Part::Worker => LEDGER,
            Part::Route => "relaybus.transport:broker:orders",
            Part::Publisher | Part::Receiver => return,
        };
        let (handler, since) = (HandlerId::new(handler).unwrap(), None);
        let backfill = Action::Backfill { handler, since };
        self.act(self.services()[0], backfill).await;
    }

    /// Performs an admin action, and retries while a running backfill causes its rejection.
    async fn act(&self, bus: &RelayBus, action: Action) {
        let admin = bus.admin().allow_unknown_handlers();
        for tick in 0.. {
            assert!(tick < MAX_TICKS, "a backfill never ended: {action:?}");
            let done = async {
                admin
                    .act(admin.plan(action.clone()).await?, &Actor::new("test"), "")
                    .await
            };
            match done.await {
                Err(error) if error.to_string().contains("backfill") => self.pass().await,
                done => return drop(done.unwrap()),
            }
        }
    }

    /// Stops the deliberate handler failures, and applies the fixes that `bus.admin()` suggests. Waits until all
    /// `duties` are recorded for every event, and checks the result.
    pub(super) async fn drain(&mut self, duties: &[&'static str]) {
        let journals = self.sides.each_ref().map(|(_, journal)| journal.clone());
        let set_draining = |is_draining| {
            for journal in &journals {
                journal.is_draining.store(is_draining, Ordering::SeqCst);
            }
        };
        set_draining(true);
        let published = self.published;
        let counts = || {
            journals
                .iter()
                .flat_map(|journal| duties.iter().map(|duty| journal.count(duty)))
        };
        for tick in 0.. {
            self.pass().await;
            if counts().all(|count| count == published) {
                break;
            }
            assert!(
                tick < MAX_TICKS,
                "{:?} of {published} events",
                Vec::from_iter(counts())
            );
            self.apply_remedies().await;
        }
        set_draining(false);
        for journal in &journals {
            duties.iter().for_each(|duty| self.check(journal.of(duty)));
        }
    }

    async fn apply_remedies(&self) {
        for bus in self.services() {
            if self.is_documented {
                let all = bus
                    .list_deliveries(&DeliveryQuery::all())
                    .await
                    .unwrap()
                    .deliveries;
                for dead in all.iter().filter(|one| one.status == DeliveryStatus::Dead) {
                    assert!(
                        format!("{:?}", dead.last_error).contains("not yet"),
                        "{dead:?}"
                    );
                }
            }
            for need in bus.admin().needs().await.unwrap() {
                match (need.kind, need.remedy) {
                    (NeedKind::Dead, Some(remedy)) => self.act(bus, remedy).await,
                    (NeedKind::Missed, _) if self.is_documented => panic!("{}", need.detail),
                    _ if self.is_documented => {}
                    (NeedKind::Missed | NeedKind::NoWorker, Some(remedy)) => {
                        self.act(bus, remedy).await
                    }
                    _ => {}
                }
            }
        }
    }

    fn check(&self, done: Done) {
        if self.is_documented || !self.row.may_repeat {
            assert_eq!(done.len(), self.published, "{done:?}");
        }
        let mut last: BTreeMap<&str, u64> = BTreeMap::new();
        for (order, cents) in &done {
            assert_eq!(*cents, order.euros() * 100);
            let is_in_order = last.insert(&order.key, order.number) < Some(order.number);
            assert!(is_in_order || !self.is_documented, "{done:?}");
        }
    }

    pub(super) async fn stop(self) {
        for (bus, _) in self.running.values() {
            bus.stop().await.unwrap();
        }
    }
}
