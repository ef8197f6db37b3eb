//! Brokers that are killed, frozen and disconnected. A broker starts slowly, so several scenarios share one.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use futures_util::future::join_all;
use rdkafka::admin::{NewTopic, TopicReplication};
use rdkafka::consumer::{BaseConsumer, Consumer};
use relaybus::transport::Transport;
use relaybus_servers::Kafka;
use relaybus_transports::kafka::KafkaTransport;
use tokio::task::JoinHandle;

use crate::kit::*;

const SHORT: Duration = Duration::from_millis(200);

/// A background task that keeps sending events with ten ordering keys until `end` is called.
pub(crate) struct Load {
    is_over: Arc<AtomicBool>,
    sending: JoinHandle<usize>,
}

impl Load {
    pub(crate) fn start(sender: &KafkaTransport, topic: &str) -> Self {
        let is_over = Arc::new(AtomicBool::new(false));
        let (sender, topic, over) = (sender.clone(), topic.to_owned(), is_over.clone());
        let sending = tokio::spawn(async move {
            let mut next = 0;
            while !over.load(SeqCst) {
                assert!(
                    route(&sender, &topic, &runs(10, next..next + 5))
                        .await
                        .is_empty()
                );
                next += 5;
                // sleep: limits the send rate, so that the broker gets enough CPU time.
                tokio::time::sleep(MOMENT / 2).await;
            }
            next * 10
        });
        Self { is_over, sending }
    }

    /// Stops sending, and returns the number of events sent.
    pub(crate) async fn end(self) -> usize {
        self.is_over.store(true, SeqCst);
        self.sending.await.unwrap()
    }
}

pub(crate) async fn goes_on(heard: &Listener) {
    heard.until(heard.ids().len() + 300).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn broker_outages_under_load_cause_no_lost_duplicated_or_reordered_events() {
    let mut kafka = Kafka::start().unwrap();
    let (direct, proxied) = (Cluster(kafka.brokers()), Cluster(kafka.proxied_brokers()));
    let topic = direct.topic(4, &[]).await;
    let (receiver, heard) = listening(proxied.member("g"), &topic).await;
    let sender = connected(proxied.options().publish_timeout(SHORT)).await;
    let load = Load::start(&sender, &topic);
    for _ in 0..3 {
        goes_on(&heard).await;
        kafka.proxy().stall_answers();
        // sleep: the broker writes records meanwhile, and their confirmations are lost.
        tokio::time::sleep(SHORT).await;
        kafka.proxy().cut();
        kafka.proxy().resume();
    }
    goes_on(&heard).await;
    kafka.process().kill();
    until("both know of it", || {
        !sender.is_ready() && !receiver.is_consuming()
    })
    .await;
    kafka.restart().unwrap();
    until("both are back", || {
        sender.is_ready() && receiver.is_consuming()
    })
    .await;
    goes_on(&heard).await;

    let sent = load.end().await;
    heard.until(sent).await;
    assert_in_order(&heard.ids(), sent);
    assert_eq!(direct.ids(&topic).await.len(), sent);
    sender.close().await.unwrap();
    receiver.close().await.unwrap();
    a_leader_dies(&kafka).await;
}

async fn a_leader_dies(first: &Kafka) {
    let (cluster, mut leader) = (Cluster(first.brokers()), first.second().unwrap());
    cluster
        .create(&[
            NewTopic::new("moving", 2, TopicReplication::Variable(&[&[2, 1], &[2, 1]])),
            NewTopic::new("orphan", 1, TopicReplication::Variable(&[&[2]])),
        ])
        .await;
    let (both, heard) = listening(cluster.member("moving").publish_timeout(SHORT), "moving").await;
    let load = Load::start(&both, "moving");
    goes_on(&heard).await;
    leader.process().kill();
    goes_on(&heard).await;
    let sent = load.end().await;
    heard.until(sent).await;
    assert_in_order(&heard.ids(), sent);
    until("one broker is enough", || both.is_ready()).await;
    both.close().await.unwrap();
    a_leaderless_topic_does_not_fill_the_shared_producer_queue(&cluster, &mut leader).await;
}

async fn a_leaderless_topic_does_not_fill_the_shared_producer_queue(
    cluster: &Cluster,
    leader: &mut Kafka,
) {
    let options = cluster.options().publish_timeout(SHORT);
    let sender = connected(options.producer_set("queue.buffering.max.messages", "20")).await;
    route(&sender, "moving", &runs(1, 0..1)).await;
    let orphans = runs(50, 0..1);
    // Send to the leaderless topic (`orphan`) repeatedly, because the transport queues no record until it has read the
    // topic's size limit.
    for some in orphans.chunks(5).cycle().take(20) {
        let sends = some.iter().map(|run| refusal(&sender, "orphan", &run[0]));
        for error in join_all(sends).await {
            assert_error(&error, "RELAYBUS_KAFKA_PUBLISH_TIMEOUT", "orphan");
        }
    }
    route(&sender, "moving", &runs(1, 1..10)).await;

    leader.restart().unwrap();
    assert!(route(&sender, "orphan", &orphans).await.is_empty());
    assert_eq!(cluster.ids("orphan").await.len(), 50);
    sender.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unresponsive_broker_causes_no_loss_and_does_not_block_shutdown() {
    let mut kafka = Kafka::start().unwrap();
    only_a_sender_can_start_during_an_outage(&kafka).await;
    retries_queue_no_duplicates(&mut kafka).await;
    the_clients_recover_from_an_empty_broker_list(&mut kafka).await;
    a_frozen_broker_does_not_block_closing(&mut kafka).await;
}

/// Kafka lists no brokers until a restarted broker's heartbeat is accepted, which this test delays. The setting
/// `metadata.recovery.strategy=none` reproduces librdkafka's occasional failure to recover from that.
async fn the_clients_recover_from_an_empty_broker_list(kafka: &mut Kafka) {
    let cluster = Cluster(kafka.brokers());
    let topic = cluster.topic(2, &[]).await;
    let options = cluster
        .member("fenced")
        .publish_timeout(SHORT)
        .set("topic.metadata.refresh.interval.ms", "100")
        .set("metadata.recovery.strategy", "none")
        .consumer_set("session.timeout.ms", "3000");
    let (both, heard) = listening(options, &topic).await;
    let load = Load::start(&both, &topic);
    kafka
        .restart_with("broker.heartbeat.interval.ms=5000")
        .unwrap();
    until("it names no brokers", || {
        let asker: BaseConsumer = cluster.client().create().unwrap();
        let answer = asker.fetch_metadata(Some(&topic), SHORT);
        answer.is_ok_and(|answer| answer.brokers().is_empty())
    })
    .await;
    // sleep: one more heartbeat interval, so that the consumer certainly sees the fenced broker.
    tokio::time::sleep(Duration::from_secs(5)).await;
    kafka
        .restart_with("broker.heartbeat.interval.ms=250")
        .unwrap();
    goes_on(&heard).await;
    let sent = load.end().await;
    heard.until(sent).await;
    assert_in_order(&heard.ids(), sent);
    let closed = tokio::time::timeout(WAIT_TIMEOUT * 2 / 3, both.close()).await;
    closed.expect("the replaced consumer is destroyed").unwrap();
}

async fn only_a_sender_can_start_during_an_outage(kafka: &Kafka) {
    let cluster = Cluster(kafka.proxied_brokers());
    let topic = cluster.topic(2, &[]).await;
    kafka.proxy().refuse();
    let options = cluster
        .member("g")
        .publish_timeout(SHORT)
        .startup_timeout(SHORT);
    let sender = connected(options.producer_set("queue.buffering.max.messages", "10")).await;
    assert!(!sender.is_ready());
    let error = subscribe(&sender, &[&topic], Listener::new(WAIT_TIMEOUT))
        .await
        .unwrap_err();
    assert_error(&error, "RELAYBUS_KAFKA_GROUP_JOIN_TIMEOUT", "`g`");
    let runs = runs(50, 0..10);
    let says_why = async || {
        let error = refusal(&sender, &topic, &runs[0][0]).await.to_string();
        error.contains("no broker is reachable") || error.contains(&cluster.0)
    };
    eventually("the timeout names its cause", says_why).await;

    // Many more sends than the queue has room for.
    let (dead_lettered, ()) = tokio::join!(route(&sender, &topic, &runs), async {
        kafka.proxy().resume()
    });
    let ids = cluster.ids(&topic).await;
    assert_in_order(&ids, 500);
    assert_eq!((ids.len(), dead_lettered.len()), (500, 0));
    until("it is ready", || sender.is_ready()).await;
    sender.close().await.unwrap();
}

async fn retries_queue_no_duplicates(kafka: &mut Kafka) {
    let cluster = Cluster(kafka.brokers());
    let topic = cluster.topic(1, &[]).await;
    let sender = connected(cluster.options().publish_timeout(SHORT)).await;
    route(&sender, &topic, &runs(1, 0..1)).await;
    kafka.process().freeze().unwrap();
    let runs = runs(1, 1..3);
    eventually("it notices", async || {
        assert_error(
            &refusal(&sender, &topic, &runs[0][0]).await,
            "RELAYBUS_KAFKA_PUBLISH_TIMEOUT",
            &topic,
        );
        !sender.is_ready()
    })
    .await;
    kafka.process().thaw().unwrap();
    eventually("the record lands before its retry", async || {
        cluster.ids(&topic).await.len() > 1
    })
    .await;
    route(&sender, &topic, &runs).await;
    assert_eq!(cluster.ids(&topic).await, ["0-0", "0-1", "0-2"]);
    sender.close().await.unwrap();
}

async fn a_frozen_broker_does_not_block_closing(kafka: &mut Kafka) {
    let cluster = Cluster(kafka.brokers());
    let topic = cluster.topic(1, &[]).await;
    let options = cluster
        .member("closing")
        .close_timeout(SHORT)
        .consumer_set("session.timeout.ms", "200000");
    let (both, heard) = listening(options, &topic).await;
    send_all(&both, &topic, &[event("e1", None)]).await;
    heard.until(1).await;
    kafka.process().freeze().unwrap();
    let late = event("e2", None);
    let (error, closed) = tokio::join!(
        refusal(&both, &topic, &late),
        tokio::time::timeout(WAIT_TIMEOUT / 3, both.close())
    );
    closed.unwrap().unwrap();
    assert_error(&error, "RELAYBUS_KAFKA_TRANSPORT_CLOSED", "closed");
    kafka.process().thaw().unwrap();
}
