//! One bus on each of two MongoDB shards, with events crossing through Kafka.
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    reason = "a test of real servers, in real time"
)]

use std::time::Duration;

use mongodb::Client;
use mongodb::bson::doc;
use relaybus::{Envelope, EventBatch, Handler, RelayBus, Route};
use relaybus_servers::mongodb::{SHARDS, Sharded};
use relaybus_tests::database::{StoreOptions, open};
use relaybus_tests::deployment::{KEYS, Opened, number_of, opened, start};
use relaybus_tests::exchange::{Broker, OnKafka};

/// The topics that the broker starts with.
const LEDGER: &str = "ledger";
const PAYMENTS: &str = "payments";
const EVENTS: u32 = 200;

#[tokio::test(flavor = "multi_thread")]
async fn each_bus_reads_and_writes_only_its_own_shard() {
    let (mut cluster, kafka) = (Sharded::start().unwrap(), OnKafka::start().await.unwrap());
    let admin = Client::with_uri_str(cluster.url())
        .await
        .unwrap()
        .database("admin");
    let mut services = Vec::new();
    for (shard, (name, other)) in SHARDS
        .into_iter()
        .zip([(LEDGER, PAYMENTS), (PAYMENTS, LEDGER)])
    {
        admin
            .run_command(doc! { "enableSharding": shard, "primaryShard": shard })
            .await
            .unwrap();
        let (handled, received) = tokio::sync::mpsc::unbounded_channel();
        let handler = Handler::raw("inbox", ["account.opened.v1"], move |event: Envelope, _| {
            if *event.source == *other {
                handled.send(number_of(&event)).unwrap();
            }
            async {}
        });
        let store = open(&cluster.url(), shard, StoreOptions::default()).await;
        let bus = RelayBus::builder(store.unwrap())
            .source(name)
            .transport(OnKafka::transport(&kafka.address(), name).unwrap())
            .route(Route::to("kafka", other).event::<Opened>())
            .receive_from("kafka", [name])
            .handler(handler)
            .build()
            .unwrap();
        start(&bus).await.unwrap();
        services.push((bus, received));
    }
    for (bus, _) in &services {
        bus.publish_all_detached(EventBatch::from_iter((0..EVENTS).map(opened)))
            .await
            .unwrap();
    }
    for (_, received) in &mut services {
        let mut next: Vec<u32> = (0..KEYS).collect();
        for _ in 0..EVENTS {
            let number = tokio::time::timeout(Duration::from_secs(300), received.recv());
            let number = number.await.unwrap().unwrap();
            assert_eq!(number, next[(number % KEYS) as usize]);
            next[(number % KEYS) as usize] += KEYS;
        }
    }
    for (index, (bus, _)) in services.iter().enumerate() {
        bus.stop().await.unwrap();
        let port = cluster.shard(index).port(0);
        let url = format!("mongodb://127.0.0.1:{port}/?directConnection=true");
        assert!(operations(&url, SHARDS[index]).await > 0);
        assert_eq!(operations(&url, SHARDS[1 - index]).await, 0);
    }
}

/// The number of queries and writes that the shard at `url` has run in `database`.
async fn operations(url: &str, database: &str) -> i64 {
    let shard = Client::with_uri_str(url).await.unwrap();
    let top = shard
        .database("admin")
        .run_command(doc! { "top": 1 })
        .await
        .unwrap();
    let all = top.get_document("totals").unwrap().iter();
    let own = all.filter(|(namespace, _)| namespace.starts_with(&format!("{database}.")));
    let counts = own.flat_map(|(_, counts)| {
        ["queries", "insert", "update", "remove"].map(|kind| {
            let count = counts
                .as_document()
                .unwrap()
                .get_document(kind)
                .unwrap()
                .get("count")
                .unwrap();
            count.as_i64().or(count.as_i32().map(i64::from)).unwrap()
        })
    });
    counts.sum()
}
