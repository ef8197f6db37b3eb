//! Fills a store with deliveries in every state, using release 0.1.0. `dump.sh` runs it.

mod catalog;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use relaybus::catalog::schema::CatalogSnapshot;
use relaybus::event::{EventId, EventType, OrderingKey};
use relaybus::store::{DeliveryQuery, EventStore};
use relaybus::{
    BoxError, Clock, DispatcherOptions, Envelope, Error, Event, Headers, RawPayload, RelayBus,
    RetryPolicy, Subscribe, SystemClock,
};
use relaybus_stores::{PostgresStore, SqliteStore};
use serde::{Deserialize, Serialize};
use serde_json::json;

type Result<T = ()> = std::result::Result<T, BoxError>;

/// Long enough that delayed and retrying deliveries never become due by themselves.
const CENTURIES: Duration = Duration::from_secs(2_000 * 365 * 86_400);
const NOTE: &str = "Zoë's \"note\" 😀 \\";

static POSITION: AtomicUsize = AtomicUsize::new(0);
static IN_FLIGHT: AtomicUsize = AtomicUsize::new(0);

#[derive(Event, Serialize, Deserialize)]
#[event("entry.booked.v1")]
struct Booked {
    /// The position of the event in the order of publishing.
    position: usize,
    note: String,
}

#[tokio::main(worker_threads = 2)]
async fn main() -> Result {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match &arguments[..] {
        [command] if command == "snapshot" => {
            print!("{}", CatalogSnapshot::of::<catalog::Orders>().to_text());
            Ok(())
        }
        [_, url] if url.starts_with("postgres") => {
            let builder = PostgresStore::builder(url).completion_history(true);
            write(builder.build()?).await
        }
        [_, path] => {
            let builder = SqliteStore::builder(path).completion_history(true);
            write(builder.build().await?).await
        }
        _ => Err("usage: writer snapshot | writer write-data <store>".into()),
    }
}

/// Writes the data, prints the listing and exits without a shutdown, as a crash does.
async fn write(store: impl EventStore) -> Result {
    let bus = bus(store)?;
    bus.store().setup().await?;

    publish(&bus, "completed-unkeyed", None).await?;
    publish(&bus, "completed-keyed", Some("pending")).await?;
    receive(&bus, "inbox-completed").await?;
    publish(&bus, "dead-unkeyed", None).await?;
    publish(&bus, "dead-keyed", Some("dead")).await?;
    publish(&bus, "retrying-unkeyed", None).await?;
    publish(&bus, "retrying-keyed", Some("retrying")).await?;
    publish(&bus, "behind-retrying", Some("retrying")).await?;
    bus.drain().await?;

    publish(&bus, "in-flight-unkeyed", None).await?;
    publish(&bus, "in-flight-keyed", Some("in-flight")).await?;
    publish(&bus, "behind-in-flight", Some("in-flight")).await?;
    bus.start().await?;
    while IN_FLIGHT.load(Ordering::SeqCst) < 2 {
        tokio::time::sleep(Duration::from_millis(10)).await; // sleep: polls a counter
    }

    // Both slots of the worker are taken now, so the remaining events stay pending.
    for id in ["pending-3", "pending-1", "pending-2"] {
        publish(&bus, id, Some("pending")).await?;
    }
    publish(&bus, "0193d2b1-1c40-7c3a-9f55-2a41c0e7d8b1", None).await?;
    receive(&bus, "inbox-pending").await?;
    let delayed = |id: &str| {
        let event = bus.publish_detached(booked()).id(id);
        event.header("tenant", "acmé").delay(CENTURIES)
    };
    delayed("delayed-unkeyed").await?;
    delayed("delayed-keyed").key("delayed").await?;
    publish(&bus, "behind-delayed", Some("delayed")).await?;

    let query = DeliveryQuery::all().limit(1_000);
    for record in bus.list_deliveries(&query).await?.deliveries {
        let line = json!({
            "handler": record.id.handler().as_str(),
            "event": record.id.event_id().as_str(),
            "type": record.event_type.as_str(),
            "key": record.key.as_ref().map(OrderingKey::as_str),
            "status": format!("{:?}", record.status),
            "attempts": record.attempts,
            "stored_at": record.stored_at.to_string(),
            "due_at": record.due_at.to_string(),
            "ended_at": record.ended_at.map(|at| at.to_string()),
            "last_error": record.last_error,
        });
        println!("{line}");
    }
    std::process::exit(0)
}

fn bus(store: impl EventStore) -> Result<RelayBus> {
    let ledger = Subscribe::to("ledger", async |event: Envelope<Booked>, _| -> Result {
        match event.id.as_str() {
            id if id.starts_with("dead") => Err(Error::non_retryable("account is closed").into()),
            id if id.starts_with("retrying") => Err("bank answered 503".into()),
            id if id.starts_with("in-flight") => {
                IN_FLIGHT.fetch_add(1, Ordering::SeqCst);
                std::future::pending().await
            }
            _ => Ok(()),
        }
    });
    let bus = RelayBus::builder(store)
        .source("writer")
        .seed(1)
        .retry(RetryPolicy {
            initial_delay: CENTURIES,
            max_delay: CENTURIES,
            ..RetryPolicy::default()
        })
        .dispatcher(DispatcherOptions::default().concurrency(2).lease("5s"))
        .subscribe(ledger)
        .subscribe(Subscribe::to("mailer", async |_: Envelope<Booked>, _| {}));
    Ok(bus.build()?.any())
}

fn booked() -> Booked {
    Booked {
        position: POSITION.fetch_add(1, Ordering::SeqCst),
        note: NOTE.to_owned(),
    }
}

async fn publish(bus: &RelayBus, id: &str, key: Option<&str>) -> Result {
    let event = bus
        .publish_detached(booked())
        .id(id)
        .header("tenant", "acmé");
    match key {
        Some(key) => event.key(key).await?,
        None => event.await?,
    };
    Ok(())
}

async fn receive(bus: &RelayBus, id: &str) -> Result {
    let mut event = Envelope::new(
        EventId::new(id)?,
        EventType::from_static("entry.booked.v1"),
        "writer",
        RawPayload::new(serde_json::to_string(&booked())?)?,
        SystemClock::default().now(),
    );
    event.headers = Headers::new([("tenant", "acmé")])?;
    bus.receive(event).await?;
    Ok(())
}
