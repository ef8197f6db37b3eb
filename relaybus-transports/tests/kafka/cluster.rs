//! Topics of which one partition is unavailable, because one of three brokers is down.

use std::time::Duration;

use rdkafka::admin::{NewTopic, TopicReplication::Variable};
use relaybus::transport::Transport;
use relaybus_servers::Kafka;
use relaybus_transports::kafka::KafkaTransport;

use crate::kit::*;
use crate::offsets::{Log, record};

const BELOW_MINIMUM: &str = "`strict` has unavailable partitions (partition 1 has 1 of 2 replicas in sync, but `min.insync.replicas` is 2)";
const NO_LEADER: &str = "`offline` has unavailable partitions (partition 1 has no leader)";

/// Also checks that the transport reports the unavailable partition.
#[tokio::test]
async fn a_consumer_can_restart_while_a_partition_is_unavailable() {
    let (first, log) = (Kafka::start().unwrap(), Log::default());
    let writer: Log = log.clone();
    let subscriber = tracing_subscriber::fmt().with_writer(move || writer.clone());
    let _guard = tracing::subscriber::set_default(subscriber.finish());
    let cluster = Cluster(first.brokers());
    let new: String = cluster.topic(1, &[]).await;
    // Joining a group creates `__consumer_offsets` on the broker that will stay up.
    listening(cluster.member("early"), &new)
        .await
        .0
        .close()
        .await
        .unwrap();
    let mut second = first.second().unwrap();
    let topics = [
        NewTopic::new("offline", 2, Variable(&[&[1], &[2]])),
        NewTopic::new("strict", 2, Variable(&[&[1, 3], &[1, 2]])).set("min.insync.replicas", "2"),
    ];
    let _third = first.join(3).unwrap();
    cluster.create(&topics).await;
    let member = cluster.member("g").from_beginning(false);
    listening(member.clone(), "offline")
        .await
        .0
        .close()
        .await
        .unwrap();
    let sender = connected(cluster.options().publish_timeout(Duration::from_secs(1))).await;
    route(&sender, "strict", &runs(8, 0..1)).await;
    assert_eq!(sender.problem(), None);
    second.process().stop().unwrap();

    cluster
        .put(record(&new, 0, "history", "note.v1", b"1"))
        .await;
    cluster
        .put(record("offline", 0, "while stopped", "note.v1", b"1"))
        .await;
    let (receiver, heard) = (connected(member).await, Listener::new(WAIT_TIMEOUT));
    subscribe(&receiver, &["offline", &new], heard.clone())
        .await
        .unwrap();
    heard.until(1).await;
    cluster.put(record(&new, 0, "later", "note.v1", b"1")).await;
    heard.until(2).await;
    assert_eq!(heard.ids(), ["while stopped", "later"]);

    for (topic, fault) in [("strict", BELOW_MINIMUM), ("offline", NO_LEADER)] {
        is_reported(&sender, topic, fault).await;
        assert!(String::from_utf8_lossy(&log.0.lock().unwrap()).contains(fault));
    }
    second.restart().unwrap();
    until("the problem ends without a send", || {
        sender.problem().is_none()
    })
    .await;
    for (topic, events) in [("strict", 16), ("offline", 9)] {
        assert!(route(&sender, topic, &runs(8, 1..2)).await.is_empty());
        let ids = std::collections::BTreeSet::from_iter(cluster.ids(topic).await);
        assert_eq!(ids.len(), events);
    }
    heard.until(10).await;
    tokio::try_join!(sender.close(), receiver.close()).unwrap();
}

/// `relaybus status` shows a transport's `problem`.
async fn is_reported(sender: &KafkaTransport, topic: &str, fault: &str) {
    let runs = runs(8, 1..2);
    eventually(
        "some sends name the fault, and the others succeed",
        async || {
            let sends = runs
                .iter()
                .map(async |run| send(sender, topic, &[&run[0]]).await.1.err());
            let errors = futures_util::future::join_all(sends).await;
            errors.iter().any(Option::is_none)
                && errors
                    .iter()
                    .flatten()
                    .any(|error| error.to_string().contains(fault))
        },
    )
    .await;
    until("the transport is ready and reports the fault", || {
        sender.is_ready() && sender.problem().is_some_and(|text| text.contains(fault))
    })
    .await;
}
