//! The trait for another client's connection pool.

use std::any::Any;
use std::borrow::BorrowMut;
use std::error::Error;
use std::time::Duration;

use relaybus::store::HandleOf;

use crate::postgres::{PgClient, PgClientError, PostgreSql};

/// The result of a call on another client.
pub type ClientResult<T> = Result<T, PgClientError>;

/// A connection pool on which a [`ClientStore`](super::ClientStore) opens its transactions.
///
/// To support another pool, implement this trait for a wrapper around it. If its `Handle` is your own type, also
/// implement [`Lends`](relaybus::store::Lends) of that type for [`PostgreSql`].
#[diagnostic::on_unimplemented(
    message = "relaybus cannot open transactions on `{Self}`",
    label = "not a supported connection pool",
    note = "enable your client's feature of `relaybus-stores`: `sqlx-0_8`, `sea-orm-2`, `diesel-2` (r2d2), `diesel-async-0_10` (deadpool) or `deadpool-postgres-0_15`",
    note = "for a client's previous release, enable `sea-orm-1`, `diesel-async-0_9` or `deadpool-postgres-0_14`",
    note = "pass a clone of the pool, not a reference; for a pool of sqlx 0.9, use `PostgresStore::with_pool` instead"
)]
pub trait PgClientPool: Clone + Send + Sync + 'static {
    /// The type that transactional handlers take as `&mut`.
    type Handle: PgClient + HandleOf<PostgreSql> + Any;
    /// An open transaction that owns its connection. Dropping it must roll it back or close the connection.
    type Transaction: BorrowMut<Self::Handle> + Send + 'static;

    /// Whether the client can roll back to the savepoint of an earlier nested transaction, as sqlx does after a
    /// cancelled nested commit. That could undo the writes of another event in the same transaction. If this is `true`,
    /// the store therefore checks that a transaction which several events share has no savepoint left. If it has one,
    /// the events run again, each in its own transaction. Defaults to `true`.
    const REUSES_SAVEPOINTS: bool = true;

    /// Returns the maximum number of connections in the pool.
    fn max_connections(&self) -> u32;

    /// Not public API. How long `begin_transaction` can wait for a free connection, if that is limited. The store then
    /// limits the whole call.
    #[doc(hidden)]
    fn __acquire_timeout(&self) -> Option<Duration> {
        None
    }

    /// Not public API. Closes the idle connections without blocking, because their cached statements may be stale.
    #[doc(hidden)]
    fn __close_idle(&self) {}

    /// Not public API. Closes the connection of an empty transaction for the same reason, if the client allows that.
    #[doc(hidden)]
    fn __close(_transaction: Self::Transaction) {}

    /// Begins a transaction as `BEGIN {modes}; {settings}` would. `modes` is empty or an `ISOLATION LEVEL` clause, and
    /// `settings` are `SET LOCAL` statements.
    fn begin_transaction(
        &self,
        modes: &str,
        settings: &str,
    ) -> impl Future<Output = ClientResult<Self::Transaction>> + Send;

    /// Sends `statements` as one message of the simple query protocol. If the statements commit the transaction, they
    /// also begin a new one, so the client still has an open transaction to end.
    fn execute_batch(
        transaction: &mut Self::Transaction,
        statements: &str,
    ) -> impl Future<Output = ClientResult<()>> + Send;

    /// Rolls back the whole transaction and returns its connection to the pool. If that fails, the connection must not
    /// be used again.
    fn roll_back(transaction: Self::Transaction) -> impl Future<Output = ()> + Send;

    /// Ends a transaction that has done nothing, and returns its connection to the pool. If that fails, the connection
    /// must not be used again.
    ///
    /// Such a transaction follows every commit: the store sends `COMMIT` as SQL, which the client does not notice, and
    /// begins a new transaction for the client to end. The default implementation rolls it back. The server's
    /// statistics count that as a failure, so override this method to commit instead.
    fn end_empty(transaction: Self::Transaction) -> impl Future<Output = ()> + Send {
        Self::roll_back(transaction)
    }

    /// Returns the SQLSTATE of `error` if it is one of this client's errors. See [`PgClientError::sqlstate`].
    fn sqlstate(error: &(dyn Error + 'static)) -> Option<String>;
}

/// How long another client's `BEGIN` may take. It is slow only in a pooler's queue, which the server cannot show.
pub(super) const BEGIN_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn unanswered() -> PgClientError {
    PgClientError::new(
        Some(PgClientError::LOST),
        "the server did not respond in time",
    )
}

/// Repeats a deadpool's `get` that does not return. It may be testing a silent connection, which dropping it discards.
#[cfg(any(
    feature = "deadpool-postgres-0_14",
    feature = "deadpool-postgres-0_15",
    feature = "diesel-async-0_10"
))]
pub(super) async fn get_from<F: Future>(
    has_idle: impl Fn() -> bool,
    get: impl Fn() -> F,
) -> F::Output {
    while has_idle() {
        if let Some(result) = crate::background::timeout(BEGIN_TIMEOUT, get()).await {
            return result;
        }
    }
    get().await
}
