//! Records that can never be stored, under each policy.

use std::sync::{Arc, Mutex};

use futures_util::future::BoxFuture;
use rdkafka::message::{Header, Headers, OwnedHeaders};
use rdkafka::producer::FutureRecord;
use rdkafka::{Message as _, Offset};
use relaybus::Result;
use relaybus::codec::PlainJson;
use relaybus::transport::{Receive, ReceiveOutcome, Received, Transport};
use relaybus_transports::kafka::{KafkaOptions, OnInvalid};
use tokio::sync::Notify;

use crate::kit::*;

#[tokio::test]
async fn a_dead_letter_contains_the_original_record_and_the_error() {
    let cluster = Cluster::shared();
    let topic = cluster.topic(1, &[]).await;
    let (both, heard) = listening(cluster.member(&topic), &topic).await;
    heard.refuse("0-0");
    let theirs = [Some(&b"\xff\0"[..]), None].map(|value| Header {
        key: "twice",
        value,
    });
    let headers = theirs
        .iter()
        .cloned()
        .fold(OwnedHeaders::new(), OwnedHeaders::insert);
    cluster
        .put(
            FutureRecord::to(&topic)
                .key(&b"\0\xfe"[..])
                .headers(headers),
        )
        .await;
    route(&both, &topic, &runs(1, 0..2)).await;
    heard.until(1).await;
    both.close().await.unwrap();

    let dead = cluster.records(&format!("{topic}.dead")).await;
    let [tombstone, refused] = &dead[..] else {
        panic!("{dead:?}")
    };
    assert_eq!(
        (tombstone.key(), tombstone.payload()),
        (Some(&b"\0\xfe"[..]), None)
    );
    assert!(tombstone.headers().unwrap().iter().take(2).eq(theirs));
    let told = |record| {
        let names = [
            "source-topic",
            "source-partition",
            "source-offset",
            "error-name",
            "error-code",
        ];
        names.map(|name| header(record, &format!("relaybus-{name}")))
    };
    assert_eq!(
        told(tombstone),
        [
            &topic,
            "0",
            "0",
            "InvalidKafkaMessageError",
            "RELAYBUS_KAFKA_INVALID_MESSAGE"
        ]
    );
    assert_eq!(
        told(refused),
        [
            &topic,
            "0",
            "1",
            "InvalidEnvelopeError",
            "RELAYBUS_INVALID_ENVELOPE"
        ]
    );
    assert_eq!(
        heard.invalid(),
        [header(tombstone, "relaybus-invalid-reason")]
    );
    assert_eq!(cluster.committed(&topic, &topic), Offset::Offset(3));
}

#[tokio::test]
async fn an_invalid_record_is_retried_until_its_dead_letter_topic_exists() {
    let (cluster, dead) = (Cluster::shared(), unique("dead"));
    let topic = cluster.topic(1, &[]).await;
    let options = cluster
        .member(&topic)
        .on_invalid(OnInvalid::dead_letter_to(&dead));
    let options = options
        .set("topic.metadata.refresh.interval.ms", "300")
        .consumer_set("auto.commit.interval.ms", "10");
    let (receiver, heard) = listening(options, &topic).await;
    cluster.put(FutureRecord::to(&topic).payload(b"junk")).await;
    until("it is stuck", || !receiver.is_consuming()).await;
    assert!(matches!(
        cluster.committed(&topic, &topic),
        Offset::Invalid | Offset::Offset(0)
    ));
    cluster.create(&[new_topic(&dead, 1)]).await;
    until("it goes on", || receiver.is_consuming()).await;
    assert_eq!(
        (cluster.records(&dead).await.len(), heard.invalid().len()),
        (1, 1)
    );
    receiver.close().await.unwrap();
}

/// A member whose dead letters go to `<topic>.late`, which is not there yet.
fn without_dead_letter_topic(cluster: &Cluster, group: &str) -> KafkaOptions {
    cluster
        .member(group)
        .on_invalid(OnInvalid::dead_letter_by(|topic| format!("{topic}.late")))
        .batch_size(5)
        .set("topic.metadata.refresh.interval.ms", "300")
        .consumer_set("auto.commit.interval.ms", "10")
}

#[tokio::test]
async fn a_record_that_cannot_be_dead_lettered_blocks_only_its_partition() {
    let cluster = Cluster::shared();
    let (stuck, flowing) = (cluster.topic(1, &[]).await, cluster.topic(1, &[]).await);
    let both = connected(without_dead_letter_topic(&cluster, &stuck)).await;
    cluster.put(FutureRecord::to(&stuck).payload(b"junk")).await;
    let runs = runs(2, 0..30);
    route(&both, &stuck, &runs[..1]).await;
    let heard = Listener::new(WAIT_TIMEOUT);
    subscribe(&both, &[&stuck, &flowing], heard.clone())
        .await
        .unwrap();
    until("it is stuck", || !both.is_consuming()).await;

    route(&both, &flowing, &runs[1..]).await;
    until("the other topic is read to its end", || {
        cluster.committed(&stuck, &flowing) == Offset::Offset(30)
    })
    .await;
    assert!(matches!(
        cluster.committed(&stuck, &stuck),
        Offset::Invalid | Offset::Offset(0)
    ));
    assert!(heard.ids().len() < 35 && !both.is_consuming());

    let dead = format!("{stuck}.late");
    cluster.create(&[new_topic(&dead, 1)]).await;
    heard.until(60).await;
    assert_in_order(&heard.ids(), 60);
    assert!(both.is_consuming());
    both.close().await.unwrap();
    assert_eq!(cluster.committed(&stuck, &stuck), Offset::Offset(31));
    assert_eq!(cluster.records(&dead).await.len(), 1);
}

/// The eager protocol takes all partitions away whenever a member comes or goes.
#[tokio::test]
async fn a_paused_partition_is_reassigned_without_skipping_records() {
    let cluster = Cluster::shared();
    let topic = cluster.topic(1, &[]).await;
    let options = without_dead_letter_topic(&cluster, &topic)
        .consumer_set("partition.assignment.strategy", "range");
    cluster.put(FutureRecord::to(&topic).payload(b"junk")).await;
    let (first, heard) = listening(options.clone(), &topic).await;
    route(&first, &topic, &runs(1, 0..30)).await;
    until("it is stuck", || {
        heard.invalid().len() == 1 && !first.is_consuming()
    })
    .await;

    let (second, elsewhere) = listening(options, &topic).await;
    until("its owner meets the record again", || {
        heard.invalid().len() + elsewhere.invalid().len() > 1
    })
    .await;
    let met = heard.invalid().len();
    second.close().await.unwrap();
    until("the first has it again", || heard.invalid().len() > met).await;
    assert!(matches!(
        cluster.committed(&topic, &topic),
        Offset::Invalid | Offset::Offset(0)
    ));

    let dead = format!("{topic}.late");
    cluster.create(&[new_topic(&dead, 1)]).await;
    heard.until(30).await;
    assert_in_order(&heard.ids(), 30);
    until("it goes on", || first.is_consuming()).await;
    first.close().await.unwrap();
    assert!(!cluster.records(&dead).await.is_empty());
}

/// An inbox that waits for a lock that the callback holds, as when both write to one SQLite file.
#[derive(Debug)]
struct Shared {
    inbox: Listener,
    /// `signals[0]` fires when the inbox starts waiting, and `signals[1]` when the callback releases the lock.
    signals: Arc<[Notify; 2]>,
}

impl Receive for Shared {
    fn receive_all<'a>(
        &'a self,
        transport: &'a str,
        batch: Vec<Received>,
    ) -> BoxFuture<'a, Result<Vec<Result<ReceiveOutcome>>>> {
        Box::pin(async move {
            self.signals[0].notify_one();
            self.signals[1].notified().await;
            self.inbox.receive_all(transport, batch).await
        })
    }

    fn invalid(&self, transport: &str, destination: &str, reason: &str) {
        Receive::invalid(&self.inbox, transport, destination, reason);
    }
}

#[tokio::test]
async fn a_callback_for_invalid_records_does_not_deadlock_with_the_inbox() {
    let cluster = Cluster::shared();
    let (stuck, flowing) = (cluster.topic(1, &[]).await, cluster.topic(1, &[]).await);
    cluster.put(FutureRecord::to(&stuck).payload(b"junk")).await;
    let (heard, signals) = (Listener::new(WAIT_TIMEOUT), Arc::<[Notify; 2]>::default());
    let theirs = signals.clone();
    let callback = OnInvalid::call(move |_| {
        let signals = theirs.clone();
        async move {
            signals[0].notified().await;
            signals[1].notify_one();
            Ok(())
        }
    });
    let both = connected(cluster.member(&stuck).on_invalid(callback)).await;
    let inbox = Shared {
        inbox: heard.clone(),
        signals,
    };
    subscribe(&both, &[&stuck, &flowing], inbox).await.unwrap();
    until("the callback has it", || heard.invalid().len() == 1).await;
    send_all(&both, &flowing, &[event("e1", None)]).await;
    heard.until(1).await;
    both.close().await.unwrap();
}

/// Also checks that neither `OnInvalid::call` nor `OnInvalid::skip` writes a dead letter.
#[tokio::test]
async fn a_callback_for_invalid_records_is_retried_until_it_succeeds() {
    let cluster = Cluster::shared();
    let topic = cluster.topic(1, &[]).await;
    cluster.put(FutureRecord::to(&topic).payload(b"{}")).await;
    let calls = Arc::new(Mutex::new(Vec::new()));
    let noted = calls.clone();
    let callback = OnInvalid::call(move |invalid| {
        let mut calls = noted.lock().unwrap();
        calls.push(format!(
            "{}: {}",
            invalid.message.text().unwrap(),
            invalid.reason
        ));
        let count = calls.len();
        async move {
            match count {
                1 => Err("by plan".into()),
                2 => panic!("by plan"),
                _ => Ok(()),
            }
        }
    });
    for policy in [callback, OnInvalid::skip()] {
        let (group, codec) = (unique("g"), PlainJson::typed_by(|_| panic!("by plan")));
        let (receiver, _) = listening(
            cluster.member(&group).codec(codec).on_invalid(policy),
            &topic,
        )
        .await;
        eventually("the offset moves", async || {
            cluster.committed(&group, &topic) == Offset::Offset(1)
        })
        .await;
        receiver.close().await.unwrap();
    }
    assert_eq!(
        *calls.lock().unwrap(),
        ["{}: the codec panicked while processing it"; 3]
    );
    assert!(cluster.records(&format!("{topic}.dead")).await.is_empty());
}

#[tokio::test]
async fn a_dead_letter_omits_its_error_headers_if_they_exceed_the_size_limit() {
    let cluster = Cluster::shared();
    let topic = cluster.topic(1, &[]).await;
    let dead = cluster.topic(1, &[("max.message.bytes", "1000")]).await;
    cluster
        .put(FutureRecord::to(&topic).payload(&[b'x'; 900]))
        .await;
    let options = cluster
        .member(&topic)
        .on_invalid(OnInvalid::dead_letter_to(&dead));
    let (receiver, heard) = listening(options, &topic).await;
    until("it has come", || heard.invalid().len() == 1).await;
    receiver.close().await.unwrap();
    assert_eq!(
        cluster.records(&dead).await[0].payload().unwrap(),
        [b'x'; 900]
    );
}
