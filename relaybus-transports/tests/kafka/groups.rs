//! Consumer groups: committed offsets, and rebalances when members join and leave.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use futures_util::future::BoxFuture;
use rdkafka::Offset;
use relaybus::Result;
use relaybus::transport::{Receive, ReceiveOutcome, Received, Transport};
use relaybus_transports::kafka::{KafkaOptions, KafkaTransport};

use crate::kit::*;
use crate::outages::{Load, goes_on};

/// A slow wrapper around the shared inbox. It counts the events that one member receives, including duplicates.
#[derive(Clone, Debug)]
struct Slow {
    inbox: Listener,
    received: Arc<AtomicUsize>,
}

impl Receive for Slow {
    fn receive_all<'a>(
        &'a self,
        transport: &'a str,
        batch: Vec<Received>,
    ) -> BoxFuture<'a, Result<Vec<Result<ReceiveOutcome>>>> {
        Box::pin(async move {
            self.received.fetch_add(batch.len(), SeqCst);
            // sleep: keeps a batch in flight most of the time.
            tokio::time::sleep(MOMENT).await;
            self.inbox.receive_all(transport, batch).await
        })
    }

    fn invalid(&self, _: &str, _: &str, reason: &str) {
        panic!("{reason}");
    }
}

/// Two consumers join a group that has one member, and then leave through `leave`. Returns the number of duplicates
/// received.
async fn come_and_go(
    member: impl Fn(&Cluster, &str) -> KafkaOptions,
    leave: impl AsyncFn(KafkaTransport),
) -> usize {
    let cluster = Cluster::shared();
    let topic = cluster.topic(6, &[]).await;
    let heard = Listener::new(WAIT_TIMEOUT);
    let mut counts = Vec::new();
    let sender = connected(cluster.options()).await;
    let load = Load::start(&sender, &topic);
    let mut join = async || {
        let slow = Slow {
            inbox: heard.clone(),
            received: Arc::default(),
        };
        let transport = connected(member(&cluster, &topic)).await;
        subscribe(&transport, &[&topic], slow.clone())
            .await
            .unwrap();
        until("it has its share", || slow.received.load(SeqCst) > 100).await;
        counts.push(slow.received);
        transport
    };
    let stays = join().await;
    for _ in 0..2 {
        leave(join().await).await;
        goes_on(&heard).await;
    }
    let sent = load.end().await;
    heard.until(sent).await;
    assert_in_order(&heard.ids(), sent);
    until("it consumes", || stays.is_consuming()).await;
    stays.close().await.unwrap();
    sender.close().await.unwrap();
    counts.iter().map(|count| count.load(SeqCst)).sum::<usize>() - sent
}

#[tokio::test]
async fn force_closing_a_consumer_during_a_batch_loses_no_event() {
    let member = |cluster: &Cluster, group: &str| {
        cluster
            .member(group)
            .consumer_set("auto.commit.interval.ms", "10")
    };
    come_and_go(member, async |leaver| leaver.force_close()).await;
}

#[tokio::test]
async fn a_graceful_rebalance_delivers_no_event_twice() {
    let member = |cluster: &Cluster, group: &str| {
        cluster
            .options()
            .group(group)
            .consumer_set("group.protocol", "consumer")
    };
    let leave = async |leaver: KafkaTransport| leaver.close().await.unwrap();
    let again = tokio::join!(
        come_and_go(Cluster::member, leave),
        come_and_go(member, leave)
    );
    assert_eq!(
        again,
        (0, 0),
        "with the classic protocol, and with that of Kafka 4"
    );
}

#[tokio::test]
async fn a_consumer_without_an_assigned_partition_is_ready() {
    let cluster = Cluster::shared();
    let topic = cluster.topic(1, &[]).await;
    let kinds = [
        cluster.member(&unique("cooperative")),
        cluster
            .member(&unique("eager"))
            .consumer_set("partition.assignment.strategy", "range"),
        cluster
            .options()
            .group(unique("new"))
            .consumer_set("group.protocol", "consumer"),
    ];
    let both_start = async |options: KafkaOptions| {
        let (one, _) = listening(options.clone(), &topic).await;
        let (other, _) = listening(options, &topic).await;
        until("both are ready", || one.is_ready() && other.is_ready()).await;
        tokio::try_join!(one.close(), other.close()).unwrap();
    };
    futures_util::future::join_all(kinds.map(both_start)).await;
}

#[tokio::test]
async fn an_evicted_consumer_does_not_commit_offsets_of_records_it_failed_to_store() {
    let cluster = Cluster::shared();
    let topic = cluster.topic(1, &[]).await;
    let impatient = cluster
        .member(&topic)
        .consumer_set("auto.commit.interval.ms", "10")
        .consumer_set("session.timeout.ms", "2000")
        .consumer_set("max.poll.interval.ms", "2000");
    let (first, away) = listening(impatient, &topic).await;
    route(&first, &topic, &runs(1, 0..2)).await;
    until("two are committed", || {
        cluster.committed(&topic, &topic) == Offset::Offset(2)
    })
    .await;
    away.fail_always(true);
    route(&first, &topic, &runs(1, 2..4)).await;
    until("it says that it is stuck", || {
        !first.is_consuming() && !first.is_ready()
    })
    .await;

    let (second, heard) = listening(cluster.member(&topic), &topic).await;
    heard.until(2).await;
    assert_eq!(heard.ids(), ["0-2", "0-3"]);
    second.close().await.unwrap();
    assert_eq!(cluster.committed(&topic, &topic), Offset::Offset(4));

    away.fail_always(false);
    route(&first, &topic, &runs(1, 4..5)).await;
    until("it is back", || {
        first.is_consuming() && away.ids().last().unwrap() == "0-4"
    })
    .await;
    first.close().await.unwrap();
}

#[tokio::test]
async fn a_new_group_starts_at_the_beginning_unless_told_otherwise() {
    let cluster = Cluster::shared();
    let topic = cluster.topic(1, &[]).await;
    let sender = connected(cluster.options()).await;
    send_all(&sender, &topic, &[event("old", None)]).await;
    for (from_beginning, first) in [(true, "old"), (false, "new")] {
        let (receiver, heard) = listening(
            cluster.member(&unique("g")).from_beginning(from_beginning),
            &topic,
        )
        .await;
        eventually("something comes", async || {
            send_all(&sender, &topic, &[event("new", None)]).await;
            !heard.ids().is_empty()
        })
        .await;
        assert_eq!(heard.ids()[0], first);
        receiver.close().await.unwrap();
    }
    sender.close().await.unwrap();
}

#[tokio::test]
async fn a_consumer_that_was_fenced_is_replaced() {
    let cluster = Cluster::shared();
    let topic = cluster.topic(1, &[]).await;
    let options = cluster
        .member(&topic)
        .consumer_set("group.instance.id", "the-one");
    let (first, heard) = listening(options.clone(), &topic).await;
    let (usurper, _) = listening(
        options.restart_backoff(WAIT_TIMEOUT * 2, WAIT_TIMEOUT * 2),
        &topic,
    )
    .await;
    until("the first has its place again", || {
        !usurper.is_consuming() && first.is_consuming()
    })
    .await;
    usurper.close().await.unwrap();
    send_all(&first, &topic, &[event("e1", None)]).await;
    heard.until(1).await;
    first.close().await.unwrap();
}

#[tokio::test]
async fn a_running_consumer_reads_a_recreated_topic_from_its_beginning() {
    let cluster = Cluster::shared();
    let topic = cluster.topic(1, &[]).await;
    let (both, heard) = listening(
        cluster
            .member(&topic)
            .set("topic.metadata.refresh.interval.ms", "300"),
        &topic,
    )
    .await;
    route(&both, &topic, &runs(1, 0..5)).await;
    heard.until(5).await;
    cluster.delete(&topic).await;
    until("it notices", || !both.is_consuming()).await;
    cluster.create(&[new_topic(&topic, 1)]).await;
    route(&both, &topic, &runs(1, 5..20)).await;
    heard.until(20).await;
    assert_in_order(&heard.ids(), 20);
    both.close().await.unwrap();
}

#[tokio::test]
async fn a_missing_topic_fails_the_readiness_check_under_the_kafka_4_group_protocol() {
    let (cluster, topic) = (Cluster::shared(), unique("late"));
    let options = cluster
        .options()
        .group(unique("g"))
        .consumer_set("group.protocol", "consumer");
    let (member, heard) = listening(options, &topic).await;
    let missing = format!("has no topic `{topic}`");
    let is_reported =
        || !member.is_ready() && member.problem().is_some_and(|text| text.contains(&missing));
    until("it reports the topic", is_reported).await;

    cluster.create(&[new_topic(&topic, 1)]).await;
    route(&member, &topic, &runs(1, 0..1)).await;
    heard.until(1).await;
    until("it is ready", || member.is_ready()).await;

    cluster.delete(&topic).await;
    until("it notices the deletion", is_reported).await;
    member.close().await.unwrap();
}
