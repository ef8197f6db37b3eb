//! The group `sqlite-headline`: relaybus, Gears and a hand-written outbox, all in WAL mode. Every
//! acknowledged commit survives a power failure.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use relaybus::store::EventStore as _;
use relaybus::{BoxError, RelayBus, consumer, handlers};
use relaybus_stores::SqliteStore;
use relaybus_stores::sqlite::Durability;
use sqlx::sqlite::{SqliteConnectOptions, SqliteJournalMode, SqlitePoolOptions, SqliteSynchronous};
use sqlx::{ConnectOptions as _, Connection as _, Executor as _, SqliteConnection, SqlitePool};
use tempfile::TempDir;

use super::Scenario::{Detached, DetachedSlowSyncs, HotKey, PerSecond, SlowSyncs, Unique};
use super::bus::{self, HandlerForm, OrderPlaced};
use super::drain::{self, TotalsReader};
use super::order::{Order, Total, totals};
use super::peer::{self, GEARS_HIGH_THROUGHPUT, GEARS_LOW_LATENCY, Peer};
use super::settings::Settings;
use super::tuning::RELAY_POLL;
use super::{
    Cell, Contender, Measurement, Phase, RELAY_BATCH, Traffic, arrivals, compare, ordinary,
    time_effects, time_publishers,
};
use crate::figures::Outcome;
use crate::runtime::runtime;

const TABLES: &str = "\
    CREATE TABLE orders (id INTEGER PRIMARY KEY, customer TEXT NOT NULL, amount INTEGER NOT NULL);
    CREATE TABLE totals (customer TEXT PRIMARY KEY, amount INTEGER NOT NULL, events INTEGER NOT NULL);
    CREATE TABLE outbox (id INTEGER PRIMARY KEY, payload TEXT NOT NULL);";

const PUBLISH: &[(super::Scenario, usize)] = &[
    (Unique, 5_000),
    (Detached, 5_000),
    (DetachedSlowSyncs, 1_000),
];
const COMBINED: &[(super::Scenario, usize)] = &[(Unique, 4_000), (SlowSyncs, 800)];

#[derive(Clone, Copy, Debug)]
enum Kind {
    Relaybus(HandlerForm, Durability),
    /// With the number of events per transaction of its relay.
    HandWritten(usize),
    Peer(Peer),
}

/// In the order of measurement, which puts a contender next to its main baseline.
const CONTENDERS: &[&Contender<Kind>] = &[
    &Contender {
        name: "hand-written-single",
        kind: Kind::HandWritten(1),
        publish: &[],
        handle: &[(Unique, 5_000), (HotKey, 5_000)],
        combined: COMBINED,
        ordinary: &[],
    },
    &Contender {
        name: "relaybus",
        kind: Kind::Relaybus(HandlerForm::Single, Durability::Full),
        publish: PUBLISH,
        handle: &[(Unique, 5_000), (HotKey, 5_000)],
        combined: COMBINED,
        ordinary: &[(PerSecond(20), 120)],
    },
    &Contender {
        name: "relaybus-grouped",
        kind: Kind::Relaybus(HandlerForm::Single, Durability::Grouped),
        publish: &[],
        handle: &[],
        combined: COMBINED,
        ordinary: &[],
    },
    &Contender {
        name: "relaybus-grouped-shared",
        kind: Kind::Relaybus(HandlerForm::Shared, Durability::Grouped),
        publish: &[],
        handle: &[],
        combined: COMBINED,
        ordinary: &[],
    },
    &Contender {
        name: "gears-high-throughput",
        kind: Kind::Peer(GEARS_HIGH_THROUGHPUT),
        publish: &[],
        handle: &[],
        combined: COMBINED,
        ordinary: &[],
    },
    &Contender {
        name: "gears-low-latency",
        kind: Kind::Peer(GEARS_LOW_LATENCY),
        publish: &[],
        handle: &[],
        combined: COMBINED,
        ordinary: &[],
    },
    &Contender {
        name: "hand-written",
        kind: Kind::HandWritten(RELAY_BATCH),
        publish: PUBLISH,
        handle: &[(Unique, 20_000), (HotKey, 25_000)],
        combined: &[],
        ordinary: &[(PerSecond(20), 120)],
    },
    &Contender {
        name: "relaybus-shared",
        kind: Kind::Relaybus(HandlerForm::Shared, Durability::Full),
        publish: &[],
        handle: &[(Unique, 15_000), (HotKey, 15_000)],
        combined: COMBINED,
        ordinary: &[],
    },
    &Contender {
        name: "relaybus-batch",
        kind: Kind::Relaybus(HandlerForm::Batch, Durability::Full),
        publish: &[],
        handle: &[(Unique, 20_000), (HotKey, 30_000)],
        combined: &[],
        ordinary: &[],
    },
];

/// Runs the group.
pub(crate) fn run(settings: &Settings) -> Outcome {
    let mut contenders: Vec<&Contender<Kind>> = CONTENDERS.to_vec();
    contenders
        .retain(|one| !matches!(one.kind, Kind::Peer(peer) if !peer::program(peer.name).exists()));
    runtime()?.block_on(compare(&contenders, settings, measure))
}

async fn measure(kind: Kind, cell: Cell) -> Result<Measurement, BoxError> {
    let folder: TempDir = tempfile::tempdir()?;
    // `slow_syncs.c` recognizes the file by its name.
    let path: PathBuf = folder.path().join(match cell.scenario {
        SlowSyncs | DetachedSlowSyncs => "slow-syncs.db",
        _ => "headline.db",
    });
    let mut reader: SqliteConnection = options(&path).connect().await?;
    reader.execute(TABLES).await?;
    let measured: Measurement = match kind {
        Kind::Relaybus(form, durability) => {
            // Beside this connection, the worker would take breaks for it.
            reader.close().await?;
            let measured = relaybus(&path, form, durability, cell).await?;
            reader = options(&path).connect().await?;
            measured
        }
        Kind::HandWritten(batch) => hand_written(&path, batch, &mut reader, cell).await?,
        Kind::Peer(peer) => {
            let url: String = format!("sqlite://{}", path.display());
            let mut service = peer.start(&url, "combined", cell)?;
            peer::time_combined(&mut service, &mut reader, cell).await?
        }
    };
    if cell.phase != Phase::Publish {
        drain::verify(&mut reader, cell).await?;
    }
    reader.close().await?;
    Ok(measured)
}

fn options(path: &Path) -> SqliteConnectOptions {
    SqliteConnectOptions::new()
        .filename(path)
        .create_if_missing(true)
        .journal_mode(SqliteJournalMode::Wal)
        .synchronous(SqliteSynchronous::Full)
        .disable_statement_logging()
}

async fn relaybus(
    path: &Path,
    form: HandlerForm,
    durability: Durability,
    cell: Cell,
) -> Result<Measurement, BoxError> {
    let store: SqliteStore = SqliteStore::builder(path)
        .durability(durability)
        .build()
        .await?;
    store.setup().await?;
    let builder = RelayBus::builder(store.clone()).observer(bus::claim_counter());
    let bus: RelayBus<SqliteStore> = match form {
        HandlerForm::Single => builder.handlers(handlers![add_single]),
        HandlerForm::Shared => builder.handlers(handlers![add_shared]),
        HandlerForm::Batch => builder.handlers(handlers![add_batch]),
    }
    .build()?;
    let shared: RelayBus<SqliteStore> = bus.clone();
    let publish = move |order: Order| publish(shared.clone(), order, cell.traffic());
    if cell.phase == Phase::Publish {
        let effort = time_publishers(cell, publish).await?;
        store.parts().backend.close().await?;
        return Ok(Measurement::new(effort, None));
    }
    if cell.phase == Phase::Ordinary {
        bus.start().await?;
        let measured = ordinary::measure_process(cell, std::process::id(), publish).await?;
        bus::finish(&bus).await?;
        return Ok(measured);
    }
    let effort = if cell.phase == Phase::Combined {
        bus.start().await?;
        time_effects(cell, &mut *store.reader().await?, publish).await?
    } else {
        bus::fill(&bus, cell).await?;
        bus::drain(&bus, &mut *store.reader().await?, cell).await?
    };
    bus::finish(&bus).await?;
    Ok(Measurement::new(effort, None))
}

async fn publish(
    bus: RelayBus<SqliteStore>,
    order: Order,
    traffic: Traffic,
) -> Result<(), BoxError> {
    if matches!(traffic, Traffic::Detached) {
        bus.publish_detached(OrderPlaced::from(order)).await?;
        return Ok(());
    }
    bus.transaction(async |tx| -> Result<(), BoxError> {
        insert_order(&order, tx).await?;
        bus.publish(tx, OrderPlaced::from(order)).await?;
        Ok(())
    })
    .await
}

#[consumer(OrderPlaced, id = "sqlite.totals.single", transactional)]
async fn add_single(event: &OrderPlaced, tx: &mut SqliteConnection) -> Result<(), sqlx::Error> {
    add_one(&event.order, tx).await
}

#[consumer(OrderPlaced, id = "sqlite.totals.shared", transactional, batch = 100)]
async fn add_shared(event: &OrderPlaced, tx: &mut SqliteConnection) -> Result<(), sqlx::Error> {
    add_one(&event.order, tx).await
}

#[consumer(OrderPlaced, id = "sqlite.totals.batch", transactional, batch = 100)]
async fn add_batch(events: &[OrderPlaced], tx: &mut SqliteConnection) -> Result<(), sqlx::Error> {
    let orders: Vec<&Order> = events.iter().map(|event| &event.order).collect();
    add_all(&orders, tx).await
}

async fn hand_written(
    path: &Path,
    batch: usize,
    reader: &mut SqliteConnection,
    cell: Cell,
) -> Result<Measurement, BoxError> {
    // SQLite has one writer, so queueing for one connection is faster than competing for the lock.
    let pool: SqlitePool = SqlitePoolOptions::new()
        .max_connections(1)
        .test_before_acquire(false)
        .connect_with(options(path))
        .await?;
    let shared: SqlitePool = pool.clone();
    let publish = move |order: Order| publish_by_hand(shared.clone(), order, cell.traffic());
    if cell.phase == Phase::Publish {
        let effort = time_publishers(cell, publish).await?;
        pool.close().await;
        return Ok(Measurement::new(effort, None));
    }
    if cell.phase == Phase::Handle {
        for orders in Order::batches(cell.events, cell.keys()) {
            sqlx::query("INSERT INTO outbox (payload) SELECT value FROM json_each($1)")
                .bind(serde_json::to_string(&orders)?)
                .execute(&pool)
                .await?;
        }
    }
    let relay = async { tokio::spawn(relay(pool.clone(), batch, cell)).await? };
    if cell.phase == Phase::Ordinary {
        let timed = ordinary::measure_process(cell, std::process::id(), publish);
        let (measured, ()) = tokio::try_join!(timed, relay)?;
        pool.close().await;
        return Ok(measured);
    }
    let (effort, ()) = tokio::try_join!(time_effects(cell, reader, publish), relay)?;
    pool.close().await;
    Ok(Measurement::new(effort, None))
}

async fn publish_by_hand(pool: SqlitePool, order: Order, traffic: Traffic) -> Result<(), BoxError> {
    let insert = sqlx::query("INSERT INTO outbox (payload) VALUES ($1)")
        .bind(serde_json::to_string(&order)?);
    if matches!(traffic, Traffic::Detached) {
        insert.execute(&pool).await?;
        return Ok(());
    }
    let mut tx = pool.begin_with("BEGIN IMMEDIATE").await?;
    insert_order(&order, &mut tx).await?;
    insert.execute(&mut *tx).await?;
    Ok(tx.commit().await?)
}

/// Handles the cell's events in transactions of `batch`. Whenever the outbox is empty, the relay queues
/// for the connection behind the publishers. In the ordinary phase it sleeps first, because it would otherwise spin.
async fn relay(pool: SqlitePool, batch: usize, cell: Cell) -> Result<(), BoxError> {
    let mut remaining: usize = cell.all_events();
    while remaining > 0 {
        if cell.phase == Phase::Ordinary {
            tokio::time::sleep(RELAY_POLL.duration()?).await;
        }
        let mut connection = pool.acquire().await?;
        remaining -= empty_outbox(&mut connection, batch).await?;
    }
    Ok(())
}

/// Handles events until none is left, and returns their number.
async fn empty_outbox(connection: &mut SqliteConnection, batch: usize) -> Result<usize, BoxError> {
    let mut handled: usize = 0;
    loop {
        let mut tx = connection.begin_with("BEGIN IMMEDIATE").await?;
        let rows: Vec<(i64, String)> =
            // Without `+ 0`, SQLite would prepare the statement again for each bound limit.
            sqlx::query_as("SELECT id, payload FROM outbox ORDER BY id LIMIT $1 + 0")
                .bind(batch as i64)
                .fetch_all(&mut *tx)
                .await?;
        arrivals::record_claim();
        let Some(&(last, _)) = rows.last() else {
            tx.commit().await?;
            return Ok(handled);
        };
        for (_, payload) in &rows {
            let order: Order = serde_json::from_str(payload)?;
            add_one(&order, &mut tx).await?;
        }
        sqlx::query("DELETE FROM outbox WHERE id <= $1")
            .bind(last)
            .execute(&mut *tx)
            .await?;
        tx.commit().await?;
        handled += rows.len();
    }
}

async fn insert_order(order: &Order, tx: &mut SqliteConnection) -> Result<(), sqlx::Error> {
    sqlx::query("INSERT INTO orders (id, customer, amount) VALUES ($1, $2, $3)")
        .bind(order.id)
        .bind(&order.customer)
        .bind(order.amount)
        .execute(tx)
        .await?;
    Ok(())
}

async fn add_one(order: &Order, tx: &mut SqliteConnection) -> Result<(), sqlx::Error> {
    sqlx::query(
        "INSERT INTO totals (customer, amount, events) VALUES ($1, $2, 1) \
         ON CONFLICT (customer) DO UPDATE SET amount = amount + excluded.amount, events = events + 1",
    )
    .bind(&order.customer)
    .bind(order.amount)
    .execute(tx)
    .await?;
    arrivals::record_handled(order);
    Ok(())
}

/// Adds many orders to their customers' totals with one statement.
async fn add_all(orders: &[&Order], tx: &mut SqliteConnection) -> Result<(), sqlx::Error> {
    let rows: Vec<(&str, i64, i64)> = totals(orders.iter().copied())
        .into_iter()
        .map(|(customer, total)| (customer, total.amount, total.events))
        .collect();
    let json: String =
        serde_json::to_string(&rows).map_err(|error| sqlx::Error::Encode(error.into()))?;
    // Without a `WHERE` clause, SQLite would parse `ON` as the start of a join condition.
    sqlx::query(
        "INSERT INTO totals (customer, amount, events) \
         SELECT value ->> 0, value ->> 1, value ->> 2 FROM json_each($1) WHERE true \
         ON CONFLICT (customer) DO UPDATE \
         SET amount = amount + excluded.amount, events = events + excluded.events",
    )
    .bind(json)
    .execute(tx)
    .await?;
    Ok(())
}

impl TotalsReader for SqliteConnection {
    async fn handled(&mut self) -> Result<i64, BoxError> {
        let query = sqlx::query_scalar("SELECT coalesce(sum(events), 0) FROM totals");
        Ok(query.fetch_one(self).await?)
    }

    async fn rows(&mut self) -> Result<BTreeMap<String, Total>, BoxError> {
        let query = sqlx::query_as("SELECT customer, amount, events FROM totals");
        Ok(drain::by_customer(query.fetch_all(self).await?))
    }
}
