//! Many ordering keys under load: blocked keys do not starve free ones, and each key keeps its order.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use futures_util::future::join_all;
use relaybus::{DispatcherOptions, Envelope, Event, EventBatch, Handler, RelayBus};
use relaybus_servers::mongodb::Mongodb;
use relaybus_stores::MongoStore;
use serde::{Deserialize, Serialize};

use crate::kit::{Place, unsubscribed, until};

#[derive(Event, Serialize, Deserialize)]
#[event("counted.v1", key = key)]
struct Counted {
    key: String,
    number: usize,
}

type Seen = Arc<Mutex<HashMap<String, Vec<usize>>>>;

fn counted(key: usize, number: usize) -> Counted {
    let key = format!("$k.{key}");
    Counted { key, number }
}

async fn bus(place: &Place, seen: &Seen) -> RelayBus<MongoStore> {
    let seen = Arc::clone(seen);
    let handler = Handler::new("count", move |event: Envelope<Counted>, _| {
        let Counted { key, number } = event.payload;
        seen.lock().unwrap().entry(key).or_default().push(number);
        std::future::ready(())
    });
    let options = DispatcherOptions::default()
        .concurrency(50)
        .poll_interval("50ms");
    unsubscribed(MongoStore::clone(&*place.store().await))
        .handler(handler)
        .dispatcher(options)
        .build()
        .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn unblocked_keys_are_found_among_thousands_of_blocked_keys() {
    let (place, seen) = (Place::new(), Seen::default());
    let bus = bus(&place, &seen).await;
    let (free, blocked): (Vec<_>, Vec<_>) = (0..2_500).partition(|key| key % 50 == 0);
    let publish = |keys: &[usize]| {
        bus.publish_all_detached(
            keys.iter()
                .map(|&key| counted(key, 0))
                .collect::<EventBatch>(),
        )
    };
    publish(&blocked).delay("1h").in_order().await.unwrap();
    // Put blocked deliveries before and after the free keys, so that a scan by due time finds no free key.
    for keys in [&blocked, &free, &blocked] {
        publish(keys).await.unwrap();
    }
    bus.start().await.unwrap();
    until("every free key has run", async || {
        seen.lock().unwrap().len() >= free.len()
    })
    .await;
    bus.stop().await.unwrap();
    let expected = free.iter().map(|&key| (counted(key, 0).key, vec![0]));
    assert_eq!(*seen.lock().unwrap(), expected.collect());
}

/// The server pauses (yields) each read after every document. Outside a transaction, the read then resumes in a newer
/// snapshot.
#[tokio::test(flavor = "multi_thread")]
async fn each_key_stays_ordered_when_the_server_switches_snapshots_during_a_read() {
    const KEYS: usize = 24;
    const EACH: usize = 40;
    let server =
        Mongodb::replica_set_with(1, &["--setParameter=internalQueryExecYieldIterations=1"])
            .unwrap();
    let (place, seen) = (Place::at(&server.url()), Seen::default());
    let buses = [bus(&place, &seen).await, bus(&place, &seen).await];
    for bus in &buses {
        bus.start().await.unwrap();
    }
    join_all((0..KEYS).map(async |key| {
        for pair in 0..EACH / 2 {
            let events: EventBatch = (0..2).map(|place| counted(key, pair * 2 + place)).collect();
            buses[pair % 2].publish_all_detached(events).await.unwrap();
        }
    }))
    .await;
    until("all have run", async || {
        seen.lock().unwrap().values().flatten().count() >= KEYS * EACH
    })
    .await;
    for bus in &buses {
        bus.stop().await.unwrap();
    }
    for (key, numbers) in &*seen.lock().unwrap() {
        assert_eq!(*numbers, (0..EACH).collect::<Vec<_>>(), "{key}");
    }
}
