//! Who is taken over and charged, and who is not: outages, and events that end their process.

use std::time::Duration;

use relaybus_stores::mongodb::{MongoOptions, MongoStore};

use crate::crashes;
use crate::kit::*;
use crate::proxy::Fault;

#[tokio::test]
async fn who_is_back_first_after_an_outage_waits_for_the_others() {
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

/// Not a test by itself: what a started process does.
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
