//! Parked keys: their cost for other keys, and unreadable events.

use std::sync::Arc;

use mongodb::bson::doc;
use relaybus::store::EventStore;
use tokio::sync::Notify;

use crate::kit::{Place, WAIT_TIMEOUT, collection, profiled};
use crate::parked_keys::{
    Blocker, an_unreadable_event_parks_its_key, block_keys, drain_other_keys,
};
use crate::skipped_keys::Poller;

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

#[tokio::test]
async fn many_blocked_keys_cost_a_fixed_amount_and_are_found_when_they_become_free() {
    let mut costs: Vec<i32> = Vec::new();
    for count in [300, 3_000] {
        let place = Place::new();
        let (store, other) = (place.store().await, place.store().await);
        let outbox = collection(&store, "relaybus_outbox");
        Poller::block(&store, count).await;
        let reserve = doc! { "$set": { "ro": "a stalled worker" } };
        outbox
            .update_one(doc! { "_id": "head99" }, reserve)
            .await
            .unwrap();
        let woken = Arc::new(Notify::new());
        let (wake, waker) = (woken.clone(), &store.parts().outbox);
        let stream = waker.watch(Arc::new(move || wake.notify_one())).await;
        let notified = async || {
            tokio::time::timeout(WAIT_TIMEOUT, woken.notified())
                .await
                .unwrap()
        };
        let mut poller = Poller::start(&store).await;
        notified().await;
        costs.push(profiled(store.db(), poller.stays_idle()).await.1);

        poller.finds_freed_keys(&*other, notified).await;
        // The change stream reports none of these deletes.
        let free = async |id: &str| outbox.delete_one(doc! { "_id": id }).await.unwrap();
        free("head99").await;
        assert_eq!(poller.poll().await, ["waiting99"]);
        free("head77").await;
        assert_eq!(poller.rereads().await, ["waiting77"]);
        poller.stays_idle().await;
        assert_eq!(poller.cycles, 1);
        free("head66").await;
        poller.is_thorough = true;
        assert_eq!(poller.poll().await, ["waiting66"]);
        drop(stream);
    }
    println!("entries that five polls examine: {costs:?}");
    assert!(costs[0] < 100 && costs[1] <= costs[0] * 3 / 2, "{costs:?}");
}
