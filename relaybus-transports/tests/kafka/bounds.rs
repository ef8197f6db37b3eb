//! Compressed records take no more memory than their share, and an oversized one blocks nothing.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use futures_util::future::BoxFuture;
use rdkafka::Message as _;
use rdkafka::producer::{FutureProducer, FutureRecord};
use relaybus::Result;
use relaybus::transport::{Receive, ReceiveOutcome, Received, Transport};
use relaybus_servers::memory::{capped_argument, peak_of, run_capped};

use crate::kit::*;

/// Counts the messages, and keeps none.
#[derive(Clone, Debug, Default)]
pub(crate) struct Counter(Arc<AtomicUsize>);

impl Counter {
    pub(crate) fn count(&self) -> usize {
        self.0.load(SeqCst)
    }
}

impl Receive for Counter {
    fn receive_all<'a>(
        &'a self,
        _: &'a str,
        _: Vec<Received>,
    ) -> BoxFuture<'a, Result<Vec<Result<ReceiveOutcome>>>> {
        unreachable!("the records are no events")
    }

    fn invalid(&self, _: &str, _: &str, _: &str) {
        self.0.fetch_add(1, SeqCst);
    }
}

async fn put_compressed(cluster: &Cluster, topic: &str, count: usize, bytes: usize) {
    let mut config = cluster.client();
    config
        .set("compression.type", "zstd")
        .set("message.max.bytes", "100000000")
        .set("linger.ms", "0");
    let (producer, body): (FutureProducer, String) =
        (config.create().unwrap(), "pixel ".repeat(bytes / 6));
    for _ in 0..count {
        let record = FutureRecord::<[u8], str>::to(topic).payload(&body);
        producer.send(record, WAIT_TIMEOUT).await.unwrap();
    }
}

#[tokio::test]
async fn memory_does_not_grow_with_a_compressed_backlog() {
    let Some(argument) = capped_argument() else {
        let cluster = Cluster::shared();
        // With one partition, an unlimited fetch returns the whole backlog.
        for (count, partitions) in [(150, 3), (1_500, 1)] {
            let topic = cluster.topic(partitions, &[]).await;
            put_compressed(&cluster, &topic, count, 900_000).await;
            run_capped(1_024, &format!("{} {topic} {count}", cluster.0)).unwrap();
        }
        return;
    };
    let [address, topic, count] = Vec::from_iter(argument.split(' '))[..] else {
        panic!("{argument}")
    };
    let options = Cluster(address.to_owned()).member(topic);
    let transport =
        connected(options.on_invalid(relaybus_transports::kafka::OnInvalid::skip())).await;
    let (counter, count): (Counter, usize) = (Counter::default(), count.parse().unwrap());
    let peak = peak_of(async {
        subscribe(&transport, &[topic], counter.clone())
            .await
            .unwrap();
        until("all records", || counter.count() == count).await;
    });
    let peak: u64 = peak.await.unwrap();
    println!("{count} records: {peak} MiB");
    assert!(peak < 500);
    transport.close().await.unwrap();
}

#[tokio::test]
async fn a_record_above_the_limit_is_dead_lettered_without_its_value() {
    let cluster = Cluster::shared();
    let topic = cluster.topic(1, &[]).await;
    put_compressed(&cluster, &topic, 1, 65 << 20).await;
    let (both, heard) = listening(cluster.member(&topic), &topic).await;
    route(&both, &topic, &runs(1, 0..1)).await;
    heard.until(1).await;
    both.close().await.unwrap();
    let dead = cluster.records(&format!("{topic}.dead")).await;
    assert_eq!((dead.len(), dead[0].payload()), (1, None));
    assert!(header(&dead[0], "relaybus-invalid-reason").contains("the maximum is 67108864"));
    assert_eq!(header(&dead[0], "relaybus-source-offset"), "0");
}
