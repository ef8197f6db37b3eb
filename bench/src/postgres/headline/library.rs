//! The headline workload on relaybus, with default settings.

use relaybus::store::{EventStore, StoreTransaction, TransactionOptions};
use relaybus::{BoxError, RelayBus, consumer, handlers};
use relaybus_stores::PostgresStore;
use sqlx::{Executor as _, PgConnection};

use super::statements;
use super::testbed::{POOL_SIZE, Testbed};
use crate::headline::bus::{self, HandlerForm, OrderPlaced};
use crate::headline::order::Order;
use crate::headline::{Cell, Measurement, Phase, arrivals, time_effects, time_publishers};

/// Runs the testbed's cell.
pub(super) async fn measure(
    testbed: &mut Testbed,
    form: HandlerForm,
) -> Result<Measurement, BoxError> {
    if testbed.cell.phase == Phase::Handle {
        fill(testbed, form).await?;
        let bus: RelayBus<PostgresStore> = open(&testbed.link.url, form).await?;
        return drain(testbed, &bus).await;
    }
    let cell: Cell = testbed.cell;
    let bus: RelayBus<PostgresStore> = open(&testbed.link.url, form).await?;
    warm(bus.store()).await?;
    let shared: RelayBus<PostgresStore> = bus.clone();
    let publish = move |order: Order| publish(shared.clone(), order);
    if cell.phase == Phase::Combined {
        bus.start().await?;
        testbed.settle().await?;
        let effort = time_effects(cell, &mut testbed.connection, publish).await?;
        let measured: Measurement = testbed.measurement(effort);
        bus::finish(&bus).await?;
        return Ok(measured);
    }
    testbed.settle().await?;
    let effort = time_publishers(cell, publish).await?;
    let measured: Measurement = testbed.measurement(effort);
    bus.store().parts().backend.close().await?;
    Ok(measured)
}

/// Runs the testbed's cell after the tuning guide's statement for LZ4.
pub(super) async fn measure_lz4(testbed: &mut Testbed) -> Result<Measurement, BoxError> {
    let bus: RelayBus<PostgresStore> = open(&testbed.url, HandlerForm::Single).await?;
    bus.store().parts().backend.close().await?;
    let alter = "ALTER TABLE relaybus_events ALTER COLUMN payload SET COMPRESSION lz4";
    testbed.connection.execute(alter).await?;
    measure(testbed, HandlerForm::Single).await
}

/// Drains the backlog with the default handler on a supplied pool, where transactions are not chained by default.
pub(super) async fn measure_supplied(testbed: &mut Testbed) -> Result<Measurement, BoxError> {
    fill(testbed, HandlerForm::Single).await?;
    let pool = testbed.pool().await?;
    let store = PostgresStore::with_pool(pool.clone()).build()?;
    store.setup().await?;
    let bus = RelayBus::builder(store)
        .observer(bus::claim_counter())
        .handlers(handlers![add_single])
        .build()?;
    let measured = drain(testbed, &bus).await?;
    pool.close().await;
    Ok(measured)
}

/// Publishes the backlog for the handler of this form.
pub(super) async fn fill(testbed: &Testbed, form: HandlerForm) -> Result<(), BoxError> {
    let publisher: RelayBus<PostgresStore> = open(&testbed.url, form).await?;
    bus::fill(&publisher, testbed.cell).await?;
    Ok(publisher.store().parts().backend.close().await?)
}

/// Measures how long `bus` takes to handle the backlog.
pub(super) async fn drain<S: EventStore>(
    testbed: &mut Testbed,
    bus: &RelayBus<S>,
) -> Result<Measurement, BoxError> {
    warm(bus.store()).await?;
    testbed.settle().await?;
    let effort = bus::drain(bus, &mut testbed.connection, testbed.cell).await?;
    let measured: Measurement = testbed.measurement(effort);
    bus::finish(bus).await?;
    Ok(measured)
}

/// Opens all connections of the store's pool, whichever client it belongs to.
pub(super) async fn warm<S: EventStore>(store: &S) -> Result<(), BoxError> {
    let mut open: Vec<S::Transaction> = Vec::new();
    for _ in 0..POOL_SIZE {
        open.push(store.begin(&TransactionOptions::default()).await?);
    }
    for transaction in open {
        transaction.rollback().await?;
    }
    Ok(())
}

async fn open(url: &str, form: HandlerForm) -> Result<RelayBus<PostgresStore>, BoxError> {
    bus_on(PostgresStore::builder(url).build()?, form).await
}

/// Sets up the store, and returns a bus with the handler of this form.
pub(super) async fn bus_on(
    store: PostgresStore,
    form: HandlerForm,
) -> Result<RelayBus<PostgresStore>, BoxError> {
    store.setup().await?;
    let builder = RelayBus::builder(store).observer(bus::claim_counter());
    let builder = match form {
        HandlerForm::Single => builder.handlers(handlers![add_single]),
        HandlerForm::Shared => builder.handlers(handlers![add_shared]),
        HandlerForm::Batch => builder.handlers(handlers![add_batch]),
    };
    Ok(builder.build()?)
}

/// Inserts the order and publishes its event in `bus.transaction`.
pub(super) async fn publish(bus: RelayBus<PostgresStore>, order: Order) -> Result<(), BoxError> {
    bus.transaction(async |tx| -> Result<(), BoxError> {
        statements::insert_order(&order, tx).await?;
        bus.publish(tx, OrderPlaced::from(order)).await?;
        Ok(())
    })
    .await
}

#[consumer(OrderPlaced, id = "postgres.totals.single", transactional)]
async fn add_single(event: &OrderPlaced, tx: &mut PgConnection) -> Result<(), sqlx::Error> {
    statements::add_one(&event.order, tx).await?;
    arrivals::record_handled(&event.order);
    Ok(())
}

#[consumer(OrderPlaced, id = "postgres.totals.shared", transactional, batch = 100)]
async fn add_shared(event: &OrderPlaced, tx: &mut PgConnection) -> Result<(), sqlx::Error> {
    statements::add_one(&event.order, tx).await?;
    arrivals::record_handled(&event.order);
    Ok(())
}

#[consumer(OrderPlaced, id = "postgres.totals.batch", transactional, batch = 100)]
async fn add_batch(events: &[OrderPlaced], tx: &mut PgConnection) -> Result<(), sqlx::Error> {
    let orders: Vec<&Order> = events.iter().map(|event| &event.order).collect();
    statements::add_all(&orders, tx).await
}
