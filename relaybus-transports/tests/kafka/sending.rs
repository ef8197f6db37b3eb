//! Sending, and rejected records: which events are dead-lettered, and the order of the others.

use std::collections::BTreeMap;
use std::io::Write;
use std::process::Stdio;

use rdkafka::Message as _;
use rdkafka::mocking::MockCluster;
use rdkafka::producer::{FutureProducer, FutureRecord};
use rdkafka::types::{RDKafkaApiKey, RDKafkaRespErr};
use relaybus::Envelope;
use relaybus::clock::Timestamp;
use relaybus::codec::{Binding, CloudEvents, Codec, Message, Refusal};
use relaybus::transport::Transport;
use relaybus_transports::kafka::KafkaTransport;

use crate::kit::*;

const UNENCODABLE: &str = "RELAYBUS_KAFKA_UNENCODABLE_EVENT";

fn with_three_large() -> Vec<Vec<Envelope>> {
    let mut runs = runs(40, 1..51);
    for (key, place) in [(3, 0), (7, 20), (9, 49)] {
        runs[key][place].payload = payload_of(30_000);
    }
    runs
}

#[tokio::test]
async fn only_oversized_events_are_dead_lettered_and_nothing_is_duplicated() {
    let cluster = Cluster::shared();
    let topic = cluster.topic(2, &[("max.message.bytes", "20000")]).await;
    let sender = connected(cluster.options()).await;
    let runs = with_three_large();
    assert_eq!(route(&sender, &topic, &runs).await, ["3-1", "7-21", "9-50"]);
    let ids = cluster.ids(&topic).await;
    assert_in_order(&ids, 1997);
    assert_eq!(ids.len(), 1997);

    assert_error(
        &refusal(&sender, &topic, &runs[3][0]).await,
        UNENCODABLE,
        "`max.message.bytes`",
    );
    cluster.set_limit(&topic, "40000").await;
    let requeued = async || send(&sender, &topic, &[&runs[3][0]]).await.1.is_ok();
    eventually("it passes without a restart", requeued).await;
    sender.close().await.unwrap();
}

#[tokio::test]
async fn small_events_are_still_sent_after_the_size_limit_is_lowered() {
    let cluster = Cluster::shared();
    let topic = cluster.topic(2, &[]).await;
    let sender = connected(cluster.options()).await;
    route(&sender, &topic, &runs(40, 0..1)).await;
    cluster.set_limit(&topic, "20000").await;
    assert_eq!(
        route(&sender, &topic, &with_three_large()).await,
        ["3-1", "7-21", "9-50"]
    );
    assert_in_order(&cluster.ids(&topic).await, 2037);
    sender.close().await.unwrap();
}

#[tokio::test]
async fn the_error_for_an_oversized_record_states_the_required_max_message_bytes() {
    let cluster = Cluster::shared();
    let sender = connected(cluster.options()).await;
    let mut large = event("large", Some("k"));
    large.payload = payload_of(2_000_000);
    let error = refusal(&sender, &cluster.topic(1, &[]).await, &large)
        .await
        .to_string();
    let bytes: usize = error.split(' ').find_map(|word| word.parse().ok()).unwrap();
    for (limit, passes) in [(bytes - 1, false), (bytes, true)] {
        let topic = cluster
            .topic(1, &[("max.message.bytes", &limit.to_string())])
            .await;
        assert_eq!(send(&sender, &topic, &[&large]).await.1.is_ok(), passes);
    }
    sender.close().await.unwrap();
}

#[tokio::test]
async fn an_oversized_event_is_sent_if_compression_makes_it_fit() {
    let cluster = Cluster::shared();
    let topic = cluster.topic(1, &[("max.message.bytes", "5000")]).await;
    let (both, heard) = listening(
        cluster
            .member(&topic)
            .producer_set("compression.type", "lz4"),
        &topic,
    )
    .await;
    let mut large = event("large", None);
    large.payload = payload_of(100_000);
    send_all(&both, &topic, &[large.clone()]).await;
    heard.until(1).await;
    assert_eq!(heard.stored()[0].event, large);
    both.close().await.unwrap();
}

/// Uses the event's time as the record's timestamp, which only the broker validates.
struct Timed;

impl Codec for Timed {
    fn encode<'e>(&'e self, event: &'e Envelope, binding: Binding) -> Result<Message<'e>, Refusal> {
        Ok(CloudEvents::Binary
            .encode(event, binding)?
            .with_timestamp(event.occurred_at))
    }

    fn decode(&self, message: &Message<'_>) -> Result<Envelope, Refusal> {
        CloudEvents::Binary.decode(message)
    }
}

const YEAR_2200: Timestamp = Timestamp::from_micros(7_258_118_400_000_000);
const NO_FUTURE: (&str, &str) = ("message.timestamp.after.max.ms", "3600000");

/// With one record per request, the later records are already in flight when the rejection arrives.
#[tokio::test]
async fn a_rejected_record_is_not_overtaken_by_later_records_with_the_same_key() {
    let cluster = Cluster::shared();
    let topic = cluster.topic(1, &[NO_FUTURE]).await;
    let mut runs = runs(3, 0..10);
    for (run, refused) in runs.iter_mut().zip([2, 0, 1]) {
        let options = cluster
            .options()
            .codec(Timed)
            .producer_set("batch.num.messages", "1");
        let sender = connected(options).await;
        run[refused].occurred_at = YEAR_2200;
        let (confirmed, answer) = send(&sender, &topic, &run.iter().collect::<Vec<_>>()).await;
        assert_error(&answer.unwrap_err(), UNENCODABLE, "InvalidTimestamp");
        assert_eq!(confirmed, refused);
        sender.close().await.unwrap();
    }
    assert_eq!(cluster.ids(&topic).await, ["0-0", "0-1", "2-0"]);
}

/// Uses a mock cluster, because a real broker rejects one request and accepts the next only if the partition gets its
/// leader in between.
#[tokio::test]
async fn a_temporarily_rejected_record_is_resent_even_if_the_next_record_succeeds() {
    let broker = MockCluster::new(1).unwrap();
    broker.create_topic("orders", 1, 1).unwrap();
    broker.broker_round_trip_time(1, MOMENT * 5).unwrap();
    let not_yet = RDKafkaRespErr::RD_KAFKA_RESP_ERR_NOT_LEADER_FOR_PARTITION;
    broker.request_errors(RDKafkaApiKey::Produce, &[not_yet]);
    let cluster = Cluster(broker.bootstrap_servers());
    let sender = connected(cluster.options().producer_set("batch.num.messages", "1")).await;
    assert!(route(&sender, "orders", &runs(3, 0..3)).await.is_empty());
    assert_in_order(&cluster.ids("orders").await, 9);
    sender.close().await.unwrap();
}

#[tokio::test]
async fn the_valid_records_of_a_rejected_batch_are_sent_in_order() {
    let cluster = Cluster::shared();
    let topic = cluster.topic(3, &[NO_FUTURE]).await;
    let sender = connected(cluster.options().codec(Timed)).await;
    let mut runs = runs(20, 0..90);
    runs[4][80].occurred_at = YEAR_2200;
    runs[11][0].occurred_at = YEAR_2200;
    runs[12][5].occurred_at = Timestamp::EPOCH;
    assert_eq!(
        route(&sender, &topic, &runs).await,
        ["4-80", "11-0", "12-5"]
    );
    assert_in_order(&cluster.ids(&topic).await, 1797);
    sender.close().await.unwrap();
}

#[tokio::test]
async fn sends_report_a_missing_topic_and_succeed_once_it_is_created() {
    let (cluster, topic) = (Cluster::shared(), unique("late"));
    let sender = connected(
        cluster
            .options()
            .set("topic.metadata.refresh.interval.ms", "300"),
    )
    .await;
    for _ in 0..2 {
        eventually("a send fails", async || {
            let (_, answer) = send(&sender, &topic, &[&event("probe", None)]).await;
            answer.is_err_and(|error| {
                error.is_retryable() && error.to_string().contains("create the topic")
            })
        })
        .await;
        let (runs, topics) = (runs(5, 0..20), [new_topic(&topic, 2)]);
        let (dead_lettered, ()) =
            tokio::join!(route(&sender, &topic, &runs), cluster.create(&topics));
        assert!(dead_lettered.is_empty() && sender.is_ready());
        assert_in_order(&cluster.ids(&topic).await, 100);
        cluster.delete(&topic).await;
    }
    sender.close().await.unwrap();
}

#[tokio::test]
async fn a_key_maps_to_the_same_partition_as_in_the_java_producer() {
    let cluster = Cluster::shared();
    let topic = cluster.topic(15, &[]).await;
    let mut keys: Vec<String> = (0..40).map(|number| format!("order-{number}")).collect();
    keys.extend(["TT0124".to_owned(), "k".to_owned(), "long".repeat(50)]);
    let mut java = relaybus_servers::kafka::java("org.apache.kafka.tools.ConsoleProducer").unwrap();
    java.args([
        "--bootstrap-server",
        &cluster.0,
        "--topic",
        &topic,
        "--reader-property",
        "parse.key=true",
    ]);
    let mut java = java.stdin(Stdio::piped()).spawn().unwrap();
    let sender = connected(cluster.options()).await;
    for key in &keys {
        writeln!(java.stdin.as_ref().unwrap(), "{key}\tjava").unwrap();
        send_all(&sender, &topic, &[event("ours", Some(key))]).await;
    }
    assert!(java.wait().unwrap().success());
    let mut counts = BTreeMap::new();
    for record in cluster.records(&topic).await {
        *counts
            .entry((record.key().unwrap().to_vec(), record.partition()))
            .or_insert(0) += 1;
    }
    assert_eq!(
        counts.into_values().collect::<Vec<_>>(),
        vec![2; keys.len()]
    );
    sender.close().await.unwrap();
}

#[tokio::test]
async fn the_transport_uses_a_supplied_producer_without_closing_it() {
    let cluster = Cluster::shared();
    let topic = cluster.topic(1, &[("max.message.bytes", "5000")]).await;
    let producer: FutureProducer = cluster
        .client()
        .set("enable.idempotence", "true")
        .create()
        .unwrap();
    let sender = KafkaTransport::with_producer(producer.clone())
        .max_record_bytes(8000)
        .build()
        .unwrap();
    assert!(!sender.takes_runs());
    send_all(&sender, &topic, &runs(1, 0..3)[0]).await;
    until("it is ready", || sender.is_ready()).await;
    for (bytes, is_retryable) in [(6000, true), (9000, false)] {
        let mut large = event("large", None);
        large.payload = payload_of(bytes);
        assert_eq!(
            refusal(&sender, &topic, &large).await.is_retryable(),
            is_retryable
        );
    }
    sender.close().await.unwrap();
    drop(sender);
    producer
        .send(
            FutureRecord::to(&topic).key("k").payload("own"),
            WAIT_TIMEOUT,
        )
        .await
        .unwrap();
    assert_eq!(cluster.records(&topic).await.len(), 4);
}

#[tokio::test]
async fn closing_waits_for_a_send_that_has_begun() {
    let cluster = Cluster::shared();
    let topic = cluster.topic(1, &[]).await;
    let (sender, runs) = (connected(cluster.options()).await, runs(1, 0..50));
    let ((), closed) = tokio::join!(send_all(&sender, &topic, &runs[0]), sender.close());
    closed.unwrap();
    assert_error(
        &refusal(&sender, &topic, &runs[0][0]).await,
        "RELAYBUS_KAFKA_TRANSPORT_CLOSED",
        "closed",
    );
}

#[tokio::test]
async fn a_rejected_send_is_reported_until_one_succeeds() {
    let (cluster, topic) = (Cluster::shared(), unique("late"));
    let sender = connected(cluster.options()).await;
    let error = refusal(&sender, &topic, &event("e1", None)).await;
    assert_eq!(sender.problem(), Some(error.to_string()));
    cluster.create(&[new_topic(&topic, 1)]).await;
    route(&sender, &topic, &runs(1, 0..1)).await;
    assert_eq!(sender.problem(), None);
    sender.close().await.unwrap();
}
