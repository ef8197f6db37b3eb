//! Parked keys: their cost for other keys, unreadable events, and keys that stay parked after release 0.2.0 deleted
//! their dead letter.

use std::sync::Arc;

use relaybus::store::EventStore;
use relaybus::store::operate::{Change, Listing};
use relaybus_testing::store_suite::kit::{Worker, append, at, dead_lettered, event, handler, ids};

use crate::kit::{Fixture, act, execute};
use crate::parked_keys::{
    Blocker, an_unreadable_event_parks_its_key, block_keys, drain_other_keys,
};

/// This test only counts statements. `plans.rs` checks that they read only due rows.
#[tokio::test]
async fn parked_keys_cause_as_many_statements_as_keys_that_wait_for_a_retry() {
    let keys = std::env::var_os("CI").map_or(1_000, |_| 10_000);
    let mut costs = Vec::new();
    for blocker in [Blocker::Retry, Blocker::ParkedDeadLetter] {
        let fixture = Fixture::new().await;
        let store = Arc::new(fixture.store.clone());
        block_keys(&store, blocker, keys).await;
        let before = store.calls();
        let turns = drain_other_keys(&store, blocker).await;
        let after = store.calls();
        costs.push((
            turns,
            after.reads - before.reads,
            after.writes - before.writes,
        ));
    }
    assert_eq!(costs[0], costs[1]);
}

#[tokio::test]
async fn an_unreadable_event_is_parked() {
    let fixture = Fixture::new().await;
    let damage =
        "UPDATE relaybus_events SET payload = CAST(x'22ff22' AS TEXT) WHERE type = 'damaged'";
    let damage = execute(fixture.store.path(), damage.to_owned());
    an_unreadable_event_parks_its_key(&Arc::new(fixture.store.clone()), damage).await;
}

#[tokio::test]
async fn an_operator_can_unpark_a_key_after_an_older_release_deleted_the_dead_letter() {
    let fixture = Fixture::new().await;
    let store = Arc::new(fixture.store.clone());
    append(&*store, ["k1", "k2"].map(|id| event(id).key("k")), at(0)).await;
    let mut worker = Worker::open_parking(&store, &["h"], at(1)).await;
    let head = worker.claim_event("k1", at(1)).await;
    worker.settle(&head.lease, dead_lettered(), at(1)).await;
    execute(store.path(), "DELETE FROM relaybus_dead".to_owned()).await;
    let listing = Listing::Unfinished(handler("h"));
    let page = store.parts().admin.page(&listing, None, 10).await;
    let marker = page.unwrap().items.remove(0);
    assert_eq!(marker.id, head.lease.delivery_id());
    act(&store, Change::RunNow(Box::new(marker))).await;
    assert_eq!(ids(&worker.drain(at(2)).await), ["k1", "k2"]);
}
