//! Runs the contract suite. Half of the cases use a completion history and scheduling. Each peer is a store with its
//! own connections.

use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};

use relaybus::store::EventStore;
use relaybus_servers::halves;
use relaybus_stores::SqliteStore;
use relaybus_testing::StoreFactory;
use tempfile::TempDir;

/// Stores in files of a folder that is deleted with the factory.
pub(crate) struct SqliteFactory {
    folder: TempDir,
    history: bool,
    scheduling: bool,
    created: AtomicUsize,
}

impl SqliteFactory {
    pub(crate) fn new() -> Self {
        crate::kit::raise_open_file_limit();
        Self {
            folder: tempfile::tempdir().expect("a folder"),
            history: halves::is_second(),
            scheduling: halves::has_scheduling(),
            created: AtomicUsize::new(0),
        }
    }

    async fn open(&self, path: &Path) -> SqliteStore {
        SqliteStore::builder(path)
            .durability(crate::kit::durability())
            .completion_history(self.history)
            .scheduling(self.scheduling)
            .timers(true)
            .build()
            .await
            .expect("a store")
    }
}

impl StoreFactory for SqliteFactory {
    type Store = SqliteStore;

    async fn create(&self) -> SqliteStore {
        let number = self.created.fetch_add(1, Ordering::Relaxed);
        let store = self
            .open(&self.folder.path().join(format!("bus-{number}.db")))
            .await;
        store.setup().await.expect("setup");
        store
    }

    fn early_ends(&self) -> &'static [&'static str] {
        crate::early_ends::WAYS
    }

    async fn end_early(
        &self,
        transaction: &mut relaybus_stores::sqlite::SqliteTransaction,
        way: &'static str,
    ) {
        crate::early_ends::end!(transaction.connection(), way);
    }

    async fn peer(&self, store: &SqliteStore) -> Option<SqliteStore> {
        Some(self.open(store.path()).await)
    }
}

relaybus_testing::store_contract! {
    mod halved;
    factory = SqliteFactory::new();
}
