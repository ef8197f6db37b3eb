//! A service on each PostgreSQL client that release 0.4.0 added an adapter for. It is only compiled.
#![allow(dead_code, reason = "only the types are checked")]

use relaybus::{Event, RelayBus, Result, consumer, handlers};
use relaybus_stores::PostgresStore;
use relaybus_stores::postgres::clients::{ClientStore, deadpool_0_14};
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("fourth.sold.v1")]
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
    "fourth.deadpool",
    deadpool_postgres_0_14::Pool,
    deadpool_0_14::DeadpoolTransaction
);
service!(
    on_sea_orm,
    "fourth.sea-orm",
    sea_orm_1::DatabaseConnection,
    sea_orm_1::DatabaseTransaction
);

async fn publish_in_own_transactions(
    bus: &RelayBus<PostgresStore>,
    deadpool: &mut deadpool_postgres_0_14::Transaction<'_>,
    mut sea_orm: &sea_orm_1::DatabaseTransaction,
) -> Result {
    bus.publish(deadpool, Sold {}).await?;
    bus.publish(&mut sea_orm, Sold {}).await?;
    Ok(())
}
