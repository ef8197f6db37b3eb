//! A service written for release 0.3.0. It uses the macro arguments that this release added.

use std::sync::{Arc, Mutex};

use relaybus::admin::{DeliveryId, HandlerId};
use relaybus::catalog::HandlerResult;
use relaybus::event::{EventId, Priority};
use relaybus::memory::MemoryTransaction;
use relaybus::{
    Envelope, Error, Event, Handler, HandlerContext, MemoryStore, RelayBus, Result, State, catalog,
    consumer, consumers, handlers,
};
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("third.mail.v1", priority = priority, tenant = account)]
struct Mail {
    priority: Priority,
    account: String,
}

#[derive(Event, Serialize, Deserialize)]
#[event("third.alarm.v1", priority = "high", tenant = |alarm| alarm.site.clone())]
struct Alarm {
    site: Option<String>,
}

#[derive(Event, Serialize, Deserialize)]
#[event("third.digest.v1", priority = "low", tenant = Self::tenant)]
struct Digest {}

impl Digest {
    fn tenant(&self) -> u64 {
        7
    }
}

#[derive(Event, Serialize, Deserialize)]
#[event("third.notice.v1", priority = "normal")]
struct Notice {}

#[derive(Event, Serialize, Deserialize)]
#[event("third.report.v1", priority = |_| Priority::Low)]
struct Report {}

#[derive(Event, Serialize, Deserialize)]
#[event("third.booked.v1", key = account)]
struct Booked {
    account: String,
    amount: i64,
}

#[catalog]
enum Ledger {
    Booked(Booked),
}

/// What the handlers have seen.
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

fn booked(amount: i64) -> Booked {
    let account: String = "a-1".to_owned();
    Booked { account, amount }
}

#[consumer(Mail, id = "third.send", concurrency = 1)]
async fn send(event: &Mail, log: State<Log>) {
    log.add(&event.account);
}

#[tokio::test]
async fn an_urgent_event_overtakes_the_backlog() -> Result {
    let log: Log = Log::default();
    let bus = RelayBus::builder(MemoryStore::new())
        .handlers(handlers![send])
        .provide(log.clone())
        .build()?;
    for (priority, account) in [(Priority::Low, "low"), (Priority::High, "high")] {
        let account: String = account.to_owned();
        bus.publish_detached(Mail { priority, account }).await?;
    }
    bus.drain().await?;
    assert_eq!(log.lines(), ["high", "low"]);
    Ok(())
}

#[tokio::test]
async fn a_raw_handler_sees_the_priority_and_the_tenant_as_headers() -> Result {
    let log: Log = Log::default();
    let seen: Log = log.clone();
    let types: [&str; 4] = [
        "third.alarm.v1",
        "third.digest.v1",
        "third.notice.v1",
        "third.report.v1",
    ];
    let raw: Handler = Handler::raw("third.raw", types, move |event: Envelope, _| {
        let priority: &str = event.headers.get("relaybus-priority").unwrap_or("normal");
        let tenant: &str = event.headers.get("relaybus-tenant").unwrap_or_default();
        seen.add(format!("{priority}/{tenant}"));
        async {}
    });
    let bus = RelayBus::builder(MemoryStore::new()).handler(raw).build()?;
    let site: Option<String> = Some("north".to_owned());
    bus.publish_detached(Alarm { site }).await?;
    bus.publish_detached(Digest {}).await?;
    bus.publish_detached(Notice {}).await?;
    bus.publish_detached(Report {}).await?;
    bus.drain().await?;
    let mut lines: Vec<String> = log.lines();
    lines.sort();
    assert_eq!(lines, ["high/north", "low/", "low/7", "normal/"]);
    Ok(())
}

#[consumer(Booked, id = "third.sum", batch = 10)]
async fn sum(events: &[Booked], log: State<Log>) {
    events
        .iter()
        .for_each(|event| log.add(format!("sum {}", event.amount)));
}

#[consumer(Booked, id = "third.envelopes", transactional, batch = 10)]
async fn envelopes(events: &[Envelope<Booked>], _tx: &mut MemoryTransaction, log: State<Log>) {
    events
        .iter()
        .for_each(|event| log.add(format!("envelope {}", event.payload.amount)));
}

#[consumer(
    Booked,
    id = "third.shared",
    transactional,
    batch = 10,
    on_dead = "release"
)]
async fn shared(event: &Booked, _tx: &mut MemoryTransaction, log: State<Log>) {
    log.add(format!("shared {}", event.amount));
}

#[tokio::test]
async fn batch_handlers_get_every_event() -> Result {
    let log: Log = Log::default();
    let bus = RelayBus::builder(MemoryStore::new())
        .handlers(handlers![sum, envelopes, shared])
        .provide(log.clone())
        .build()?;
    bus.publish_detached(booked(1)).await?;
    bus.publish_detached(booked(2)).await?;
    bus.drain().await?;
    let mut lines: Vec<String> = log.lines();
    lines.sort();
    assert_eq!(
        lines,
        [
            "envelope 1",
            "envelope 2",
            "shared 1",
            "shared 2",
            "sum 1",
            "sum 2"
        ]
    );
    Ok(())
}

#[consumer(Booked, id = "third.book", on_dead = "park")]
async fn book(event: &Booked, log: State<Log>) -> Result {
    log.add(event.amount.to_string());
    if log.lines().len() == 1 {
        return Err(Error::non_retryable("rejected"));
    }
    Ok(())
}

#[tokio::test]
async fn a_dead_letter_parks_its_key() -> Result {
    let log: Log = Log::default();
    let bus = RelayBus::builder(MemoryStore::new())
        .handlers(handlers![book])
        .provide(log.clone())
        .build()?;
    bus.publish_detached(booked(1)).id("e-1").await?;
    bus.publish_detached(booked(2)).await?;
    bus.drain().await?;
    assert_eq!(log.lines(), ["1"]);
    let dead: DeliveryId =
        DeliveryId::new(HandlerId::from_static("third.book"), EventId::new("e-1")?);
    bus.requeue(&[dead]).await?;
    bus.drain().await?;
    assert_eq!(log.lines(), ["1", "1", "2"]);
    Ok(())
}

#[consumer(Booked, id = "third.recent", backfill = "7d")]
async fn recent(_event: &Booked) {}

struct Projection;

#[consumers(
    Ledger,
    prefix = "third.projection",
    backfill = "all",
    on_dead = "park"
)]
impl LedgerHandlers for Projection {
    async fn on_booked(&self, _: &Envelope<Booked>, _: &HandlerContext) -> HandlerResult {
        Ok(())
    }
}

#[tokio::test]
async fn handlers_with_a_backfill_subscribe() -> Result {
    let bus = RelayBus::builder(MemoryStore::new())
        .durable_subscriptions(true)
        .handlers(handlers![recent, Projection])
        .provide(Projection)
        .build()?;
    bus.start().await?;
    let subscriptions = bus.admin().subscriptions().await?;
    let handlers: Vec<&str> = subscriptions
        .iter()
        .map(|one| one.handler.as_str())
        .collect();
    assert_eq!(handlers, ["third.projection.on_booked", "third.recent"]);
    assert_eq!(bus.admin().actions(None, 10).await?.len(), 2);
    bus.stop().await?;
    Ok(())
}
