//! Adapters for PostgreSQL clients other than sqlx 0.9: sqlx 0.8, SeaORM, Diesel and tokio-postgres.
//!
//! Enabling a client's Cargo feature is enough to publish in that client's transactions. To let the bus open its own
//! transactions with the client too, call [`PostgresStore::transactions_on`](super::PostgresStore::transactions_on).
//! The manual page `relaybus::docs::clients` has an example for each client.
//!
//! The bus's type is then `RelayBus<ClientStore<YourPool>>`, which a handler that publishes takes as `State<..>`. `start`
//! checks that the pool leads to the store's database.
//!
//! # Connections
//!
//! relaybus never closes your pool, and returns each connection after its transaction. When a handler meets a statement that a
//! migration has made stale, relaybus closes the pool's idle connections.
//!
//! relaybus gives up on a silent connection of any client. But it finds silent idle connections only one at a time, and cannot
//! remove a connection from the pools of SeaORM and Diesel.
//!
//! With the built-in adapters, a `BEGIN` fails after a minute, even in a pooler's queue. For SeaORM and Diesel, that time
//! includes the wait for a connection, and grows to the pool's own timeout plus 30 s if that is longer. **If you implement
//! `PgClientPool` yourself, relaybus sets no such limit**, so give your `begin_transaction` a timeout.
//!
//! # Poolers without prepared statements
//!
//! If the pooler does not support prepared statements, set `prepared_statements(false)` on the store, even if only your pool
//! goes through the pooler. That option covers only relaybus's statements, so also turn off your client's statement cache.
//! Three clients need more:
//!
//! - **SeaORM:** Set `statement_cache_capacity(0)` in its sqlx options. It may name its statements even then, so in PgBouncer,
//!   set `server_reset_query = DEALLOCATE ALL` and `server_reset_query_always = 1`.
//! - **diesel-async:** It prepares statements while it connects, which can fail, so retry in the pool's `custom_setup`. The
//!   default health check does the same: choose another `RecyclingMethod`.
//! - **Diesel:** The pool's health check prepares a statement. Set `test_on_check_out(false)`.
//!
//! # Previous client releases
//!
//! relaybus supports the current and the previous release of these clients, except that tokio-postgres must be 0.7.
//!
//! - **SeaORM 1** uses sqlx 0.8.6 or later, so its TLS feature does not cover the store's own connections.
//! - **deadpool-postgres 0.14** has its `DeadpoolTransaction` in `clients::deadpool_0_14`.
//! - **Diesel 2.3 and diesel-async 0.9** hide the SQLSTATE, so relaybus recognizes deadlocks, timeouts and ended transactions
//!   by the server's English message. If `lc_messages` is another language, they are ordinary errors and count as failed
//!   attempts.
//!
//! # Limits
//!
//! - With Diesel's r2d2 pool, relaybus recognizes a rejected login only by the server's English message, and otherwise treats
//!   it as a pool timeout.
//! - With diesel-async, a handler must not drop the future of a nested `transaction` before it has finished. Diesel would keep
//!   the partial writes, so relaybus rolls back the whole transaction, and the attempt fails.
//! - Without a pool, you can still publish in a `tokio_postgres::Transaction`. The server then plans the store's statement
//!   each time.
//! - **One bus opens its transactions on one client.** All its transactional handlers must take that client's type, and
//!   `build` reports those that do not. You can publish through any enabled client.
//! - The adapters are for PostgreSQL only. The SQLite store needs sqlx 0.9.
//! - For another client, implement `relaybus_stores::postgres::PgClient` and `relaybus::store::HandleOf` to publish. For
//!   handlers, or for another pool such as bb8, also implement `PgClientPool`.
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
                values: &'a [crate::postgres::PgValue<'a>],
                columns: &'a [crate::postgres::PgColumn],
            ) -> futures_util::future::BoxFuture<'a, ClientResult<PgAnswer>> {
                let call = Call { statement, values, columns, prepared: true };
                Box::pin($run(self, call))
            }

            fn query_unprepared<'a>(
                &'a mut self,
                statement: &'a str,
                values: &'a [crate::postgres::PgValue<'a>],
                columns: &'a [crate::postgres::PgColumn],
            ) -> futures_util::future::BoxFuture<'a, ClientResult<PgAnswer>> {
                let call = Call { statement, values, columns, prepared: false };
                Box::pin($run(self, call))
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

/// Like `precompile!`, for the store on a client's pool. `transactions_on` instantiates its `Backend` methods.
#[allow(
    unused_macros,
    reason = "only the adapters use it, and each has a feature"
)]
macro_rules! precompile_pool {
    ($pool:ty) => {
        static _ON: fn(
            crate::PostgresStore,
            $pool,
        ) -> crate::postgres::clients::ClientStore<$pool> = crate::PostgresStore::transactions_on;
        crate::precompile::precompile!(crate::postgres::clients::ClientStore<$pool>);
    };
}

mod call;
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
