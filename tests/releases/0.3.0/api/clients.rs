//! A service on each PostgreSQL client that release 0.3.0 has an adapter for. It is only compiled.
#![allow(dead_code, reason = "only the types are checked")]

use diesel::r2d2::ConnectionManager;
use diesel_async::AsyncPgConnection;
use relaybus::{Event, RelayBus, Result, consumer, handlers};
use relaybus_stores::PostgresStore;
use relaybus_stores::postgres::clients::{
    BlockingPublish, ClientStore, DeadpoolTransaction, DieselTransaction,
};
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("third.sold.v1")]
struct Sold {}

macro_rules! service {
    ($name:ident, $id:literal, $pool:ty, $handle:ty) => {
        mod $name {
            use super::*;

            #[consumer(Sold, id = $id, transactional)]
            async fn record(_event: &Sold, _tx: &mut $handle) {}

            async fn run(store: PostgresStore, pool: $pool) -> Result {
                let bus: RelayBus<ClientStore<$pool>> =
                    RelayBus::builder(store.transactions_on(pool))
                        .handlers(handlers![record])
                        .build()?;
                bus.transaction(async |tx| {
                    let connection: &mut $handle = tx.connection();
                    bus.publish(connection, Sold {}).await?;
                    bus.publish(tx, Sold {}).await?;
                    Ok(())
                })
                .await
            }
        }
    };
}

service!(
    on_deadpool,
    "third.deadpool",
    deadpool_postgres::Pool,
    DeadpoolTransaction
);
service!(
    on_diesel,
    "third.diesel",
    diesel::r2d2::Pool<ConnectionManager<diesel::PgConnection>>,
    DieselTransaction
);
service!(
    on_diesel_async,
    "third.diesel-async",
    diesel_async::pooled_connection::deadpool::Pool<AsyncPgConnection>,
    AsyncPgConnection
);
service!(
    on_sea_orm,
    "third.sea-orm",
    sea_orm::DatabaseConnection,
    sea_orm::DatabaseTransaction
);
service!(
    on_sqlx_0_8,
    "third.sqlx",
    sqlx_0_8::PgPool,
    sqlx_0_8::PgConnection
);

async fn publish_in_own_transactions(
    bus: &RelayBus<PostgresStore>,
    deadpool: &mut deadpool_postgres::Transaction<'_>,
    mut sea_orm: &sea_orm::DatabaseTransaction,
    sqlx: &mut sqlx_0_8::PgTransaction<'_>,
    tokio_postgres: &mut tokio_postgres::Transaction<'_>,
) -> Result {
    bus.publish(deadpool, Sold {}).await?;
    bus.publish(&mut sea_orm, Sold {}).await?;
    bus.publish(sqlx, Sold {}).await?;
    bus.publish(tokio_postgres, Sold {}).await?;
    Ok(())
}

fn publish_from_diesel(bus: &RelayBus<PostgresStore>, tx: &mut diesel::PgConnection) -> Result {
    bus.publish(tx, Sold {}).blocking().map(drop)
}
