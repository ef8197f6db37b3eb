//! A broker whose log has lost records, has a damaged batch or was recreated.

use std::fs;
use std::os::unix::fs::FileExt;

use rdkafka::Offset;
use rdkafka::producer::FutureProducer;
use relaybus::transport::Transport;
use relaybus_servers::Kafka;

use crate::kit::*;
use crate::offsets::record;

#[tokio::test]
async fn the_consumer_skips_no_record_of_a_damaged_recreated_or_truncated_log() {
    let mut kafka = Kafka::start().unwrap();
    a_damaged_batch_blocks_only_its_partition(&kafka).await;
    a_recreated_topic_is_read_from_its_beginning(&kafka).await;
    a_truncated_log_is_read_from_where_it_diverged(&mut kafka).await;
}

/// The recreated topic has grown past the old committed offset before the consumer sees it.
async fn a_recreated_topic_is_read_from_its_beginning(kafka: &Kafka) {
    let cluster = Cluster(kafka.brokers());
    let topic: String = cluster.topic(1, &[]).await;
    let ids: [&str; 7] = ["a", "b", "v", "w", "x", "y", "z"];
    let put = async |ids: &[&str]| {
        for id in ids {
            cluster.put(record(&topic, 0, id, "note.v1", b"1")).await;
        }
    };
    put(&ids[..2]).await;
    let member = Cluster(kafka.proxied_brokers()).member(&topic);
    let (transport, heard) = listening(member.restart_backoff(MOMENT, MOMENT), &topic).await;
    heard.until(2).await;
    kafka.proxy().refuse();
    kafka.proxy().cut();
    cluster.delete(&topic).await;
    cluster.create(&[new_topic(&topic, 1)]).await;
    put(&ids[2..]).await;
    kafka.proxy().resume();
    until("the last arrives", || {
        heard.ids().last().is_some_and(|id| id == "z")
    })
    .await;
    assert_eq!(heard.ids(), ids);
    transport.close().await.unwrap();
    assert_eq!(cluster.committed(&topic, &topic), Offset::Offset(5));
}

async fn a_damaged_batch_blocks_only_its_partition(kafka: &Kafka) {
    let cluster = Cluster(kafka.brokers());
    let topic: String = cluster.topic(2, &[]).await;
    let body: String = format!("\"{}\"", "x".repeat(5000));
    let zipping: FutureProducer = cluster
        .client()
        .set("compression.type", "gzip")
        .create()
        .unwrap();
    for id in ["damaged", "behind"] {
        zipping
            .send(
                record(&topic, 0, id, "note.v1", body.as_bytes()),
                WAIT_TIMEOUT,
            )
            .await
            .unwrap();
    }
    // The compressed records follow the 61 bytes of the batch's header.
    let (segment, mut intact) = (
        fs::File::options()
            .read(true)
            .write(true)
            .open(kafka.segment(&topic, 0))
            .unwrap(),
        [0_u8; 8],
    );
    segment.read_exact_at(&mut intact, 61).unwrap();
    segment.write_all_at(&[0xFF; 8], 61).unwrap();

    let (transport, heard) = listening(cluster.member(&topic), &topic).await;
    until("it reports the batch", || {
        transport
            .problem()
            .is_some_and(|problem| problem.contains("damaged batch"))
    })
    .await;
    assert!(!transport.is_ready());
    cluster
        .put(record(&topic, 1, "elsewhere", "note.v1", b"1"))
        .await;
    heard.until(1).await;
    segment.write_all_at(&intact, 61).unwrap();
    heard.until(3).await;
    assert_eq!(heard.ids(), ["elsewhere", "damaged", "behind"]);
    until("it is ready again", || transport.is_ready()).await;
    transport.close().await.unwrap();
}

/// Simulates the log truncation that follows an unclean leader election.
async fn a_truncated_log_is_read_from_where_it_diverged(kafka: &mut Kafka) {
    let cluster = Cluster(kafka.brokers());
    let topic: String = cluster.topic(1, &[]).await;
    let put = async |ids: &[&str]| {
        for id in ids {
            cluster.put(record(&topic, 0, id, "note.v1", b"1")).await;
        }
    };
    put(&["a", "b"]).await;
    let kept: u64 = fs::metadata(kafka.segment(&topic, 0)).unwrap().len();
    put(&["c", "d", "e"]).await;
    let (transport, heard) = listening(cluster.member(&topic), &topic).await;
    heard.until(5).await;
    transport.close().await.unwrap();
    assert_eq!(cluster.committed(&topic, &topic), Offset::Offset(5));
    // This group skips the history, and reads no record before the truncation.
    let late = || cluster.member("late").from_beginning(false);
    listening(late(), &topic).await.0.close().await.unwrap();
    assert_eq!(cluster.committed("late", &topic), Offset::Offset(5));

    kafka.process().kill();
    fs::File::options()
        .write(true)
        .open(kafka.segment(&topic, 0))
        .unwrap()
        .set_len(kept)
        .unwrap();
    kafka.restart().unwrap();
    let new: [&str; 5] = ["v", "w", "x", "y", "z"];
    put(&new).await;
    for member in [cluster.member(&topic), late()] {
        let (transport, heard) = listening(member, &topic).await;
        until("the last arrives", || {
            heard.ids().last().is_some_and(|id| id == "z")
        })
        .await;
        assert_eq!(heard.ids(), new);
        transport.close().await.unwrap();
    }
    assert_eq!(cluster.committed(&topic, &topic), Offset::Offset(7));
}
