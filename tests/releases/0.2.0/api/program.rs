//! A service written for release 0.2.0. The program of 0.1.0 covers the macro arguments that both
//! releases have.

use std::sync::{Arc, Mutex};

use relaybus::admin::{Action, Actor, DeadLetters};
use relaybus::catalog::{CatalogOptions, HandlerResult};
use relaybus::event::EventId;
use relaybus::memory::{Memory, MemorySession, MemoryTransaction};
use relaybus::observe::{DeliveryDead, HandlerStarted, Interest, Observer};
use relaybus::publish::PublishReceipt;
use relaybus::registry::HandlerId;
use relaybus::store::{EventQuery, EventStore, forward_store};
use relaybus::{
    Envelope, Error, Event, EventBatch, Handler, HandlerContext, MemoryStore, RelayBus, Result,
    State, catalog, consumer, handlers,
};
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("second.placed.v1", key = order)]
struct OldPlaced {
    order: String,
}

#[derive(Event, Serialize, Deserialize)]
#[event("second.placed.v2", key = order, formerly = "second.placed.v1")]
struct Placed {
    order: String,
}

#[derive(Event, Serialize, Deserialize)]
#[event("second.paid.v3", formerly = ["second.paid.v1", "second.paid.v2"])]
struct Paid {}

#[catalog]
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

    fn lines(&self) -> Vec<String> {
        self.0.lock().unwrap().clone()
    }
}

#[consumer(Placed, id = "second.confirm")]
async fn confirm(event: Placed, log: State<Log>) {
    log.add(event.order);
}

impl PaymentsHandlers for Log {
    async fn on_paid(&self, event: &Envelope<Paid>, _: &HandlerContext) -> HandlerResult {
        self.add(event.id.as_str());
        Ok(())
    }
}

/// A custom store that delegates everything but its name.
struct Wrapper {
    inner: MemoryStore,
}

impl Wrapper {
    async fn call<T>(&self, _: &'static str, work: impl Future<Output = Result<T>>) -> Result<T> {
        work.await
    }
}

impl EventStore for Wrapper {
    type Family = Memory;
    type Transaction = MemoryTransaction;
    type Session = MemorySession;

    fn name(&self) -> &'static str {
        "wrapper"
    }

    forward_store!(inner, through call, except name);
}

#[tokio::test]
async fn a_publish_returns_receipts() -> Result {
    let log = Log::default();
    let bus = RelayBus::builder(Wrapper {
        inner: MemoryStore::new(),
    })
    .catalog_handlers::<Payments, _>(Arc::new(log.clone()), CatalogOptions::new())
    .build()?;
    let receipt: PublishReceipt = bus
        .transaction::<_, Error>(async |tx| bus.publish(tx, Paid {}).id("e-1").await)
        .await?;
    assert!(!receipt.is_known());
    let id: EventId = receipt.id;
    let again: PublishReceipt = Box::pin(bus.publish_detached(Paid {}).id("e-1")).await?;
    assert!(again.is_known() && again.id == id);
    bus.drain().await?;
    assert_eq!(log.lines(), ["e-1"]);

    let batch: EventBatch = [Paid {}, Paid {}].into_iter().collect();
    let receipts: Vec<PublishReceipt> = bus.publish_all_detached(batch).await?;
    assert_eq!(receipts.len(), 2);
    bus.list_events(&EventQuery::all()).await?;
    Ok(())
}

#[tokio::test]
async fn a_handler_takes_events_stored_under_a_former_name() -> Result {
    let (store, log) = (MemoryStore::new(), Log::default());
    let publisher = RelayBus::builder(store.clone())
        .handler(Handler::new(
            "second.confirm",
            async |_: Envelope<OldPlaced>, _| {},
        ))
        .build()?;
    publisher
        .publish_detached(OldPlaced {
            order: "o-1".to_owned(),
        })
        .await?;
    let worker = RelayBus::builder(store)
        .handlers(handlers![confirm])
        .provide(log.clone())
        .build()?;
    worker.drain().await?;
    assert_eq!(log.lines(), ["o-1"]);
    Ok(())
}

impl Observer for Log {
    fn interest(&self) -> Interest {
        Interest::ALL
    }

    fn handler_started(&self, report: &HandlerStarted<'_>) {
        let number: u32 = report.attempt.number;
        self.add(format!("attempt {number}"));
    }

    fn delivery_dead(&self, report: &DeliveryDead<'_>) {
        self.add(format!("dead {}", report.attempt.handler));
    }
}

#[tokio::test]
async fn an_operator_discards_a_dead_letter() -> Result {
    let log = Log::default();
    let fails = async |_: Envelope<Paid>, _| Err::<(), _>(Error::non_retryable("rejected"));
    let bus = RelayBus::builder(MemoryStore::new())
        .handler(Handler::new("book", fails))
        .observer(Arc::new(log.clone()))
        .build()?;
    bus.publish_detached(Paid {}).await?;
    bus.drain().await?;
    assert_eq!(log.lines(), ["attempt 1", "dead book"]);

    let (admin, selection) = (bus.admin(), DeadLetters::of(HandlerId::from_static("book")));
    let plan = admin.plan(Action::Discard { selection }).await?;
    let discarded: u64 = admin.act(plan, &Actor::new("maria"), "a test").await?.count;
    assert_eq!((discarded, bus.statistics().await?.dead), (1, 0));
    Ok(())
}

/// The test kit's macros declare tests. Inside a function, those are compiled but not run.
#[allow(
    dead_code,
    unnameable_test_items,
    reason = "only the expansion is checked"
)]
fn test_kit_macros() {
    relaybus_testing::linked_handlers!();
    relaybus_testing::transport_contract! {
        mod contract;
        factory = Factory;
    }
}

struct Factory;

impl relaybus_testing::TransportFactory for Factory {
    type Transport = relaybus_testing::InMemoryTransport;

    async fn create(&self, _: &str) -> Self::Transport {
        unreachable!()
    }

    async fn destination(&self, name: &str) -> String {
        name.to_owned()
    }

    async fn put(&self, _: &str, _: relaybus::codec::Message<'_>) {}

    async fn dead_letters(&self, _: &str, _: &str) -> Vec<Vec<u8>> {
        Vec::new()
    }

    async fn stop_broker(&self) {}

    async fn start_broker(&self) {}
}
