//! Claims stay cheap without the optional indexes, which `bus.start` does not wait for.

use std::sync::Arc;

use mongodb::bson::doc;
use relaybus::store::EventStore;

use crate::kit::{Place, profiled, url};
use crate::parked_keys::{Blocker, block_keys, drain_other_keys};
use crate::tenants::{BACKLOG, claim_small, fill, worker};

async fn store_without_optional_indexes(place: &Place) -> relaybus_stores::MongoStore {
    let options = place.options().scheduling(true).completion_history(true);
    let store = options.connect(url()).await.unwrap();
    store.setup().await.unwrap();
    let of_the_outbox = vec!["dead", "age", "dead_order", "failing", "history"];
    for (collection, indexes) in [
        ("relaybus_outbox", of_the_outbox),
        ("relaybus_keys", vec!["idle"]),
    ] {
        let drop = doc! { "dropIndexes": collection, "index": indexes };
        store.db().run_command(drop).await.unwrap();
    }
    store.parts().backend.verify().await.unwrap();
    store
}

#[tokio::test]
async fn claims_from_queues_do_not_read_the_backlog() {
    let place = Place::new();
    let store = store_without_optional_indexes(&place).await;
    fill(&store).await;
    let mut worker = worker(store.clone()).await;
    let ((), examined) = profiled(store.db(), claim_small(&mut worker)).await;
    assert!((100..BACKLOG / 4).contains(&examined), "{examined}");
}

#[tokio::test]
async fn claiming_keyed_deliveries_does_not_read_the_backlog() {
    let (place, blocker) = (Place::new(), Blocker::ParkedDeadLetter);
    let store = Arc::new(store_without_optional_indexes(&place).await);
    block_keys(&store, blocker, 20).await;
    let (cycles, examined) = profiled(store.db(), drain_other_keys(&store, blocker)).await;
    println!("{cycles} cycles examined {examined} entries");
    assert!((1_000..8_000).contains(&examined), "{examined}");
}
