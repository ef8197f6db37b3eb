//! Where a Kafka member starts, for each state of the group's offset and the store's record.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use relaybus::clock::{Clock, SystemClock};
use relaybus::transport::Transport;
use relaybus::{Envelope, Handler, MemoryStore, RelayBus};
use relaybus_transports::kafka::rdkafka::admin::AdminOptions;
use relaybus_transports::kafka::rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use relaybus_transports::kafka::rdkafka::message::{Header, OwnedHeaders};
use relaybus_transports::kafka::rdkafka::mocking::MockCluster;
use relaybus_transports::kafka::rdkafka::producer::{FutureProducer, FutureRecord};
use relaybus_transports::kafka::rdkafka::types::{RDKafkaApiKey, RDKafkaRespErr};
use relaybus_transports::kafka::rdkafka::{ClientConfig, Offset, TopicPartitionList};

use super::site::{
    Broker, KEYS, Scanned, Site, create_topic, kafka_admin, start, transport, until,
};

/// What retention does, after which the inbox no longer drops a repeated event.
const FORGET: &str = "DELETE FROM relaybus_events";

/// Runs one member while the next `count` events arrive. With at least [`KEYS`] events, it reads every partition to its end.
async fn receive(site: &Site, from_beginning: bool, count: i32) {
    let transport = site.kafka().from_beginning(from_beginning).build().unwrap();
    let member = site.member_with(Arc::new(transport)).await;
    site.deliver(count).await;
    member.stop().await.unwrap();
}

/// Does what the expiry of the offsets does.
async fn delete_group(site: &Site) {
    let (admin, options) = (kafka_admin(&site.address), AdminOptions::new());
    until("the group is deleted", async || {
        let deleted = admin.delete_groups(&[&site.name], &options).await;
        deleted.unwrap()[0].is_ok()
    })
    .await;
}

async fn recreate_topic(site: &Site) {
    let (admin, options) = (kafka_admin(&site.address), AdminOptions::new());
    admin.delete_topics(&[&site.name], &options).await.unwrap();
    create_topic(&site.address, &site.name).await;
}

/// Spreads events over the partitions, with the negated `numbers` and a record time that lies `days` back.
async fn put_directly(address: &str, topic: &str, numbers: RangeInclusive<i32>, days: i64) {
    let mut config = ClientConfig::new();
    let producer: FutureProducer = config.set("bootstrap.servers", address).create().unwrap();
    for number in numbers {
        let (id, body) = (
            format!("direct-{number}"),
            format!(r#"{{"key":-1,"number":-{number}}}"#),
        );
        let attributes = [
            ("ce_specversion", "1.0"),
            ("ce_id", &id),
            ("ce_type", "parcel.scanned.v1"),
            ("ce_source", "other"),
        ];
        let add = |all: OwnedHeaders, (key, value)| {
            all.insert(Header {
                key,
                value: Some(value),
            })
        };
        let record = FutureRecord::<(), _>::to(topic)
            .partition(number % 3)
            .timestamp(SystemClock::default().now().as_millis() - days * 86_400_000)
            .headers(attributes.into_iter().fold(OwnedHeaders::new(), add));
        producer.send(record.payload(&body), None).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_database_gets_the_events_after_its_backup() {
    let mut site: Site = Site::new(Broker::Kafka).await;
    receive(&site, true, 30).await;
    site.run(FORGET).await;
    let backup = site.back_up();
    receive(&site, true, 30).await;
    site.switch_to(backup);
    receive(&site, true, KEYS).await;
    site.assert_whole().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_without_offsets_continues_at_its_position() {
    let site: Site = Site::new(Broker::Kafka).await;
    receive(&site, true, 30).await;
    for from_beginning in [true, false] {
        site.run(FORGET).await;
        delete_group(&site).await;
        site.send(10).await;
        receive(&site, from_beginning, KEYS).await;
        site.assert_whole().await;
    }
}

/// The client looks up the beginning 100 ms after it has found no offset. At this round-trip time, which a mock cluster provides,
/// a seek to the position would coincide with that lookup, and the client would go back half a second later.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_without_offsets_repeats_nothing_from_a_distant_broker() {
    let (site, mock) = (Site::new(Broker::Kafka).await, MockCluster::new(1).unwrap());
    let address: String = mock.bootstrap_servers();
    let member = || site.member_with(transport(Broker::Kafka, &address, &site.name));
    let deliver = async |round: i32| {
        put_directly(&address, &site.name, 3 * round - 2..=3 * round, 0).await;
        site.until_handled(-3 * round..0).await;
    };
    mock.create_topic(&site.name, 3, 1).unwrap();
    let rejections = [RDKafkaRespErr::RD_KAFKA_RESP_ERR_INVALID_COMMIT_OFFSET_SIZE; 10_000];
    mock.request_errors(RDKafkaApiKey::OffsetCommit, &rejections);
    let first = member().await;
    deliver(1).await;
    first.stop().await.unwrap();
    site.run(FORGET).await;

    mock.clear_request_errors(RDKafkaApiKey::OffsetCommit);
    mock.broker_round_trip_time(1, Duration::from_millis(75))
        .unwrap();
    let second = member().await;
    for round in 2..=5 {
        deliver(round).await;
    }
    second.stop().await.unwrap();
    assert_eq!(site.effects().await.len(), 15);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_position_in_another_cluster_leaves_the_topic_new() {
    let site: Site = Site::new(Broker::Kafka).await;
    receive(&site, true, KEYS).await;
    site.run("UPDATE relaybus_reports SET body = replace(body, 'relaybus-topic=', 'relaybus-topic=other')")
        .await;
    delete_group(&site).await;
    site.send(KEYS).await;
    receive(&site, false, KEYS).await;
    assert_eq!(site.effects().await.len(), 2 * KEYS as usize);
}

/// The client commits no offset whose leader epoch is below that of its last commit.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_offsets_advance_after_a_stale_commit_with_a_later_leader_epoch() {
    const TIMEOUT: Duration = Duration::from_secs(60);
    let site: Site = Site::new(Broker::Kafka).await;
    let client = |address: &str| -> BaseConsumer {
        let mut config = ClientConfig::new();
        config
            .set("bootstrap.servers", address)
            .set("group.id", &site.name)
            .create()
            .unwrap()
    };
    // The client has no setter for the epoch, and a single broker never changes it.
    let (mock, mut all) = (MockCluster::new(1).unwrap(), TopicPartitionList::new());
    mock.create_topic(&site.name, 3, 1).unwrap();
    for partition in [0, 1, 2].repeat(3) {
        mock.partition_leader(&site.name, partition, Some(1))
            .unwrap();
    }
    put_directly(&mock.bootstrap_servers(), &site.name, 1..=3, 0).await;
    all.add_partition_range(&site.name, 0, 2);
    all.set_all_offsets(Offset::Beginning).unwrap();
    let reader: BaseConsumer = client(&mock.bootstrap_servers());
    reader.assign(&all).unwrap();
    assert_eq!(reader.iter().flatten().take(3).count(), 3);
    let (mut stale, group) = (reader.position().unwrap(), client(&site.address));
    stale.set_all_offsets(Offset::Offset(1_000)).unwrap();
    group.commit(&stale, CommitMode::Sync).unwrap();

    let member = site.member().await;
    site.deliver(KEYS).await;
    until("the offsets are committed", async || {
        let committed = group
            .committed_offsets(all.clone(), TIMEOUT)
            .unwrap()
            .to_topic_map();
        committed
            .into_values()
            .filter_map(Offset::to_raw)
            .sum::<i64>()
            == i64::from(KEYS)
    })
    .await;
    member.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_without_a_position_gets_what_its_inbox_would_remember() {
    let mut site: Site = Site::new(Broker::Kafka).await;
    let backups = [site.back_up(), site.back_up()];
    put_directly(&site.address, &site.name, 1..=3, 8).await;
    receive(&site, true, 30).await;
    assert_eq!(site.effects().await.len(), 33);
    let [first, second] = backups;
    site.switch_to(first);
    receive(&site, true, KEYS).await;
    site.assert_whole().await;

    site.switch_to(second);
    receive(&site, false, KEYS).await;
    assert_eq!(site.effects().await.len(), KEYS as usize);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_position_in_a_deleted_topic_skips_nothing_in_its_successor() {
    let mut site: Site = Site::new(Broker::Kafka).await;
    receive(&site, true, KEYS).await;
    let backup = site.back_up();
    recreate_topic(&site).await;
    put_directly(&site.address, &site.name, 1..=3 * KEYS, 0).await;
    let all = async |site: &Site| {
        let member = site.member().await;
        site.until_handled(-3 * KEYS..KEYS).await;
        member.stop().await.unwrap();
        assert_eq!(site.effects().await.len(), 4 * KEYS as usize);
    };
    all(&site).await;
    site.switch_to(backup);
    all(&site).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_can_reset_the_offsets_in_both_directions() {
    let site: Site = Site::new(Broker::Kafka).await;
    let reset = |to: &str| {
        let tool = "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand";
        let mut tool = relaybus_servers::kafka::java(tool).unwrap();
        tool.args(["--bootstrap-server", &site.address, "--group", &site.name]);
        tool.args(["--all-topics", "--reset-offsets", to, "--execute"]);
        let output = tool.output().unwrap();
        assert!(output.status.success(), "{output:?}");
    };
    receive(&site, true, KEYS).await;
    site.send(KEYS).await;
    reset("--to-latest");
    receive(&site, true, KEYS).await;
    receive(&site, true, KEYS).await;
    let effects: Vec<i32> = site.effects().await;
    assert!(
        effects.iter().all(|number| number / KEYS != 1),
        "{effects:?}"
    );

    site.run("DELETE FROM relaybus_events; DELETE FROM effects")
        .await;
    reset("--to-earliest");
    receive(&site, true, KEYS).await;
    site.assert_whole().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_that_retention_has_removed_unread_are_reported() {
    let site: Site = Site::new(Broker::Kafka).await;
    receive(&site, true, KEYS).await;
    site.send(KEYS).await;
    let mut all = TopicPartitionList::new();
    all.add_partition_range(&site.name, 0, 2);
    all.set_all_offsets(Offset::End).unwrap();
    let (admin, options) = (kafka_admin(&site.address), AdminOptions::new());
    admin.delete_records(&all, &options).await.unwrap();
    let transport: Arc<dyn Transport> = site.transport();
    let member = site.member_with(Arc::clone(&transport)).await;
    site.deliver(KEYS).await;
    let problem: String = transport.problem().unwrap();
    assert!(
        problem.contains("Kafka has removed the records"),
        "{problem}"
    );
    assert!(transport.is_ready());
    member.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_memory_store_continues_at_the_groups_offsets() {
    let (site, calls) = (
        Site::new(Broker::Kafka).await,
        Arc::new(AtomicUsize::new(0)),
    );
    for round in 1..=2 {
        let counted = Arc::clone(&calls);
        let count = Handler::new("count", move |_: Envelope<Scanned>, _| {
            counted.fetch_add(1, SeqCst);
            async {}
        });
        let builder = RelayBus::builder(MemoryStore::new()).handler(count);
        let member = start(
            builder
                .transport(site.transport())
                .receive_from("wire", [&*site.name]),
        )
        .await;
        site.send(KEYS).await;
        let sent: usize = round * KEYS as usize;
        until("the events are handled", async || {
            calls.load(SeqCst) >= sent
        })
        .await;
        member.until_idle().await.unwrap();
        member.stop().await.unwrap();
        assert_eq!(calls.load(SeqCst), sent);
    }
}
