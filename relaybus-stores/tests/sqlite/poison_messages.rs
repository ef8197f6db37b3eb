//! Poison messages: an event that crashes its worker, among healthy events.

use relaybus::store::EventStore;
use relaybus_stores::SqliteStore;

use crate::crashes;

/// Not a test: the entry point of the worker process that the poison message tests start.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker() {
    if let Some(place) = crashes::place() {
        crashes::work(SqliteStore::open(place).await.unwrap()).await;
    }
}

async fn opened() -> (tempfile::TempDir, String, SqliteStore) {
    let folder = tempfile::tempdir().unwrap();
    let place = folder.path().join("bus.db").to_str().unwrap().to_owned();
    let store = SqliteStore::open(&place).await.unwrap();
    store.setup().await.unwrap();
    (folder, place, store)
}

crashes::only_culprits_die!("poison_messages::a_worker", opened());
