//! The factory trait through which the suite creates the stores under test.

use std::future::Future;
use std::sync::Arc;

use relaybus::store::EventStore;

/// Creates the stores that the contract tests run against.
///
/// Each test creates a new factory and drops it afterwards, even if the test failed. Let the factory own any resource
/// that must always be cleaned up, such as a temporary directory or a database schema.
pub trait StoreFactory: Send + Sync + 'static {
    /// The store under test.
    type Store: EventStore;

    /// Creates a new, empty store on which `setup` has already run.
    fn create(&self) -> impl Future<Output = Self::Store> + Send;

    /// Opens another store instance on the same data as `store`, with its own connections. This must also work after
    /// `store` was closed.
    ///
    /// Return `None` if the store supports only one instance. Its `several_processes` capability must then be `false`.
    fn peer(&self, store: &Self::Store) -> impl Future<Output = Option<Self::Store>> + Send;

    /// Names the ways in which application code can end a transaction of the store, such as `ROLLBACK`. Defaults to none.
    fn early_ends(&self) -> &'static [&'static str] {
        &[]
    }

    /// Ends `transaction` behind the store's back, in one of the ways that [`early_ends`](Self::early_ends) names.
    fn end_early(
        &self,
        _transaction: &mut <Self::Store as EventStore>::Transaction,
        _way: &'static str,
    ) -> impl Future<Output = ()> + Send {
        async {}
    }

    /// Shuts down a store after a test has used it. The default implementation calls its backend's `close`.
    fn destroy(&self, store: Arc<Self::Store>) -> impl Future<Output = ()> + Send {
        async move {
            let closed = store.parts().backend.close().await;
            assert!(closed.is_ok(), "could not close the store: {closed:?}");
        }
    }
}
