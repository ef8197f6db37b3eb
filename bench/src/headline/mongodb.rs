//! The group `mongodb-headline`: relaybus and a hand-written outbox, both with a majority write concern.

use std::collections::BTreeMap;

use futures_util::TryStreamExt as _;
use futures_util::future::try_join_all;
use mongodb::bson::{Document, doc};
use mongodb::options::{ClientOptions, ReturnDocument, WriteConcern};
use mongodb::{Client, ClientSession, Collection, Database};
use relaybus::store::{EventStore as _, IsolationLevel};
use relaybus::{BoxError, RelayBus, State, consumer, handlers};
use relaybus_stores::mongodb::{MongoOptions, MongoStore};
use serde::{Deserialize, Serialize};

use super::Scenario::{HotKey, PerSecond, RoundTrips, Unique, UniqueLatency};
use super::bus::{self, HandlerForm, OrderPlaced};
use super::drain::{self, TotalsReader};
use super::link::Link;
use super::order::{Order, Total};
use super::settings::Settings;
use super::tuning::RELAY_POLL;
use super::{
    Cell, Contender, Measurement, Phase, RELAY_BATCH, arrivals, compare, ordinary, time_effects,
    time_publishers,
};
use crate::figures::Outcome;
use crate::runtime::runtime;

const URL_VARIABLE: &str = "RELAYBUS_BENCH_MONGODB_URL";
const DATABASE: &str = "relaybus_bench_headline";
const ORDERS: &str = "orders";
const TOTALS: &str = "totals";
const OUTBOX: &str = "outbox";
const COUNTERS: &str = "counters";
/// Enough connections for ten handlers and the store's own work. The driver's default is 10.
const POOL_SIZE: u32 = 20;
/// How often a publisher's transaction may run on the hot key, where write conflicts are certain.
const HOT_KEY_ATTEMPTS: u32 = 1_000;

#[derive(Clone, Copy, Debug)]
enum Kind {
    Relaybus(HandlerForm),
    HandWritten {
        relays: usize,
        per_transaction: usize,
    },
    /// Hand-written publishers that number the events of each key with a counter document.
    LockingPublishers,
}

/// In the order of measurement, which puts a contender next to its main baseline.
const CONTENDERS: &[&Contender<Kind>] = &[
    &Contender {
        name: "relaybus",
        kind: Kind::Relaybus(HandlerForm::Single),
        publish: &[(Unique, 1_000), (HotKey, 600)],
        handle: &[
            (Unique, 1_200),
            (UniqueLatency, 500),
            (HotKey, 250),
            (RoundTrips, 600),
        ],
        combined: &[(Unique, 1_000)],
        ordinary: &[(PerSecond(20), 100)],
    },
    &Contender {
        name: "hand-written-single",
        kind: Kind::HandWritten {
            relays: 10,
            per_transaction: 1,
        },
        publish: &[],
        handle: &[
            (Unique, 1_200),
            (UniqueLatency, 500),
            (HotKey, 250),
            (RoundTrips, 600),
        ],
        combined: &[(Unique, 1_000)],
        ordinary: &[],
    },
    &Contender {
        name: "hand-written-locked",
        kind: Kind::LockingPublishers,
        publish: &[(HotKey, 600)],
        handle: &[],
        combined: &[],
        ordinary: &[],
    },
    &Contender {
        name: "hand-written",
        kind: Kind::HandWritten {
            relays: 1,
            per_transaction: RELAY_BATCH,
        },
        publish: &[(Unique, 1_000)],
        handle: &[
            (Unique, 1_500),
            (UniqueLatency, 300),
            (HotKey, 1_500),
            (RoundTrips, 1_000),
        ],
        combined: &[],
        ordinary: &[(PerSecond(20), 100)],
    },
    &Contender {
        name: "relaybus-shared",
        kind: Kind::Relaybus(HandlerForm::Shared),
        publish: &[],
        handle: &[(Unique, 2_000), (HotKey, 1_500), (RoundTrips, 1_000)],
        combined: &[],
        ordinary: &[],
    },
    &Contender {
        name: "relaybus-batch",
        kind: Kind::Relaybus(HandlerForm::Batch),
        publish: &[],
        handle: &[(Unique, 4_000), (HotKey, 4_000), (RoundTrips, 2_000)],
        combined: &[],
        ordinary: &[],
    },
];

/// A document of the hand-written outbox.
#[derive(Debug, Deserialize, Serialize)]
struct OutboxEntry {
    #[serde(rename = "_id")]
    id: i64,
    /// The position among the events of its key, if the publisher keeps a counter.
    #[serde(skip_serializing_if = "Option::is_none")]
    sequence: Option<i64>,
    order: Order,
}

impl From<Order> for OutboxEntry {
    fn from(order: Order) -> Self {
        Self {
            id: order.id,
            sequence: None,
            order,
        }
    }
}

/// The number of events that have been published with one key.
#[derive(Debug, Deserialize)]
struct Counter {
    sequence: i64,
}

/// Runs the group.
pub(crate) fn run(settings: &Settings) -> Outcome {
    let url: String = std::env::var(URL_VARIABLE).map_err(|_| {
        format!("`{URL_VARIABLE}` is not set: run `cargo xtask bench mongodb-headline`")
    })?;
    runtime()?.block_on(async {
        let mut direct: Database = connect(&url).await?;
        let measure = async |kind: Kind, cell: Cell| measure(&url, &mut direct, kind, cell).await;
        let outcome: Outcome = compare(CONTENDERS, settings, measure).await;
        direct.drop().await?;
        outcome
    })
}

async fn connect(url: &str) -> Result<Database, BoxError> {
    let mut options: ClientOptions = ClientOptions::parse(url).await?;
    options.write_concern = Some(WriteConcern::majority());
    options.max_pool_size = Some(POOL_SIZE);
    // Otherwise the driver would discover the server's own address and bypass the proxy.
    options.direct_connection = Some(true);
    Ok(Client::with_options(options)?.database(DATABASE))
}

/// The id of the server's process, which must run on this machine.
async fn server_process(database: &Database) -> Result<u32, BoxError> {
    let status: Document = database.run_command(doc! { "serverStatus": 1 }).await?;
    let process: u32 = u32::try_from(status.get_i64("pid")?)?;
    let name = std::fs::read_to_string(format!("/proc/{process}/comm")).unwrap_or_default();
    if !name.starts_with("mongod") {
        return Err("cannot read the CPU time of a server that is not a local `mongod`".into());
    }
    Ok(process)
}

async fn measure(
    url: &str,
    direct: &mut Database,
    kind: Kind,
    cell: Cell,
) -> Result<Measurement, BoxError> {
    Database::drop(direct).await?;
    for collection in [ORDERS, TOTALS, OUTBOX, COUNTERS] {
        direct.create_collection(collection).await?;
    }
    let link: Link = Link::open(url, cell.scenario)?;
    let database: Database = connect(&link.url).await?;
    let measured: Measurement = match kind {
        Kind::Relaybus(form) => relaybus(&database, &link, form, direct, cell).await?,
        Kind::HandWritten {
            relays,
            per_transaction,
        } => hand_written(&database, &link, direct, cell, relays, per_transaction).await?,
        Kind::LockingPublishers => locking_publishers(&database, cell).await?,
    };
    database.client().clone().shutdown().immediate(true).await;
    if cell.phase != Phase::Publish {
        drain::verify(direct, cell).await?;
    }
    Ok(measured)
}

async fn relaybus(
    database: &Database,
    link: &Link,
    form: HandlerForm,
    reader: &mut Database,
    cell: Cell,
) -> Result<Measurement, BoxError> {
    let store: MongoStore = MongoOptions::new()
        .database(DATABASE)
        .with_client(database.client().clone())?;
    store.setup().await?;
    let builder = RelayBus::builder(store.clone())
        .provide(database.clone())
        .observer(bus::claim_counter());
    let bus: RelayBus<MongoStore> = match form {
        HandlerForm::Single => builder.handlers(handlers![add_single]),
        HandlerForm::Shared => builder.handlers(handlers![add_shared]),
        HandlerForm::Batch => builder.handlers(handlers![add_batch]),
    }
    .build()?;
    let shared: RelayBus<MongoStore> = bus.clone();
    let publish = move |order: Order| publish(shared.clone(), order, cell.scenario == HotKey);
    if cell.phase == Phase::Publish {
        let effort = time_publishers(cell, publish).await?;
        store.parts().backend.close().await?;
        return Ok(Measurement::new(effort, None));
    }
    if cell.phase == Phase::Ordinary {
        let server: u32 = server_process(reader).await?;
        bus.start().await?;
        let measured = ordinary::measure_process(cell, server, publish).await?;
        bus::finish(&bus).await?;
        return Ok(measured);
    }
    let effort = if cell.phase == Phase::Combined {
        bus.start().await?;
        time_effects(cell, reader, publish).await?
    } else {
        bus::fill(&bus, cell).await?;
        link.take_round_trips();
        bus::drain(&bus, reader, cell).await?
    };
    let round_trips: Option<u64> = link.take_round_trips();
    bus::finish(&bus).await?;
    Ok(Measurement::new(effort, round_trips))
}

async fn publish(
    bus: RelayBus<MongoStore>,
    order: Order,
    is_hot_key: bool,
) -> Result<(), BoxError> {
    if is_hot_key {
        return bus
            .transaction_at(
                IsolationLevel::RepeatableRead,
                HOT_KEY_ATTEMPTS,
                async |tx| {
                    insert_order(bus.store().db(), &order, tx).await?;
                    bus.publish(tx, OrderPlaced::from(order.clone())).await?;
                    Ok(())
                },
            )
            .await;
    }
    bus.transaction(async |tx| -> Result<(), BoxError> {
        insert_order(bus.store().db(), &order, tx).await?;
        bus.publish(tx, OrderPlaced::from(order)).await?;
        Ok(())
    })
    .await
}

#[consumer(OrderPlaced, id = "mongodb.totals.single", transactional)]
async fn add_single(
    event: &OrderPlaced,
    session: &mut ClientSession,
    database: State<Database>,
) -> mongodb::error::Result<()> {
    add_one(&database, &event.order, session).await
}

#[consumer(OrderPlaced, id = "mongodb.totals.shared", transactional, batch = 100)]
async fn add_shared(
    event: &OrderPlaced,
    session: &mut ClientSession,
    database: State<Database>,
) -> mongodb::error::Result<()> {
    add_one(&database, &event.order, session).await
}

/// Sends the `update` command directly, because the driver's `bulk_write` needs MongoDB 8.0.
#[consumer(OrderPlaced, id = "mongodb.totals.batch", transactional, batch = 100)]
async fn add_batch(
    events: &[OrderPlaced],
    session: &mut ClientSession,
    database: State<Database>,
) -> Result<(), BoxError> {
    let orders: Vec<&Order> = events.iter().map(|event| &event.order).collect();
    let updates: Vec<Document> = super::order::totals(orders)
        .into_iter()
        .map(|(customer, total)| {
            let update: Document =
                doc! { "$inc": { "amount": total.amount, "events": total.events } };
            doc! { "q": { "_id": customer }, "u": update, "upsert": true }
        })
        .collect();
    let command: Document = doc! { "update": TOTALS, "updates": updates };
    let response: Document = database.run_command(command).session(session).await?;
    match response.get("writeErrors") {
        Some(errors) => Err(format!("the bulk update failed: {errors}").into()),
        None => Ok(()),
    }
}

async fn hand_written(
    database: &Database,
    link: &Link,
    reader: &mut Database,
    cell: Cell,
    relays: usize,
    per_transaction: usize,
) -> Result<Measurement, BoxError> {
    let shared: Database = database.clone();
    let publish = move |order: Order| publish_by_hand(shared.clone(), order);
    if cell.phase == Phase::Publish {
        let effort = time_publishers(cell, publish).await?;
        return Ok(Measurement::new(effort, None));
    }
    let outbox: Collection<OutboxEntry> = database.collection(OUTBOX);
    if cell.phase == Phase::Handle {
        for orders in Order::batches(cell.events, cell.keys()) {
            outbox
                .insert_many(orders.into_iter().map(OutboxEntry::from))
                .await?;
        }
    }
    link.take_round_trips();
    // A hot key gets one relay, which keeps its order. Otherwise each event has its own key.
    let relays: usize = relays.min(cell.keys());
    let tasks = (0..relays).map(|number| {
        let filter: Document = doc! { "_id": { "$mod": [relays as i64, number as i64] } };
        let events: usize = (number..cell.all_events()).step_by(relays).len();
        let task = relay(database.clone(), filter, events, per_transaction);
        async move { tokio::spawn(task).await? }
    });
    if cell.phase == Phase::Ordinary {
        let timed = ordinary::measure_process(cell, server_process(reader).await?, publish);
        let (measured, _) = tokio::try_join!(timed, try_join_all(tasks))?;
        return Ok(measured);
    }
    let timed = time_effects(cell, reader, publish);
    let (effort, _) = tokio::try_join!(timed, try_join_all(tasks))?;
    Ok(Measurement::new(effort, link.take_round_trips()))
}

async fn publish_by_hand(database: Database, order: Order) -> Result<(), BoxError> {
    let outbox: Collection<OutboxEntry> = database.collection(OUTBOX);
    let mut session: ClientSession = database.client().start_session().await?;
    session.start_transaction().await?;
    insert_order(&database, &order, &mut session).await?;
    outbox
        .insert_one(OutboxEntry::from(order))
        .session(&mut session)
        .await?;
    Ok(session.commit_transaction().await?)
}

/// Handles the `remaining` events that match `filter`, and reads [`RELAY_BATCH`] of them at a time.
async fn relay(
    database: Database,
    filter: Document,
    mut remaining: usize,
    per_transaction: usize,
) -> Result<(), BoxError> {
    let outbox: Collection<OutboxEntry> = database.collection(OUTBOX);
    let mut session: ClientSession = database.client().start_session().await?;
    while remaining > 0 {
        let oldest = outbox
            .find(filter.clone())
            .sort(doc! { "_id": 1 })
            .limit(RELAY_BATCH as i64);
        let entries: Vec<OutboxEntry> = oldest.await?.try_collect().await?;
        arrivals::record_claim();
        if entries.is_empty() {
            tokio::time::sleep(RELAY_POLL.duration()?).await;
        }
        remaining -= entries.len();
        for entries in entries.chunks(per_transaction) {
            session.start_transaction().await?;
            for entry in entries {
                add_one(&database, &entry.order, &mut session).await?;
            }
            let ids: Vec<i64> = entries.iter().map(|entry| entry.id).collect();
            outbox
                .delete_many(doc! { "_id": { "$in": ids } })
                .session(&mut session)
                .await?;
            session.commit_transaction().await?;
        }
    }
    Ok(())
}

async fn locking_publishers(database: &Database, cell: Cell) -> Result<Measurement, BoxError> {
    let database: Database = database.clone();
    let publish = move |order: Order| publish_with_counter(database.clone(), order);
    Ok(Measurement::new(
        time_publishers(cell, publish).await?,
        None,
    ))
}

/// Publishers of one key conflict on its counter, and the driver reruns their transactions with its own backoff.
async fn publish_with_counter(database: Database, order: Order) -> Result<(), BoxError> {
    let mut session: ClientSession = database.client().start_session().await?;
    session
        .start_transaction()
        .and_run((database, order), |session, (database, order)| {
            Box::pin(insert_numbered(database, order, session))
        })
        .await?;
    Ok(())
}

/// Inserts the order, and its event with the next number of its key.
async fn insert_numbered(
    database: &Database,
    order: &Order,
    session: &mut ClientSession,
) -> mongodb::error::Result<()> {
    insert_order(database, order, session).await?;
    let counters: Collection<Counter> = database.collection(COUNTERS);
    let counter: Option<Counter> = counters
        .find_one_and_update(
            doc! { "_id": &order.customer },
            doc! { "$inc": { "sequence": 1_i64 } },
        )
        .upsert(true)
        .return_document(ReturnDocument::After)
        .session(&mut *session)
        .await?;
    let entry: OutboxEntry = OutboxEntry {
        sequence: counter.map(|counter| counter.sequence),
        ..OutboxEntry::from(order.clone())
    };
    let outbox: Collection<OutboxEntry> = database.collection(OUTBOX);
    outbox.insert_one(entry).session(session).await?;
    Ok(())
}

async fn insert_order(
    database: &Database,
    order: &Order,
    session: &mut ClientSession,
) -> mongodb::error::Result<()> {
    let orders: Collection<Document> = database.collection(ORDERS);
    let document: Document =
        doc! { "_id": order.id, "customer": &order.customer, "amount": order.amount };
    orders.insert_one(document).session(session).await?;
    Ok(())
}

async fn add_one(
    database: &Database,
    order: &Order,
    session: &mut ClientSession,
) -> mongodb::error::Result<()> {
    let totals: Collection<Document> = database.collection(TOTALS);
    let update: Document = doc! { "$inc": { "amount": order.amount, "events": 1_i64 } };
    totals
        .update_one(doc! { "_id": &order.customer }, update)
        .upsert(true)
        .session(session)
        .await?;
    arrivals::record_handled(order);
    Ok(())
}

impl TotalsReader for Database {
    async fn handled(&mut self) -> Result<i64, BoxError> {
        let totals: Collection<Document> = self.collection(TOTALS);
        let sum: Document = doc! { "$group": { "_id": null, "events": { "$sum": "$events" } } };
        match totals.aggregate([sum]).await?.try_next().await? {
            Some(result) => Ok(result.get_i64("events")?),
            None => Ok(0),
        }
    }

    async fn rows(&mut self) -> Result<BTreeMap<String, Total>, BoxError> {
        let totals: Collection<Document> = self.collection(TOTALS);
        let documents: Vec<Document> = totals.find(doc! {}).await?.try_collect().await?;
        let mut rows: BTreeMap<String, Total> = BTreeMap::new();
        for document in documents {
            let total: Total = Total {
                amount: document.get_i64("amount")?,
                events: document.get_i64("events")?,
            };
            rows.insert(document.get_str("_id")?.to_owned(), total);
        }
        Ok(rows)
    }
}
