//! Adapters for PostgreSQL clients other than sqlx 0.9: sqlx 0.8, SeaORM, Diesel and tokio-postgres.
//!
//! Enabling a client's Cargo feature is enough to publish in that client's transactions. To let the bus open its own
//! transactions with the client too, call [`PostgresStore::transactions_on`](super::PostgresStore::transactions_on).
//! The manual page `relaybus::docs::clients` has an example for each client.
#![allow(
    clippy::duplicate_mod,
    reason = "an adapter is compiled once for each release of its client"
)]

/// Implements `PgClient` and `HandleOf` for a client's type.
///
/// `$run` is an async function of the client, the statement, its values, its columns, and whether to keep it prepared.
/// `$is_open` is a function that returns whether the client knows of an open transaction. `$method` overrides
/// another method of `PgClient`.
#[allow(
    unused_macros,
    reason = "only the adapters use it, and each has a feature"
)]
macro_rules! adapter {
    ($client:ty, $run:path, $is_open:expr $(, $method:item)?) => {
        impl crate::postgres::PgClient for $client {
            $($method)?

            fn query<'a>(
                &'a mut self,
                statement: &'a str,
                values: &'a [PgValue<'a>],
                columns: &'a [PgColumn],
            ) -> futures_util::future::BoxFuture<'a, ClientResult<PgAnswer>> {
                Box::pin($run(self, statement, values, columns, true))
            }

            fn query_unprepared<'a>(
                &'a mut self,
                statement: &'a str,
                values: &'a [PgValue<'a>],
                columns: &'a [PgColumn],
            ) -> futures_util::future::BoxFuture<'a, ClientResult<PgAnswer>> {
                Box::pin($run(self, statement, values, columns, false))
            }

            fn knows_transaction_is_open(&mut self) -> bool {
                let is_open: fn(&mut Self) -> bool = $is_open;
                is_open(self)
            }
        }

        impl relaybus::store::HandleOf<crate::postgres::PostgreSql> for $client {
            fn handle(&mut self) -> crate::postgres::PgHandle<'_> {
                crate::postgres::PgHandle::client(self)
            }
        }
    };
}

#[cfg(feature = "deadpool-postgres-0_14")]
pub mod deadpool_0_14;
#[cfg(feature = "deadpool-postgres-0_15")]
mod deadpool_0_15;
#[cfg(feature = "diesel-async-0_10")]
mod diesel_async;
#[cfg(feature = "diesel-2")]
mod diesel_blocking;
#[cfg(any(feature = "diesel-2", feature = "diesel-async-0_10"))]
mod diesel_query;
#[cfg(any(feature = "diesel-2", feature = "diesel-async-0_10"))]
mod diesel_sqlstate;
mod pool;
#[cfg(feature = "sea-orm-1")]
mod sea_orm_1;
#[cfg(feature = "sea-orm-2")]
mod sea_orm_2;
#[cfg(feature = "sqlx-0_8")]
mod sqlx_0_8;
mod store;
#[cfg(feature = "tokio-postgres-0_7")]
mod tokio_postgres;
mod transaction;

#[cfg(feature = "deadpool-postgres-0_15")]
pub use deadpool_0_15::DeadpoolTransaction;
#[cfg(feature = "diesel-2")]
pub use diesel_blocking::{BlockingPublish, DieselTransaction};
pub use pool::{ClientResult, PgClientPool};
pub use store::ClientStore;
pub use transaction::ClientTransaction;
