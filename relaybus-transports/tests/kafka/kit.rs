//! Test helpers: topics, plain clients, and sends that retry like a route.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use rdkafka::admin::{
    AdminClient, AdminOptions, AlterConfig, NewTopic, ResourceSpecifier, TopicReplication,
};
use rdkafka::client::DefaultClientContext;
use rdkafka::consumer::{BaseConsumer, Consumer, StreamConsumer};
use rdkafka::error::KafkaError;
use rdkafka::message::{Headers, OwnedMessage};
use rdkafka::producer::{FutureProducer, FutureRecord};
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};
use relaybus::event::RawPayload;
use relaybus::transport::{Inbox, Receive, Transport};
use relaybus::{Envelope, Error};
use relaybus_servers::wait::Wait;
use relaybus_testing::transport_suite::kit::within;
pub(crate) use relaybus_testing::transport_suite::kit::{Listener, event, send, send_all};
use relaybus_transports::kafka::{KafkaOptions, KafkaTransport};

pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(90);
pub(crate) const MOMENT: Duration = Duration::from_millis(20);

/// The brokers at this address.
#[derive(Clone)]
pub(crate) struct Cluster(pub(crate) String);

impl Cluster {
    pub(crate) fn shared() -> Self {
        Self(relaybus_servers::kafka::SERVICE.shared().unwrap())
    }

    pub(crate) fn options(&self) -> KafkaOptions {
        KafkaTransport::builder(&self.0)
            .publish_timeout(WAIT_TIMEOUT)
            .startup_timeout(WAIT_TIMEOUT)
            .close_timeout(WAIT_TIMEOUT)
            .store_backoff(MOMENT, MOMENT * 5)
            .consumer_set("fetch.wait.max.ms", "50")
    }

    /// The options for a member of this group, with a short heartbeat so that it notices rebalances quickly.
    pub(crate) fn member(&self, group: &str) -> KafkaOptions {
        self.options()
            .group(group)
            .consumer_set("heartbeat.interval.ms", "100")
    }

    pub(crate) fn client(&self) -> ClientConfig {
        let mut config = ClientConfig::new();
        config
            .set("bootstrap.servers", &self.0)
            .set("fetch.wait.max.ms", "10");
        config
    }

    fn admin(&self) -> AdminClient<DefaultClientContext> {
        self.client().create().unwrap()
    }

    /// A new topic, and one for its dead letters.
    pub(crate) async fn topic(&self, partitions: i32, settings: &[(&str, &str)]) -> String {
        let name = unique("topic");
        let mut topic = new_topic(&name, partitions);
        topic.config.extend(settings);
        self.create(&[topic, new_topic(&format!("{name}.dead"), 1)])
            .await;
        name
    }

    pub(crate) async fn create(&self, topics: &[NewTopic<'_>]) {
        let admin = self.admin();
        for answer in admin
            .create_topics(topics, &AdminOptions::new())
            .await
            .unwrap()
        {
            let name = answer.unwrap();
            until("the topic has a leader", || {
                admin
                    .inner()
                    .fetch_watermarks(&name, 0, MOMENT * 25)
                    .is_ok()
            })
            .await;
        }
    }

    pub(crate) async fn delete(&self, topic: &str) {
        let mut answers = self
            .admin()
            .delete_topics(&[topic], &AdminOptions::new())
            .await
            .unwrap();
        answers.remove(0).unwrap();
    }

    pub(crate) async fn set_limit(&self, topic: &str, bytes: &str) {
        let (admin, options) = (self.admin(), AdminOptions::new());
        let topic = ResourceSpecifier::Topic(topic);
        let change = AlterConfig::new(topic).set("max.message.bytes", bytes);
        admin
            .alter_configs([&change], &options)
            .await
            .unwrap()
            .remove(0)
            .unwrap();
        eventually("the broker has the limit", async || {
            let described = admin
                .describe_configs([&topic], &options)
                .await
                .unwrap()
                .remove(0)
                .unwrap();
            described.get("max.message.bytes").unwrap().value.as_deref() == Some(bytes)
        })
        .await;
    }

    pub(crate) async fn put(&self, record: FutureRecord<'_, [u8], [u8]>) {
        let producer: FutureProducer = self.client().create().unwrap();
        producer.send(record, WAIT_TIMEOUT).await.unwrap();
    }

    /// Returns all records of the topic, in order within each partition.
    pub(crate) async fn records(&self, topic: &str) -> Vec<OwnedMessage> {
        let mut config = self.client();
        config
            .set("group.id", "readers")
            .set("enable.auto.commit", "false")
            .set("enable.partition.eof", "true");
        let reader: StreamConsumer = config.create().unwrap();
        let count = reader
            .fetch_metadata(Some(topic), WAIT_TIMEOUT)
            .unwrap()
            .topics()[0]
            .partitions()
            .len();
        let mut partitions = TopicPartitionList::new();
        partitions.add_partition_range(topic, 0, i32::try_from(count).unwrap() - 1);
        partitions.set_all_offsets(Offset::Offset(0)).unwrap();
        reader.assign(&partitions).unwrap();
        let (mut records, mut ended) = (Vec::new(), BTreeSet::new());
        while ended.len() < count {
            match tokio::time::timeout(WAIT_TIMEOUT, reader.recv())
                .await
                .unwrap()
            {
                Ok(record) => records.push(record.detach()),
                Err(KafkaError::PartitionEOF(partition)) => drop(ended.insert(partition)),
                Err(error) => println!("reading `{topic}`: {error}"),
            }
        }
        records
    }

    pub(crate) async fn ids(&self, topic: &str) -> Vec<String> {
        self.records(topic)
            .await
            .iter()
            .map(|record| header(record, "ce_id"))
            .collect()
    }

    /// What the group has committed for the first partition.
    pub(crate) fn committed(&self, group: &str, topic: &str) -> Offset {
        let asker: BaseConsumer = self.client().set("group.id", group).create().unwrap();
        let mut first = TopicPartitionList::new();
        first.add_partition(topic, 0);
        asker
            .committed_offsets(first, WAIT_TIMEOUT)
            .unwrap()
            .elements()[0]
            .offset()
    }
}

pub(crate) fn new_topic(name: &str, partitions: i32) -> NewTopic<'_> {
    NewTopic::new(name, partitions, TopicReplication::Fixed(1))
}

pub(crate) fn unique(name: &str) -> String {
    format!("{name}-{:x}", fastrand::u64(..))
}

pub(crate) fn header(record: &OwnedMessage, name: &str) -> String {
    let found = record
        .headers()
        .unwrap()
        .iter()
        .find(|header| header.key == name);
    String::from_utf8_lossy(found.expect(name).value.unwrap()).into_owned()
}

pub(crate) async fn until(what: &str, is_so: impl Fn() -> bool) {
    assert!(within(WAIT_TIMEOUT, is_so).await, "{what}");
}

pub(crate) async fn eventually(what: &str, is_so: impl AsyncFnMut() -> bool) {
    let wait = Wait::at_most(WAIT_TIMEOUT).every(MOMENT);
    wait.until(what, is_so).await;
}

pub(crate) async fn connected(options: KafkaOptions) -> KafkaTransport {
    let transport = options.build().unwrap();
    transport.connect().await.unwrap();
    transport
}

pub(crate) async fn subscribe(
    transport: &KafkaTransport,
    topics: &[&str],
    inbox: impl Receive,
) -> relaybus::Result {
    let topics: Vec<String> = topics.iter().map(ToString::to_string).collect();
    transport
        .subscribe(&topics, Inbox::new(Arc::new(inbox), "kafka"))
        .await
}

pub(crate) async fn listening(options: KafkaOptions, topic: &str) -> (KafkaTransport, Listener) {
    let (transport, heard) = (connected(options).await, Listener::new(WAIT_TIMEOUT));
    subscribe(&transport, &[topic], heard.clone())
        .await
        .unwrap();
    (transport, heard)
}

/// Returns one list of events per key. The event ids are `<key>-<number>`.
pub(crate) fn runs(keys: usize, numbers: std::ops::Range<usize>) -> Vec<Vec<Envelope>> {
    let one = |key, number| event(&format!("{key}-{number}"), Some(&format!("key-{key}")));
    (0..keys)
        .map(|key| numbers.clone().map(|number| one(key, number)).collect())
        .collect()
}

pub(crate) fn payload_of(bytes: usize) -> RawPayload {
    RawPayload::new(format!("\"{}\"", "x".repeat(bytes - 2))).unwrap()
}

/// Sends the runs concurrently with retries, as a route does. Returns the ids of the events that it would dead-letter.
pub(crate) async fn route(
    transport: &KafkaTransport,
    topic: &str,
    runs: &[Vec<Envelope>],
) -> Vec<String> {
    let sends = runs.iter().map(|run| async move {
        let (mut rest, mut dead_lettered): (Vec<&Envelope>, _) = (run.iter().collect(), Vec::new());
        while let (confirmed, Err(error)) = send(transport, topic, &rest).await {
            rest.drain(..confirmed);
            if error.is_retryable() {
                // sleep: the backoff before a retry.
                tokio::time::sleep(MOMENT).await;
            } else {
                dead_lettered.push(rest.remove(0).id.to_string());
            }
        }
        dead_lettered
    });
    tokio::time::timeout(WAIT_TIMEOUT, join_all(sends))
        .await
        .expect("all is sent")
        .concat()
}

pub(crate) async fn refusal(transport: &KafkaTransport, topic: &str, event: &Envelope) -> Error {
    send(transport, topic, &[event]).await.1.unwrap_err()
}

/// Asserts that `ids` has `count` distinct events from [`runs`], and that each key's events first appear in order.
#[track_caller]
pub(crate) fn assert_in_order(ids: &[String], count: usize) {
    let (mut seen, mut last) = (BTreeSet::new(), BTreeMap::new());
    for id in ids.iter().filter(|id| seen.insert(*id)) {
        let (key, number) = id.split_once('-').unwrap();
        let number: usize = number.parse().unwrap();
        let before = last.insert(key, number);
        assert!(before < Some(number), "{id} comes behind {before:?}");
    }
    assert_eq!(seen.len(), count);
}

#[track_caller]
pub(crate) fn assert_error(error: &Error, code: &str, words: &str) {
    assert!(
        error.code() == code && error.to_string().contains(words),
        "{error:?}"
    );
}
