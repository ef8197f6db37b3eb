//! Shared code for testing the bus with each PostgreSQL client library, and the examples of `docs/stores/clients.md`.
//!
//! [`Client`] abstracts over the libraries, and the module `clients` implements it for each. The tests are in
//! `tests/clients`.
#![allow(
    clippy::disallowed_methods,
    reason = "tests of real servers, connections and tasks"
)]

pub mod clients;
pub mod handlers;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::future::BoxFuture;
use relaybus::BoxError;
use relaybus::bus::RelayBusBuilder;
use relaybus::store::{EventStore, HandleOf};
use relaybus_stores::PostgresStore;
use relaybus_stores::postgres::{PostgreSql, PostgresStoreBuilder};

#[cfg(doctest)]
#[doc = include_str!("../../../docs/stores/clients.md")]
pub struct Manual;

/// A result with any error.
pub type Fallible<T = ()> = Result<T, BoxError>;

/// Any client's connection or transaction.
pub type AnyHandle<'a> = &'a mut dyn HandleOf<PostgreSql>;

/// A closure that publishes through a connection or transaction, and describes the result.
pub type Work<'w> =
    Box<dyn for<'a> FnOnce(AnyHandle<'a>) -> BoxFuture<'a, Fallible<String>> + Send + 'w>;

/// Code that runs in a transaction of the client `C`.
pub type Body<'b, C> =
    Box<dyn for<'a> FnOnce(&'a mut <C as Client>::Handle) -> BoxFuture<'a, Fallible> + Send + 'b>;

/// How the application ends its transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The application commits.
    Commit,
    /// The application rolls back.
    Rollback,
}

impl End {
    /// Returns `Ok` to make a transaction closure commit, or an error to make it roll back.
    fn into_result(self) -> Fallible {
        match self {
            Self::Commit => Ok(()),
            Self::Rollback => Err("roll back".into()),
        }
    }

    /// Ignores the error of a transaction that was meant to roll back.
    fn check(self, ended: Fallible) -> Fallible {
        match self {
            Self::Commit => ended,
            Self::Rollback => Ok(()),
        }
    }
}

/// The size of every client's pool.
pub const POOL_SIZE: u32 = 6;

/// Counts the calls of the hook that a pool runs between two uses of a connection.
#[derive(Clone, Debug, Default)]
pub struct HookCalls(Arc<AtomicUsize>);

impl HookCalls {
    fn add(&self) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }

    /// Returns the number of hook calls, and resets it to zero.
    pub fn take(&self) -> usize {
        self.0.swap(0, Ordering::SeqCst)
    }
}

/// A client's connection pool, and what an application does with it.
pub trait Client: Sized + Send + Sync + 'static {
    /// The store that opens transactions on the pool.
    type Store: EventStore<Family = PostgreSql>;
    /// The transaction type that transactional handlers take as a parameter.
    type Handle: HandleOf<PostgreSql> + 'static;

    /// The extra PgBouncer settings that this client needs when PgBouncer does not support prepared statements.
    const POOLER_SETTINGS: &str = "";
    /// Whether the client rolls back a nested transaction that is abandoned.
    const UNDOES_ABANDONED: bool = true;
    /// Whether the client's errors have a source, which remains visible inside `anyhow::Error`.
    const ERRORS_HAVE_SOURCES: bool = true;
    /// Whether it is safe to publish in a nested transaction after another one was cancelled.
    const NESTS_AFTER_CANCELLING: bool = true;
    /// How many requests `bus.publish` pipelines in the application's transaction without waiting for a response.
    const SENT_AHEAD: usize = 0;

    /// Creates the pool. `is_pooled` means that `url` leads to a PgBouncer without support for prepared statements.
    fn connect(url: &str, is_pooled: bool, hook: HookCalls)
    -> impl Future<Output = Fallible<Self>>;

    /// Returns the builder of a store on this pool, if the store can use it without an adapter.
    fn with_pool(&self) -> Option<PostgresStoreBuilder> {
        None
    }

    /// Returns a bus builder that has the test handlers and opens its transactions on this pool.
    fn bus(&self, store: PostgresStore) -> RelayBusBuilder<Self::Store>;

    /// Returns the database client's own transaction, which the bus's `transaction` wraps.
    fn handle(transaction: &mut <Self::Store as EventStore>::Transaction) -> &mut Self::Handle;

    /// Runs SQL statements.
    fn execute<'a>(tx: &'a mut Self::Handle, sql: &'a str) -> BoxFuture<'a, Fallible>;

    /// Runs `sql` in a nested transaction of the client, and abandons that transaction.
    fn abandon_nested<'a>(tx: &'a mut Self::Handle, sql: &'a str) -> BoxFuture<'a, Fallible>;

    /// Runs `body` in a nested transaction of the client, and commits that transaction.
    fn nest<'a>(tx: &'a mut Self::Handle, body: Body<'a, Self>) -> BoxFuture<'a, Fallible> {
        Box::pin(async move {
            Self::execute(tx, "SAVEPOINT nested").await?;
            body(tx).await?;
            Self::execute(tx, "RELEASE nested").await
        })
    }

    /// Runs `body` in a transaction that the application opens and commits. Returns `None` if such a transaction is not a
    /// [`Self::Handle`].
    fn in_own_transaction(&self, _body: Body<'_, Self>) -> impl Future<Output = Option<Fallible>> {
        async { None }
    }

    /// Runs `sql` and `work` in a transaction that the application opens itself.
    fn in_transaction(
        &self,
        sql: &str,
        work: Work<'_>,
        end: End,
    ) -> impl Future<Output = Fallible<String>>;

    /// Runs `work` on a connection without a transaction. Returns `None` if that does not compile with this client.
    fn outside_transaction(
        &self,
        _work: Work<'_>,
    ) -> impl Future<Output = Fallible<Option<String>>> {
        async { Ok(None) }
    }
}
