//! A consumer group's starting and committed offsets, and cases in which records could be skipped or lost.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use rdkafka::admin::{AdminClient, AdminOptions, NewPartitions};
use rdkafka::client::DefaultClientContext;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::mocking::MockCluster;
use rdkafka::producer::{FutureProducer, FutureRecord, Producer};
use rdkafka::{Message as _, Offset, TopicPartitionList};
use relaybus::clock::{Clock, SystemClock, Timestamp};
use relaybus::codec::{JsonEnvelope, body};
use relaybus::transport::Transport;
use relaybus::{Envelope, Event, Handler, MemoryStore, RelayBus};
use serde::{Deserialize, Serialize};

use crate::kit::*;

/// A CloudEvent of another producer.
pub(crate) fn record<'r>(
    topic: &'r str,
    partition: i32,
    id: &str,
    event_type: &str,
    body: &'r [u8],
) -> FutureRecord<'r, [u8], [u8]> {
    let attributes = [
        ("ce_specversion", "1.0"),
        ("ce_id", id),
        ("ce_type", event_type),
        ("ce_source", "/other"),
    ];
    let headers = attributes
        .into_iter()
        .fold(OwnedHeaders::new(), |headers, (key, value)| {
            headers.insert(Header {
                key,
                value: Some(value),
            })
        });
    FutureRecord::to(topic)
        .partition(partition)
        .headers(headers)
        .payload(body)
}

#[tokio::test]
async fn a_group_that_starts_at_the_end_skips_records_only_on_its_first_start() {
    let cluster = Cluster::shared();
    let topic: String = cluster.topic(1, &[]).await;
    let put = async |partition: i32, id: &str| {
        cluster
            .put(record(&topic, partition, id, "note.v1", b"1"))
            .await
    };
    let member = || {
        cluster
            .member(&topic)
            .from_beginning(false)
            .set("topic.metadata.refresh.interval.ms", "300")
    };
    put(0, "history").await;
    listening(member(), &topic).await.0.close().await.unwrap();
    put(0, "while stopped").await;
    let (transport, heard) = listening(member(), &topic).await;
    heard.until(1).await;

    let admin: AdminClient<DefaultClientContext> = cluster.client().create().unwrap();
    let added = admin
        .create_partitions(&[NewPartitions::new(&topic, 2)], &AdminOptions::new())
        .await;
    added.unwrap().remove(0).unwrap();
    until("the partition has a leader", || {
        // A new client each time, because a client keeps the number of partitions that it saw first.
        let client: AdminClient<DefaultClientContext> = cluster.client().create().unwrap();
        client
            .inner()
            .fetch_watermarks(&topic, 1, MOMENT * 25)
            .is_ok()
    })
    .await;
    put(1, "in the new partition").await;
    heard.until(2).await;
    assert_eq!(heard.ids(), ["while stopped", "in the new partition"]);
    transport.close().await.unwrap();
}

/// At some of these round-trip times, the seek to the end would coincide with the client's own lookup of the beginning,
/// which it sends 100 ms after it has found no offset. A mock cluster provides them.
#[tokio::test]
async fn a_group_that_starts_at_the_end_skips_the_history_of_a_distant_broker() {
    let start = async |round_trip: Duration, fetch_wait: &str| {
        let broker = MockCluster::new(1).unwrap();
        broker.create_topic("orders", 1, 1).unwrap();
        broker.broker_round_trip_time(1, round_trip).unwrap();
        let cluster = Cluster(broker.bootstrap_servers());
        let note = |id| record("orders", 0, id, "note.v1", b"1");
        cluster.put(note("history")).await;
        let options = cluster.member("g").from_beginning(false);
        let options = options.consumer_set("fetch.wait.max.ms", fetch_wait);
        let (transport, heard) = listening(options, "orders").await;
        // A fetch that was sent before the client goes back can still bring the first of these records.
        for id in ["later", "last"] {
            cluster.put(note(id)).await;
            until(id, || heard.ids().iter().any(|one| one == id)).await;
        }
        transport.close().await.unwrap();
        assert_eq!(heard.ids(), ["later", "last"]);
    };
    let round_trips = [24, 28, 32, 36, 40].map(Duration::from_millis);
    let starts = round_trips.map(|time| ["50", "500"].map(|fetch_wait| start(time, fetch_wait)));
    join_all(starts.into_iter().flatten()).await;
}

/// The client retries a commit that was rejected because its topic is gone, and the retry can reach the new topic.
#[tokio::test]
async fn a_stale_offset_does_not_make_the_consumer_skip_records_of_a_recreated_topic() {
    let cluster = Cluster::shared();
    let topic: String = cluster.topic(1, &[]).await;
    let put = async |ids: &[&str]| {
        for id in ids {
            cluster.put(record(&topic, 0, id, "note.v1", b"1")).await;
        }
    };
    put(&["a", "b", "c"]).await;
    let (transport, heard) = listening(cluster.member(&topic), &topic).await;
    heard.until(3).await;
    transport.close().await.unwrap();
    let late: BaseConsumer = cluster.client().set("group.id", &topic).create().unwrap();
    let mut partition = TopicPartitionList::new();
    partition.add_partition(&topic, 0);
    let old: TopicPartitionList = late.committed_offsets(partition, WAIT_TIMEOUT).unwrap();

    cluster.delete(&topic).await;
    until("the broker forgets the offset", || {
        cluster.committed(&topic, &topic) == Offset::Invalid
    })
    .await;
    cluster.create(&[new_topic(&topic, 1)]).await;
    let new: [&str; 5] = ["v", "w", "x", "y", "z"];
    put(&new[..2]).await;
    // relaybus 0.3.0 commits offsets without a topic id in their metadata.
    let without_id: TopicPartitionList = old.clone();
    without_id.elements()[0].set_metadata("none");
    // Repeat the case, because librdkafka's first fetch races with the seek, and would hide a bug when it wins.
    for (old, length) in [(&without_id, 2); 5].into_iter().chain([(&old, 5)]) {
        put(&new[2..length]).await;
        late.commit(old, CommitMode::Sync).unwrap();
        assert_eq!(cluster.committed(&topic, &topic), Offset::Offset(3));
        let (transport, heard) = listening(cluster.member(&topic), &topic).await;
        until("the last arrives", || {
            heard.ids().last().is_some_and(|id| id == new[length - 1])
        })
        .await;
        assert_eq!(heard.ids(), new[..length]);
        // The stale offset must be replaced while the consumer runs. Otherwise, a crash would make the next consumer
        // skip records.
        until("the old offset is replaced", || {
            cluster.committed(&topic, &topic) == Offset::Offset(length.try_into().unwrap())
        })
        .await;
        transport.close().await.unwrap();
    }
}

/// MirrorMaker copies an offset with its metadata to a topic that has another id.
#[tokio::test]
async fn a_consumer_resumes_at_an_offset_mirrored_from_another_cluster() {
    let cluster = Cluster::shared();
    let (source, mirror) = (cluster.topic(1, &[]).await, cluster.topic(1, &[]).await);
    for (topic, id) in [(&source, "old"), (&mirror, "old"), (&mirror, "new")] {
        cluster.put(record(topic, 0, id, "note.v1", b"1")).await;
    }
    let (transport, heard) = listening(cluster.member(&source), &source).await;
    heard.until(1).await;
    transport.close().await.unwrap();
    let copier: BaseConsumer = cluster.client().set("group.id", &source).create().unwrap();
    let mut partition = TopicPartitionList::new();
    partition.add_partition(&source, 0);
    let committed = copier.committed_offsets(partition, WAIT_TIMEOUT).unwrap();
    let label = committed.elements()[0].metadata().to_owned();
    let cluster_id = copier.client().fetch_cluster_id(WAIT_TIMEOUT).unwrap();

    let prefix_of_0_4_0 = "relaybus-topic-id=";
    for (metadata, expected) in [
        (label.replace(&cluster_id, "another"), &["new"][..]),
        (format!("{prefix_of_0_4_0}b3JkZXJzLW9mLWEtY29weQ"), &["new"]),
        (label.clone(), &["old", "new"]),
    ] {
        let mut copy = TopicPartitionList::new();
        copy.add_partition(&mirror, 0).set_metadata(&metadata);
        copy.set_all_offsets(Offset::Offset(1)).unwrap();
        copier.commit(&copy, CommitMode::Sync).unwrap();
        let (transport, heard) = listening(cluster.member(&source), &mirror).await;
        heard.until(expected.len()).await;
        assert_eq!(heard.ids(), expected, "{metadata}");
        transport.close().await.unwrap();
    }
    assert!(
        !label.starts_with(prefix_of_0_4_0),
        "0.4.0 would misread it"
    );
}

/// An operator who resets a group to the end of a topic can put its offset past an open Kafka transaction.
#[tokio::test]
async fn a_committed_offset_beyond_an_open_kafka_transaction_is_not_reset() {
    let cluster = Cluster::shared();
    let topic: String = cluster.topic(1, &[]).await;
    cluster.put(record(&topic, 0, "old", "note.v1", b"1")).await;
    let producer: FutureProducer = cluster
        .client()
        .set("transactional.id", &topic)
        .create()
        .unwrap();
    producer.init_transactions(WAIT_TIMEOUT).unwrap();
    producer.begin_transaction().unwrap();
    let open = record(&topic, 0, "open", "note.v1", b"1");
    producer.send(open, WAIT_TIMEOUT).await.unwrap();
    let operator: BaseConsumer = cluster.client().set("group.id", &topic).create().unwrap();
    let mut end = TopicPartitionList::new();
    end.add_partition_offset(&topic, 0, Offset::Offset(2))
        .unwrap();
    operator.commit(&end, CommitMode::Sync).unwrap();

    // With this option, subscribing waits for the seek.
    let options = cluster.member(&topic).from_beginning(false);
    let (transport, heard) = listening(options, &topic).await;
    producer.commit_transaction(WAIT_TIMEOUT).unwrap();
    cluster.put(record(&topic, 0, "new", "note.v1", b"1")).await;
    heard.until(1).await;
    assert_eq!(heard.ids(), ["new"]);
    transport.close().await.unwrap();
}

#[tokio::test]
async fn consumer_lag_reaches_zero_on_a_topic_with_a_transactional_producer() {
    let cluster = Cluster::shared();
    let topic: String = cluster.topic(1, &[]).await;
    let (transport, heard) = listening(cluster.member(&topic), &topic).await;
    let producer: FutureProducer = cluster
        .client()
        .set("transactional.id", &topic)
        .create()
        .unwrap();
    producer.init_transactions(WAIT_TIMEOUT).unwrap();
    for (id, commits) in [("committed", true), ("aborted", false)] {
        producer.begin_transaction().unwrap();
        producer
            .send(record(&topic, 0, id, "note.v1", b"1"), WAIT_TIMEOUT)
            .await
            .unwrap();
        let ended = if commits {
            producer.commit_transaction(WAIT_TIMEOUT)
        } else {
            producer.abort_transaction(WAIT_TIMEOUT)
        };
        ended.unwrap();
    }
    until("both markers are committed", || {
        cluster.committed(&topic, &topic) == Offset::Offset(4)
    })
    .await;
    assert_eq!(heard.ids(), ["committed"]);
    transport.close().await.unwrap();
}

#[tokio::test]
async fn the_error_for_mismatched_partition_assignors_names_the_setting_to_fix() {
    let cluster = Cluster::shared();
    let topic: String = cluster.topic(1, &[]).await;
    let (other, _) = listening(
        cluster
            .member(&topic)
            .consumer_set("partition.assignment.strategy", "range"),
        &topic,
    )
    .await;
    let ours = connected(
        cluster
            .member(&topic)
            .startup_timeout(Duration::from_secs(2)),
    )
    .await;
    eventually("the error names the setting", async || {
        let error = subscribe(&ours, &[&topic], Listener::new(WAIT_TIMEOUT))
            .await
            .unwrap_err();
        error
            .to_string()
            .contains("`partition.assignment.strategy`")
    })
    .await;
    tokio::try_join!(other.close(), ours.close()).unwrap();
}

#[derive(Event, Serialize, Deserialize)]
#[event("gate.opened.v1")]
struct Opened;

#[tokio::test]
async fn an_undecodable_record_is_dead_lettered_only_if_its_event_type_has_a_handler() {
    let cluster = Cluster::shared();
    let topic: String = cluster.topic(1, &[]).await;
    cluster
        .put(record(&topic, 0, "unhandled", "scan.v1", b"\0\xFF"))
        .await;
    cluster
        .put(record(
            &topic,
            0,
            "foreign",
            "com.example.Parcel#Lost",
            b"1",
        ))
        .await;
    cluster
        .put(record(&topic, 0, "handled", "gate.opened.v1", b"\0\xFF"))
        .await;
    cluster
        .put(record(&topic, 0, "without data", "gate.opened.v1", b""))
        .await;
    let (handled, mut ids) = tokio::sync::mpsc::unbounded_channel();
    let handler = Handler::new("gates", move |event: Envelope<Opened>, _| {
        handled.send(event.id.to_string()).unwrap();
        std::future::ready(())
    });
    let bus = RelayBus::builder(MemoryStore::new())
        .transport(Arc::new(cluster.member(&topic).build().unwrap()));
    let bus = bus
        .receive_from("kafka", [&topic])
        .handler(handler)
        .build()
        .unwrap();
    bus.start().await.unwrap();
    assert_eq!(ids.recv().await.unwrap(), "without data");
    until("all are committed", || {
        cluster.committed(&topic, &topic) == Offset::Offset(4)
    })
    .await;
    bus.stop().await.unwrap();
    assert_eq!(cluster.ids(&format!("{topic}.dead")).await, ["handled"]);
}

/// If the consumer delayed this commit, a crash could lose the end offsets, or a recreated topic could receive them.
#[tokio::test]
async fn a_consumer_that_starts_at_the_end_commits_offsets_even_with_no_assigned_partition() {
    let cluster = Cluster::shared();
    for protocol in ["classic", "consumer"] {
        let topic = cluster.topic(1, &[]).await;
        let member = || match protocol {
            "classic" => cluster.member(&topic),
            _ => cluster
                .options()
                .group(&topic)
                .consumer_set("group.protocol", protocol),
        };
        // The owner keeps the only partition, and commits nothing while the partition is empty.
        let (owner, _) = listening(member(), &topic).await;
        assert_eq!(cluster.committed(&topic, &topic), Offset::Invalid);
        let (standby, _) = listening(member().from_beginning(false), &topic).await;
        let committed = cluster.committed(&topic, &topic);
        assert_eq!(committed, Offset::Offset(0), "{protocol}");
        tokio::try_join!(owner.close(), standby.close()).unwrap();
    }
}

#[derive(Clone, Default)]
pub(crate) struct Log(pub(crate) Arc<Mutex<Vec<u8>>>);

impl std::io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// Kafka deletes records by their timestamps.
#[tokio::test]
async fn an_old_event_keeps_its_time_in_a_record_that_is_not_due_for_deletion() {
    let cluster = Cluster::shared();
    let codec = JsonEnvelope::typed_by(body("type"))
        .id(body("id"))
        .payload("data")
        .build()
        .unwrap();
    let topic: String = cluster.topic(1, &[("retention.ms", "86400000")]).await;
    let (transport, heard) = listening(cluster.member(&topic).codec(codec), &topic).await;
    let mut old = event("e1", None);
    old.occurred_at = Timestamp::from_micros(1_000_000);
    let yesterday = SystemClock::default().now().as_millis() - 86_400_000;
    send_all(&transport, &topic, std::slice::from_ref(&old)).await;
    let stamped = cluster.records(&topic).await[0].timestamp().to_millis();
    assert!(stamped > Some(yesterday), "{stamped:?}");
    heard.until(1).await;
    let received = heard.stored().remove(0).event;
    assert_eq!(
        (received.occurred_at, received.headers),
        (old.occurred_at, old.headers)
    );
    transport.close().await.unwrap();
}

#[tokio::test]
async fn sending_to_a_compacted_topic_logs_one_warning() {
    let (cluster, log) = (Cluster::shared(), Log::default());
    let writer: Log = log.clone();
    let _guard = tracing::subscriber::set_default(
        tracing_subscriber::fmt()
            .with_writer(move || writer.clone())
            .finish(),
    );
    let sender = connected(cluster.options()).await;
    for (policy, warnings) in [("compact", 1), ("delete", 0)] {
        let topic: String = cluster.topic(1, &[("cleanup.policy", policy)]).await;
        send_all(&sender, &topic, &runs(1, 0..2)[0]).await;
        let text: String = String::from_utf8_lossy(&log.0.lock().unwrap()).into_owned();
        let is_warning = |line: &&str| line.contains(&topic) && line.contains("compacted");
        assert_eq!(text.lines().filter(is_warning).count(), warnings);
    }
    sender.close().await.unwrap();
}
