//! A store whose outbox and keys are spread over two shards.

use std::sync::{Arc, LazyLock, Mutex};
use std::time::Duration;

use mongodb::bson::doc;
use relaybus::store::EventStore;
use relaybus::{DispatcherOptions, Envelope, Event, EventBatch, Handler, RelayBus};
use relaybus_servers::mongodb::Sharded;
use relaybus_stores::MongoStore;
use serde::{Deserialize, Serialize};

use crate::kit::{PATIENCE, Place};

/// With `RELAYBUS_TEST_SHARDED`, the contract runs on this cluster, which has a slow shard and ends with the process.
/// With the value `moving`, its chunks also keep moving.
pub fn for_the_contract() -> Option<&'static Sharded> {
    static CLUSTER: LazyLock<Option<Sharded>> = LazyLock::new(|| {
        relaybus_servers::variable("RELAYBUS_TEST_SHARDED")?;
        let cluster = Sharded::start().unwrap();
        cluster.slow_down(5).unwrap();
        Some(cluster)
    });
    CLUSTER.as_ref()
}

#[tokio::test]
async fn start_rejects_a_shard_key_that_the_store_changes() {
    let cluster = Sharded::start().unwrap();
    for (collection, field, starts) in [
        ("outbox", "_id", true),
        ("outbox", "k", true),
        ("outbox", "l", false),
        ("keys", "n", false),
    ] {
        let place = Place::at(&cluster.url());
        let store = place.store().await;
        let shard = doc! { "shardCollection": format!("{}.relaybus_{collection}", place.name), "key": { field: "hashed" } };
        store
            .db()
            .client()
            .database("admin")
            .run_command(shard)
            .await
            .unwrap();
        for checked in [store.setup().await, store.verify().await] {
            let names_a_key =
                checked.map_err(|error| error.to_string().contains(r#"{ _id: "hashed" }"#));
            assert_eq!(
                names_a_key,
                starts.then_some(()).ok_or(true),
                "{collection} by {field}"
            );
        }
    }
}

#[derive(Event, Serialize, Deserialize)]
#[event("step.taken.v1", key = key)]
struct Step {
    key: usize,
    number: u32,
}

/// A key's first event is due while a transaction stores the next four. Two handlers put a delivery and its event on different shards.
#[tokio::test(flavor = "multi_thread")]
async fn a_slow_shard_breaks_no_order_and_hides_no_event() {
    const KEYS: usize = 240;
    let cluster = Sharded::start().unwrap();
    let place = Place::at(&cluster.url());
    let store = MongoStore::clone(&*place.store().await);
    cluster.shard_store(&place.name).unwrap();
    cluster.slow_down(150).unwrap();
    let seen = Arc::new(Mutex::new(vec![Vec::<u32>::new(); 2 * KEYS]));
    let handler = |id: &str, offset: usize| {
        let seen = Arc::clone(&seen);
        Handler::new(id, move |step: Envelope<Step>, _| {
            seen.lock().unwrap()[offset + step.payload.key].push(step.payload.number);
            async {}
        })
    };
    let bus = RelayBus::builder(store)
        .handler(handler("a", 0))
        .handler(handler("b", KEYS));
    let bus = bus
        .dispatcher(DispatcherOptions::default().concurrency(100))
        .build()
        .unwrap();
    bus.start().await.unwrap();
    let publish = async |key: usize| {
        // sleep: spreads the commits over the worker's reads.
        let wait = |millis: usize| tokio::time::sleep(Duration::from_millis(millis as u64));
        wait(key * 50).await;
        bus.publish_detached(Step { key, number: 0 }).await.unwrap();
        wait(key * 37 % 700).await;
        let rest = EventBatch::from_iter((1..5).map(|number| Step { key, number }));
        bus.publish_all_detached(rest).await.unwrap();
    };
    futures_util::future::join_all((0..KEYS).map(publish)).await;
    let finished = async {
        while bus
            .statistics()
            .await
            .map(|all| all.pending + all.processing)
            .unwrap()
            > 0
        {}
    };
    tokio::time::timeout(PATIENCE * 4, finished).await.unwrap();
    bus.stop().await.unwrap();
    for numbers in &*seen.lock().unwrap() {
        assert_eq!(*numbers, [0, 1, 2, 3, 4]);
    }
}
