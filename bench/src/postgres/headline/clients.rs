//! The headline handler on the other PostgreSQL clients. Each pool has 16 connections, like the built-in one, and
//! otherwise its default settings.

use deadpool_postgres::tokio_postgres::{self, NoTls, Statement};
use diesel::upsert::excluded;
use diesel::{ExpressionMethods as _, QueryResult, insert_into, r2d2};
use diesel_async::AsyncPgConnection;
use diesel_async::pooled_connection::{AsyncDieselConnectionManager, deadpool};
use relaybus::bus::RelayBusBuilder;
use relaybus::store::EventStore;
use relaybus::{BoxError, RelayBus, consumer, handlers};
use relaybus_stores::PostgresStore;
use relaybus_stores::postgres::clients::{DeadpoolTransaction, DieselTransaction};
use sea_orm::{ConnectionTrait as _, DatabaseTransaction, DbBackend, DbErr};

use super::statements::ADD_ONE;
use super::testbed::Testbed;
use super::{Kind, library};
use crate::headline::Scenario::{self, RoundTrips, UniqueLatency};
use crate::headline::bus::{HandlerForm, OrderPlaced};
use crate::headline::{Contender, Measurement};

const CONNECTIONS: u32 = 16;
const EVENTS: &[(Scenario, usize)] = &[(UniqueLatency, 4_000), (RoundTrips, 2_000)];

#[derive(Clone, Copy, Debug)]
pub(super) enum Client {
    Deadpool,
    Diesel,
    DieselAsync,
    SeaOrm,
    Sqlx08,
}

pub(super) const CONTENDERS: &[Contender<Kind>] = &[
    contender("client-deadpool", Client::Deadpool),
    contender("client-diesel", Client::Diesel),
    contender("client-diesel-async", Client::DieselAsync),
    contender("client-sea-orm", Client::SeaOrm),
    contender("client-sqlx-0.8", Client::Sqlx08),
];

const fn contender(name: &'static str, client: Client) -> Contender<Kind> {
    Contender {
        name,
        kind: Kind::Client(client),
        publish: &[],
        handle: EVENTS,
        combined: &[],
        ordinary: &[],
    }
}

/// Runs the testbed's cell.
pub(super) async fn measure(
    testbed: &mut Testbed,
    client: Client,
) -> Result<Measurement, BoxError> {
    library::fill(testbed, HandlerForm::Single).await?;
    let url: String = testbed.link.url.clone();
    let store: PostgresStore = PostgresStore::builder(&url)
        .chain_transactions(true)
        .build()?;
    store.setup().await?;
    match client {
        Client::Deadpool => {
            let manager = deadpool_postgres::Manager::new(url.parse()?, NoTls);
            let pool = deadpool_postgres::Pool::builder(manager).max_size(CONNECTIONS as usize);
            let bus = RelayBus::builder(store.transactions_on(pool.build()?));
            drain(testbed, bus.handlers(handlers![with_deadpool])).await
        }
        Client::Diesel => {
            let pool = r2d2::Pool::builder()
                .max_size(CONNECTIONS)
                .min_idle(Some(0));
            let pool = pool.build(r2d2::ConnectionManager::<diesel::PgConnection>::new(url))?;
            let bus = RelayBus::builder(store.transactions_on(pool));
            drain(testbed, bus.handlers(handlers![with_diesel])).await
        }
        Client::DieselAsync => {
            let manager = AsyncDieselConnectionManager::<AsyncPgConnection>::new(url);
            let pool = deadpool::Pool::builder(manager).max_size(CONNECTIONS as usize);
            let bus = RelayBus::builder(store.transactions_on(pool.build()?));
            drain(testbed, bus.handlers(handlers![with_diesel_async])).await
        }
        Client::SeaOrm => {
            let mut options = sea_orm::ConnectOptions::new(url);
            options.max_connections(CONNECTIONS);
            let pool = sea_orm::Database::connect(options).await?;
            let bus = RelayBus::builder(store.transactions_on(pool));
            drain(testbed, bus.handlers(handlers![with_sea_orm])).await
        }
        Client::Sqlx08 => {
            let pool = sqlx_0_8::postgres::PgPoolOptions::new().max_connections(CONNECTIONS);
            let bus = RelayBus::builder(store.transactions_on(pool.connect_lazy(&url)?));
            drain(testbed, bus.handlers(handlers![with_sqlx])).await
        }
    }
}

async fn drain<S: EventStore>(
    testbed: &mut Testbed,
    builder: RelayBusBuilder<S>,
) -> Result<Measurement, BoxError> {
    library::drain(testbed, &builder.build()?).await
}

diesel::table! {
    totals (customer) {
        customer -> Text,
        amount -> BigInt,
        events -> BigInt,
    }
}

/// Diesel's form of [`ADD_ONE`]. The statement's type is too long to name, so this is not a function.
macro_rules! upsert {
    ($order:expr) => {
        insert_into(totals::table)
            .values((
                totals::customer.eq(&$order.customer),
                totals::amount.eq($order.amount),
                totals::events.eq(1),
            ))
            .on_conflict(totals::customer)
            .do_update()
            .set((
                totals::amount.eq(totals::amount + excluded(totals::amount)),
                totals::events.eq(totals::events + 1),
            ))
    };
}

#[consumer(OrderPlaced, id = "postgres.totals.single", transactional)]
async fn with_deadpool(
    event: &OrderPlaced,
    tx: &mut DeadpoolTransaction,
) -> Result<(), tokio_postgres::Error> {
    let upsert: Statement = tx.prepare_cached(ADD_ONE).await?;
    tx.execute(&upsert, &[&event.order.customer, &event.order.amount])
        .await?;
    Ok(())
}

#[consumer(OrderPlaced, id = "postgres.totals.single", transactional)]
async fn with_diesel(event: OrderPlaced, tx: &mut DieselTransaction) -> QueryResult<()> {
    let done =
        tx.run(move |connection| diesel::RunQueryDsl::execute(upsert!(event.order), connection));
    done.await.map(drop)
}

#[consumer(OrderPlaced, id = "postgres.totals.single", transactional)]
async fn with_diesel_async(event: &OrderPlaced, tx: &mut AsyncPgConnection) -> QueryResult<()> {
    diesel_async::RunQueryDsl::execute(upsert!(event.order), tx)
        .await
        .map(drop)
}

#[consumer(OrderPlaced, id = "postgres.totals.single", transactional)]
async fn with_sea_orm(event: &OrderPlaced, tx: &mut DatabaseTransaction) -> Result<(), DbErr> {
    let values: [sea_orm::Value; 2] = [
        event.order.customer.as_str().into(),
        event.order.amount.into(),
    ];
    let upsert = sea_orm::Statement::from_sql_and_values(DbBackend::Postgres, ADD_ONE, values);
    tx.execute_raw(upsert).await.map(drop)
}

#[consumer(OrderPlaced, id = "postgres.totals.single", transactional)]
async fn with_sqlx(event: &OrderPlaced, tx: &mut sqlx_0_8::PgConnection) -> sqlx_0_8::Result<()> {
    let upsert = sqlx_0_8::query(ADD_ONE).bind(&event.order.customer);
    upsert.bind(event.order.amount).execute(tx).await.map(drop)
}
