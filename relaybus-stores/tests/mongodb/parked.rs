//! Parked keys: their cost for other keys, and unreadable events.

use mongodb::bson::doc;

use crate::kit::{Place, collection, profiled};
use crate::parked_keys::{
    Blocker, an_unreadable_event_parks_its_key, block_keys, drain_other_keys,
};

#[tokio::test]
async fn parked_keys_cause_no_more_reads_than_keys_that_wait_for_a_retry() {
    let mut costs = Vec::new();
    for blocker in [Blocker::Retry, Blocker::ParkedDeadLetter] {
        let place = Place::new();
        let store = place.store().await;
        // Each key costs several commands to block, so 10,000 keys would take minutes.
        block_keys(&store, blocker, 1_000).await;
        costs.push(profiled(store.db(), drain_other_keys(&store, blocker)).await);
    }
    println!("cycles and examined entries: {costs:?}");
    let (retrying, parked) = (costs[0], costs[1]);
    assert!(parked.0 <= retrying.0, "{costs:?}");
    assert!((1..=retrying.1 * 11 / 10).contains(&parked.1), "{costs:?}");
}

#[tokio::test]
async fn an_unreadable_event_is_parked() {
    let place = Place::new();
    let store = place.store().await;
    let damage = async {
        let outbox = collection(&store, "relaybus_outbox");
        let update = outbox.update_one(doc! { "t": "damaged" }, doc! { "$unset": { "p": 1 } });
        update.await.unwrap();
    };
    an_unreadable_event_parks_its_key(&store, damage).await;
}
