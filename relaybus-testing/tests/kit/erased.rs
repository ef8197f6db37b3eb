//! One factory for all stores that wrap the in-memory store.
//!
//! The store contract tests are generic over the factory, so a single factory type saves compile time.

use std::sync::Arc;

use relaybus::store::{AnyStore, AnyTransaction, EventStore};
use relaybus_testing::StoreFactory;

/// Creates stores with a closure, and wraps them in [`AnyStore`].
pub(crate) struct Erased {
    create: Box<dyn Fn() -> AnyStore + Send + Sync>,
    roll_back: Option<fn(&mut AnyTransaction)>,
}

impl Erased {
    pub(crate) fn new<S: EventStore>(create: impl Fn() -> S + Send + Sync + 'static) -> Self {
        Self {
            create: Box::new(move || AnyStore::new(Arc::new(create()))),
            roll_back: None,
        }
    }

    /// Sets the function with which contract tests simulate the database rolling back an open transaction.
    pub(crate) fn with_early_rollback(mut self, roll_back: fn(&mut AnyTransaction)) -> Self {
        self.roll_back = Some(roll_back);
        self
    }
}

impl StoreFactory for Erased {
    type Store = AnyStore;

    async fn create(&self) -> AnyStore {
        (self.create)()
    }

    async fn peer(&self, _store: &AnyStore) -> Option<AnyStore> {
        None
    }

    fn early_ends(&self) -> &'static [&'static str] {
        match self.roll_back {
            Some(_) => &["a rollback"],
            None => &[],
        }
    }

    async fn end_early(&self, transaction: &mut AnyTransaction, _way: &'static str) {
        if let Some(roll_back) = self.roll_back {
            roll_back(transaction);
        }
    }
}
