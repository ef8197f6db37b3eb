//! Tests handlers that are renamed or removed while a timer is pending, as `docs/changing.md` describes.

use std::io::Write;
use std::sync::{Arc, Mutex, Once};

use relaybus::admin::{Action, Actor, HandlerId, NeedKind};
use relaybus::store::{AnyStore, EventQuery};
use relaybus::{Envelope, Event, Handler, RelayBus};
use relaybus_tests::database::{StoreOptions, TestDatabase};
use relaybus_tests::deployment::{Closed, Opened, closed, opened, start};
use tracing_subscriber::filter::LevelFilter;

/// A service that is deployed in successive versions. Its timers fire only when the test calls `fire`.
struct Service {
    database: TestDatabase,
    /// The id of the handler of each call.
    calls: Arc<Mutex<Vec<&'static str>>>,
}

impl Service {
    async fn store(&self) -> AnyStore {
        let options = StoreOptions {
            timers: true,
            ..StoreOptions::default()
        };
        self.database.open_with(options).await
    }

    /// Builds a version of the service whose only handler is `id`.
    async fn version<E: Event>(&self, id: &'static str, is_durable: bool) -> RelayBus {
        let calls = Arc::clone(&self.calls);
        let handler = Handler::new(id, move |_: Envelope<E>, _| {
            calls.lock().unwrap().push(id);
            async {}
        });
        let builder = RelayBus::builder(self.store().await).durable_subscriptions(is_durable);
        builder.handler(handler).build().unwrap()
    }

    /// Runs the old version of the handler `id`, which leaves a due timer behind.
    async fn set<E: Event>(&self, id: &'static str, is_durable: bool, event: E) {
        let old: RelayBus = self.version::<E>(id, is_durable).await;
        start(&old).await.unwrap();
        old.stop().await.unwrap();
        let setter: RelayBus = self.version::<E>(id, is_durable).await;
        setter.publish_detached(event).timer(id).await.unwrap();
        setter.stop().await.unwrap();
    }

    /// Calls `bus.drain` on a bus with the handler `id`, and returns the handler id of every call.
    async fn fire<E: Event>(&self, id: &'static str) -> Vec<&'static str> {
        let new: RelayBus = self.version::<E>(id, true).await;
        new.drain().await.unwrap();
        assert_eq!(new.admin().timers(None, 1).await.unwrap().items, []);
        new.stop().await.unwrap();
        std::mem::take(&mut self.calls.lock().unwrap())
    }

    async fn operator(&self) -> RelayBus {
        RelayBus::builder(self.store().await).build().unwrap()
    }

    async fn act(&self, action: Action) {
        let admin = self.operator().await.admin().allow_unknown_handlers();
        let plan = admin.plan(action).await.unwrap();
        admin.act(plan, &Actor::new("test"), "").await.unwrap();
    }
}

fn id(handler: &str) -> HandlerId {
    HandlerId::new(handler).unwrap()
}

fn hand_over(from: &str, to: &str) -> Action {
    let (from, to) = (id(from), id(to));
    Action::HandOver { from, to }
}

async fn check(database: fn() -> TestDatabase) {
    let service = || Service {
        database: database(),
        calls: Arc::default(),
    };
    let services: [Service; 3] = [service(), service(), service()];
    a_timer_uses_the_durable_subscriptions_that_exist_when_it_fires(&services[0]).await;
    a_timer_creates_a_delivery_for_a_removed_handler_that_had_no_durable_subscription(&services[1])
        .await;
    a_timer_without_handlers_stores_its_event_and_logs_a_warning(&services[2]).await;
}

async fn a_timer_uses_the_durable_subscriptions_that_exist_when_it_fires(service: &Service) {
    service.set("old", true, opened(1)).await;
    service.act(hand_over("old", "new")).await;
    assert_eq!(service.fire::<Opened>("new").await, ["new"]);
    let left = service.operator().await.statistics().await.unwrap();
    assert_eq!(left.pending, 0, "the old id has a delivery");
}

async fn a_timer_creates_a_delivery_for_a_removed_handler_that_had_no_durable_subscription(
    service: &Service,
) {
    service.set("old", false, opened(1)).await;
    assert!(service.fire::<Closed>("other").await.is_empty());
    let needs = service.operator().await.admin().needs().await.unwrap();
    let mut orphans = needs.iter().filter(|need| need.kind == NeedKind::NoWorker);
    assert!(
        orphans.any(|need| need.handler == Some(id("old"))),
        "{needs:?}"
    );
    service.act(hand_over("old", "new")).await;
    assert_eq!(service.fire::<Opened>("new").await, ["new"]);
}

async fn a_timer_without_handlers_stores_its_event_and_logs_a_warning(service: &Service) {
    static LOGGING: Once = Once::new();
    // Use a global subscriber, because a thread-local one would miss a log statement that another thread reached first.
    LOGGING.call_once(|| {
        let subscriber = tracing_subscriber::fmt().with_max_level(LevelFilter::WARN);
        subscriber
            .with_thread_names(true)
            .with_writer(|| Log)
            .init();
    });
    service.set("ledger", true, closed(1)).await;
    let retire = Action::Unsubscribe {
        handler: id("ledger"),
        event_type: Some(Closed::TYPE),
        discard: false,
    };
    service.act(retire).await;
    assert!(service.fire::<Opened>("ledger").await.is_empty());

    let log = String::from_utf8(LOG.lock().unwrap().clone()).unwrap();
    let test = std::thread::current();
    let parts = [
        test.name().unwrap(),
        "event has no handler and no route",
        "account.closed.v1",
    ];
    let is_warning = |line: &str| parts.iter().all(|part| line.contains(part));
    assert!(log.lines().any(is_warning), "{log}");
    let stored = service
        .operator()
        .await
        .list_events(&EventQuery::all())
        .await;
    assert_eq!(stored.unwrap().events.len(), 1);
}

static LOG: Mutex<Vec<u8>> = Mutex::new(Vec::new());

struct Log;

impl Write for Log {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        LOG.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

#[tokio::test]
async fn the_in_memory_store_fires_timers_after_their_handlers_change() {
    check(TestDatabase::memory).await;
}

#[tokio::test]
async fn sqlite_fires_timers_after_their_handlers_change() {
    check(TestDatabase::sqlite).await;
}

#[cfg(feature = "postgres")]
#[tokio::test]
async fn postgres_fires_timers_after_their_handlers_change() {
    check(TestDatabase::postgres).await;
}

#[cfg(feature = "mongodb")]
#[tokio::test]
async fn mongodb_fires_timers_after_their_handlers_change() {
    check(TestDatabase::mongodb).await;
}
