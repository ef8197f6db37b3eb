//! Records that can never be stored, under each policy.

use std::sync::{Arc, Mutex};

use rdkafka::message::{Header, Headers, OwnedHeaders};
use rdkafka::producer::FutureRecord;
use rdkafka::{Message as _, Offset};
use relaybus::codec::PlainJson;
use relaybus::transport::Transport;
use relaybus_transports::kafka::OnInvalid;

use crate::kit::*;

#[tokio::test]
async fn a_dead_letter_is_the_untouched_record_with_its_reason() {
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
async fn without_its_dead_letter_topic_the_record_waits() {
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
    assert_eq!(cluster.committed(&topic, &topic), Offset::Invalid);
    cluster.create(&[new_topic(&dead, 1)]).await;
    until("it goes on", || receiver.is_consuming()).await;
    assert_eq!(
        (cluster.records(&dead).await.len(), heard.invalid().len()),
        (1, 1)
    );
    receiver.close().await.unwrap();
}

#[tokio::test]
async fn a_callback_is_called_until_it_succeeds_and_skipping_copies_nothing() {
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
    assert_eq!(*calls.lock().unwrap(), ["{}: the codec panicked on it"; 3]);
    assert!(cluster.records(&format!("{topic}.dead")).await.is_empty());
}

#[tokio::test]
async fn a_record_without_room_for_the_reason_is_copied_without_it() {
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
