//! Tests the compatibility adapters that keep programs and custom stores of release 0.1.0 working.
#![allow(deprecated, reason = "the deprecated names are under test")]

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use relaybus::bus::{Health, OverdueHandler};
use relaybus::clock::{Clock, SystemClock};
use relaybus::event::EventId;
use relaybus::memory::{Memory, MemorySession, MemoryTransaction};
use relaybus::observe::{Interest, Observer, ReceiveFinished};
use relaybus::store::{
    Capabilities, EventQuery, EventStore, IsolationLevel, TransactionOptions, forward_store,
};
use relaybus::{Error, Event, MemoryStore, RelayBus, Result};
use serde::{Deserialize, Serialize};

const _: fn(Health) -> Vec<OverdueHandler> = |health| health.overdue;

#[derive(Event, Serialize, Deserialize)]
#[event("adapters.ping.v1")]
struct Ping {}

/// A custom store that knows neither `strictest_isolation` nor `list_events`.
#[derive(Default)]
struct OldStore {
    inner: MemoryStore,
    isolation_levels: bool,
    is_down: Arc<AtomicBool>,
}

impl OldStore {
    async fn call<T>(&self, _: &'static str, work: impl Future<Output = Result<T>>) -> Result<T> {
        if self.is_down.load(Ordering::SeqCst) {
            return Err(Error::store_retryable("the store is down", "a test"));
        }
        work.await
    }
}

impl EventStore for OldStore {
    type Family = Memory;
    type Transaction = MemoryTransaction;
    type Session = MemorySession;

    fn capabilities(&self) -> Capabilities {
        let mut capabilities = self.inner.capabilities();
        capabilities.isolation_levels = self.isolation_levels;
        capabilities
    }

    async fn begin(&self, _: &TransactionOptions) -> Result<MemoryTransaction> {
        self.inner.begin(&TransactionOptions::default()).await
    }

    forward_store!(inner, through call, except capabilities, begin, list_events, server_time);
}

#[tokio::test]
async fn a_store_with_the_deprecated_isolation_flag_accepts_every_isolation_level() -> Result {
    for isolation_levels in [true, false] {
        let bus = RelayBus::builder(OldStore {
            isolation_levels,
            ..OldStore::default()
        })
        .build()?;
        for level in [
            IsolationLevel::ReadCommitted,
            IsolationLevel::RepeatableRead,
            IsolationLevel::Serializable,
        ] {
            let result = bus
                .transaction_at(level, 1, async |_| -> Result { Ok(()) })
                .await;
            assert_eq!(result.is_ok(), isolation_levels, "{level:?}");
        }
    }
    Ok(())
}

#[tokio::test]
async fn a_store_that_cannot_list_events_becomes_ready_again_after_an_outage() -> Result {
    let store = OldStore::default();
    let is_down = Arc::clone(&store.is_down);
    let bus = RelayBus::builder(store).build()?;
    bus.start().await?;
    let error = bus.list_events(&EventQuery::all()).await.unwrap_err();
    assert_eq!(error.code(), "RELAYBUS_CONFIGURATION");

    is_down.store(true, Ordering::SeqCst);
    bus.health().await;
    assert!(!bus.is_ready());
    is_down.store(false, Ordering::SeqCst);
    for _ in 0..600 {
        if bus.is_ready() {
            break;
        }
        SystemClock::default()
            .sleep(Duration::from_millis(100))
            .await;
    }
    assert!(bus.is_ready());
    bus.stop().await?;
    Ok(())
}

#[tokio::test]
async fn a_publish_receipt_can_be_used_as_its_event_id() -> Result {
    let bus = RelayBus::builder(MemoryStore::new()).build()?;
    let receipt = bus.publish_detached(Ping {}).id("e-1").await?;
    let id = EventId::new("e-1")?;
    assert_eq!(receipt.as_str(), "e-1");
    assert_eq!(receipt.to_string(), "e-1");
    assert_eq!(receipt, id);
    assert_eq!(id, receipt);
    assert_ne!(receipt, EventId::new("e-2")?);
    assert_eq!(EventId::from(receipt), id);
    Ok(())
}

#[derive(Default)]
struct Received(Mutex<Vec<(String, Option<String>)>>);

impl Observer for Received {
    fn interest(&self) -> Interest {
        Interest::RECEIVE
    }

    fn receive_finished(&self, report: &ReceiveFinished<'_>) {
        let tenant = report.headers.get("tenant").map(str::to_owned);
        self.0
            .lock()
            .unwrap()
            .push((report.source.to_owned(), tenant));
    }
}

#[tokio::test]
async fn an_observer_gets_the_source_and_headers_of_a_received_event() -> Result {
    let handler = relaybus::Handler::new("log", async |_: relaybus::Envelope<Ping>, _| {});
    let sender = RelayBus::builder(MemoryStore::new())
        .source("orders")
        .handler(handler)
        .build()?;
    sender
        .publish_detached(Ping {})
        .header("tenant", "acme")
        .await?;
    let event = sender
        .list_events(&EventQuery::all())
        .await?
        .events
        .remove(0);

    let seen = Arc::new(Received::default());
    let receiver = RelayBus::builder(MemoryStore::new())
        .observer(seen.clone())
        .build()?;
    receiver.receive(event).await?;
    assert_eq!(
        *seen.0.lock().unwrap(),
        [("orders".to_owned(), Some("acme".to_owned()))]
    );
    Ok(())
}
