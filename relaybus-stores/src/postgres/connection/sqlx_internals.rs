//! Every use of an item that sqlx 0.9 hides or exempts from semver, with the reason why its public API does not suffice.
//!
//! A patch release of sqlx can break this module, so the weekly workflow compiles it after `cargo update`. The adapter
//! in `clients/sqlx_0_8` uses the subcrates of that older series directly.

use futures_util::future::BoxFuture;
use sqlx::pool::PoolConnection;
use sqlx::postgres::PgTransactionManager;
use sqlx::{Connection, PgConnection, Postgres, SqlStr};
use sqlx_core::transaction::TransactionManager;

/// Begins a transaction of which sqlx knows, so that a nested `begin` creates a savepoint. A public `Transaction` would
/// own the connection, and offers no way to close a silent one.
pub(crate) async fn begin(connection: &mut PgConnection, statement: SqlStr) -> sqlx::Result<()> {
    PgTransactionManager::begin(connection, Some(statement)).await
}

/// The number of open transactions that sqlx knows of. Above 1, [`commit`] would only release a savepoint.
pub(crate) fn depth(connection: &PgConnection) -> usize {
    PgTransactionManager::get_transaction_depth(connection)
}

/// Commits the transaction of [`begin`], unless that is done already.
pub(crate) async fn commit(connection: &mut PgConnection) -> sqlx::Result<()> {
    PgTransactionManager::commit(connection).await
}

/// Pings the connection and returns it to its pool. Dropping the future closes the connection. Dropping the connection
/// instead would also return it, but wait forever for the ping.
pub(super) fn return_to_pool(connection: &mut PoolConnection<Postgres>) -> BoxFuture<'static, ()> {
    Box::pin(connection.return_to_pool())
}

/// Awaits the responses to statements whose futures were dropped. The public `ping` would add a round trip.
pub(crate) async fn flush(connection: &mut PgConnection) -> sqlx::Result<()> {
    connection.flush().await
}
