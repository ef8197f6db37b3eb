//! Takeovers and attempt counts after database outages and poison messages.

use std::time::Duration;

use relaybus_stores::mongodb::{MongoOptions, MongoStore};

use crate::crashes;
use crate::kit::*;
use crate::proxy::Fault;

#[tokio::test]
async fn the_first_worker_to_reconnect_after_an_outage_delays_its_takeovers() {
    let place = Place::new();
    let (store, proxy) = place.proxied().await;
    let _silent = Worker::open(&store, &["h"], at(0)).await;
    let mut first = Worker::open(&store, &["h"], at(0)).await;
    proxy.harm_next("aggregate", Fault::Held(50));
    first.turn(&[], 1, 1, at(5)).await.unwrap_err();
    for (second, taken_over) in [(100, 0), (110, 0), (120, 1)] {
        assert_eq!(
            first.turn(&[], 1, 1, at(second)).await.unwrap().taken_over,
            taken_over
        );
    }
}

#[tokio::test]
async fn a_worker_whose_reads_fail_keeps_its_lease() {
    let place = Place::new();
    let (store, proxy) = place.proxied().await;
    let mut worker = Worker::open(&store, &["h"], at(0)).await;
    proxy.harm(|name, _| (name == "aggregate").then_some(Fault::Held(50)));
    for second in [10, 20, 40] {
        worker.turn(&[], 1, 1, at(second)).await.unwrap_err();
    }
    let mut rival = Worker::open(&place.store().await, &["h"], at(50)).await;
    assert_eq!(rival.turn(&[], 1, 1, at(50)).await.unwrap().taken_over, 0);
}

async fn open(place: &str) -> MongoStore {
    let (database, url) = place.split_once(' ').unwrap();
    MongoOptions::new()
        .database(database)
        .takeover_margin(Duration::from_millis(200))
        .connect(url)
        .await
        .unwrap()
}

/// Not a test: the entry point of the worker process that the poison message tests start.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker() {
    if let Some(place) = crashes::place() {
        crashes::work(open(&place).await).await;
    }
}

async fn opened() -> (Place, String, MongoStore) {
    let place = Place::new();
    let told = format!("{} {}", place.name, place.url);
    let store = open(&told).await;
    (place, told, store)
}

crashes::only_culprits_die!("takeover::a_worker", opened());
