//! The size of a fetch follows the round trip to the broker.

use std::time::Duration;

use futures_util::future::join_all;
use rdkafka::producer::{FutureProducer, FutureRecord};
use relaybus::transport::Transport;
use relaybus_servers::Kafka;
use relaybus_transports::kafka::{KafkaOptions, OnInvalid};

use crate::bounds::Counter;
use crate::kit::*;

const RECORDS: usize = 800;
const RECORD_BYTES: usize = 15_000;

#[tokio::test(flavor = "multi_thread")]
async fn a_distant_broker_takes_few_fetches_and_a_nearby_one_gets_small_ones() {
    let kafka = Kafka::start().unwrap();
    let (direct, proxied) = (Cluster(kafka.brokers()), Cluster(kafka.proxied_brokers()));
    let (topic, body) = (direct.topic(1, &[]).await, vec![b'x'; RECORD_BYTES]);
    let producer: FutureProducer = direct.client().set("batch.size", "16384").create().unwrap();
    let put = |_| {
        producer.send(
            FutureRecord::<[u8], _>::to(&topic).payload(&body),
            WAIT_TIMEOUT,
        )
    };
    assert!(
        join_all((0..RECORDS).map(put))
            .await
            .iter()
            .all(Result::is_ok)
    );
    kafka.proxy().record();
    let member = || proxied.member(&unique("group"));

    let nearby: usize = fetches_for(&kafka, member(), &topic).await;
    assert!(nearby >= RECORDS * RECORD_BYTES / (128 << 10), "{nearby}");
    let _delaying = kafka.add_latency(Duration::from_millis(70)).unwrap();
    let distant: usize = fetches_for(&kafka, member(), &topic).await;
    assert!(
        distant * 6 <= RECORDS * RECORD_BYTES / (64 << 10),
        "{distant}"
    );
    let fixed = member().consumer_set("fetch.max.bytes", "262144");
    let fixed: usize = fetches_for(&kafka, fixed, &topic).await;
    assert!(fixed >= RECORDS * RECORD_BYTES / (256 << 10), "{fixed}");
    println!("{nearby}, {distant} and {fixed} fetches");
}

/// The number of fetches with which a new group reads the topic.
async fn fetches_for(kafka: &Kafka, options: KafkaOptions, topic: &str) -> usize {
    let (before, counter) = (fetches(kafka), Counter::default());
    // An idle consumer then sends few fetches.
    let options = options.consumer_set("fetch.wait.max.ms", "2000");
    let transport = connected(options.on_invalid(OnInvalid::skip())).await;
    subscribe(&transport, &[topic], counter.clone())
        .await
        .unwrap();
    until("all records", || counter.count() == RECORDS).await;
    transport.close().await.unwrap();
    fetches(kafka) - before
}

/// Counts the recorded requests whose size is followed by the API key of `Fetch`.
fn fetches(kafka: &Kafka) -> usize {
    let mut count: usize = 0;
    for sent in kafka.proxy().recorded() {
        let mut rest: &[u8] = &sent;
        while let Some((size, tail)) = rest.split_first_chunk()
            && let Some((request, next)) = tail.split_at_checked(u32::from_be_bytes(*size) as usize)
        {
            count += usize::from(request.starts_with(&[0, 1]));
            rest = next;
        }
    }
    count
}
