//! A service written for release 0.1.0, with every macro and every macro argument.

use std::sync::{Arc, Mutex};

use relaybus::catalog::CatalogOptions;
use relaybus::memory::MemoryTransaction;
use relaybus::observe::{HandlerFinished, HandlerStarted};
use relaybus::store::IsolationLevel;
use relaybus::{
    BoxError, Catalog, Envelope, Event, EventId, EventStore, HandlerContext, HandlerResult,
    Interest, MemoryStore, Observer, RelayBus, Result, State, Subscribe, allow_external_call,
    catalog, consumer, consumers, handlers, lint_transactions, transaction,
};
use relaybus_stores::SqliteStore;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize, JsonSchema)]
#[event("first.placed.v1", key = order, validate = Self::validate, crate = relaybus)]
struct Placed {
    order: String,
}

impl Placed {
    fn new(order: &str) -> Self {
        Self {
            order: order.to_owned(),
        }
    }

    fn validate(&self) -> Result<(), BoxError> {
        if self.order.is_empty() {
            Err("the order has no id".into())
        } else {
            Ok(())
        }
    }
}

#[derive(Event, Serialize, Deserialize, JsonSchema)]
#[event("first.paid.v1", key = |event| event.cents)]
struct Paid {
    cents: u64,
}

#[catalog(name = "first", schema, crate = relaybus)]
enum Orders {
    Placed(Placed),
    #[wire("Order Paid")]
    Paid(Paid),
}

#[catalog(of = Orders)]
enum Payments {
    Paid(Paid),
}

/// What the handlers and the observer have seen.
#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<String>>>);

impl Log {
    fn add(&self, line: impl Into<String>) {
        self.0.lock().unwrap().push(line.into());
    }

    fn sorted(&self) -> Vec<String> {
        let mut lines = self.0.lock().unwrap().clone();
        lines.sort();
        lines
    }
}

/// A custom handler argument.
struct Attempt(u32);

impl<'p, E> relaybus::FromDelivery<'p, E> for Attempt {
    const NEEDS: relaybus::Needs = relaybus::Needs::Nothing;

    fn from_delivery(parts: &mut relaybus::Parts<'p>) -> Result<Self> {
        Ok(Self(parts.context().attempt()))
    }
}

#[consumer(
    Placed,
    id = "first.confirm",
    retry(attempts = 5, initial_delay = "2s", factor = 2.0, max_delay = "5m"),
    timeout = "30s",
    concurrency = 4,
    order = "strict",
    companion = Confirm,
    crate = relaybus
)]
async fn confirm(event: &Envelope<Placed>, log: State<Log>, Attempt(attempt): Attempt) -> Result {
    log.add(format!("confirm {} {attempt}", event.payload.order));
    Ok(())
}

#[consumer(
    Orders,
    id = "first.project",
    retry(attempts = "infinite"),
    timeout = false,
    order = "replay"
)]
async fn project(event: Orders, log: State<Log>) {
    match event {
        Orders::Placed(placed) => log.add(format!("project {}", placed.order)),
        Orders::Paid(paid) => log.add(format!("project {}", paid.cents)),
    }
}

struct Billing(Log);

#[consumers(companion = Bookkeeping, crate = relaybus)]
impl Billing {
    #[consumer(Paid, id = "first.book", transactional)]
    async fn book(&self, event: Paid, _: &mut MemoryTransaction) {
        self.0.add(format!("book {}", event.cents));
    }
}

#[consumers(
    Payments,
    prefix = "first.thank",
    retry(attempts = 2),
    timeout = "1s",
    concurrency = 1,
    order = "strict"
)]
impl PaymentsHandlers for Billing {
    async fn on_paid(&self, event: &Envelope<Paid>, _: &HandlerContext) -> HandlerResult {
        self.0.add(format!("thank {}", event.payload.cents));
        Ok(())
    }
}

impl PaymentsTxHandlers<MemoryTransaction> for Log {
    async fn on_paid(
        &self,
        _: &Envelope<Paid>,
        _: &mut MemoryTransaction,
        _: &HandlerContext,
    ) -> HandlerResult {
        self.add("in a transaction");
        Ok(())
    }
}

relaybus::module! {
    name: pub(crate) sales,
    consumes: [Orders::{Placed}],
    produces: [],
    handlers: [Confirm],
}

#[transaction]
async fn place(tx: &mut MemoryTransaction, bus: &RelayBus<MemoryStore>, order: &str) -> Result {
    bus.publish(tx, Placed::new(order)).await?;
    Ok(())
}

#[transaction(isolation = "serializable", attempts = 5, crate = relaybus)]
async fn count(tx: &mut sqlx::SqliteConnection) -> Result<i64> {
    Ok(sqlx::query_scalar("SELECT 7").fetch_one(tx).await.unwrap())
}

#[allow_external_call(reason = "it shows the attribute")]
#[lint_transactions]
async fn pay(bus: &RelayBus<MemoryStore>, cents: u64) -> Result {
    bus.transaction(async |tx| {
        bus.publish(tx, Paid { cents }).await?;
        Ok(())
    })
    .await
}

#[tokio::test]
async fn handlers_declared_with_macros_run() -> Result {
    let log = Log::default();
    let bus = RelayBus::builder(MemoryStore::new())
        .source("first")
        .module::<sales>()
        .handlers(handlers![project, Bookkeeping, Billing])
        .provide(log.clone())
        .provide(Billing(log.clone()))
        .build()?;
    place(&bus, &bus, "o-1").await?;
    pay(&bus, 250).await?;
    assert!(place(&bus, &bus, "").await.is_err());
    bus.drain().await?;
    assert_eq!(
        log.sorted(),
        [
            "book 250",
            "confirm o-1 1",
            "project 250",
            "project o-1",
            "thank 250"
        ]
    );
    assert_eq!(
        (Orders::NAME, Orders::EVENTS[1].method),
        ("first", "on_paid")
    );
    Ok(())
}

#[tokio::test]
async fn catalogs_are_subscribed_through_the_builder() -> Result {
    let log = Log::default();
    let billing: Arc<dyn DynPaymentsHandlers> = Arc::new(Billing(log.clone()));
    let bus = RelayBus::builder(MemoryStore::new())
        .subscribe_catalog::<Payments, _>(Arc::new(billing), CatalogOptions::new().prefix("plain"))
        .subscribe_catalog_in_transaction::<Payments, _, MemoryTransaction>(
            Arc::new(log.clone()),
            CatalogOptions::new().prefix("tx"),
        )
        .build()?;
    bus.for_catalog::<Orders>()
        .publish_detached(Paid { cents: 1 })
        .await?;
    bus.drain().await?;
    assert_eq!(log.sorted(), ["in a transaction", "thank 1"]);
    Ok(())
}

impl Observer for Log {
    fn interest(&self) -> Interest {
        Interest::HANDLER
    }

    fn handler_started(&self, report: &HandlerStarted<'_>) {
        let HandlerStarted {
            handler,
            event_type,
            event_id,
            route,
            ..
        } = report;
        self.add(format!("started {handler} {event_type} {event_id} {route}"));
    }

    fn handler_finished(&self, report: &HandlerFinished<'_>) {
        let HandlerFinished {
            handler,
            event_type,
            event_id,
            route,
            ..
        } = report;
        self.add(format!(
            "finished {handler} {event_type} {event_id} {route}"
        ));
    }
}

#[tokio::test]
async fn a_closure_on_sqlite_is_observed() -> Result<(), BoxError> {
    let folder = tempfile::tempdir()?;
    let store = SqliteStore::open(folder.path().join("first.db")).await?;
    store.setup().await?;
    assert!(store.capabilities().isolation_levels);
    let log = Log::default();
    let bus = RelayBus::builder(store)
        .subscribe(Subscribe::to("mail", async |_: Envelope<Placed>, _| {}))
        .observer(Arc::new(log.clone()))
        .build()?;
    bus.transaction_at(IsolationLevel::Serializable, 3, async |tx| -> Result {
        bus.publish(tx, Placed::new("o-1")).id("e-1").await?;
        Ok(())
    })
    .await?;
    let seven: i64 = count(&bus).await?;
    assert_eq!(seven, 7);
    bus.drain().await?;
    let id: EventId = "e-1".parse()?;
    assert_eq!(
        log.sorted(),
        ["finished", "started"].map(|step| format!("{step} mail first.placed.v1 {id} false"))
    );
    Ok(())
}

/// The test kit's macros declare tests. Inside a function, those are compiled but not run.
#[allow(
    dead_code,
    unnameable_test_items,
    reason = "only the expansion is checked"
)]
fn test_kit_macros() {
    relaybus_testing::catalog_snapshots! { Orders => "schemas/orders.json" }
    relaybus_testing::store_contract! {
        mod contract;
        factory = Factory;
    }
}

struct Factory;

impl relaybus_testing::StoreFactory for Factory {
    type Store = MemoryStore;

    async fn create(&self) -> MemoryStore {
        MemoryStore::new()
    }

    async fn peer(&self, store: &MemoryStore) -> Option<MemoryStore> {
        Some(store.clone())
    }
}
