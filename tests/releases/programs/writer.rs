//! Fills a store with deliveries in every state. `dump.sh` runs it.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Poll;
use std::time::Duration;

use mongodb::bson::spec::BinarySubtype;
use mongodb::bson::{Bson, Document, doc};
use relaybus::admin::{Action, Actor, DeadLetters, HandlerId, PauseTarget};
use relaybus::clock::{Clock, SystemClock};
use relaybus::event::{EventId, EventType, OrderingKey, RawPayload};
use relaybus::store::{DeliveryQuery, EventStore, PurgeRequest};
use relaybus::{
    BoxError, DispatcherOptions, Envelope, Error, Event, EventBatch, Handler, RelayBus, RetryPolicy,
};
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

#[derive(Event, Serialize, Deserialize)]
#[event("row.imported.v1")]
struct Imported {}

/// Writes the data, prints the listing and exits without a shutdown, as a crash does.
pub async fn write(store: impl EventStore) -> Result {
    let bus = bus(store)?;
    bus.store().setup().await?;
    interrupt_a_discard(&bus).await?;

    publish(&bus, "completed-unkeyed", None).await?;
    publish(&bus, "completed-keyed", Some("pending")).await?;
    receive(&bus, "inbox-completed").await?;
    publish(&bus, "dead-unkeyed", None).await?;
    publish(&bus, "dead-keyed", Some("dead")).await?;
    publish(&bus, "retrying-unkeyed", None).await?;
    publish(&bus, "retrying-keyed", Some("retrying")).await?;
    publish(&bus, "behind-retrying", Some("retrying")).await?;
    bus.drain().await?;

    pause(&bus, "mailer", None).await?;
    pause(&bus, "ledger", Some("paused")).await?;
    publish(&bus, "paused-1", Some("paused")).await?;
    publish(&bus, "paused-2", Some("paused")).await?;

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
    delayed("delayed-keyed").key("delayed").in_order().await?;
    publish(&bus, "behind-delayed", Some("delayed")).await?;
    delayed("delayed-unordered").key("unordered").await?;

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
    let ledger = Handler::new("ledger", async |event: Envelope<Booked>, _| -> Result {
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
    let importer = Handler::new("importer", async |_: Envelope<Imported>, _| -> Result {
        Err(Error::non_retryable("row is malformed").into())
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
        .handler(ledger)
        .handler(Handler::new("mailer", async |_: Envelope<Booked>, _| {}))
        .handler(importer);
    Ok(bus.build()?.any())
}

/// Leaves action 1 unfinished: it has discarded 500 of 503 dead letters.
async fn interrupt_a_discard(bus: &RelayBus) -> Result {
    let rows: EventBatch = (0..503).map(|_| Imported {}).collect();
    bus.publish_all_detached(rows).await?;
    bus.drain().await?;
    let (admin, actor) = (bus.admin(), Actor::new("maria"));
    let selection = DeadLetters::of(HandlerId::from_static("importer"));
    let plan = admin.plan(Action::Discard { selection }).await?;
    {
        let mut acting = pin!(admin.act(plan, &actor, "bad import"));
        while admin.action(1).await.is_err() {
            let polled = poll_fn(|context| Poll::Ready(acting.as_mut().poll(context))).await;
            assert!(polled.is_pending());
            tokio::time::sleep(Duration::from_millis(100)).await; // sleep: lets the query finish
        }
    }
    assert!(!admin.action(1).await?.is_finished);
    // Deleting the discarded events keeps the dump small.
    let mut purge = PurgeRequest::new(1_000);
    let tomorrow = SystemClock::default()
        .now()
        .after(Duration::from_secs(86_400));
    purge.completed_before = Some(tomorrow);
    for _ in 0..5 {
        bus.store().parts().retention.purge(&purge).await?;
    }
    Ok(())
}

async fn pause(bus: &RelayBus, handler: &str, key: Option<&str>) -> Result {
    let target = PauseTarget {
        handler: HandlerId::new(handler)?,
        key: key.map(OrderingKey::new).transpose()?,
    };
    let (admin, actor) = (bus.admin(), Actor::new("maria"));
    let plan = admin.plan(Action::Pause(target)).await?;
    admin.act(plan, &actor, "maintenance").await?;
    Ok(())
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
    event.headers = relaybus::event::Headers::new([("tenant", "acmé")])?;
    bus.receive(event).await?;
    Ok(())
}

/// Prints the commands that recreate a MongoDB database, one per line, as Extended JSON.
pub async fn dump_mongodb(database: &mongodb::Database) -> Result {
    let mut names = database.list_collection_names().await?;
    names.sort();
    for name in names {
        let listed = database.run_command(doc! { "listIndexes": &name }).await?;
        let indexes = listed.get_document("cursor")?.get_array("firstBatch")?;
        let mut commands = vec![doc! { "createIndexes": &name, "indexes": indexes }];
        let mut found = database.collection::<Document>(&name).find(doc! {}).await?;
        while found.advance().await? {
            commands.push(doc! { "insert": &name, "documents": [found.deserialize_current()?] });
        }
        for command in commands.into_iter().map(Bson::from) {
            let line = serde_json::to_string(&with_types(command.clone()))?;
            assert_eq!(serde_json::from_str::<Bson>(&line)?, command);
            println!("{line}");
        }
    }
    Ok(())
}

/// Spells out the types that plain JSON would lose.
fn with_types(value: Bson) -> Bson {
    match value {
        Bson::Int32(number) => doc! { "$numberInt": number.to_string() }.into(),
        Bson::Int64(number) => doc! { "$numberLong": number.to_string() }.into(),
        Bson::Binary(binary) if binary.subtype == BinarySubtype::Generic => {
            // `Display` prints `Binary(0x0, <base64>)`.
            let shown = binary.to_string();
            let base64 = &shown["Binary(0x0, ".len()..shown.len() - 1];
            doc! { "$binary": { "base64": base64, "subType": "00" } }.into()
        }
        Bson::Array(items) => items.into_iter().map(with_types).collect(),
        Bson::Document(fields) => {
            let typed = fields
                .into_iter()
                .map(|(name, field)| (name, with_types(field)));
            typed.collect::<Document>().into()
        }
        other => other,
    }
}
