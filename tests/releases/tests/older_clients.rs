//! Runs the adapters for SeaORM 1 and deadpool-postgres 0.14. Their whole contract needs a separate workspace, which
//! only the release gate builds.

use relaybus::store::EventStore;
use relaybus::{BoxError, Event, RelayBus, consumer, handlers};
use relaybus_releases::PostgresDatabase;
use relaybus_stores::PostgresStore;
use relaybus_stores::postgres::clients::deadpool_0_14::DeadpoolTransaction;
use sea_orm_1::{ConnectionTrait, DatabaseConnection, DatabaseTransaction, TransactionTrait};
use serde::{Deserialize, Serialize};

type Fallible<T = ()> = Result<T, BoxError>;

const INSERT: &str = "INSERT INTO receipts DEFAULT VALUES";

#[derive(Event, Serialize, Deserialize)]
#[event("older-clients.paid.v1")]
struct Paid {}

#[consumer(Paid, id = "older-clients.sea-orm", transactional)]
async fn with_sea_orm(_event: &Paid, tx: &mut DatabaseTransaction) -> Fallible {
    tx.execute_unprepared(INSERT).await?;
    Ok(())
}

#[consumer(Paid, id = "older-clients.deadpool", transactional)]
async fn with_deadpool(_event: &Paid, tx: &mut DeadpoolTransaction) -> Fallible {
    Ok(tx.batch_execute(INSERT).await?)
}

#[tokio::test]
async fn sea_orm_1_handles_only_the_committed_event() -> Fallible {
    expect_one_receipt(async |store, url| {
        let pool = DatabaseConnection::from(sqlx_0_8::PgPool::connect(url).await?);
        let bus = RelayBus::builder(store.transactions_on(pool.clone()))
            .handlers(handlers![with_sea_orm])
            .build()?;
        let mut tx = pool.begin().await?;
        bus.publish(&mut tx, Paid {}).await?;
        tx.rollback().await?;
        let mut tx = pool.begin().await?;
        bus.publish(&mut tx, Paid {}).await?;
        tx.commit().await?;
        bus.drain().await?;
        Ok(())
    })
    .await
}

#[tokio::test]
async fn deadpool_0_14_handles_only_the_committed_event() -> Fallible {
    expect_one_receipt(async |store, url| {
        let manager = deadpool_postgres_0_14::Manager::new(url.parse()?, tokio_postgres::NoTls);
        let pool = deadpool_postgres_0_14::Pool::builder(manager)
            .max_size(4)
            .build()?;
        let mut client = pool.get().await?;
        let bus = RelayBus::builder(store.transactions_on(pool))
            .handlers(handlers![with_deadpool])
            .build()?;
        let mut tx = client.transaction().await?;
        bus.publish(&mut tx, Paid {}).await?;
        tx.rollback().await?;
        let mut tx = client.transaction().await?;
        bus.publish(&mut tx, Paid {}).await?;
        tx.commit().await?;
        bus.drain().await?;
        Ok(())
    })
    .await
}

/// Runs `service` with the store and the URL of a new database.
async fn expect_one_receipt(
    service: impl AsyncFnOnce(PostgresStore, &str) -> Fallible,
) -> Fallible {
    let database = PostgresDatabase::create(&relaybus_servers::postgres::SERVICE.shared()?).await?;
    let url = database.url();
    let pool = sqlx::PgPool::connect(&url).await?;
    sqlx::query("CREATE TABLE receipts ()")
        .execute(&pool)
        .await?;
    let store = PostgresStore::with_options(url.parse()?).build()?;
    store.setup().await?;
    service(store, &url).await?;
    let count = sqlx::query_scalar::<_, i64>("SELECT count(*) FROM receipts");
    assert_eq!(count.fetch_one(&pool).await?, 1);
    database.remove().await
}
