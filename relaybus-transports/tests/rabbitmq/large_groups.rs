//! Ordered groups that have more members than their delivery limit.

use futures_util::future::join_all;
use lapin::options::{BasicConsumeOptions, QueueDeclareOptions};
use relaybus::transport::Transport;
use relaybus_testing::transport_suite::kit::{Listener, send_all};
use relaybus_transports::rabbitmq::{RabbitMqOptions, RabbitMqTransport};

use crate::logs::Logs;
use crate::receiving::backlog;
use crate::rig::*;

/// Starts members whose common inbox fails, so the active one holds the first of ten events.
pub(crate) async fn blocked_group(
    options: RabbitMqOptions,
    size: usize,
) -> (Vec<RabbitMqTransport>, Listener) {
    let (mut members, inbox) = (Vec::new(), Listener::new(PATIENCE));
    inbox.fail_always(true);
    for _ in 0..size {
        let member = connected(options.clone()).await;
        subscribe(&member, inbox.clone()).await.unwrap();
        members.push(member);
    }
    send_all(&members[0], THERE, &events(10)).await;
    inbox.until_failed().await;
    (members, inbox)
}

pub(crate) async fn assert_all_arrive_in_order(inbox: &Listener) {
    inbox.fail_always(false);
    until("the last event arrives", async || {
        inbox.ids().contains(&"e9".to_owned())
    })
    .await;
    assert_eq!(inbox.ids(), ids(10));
}

#[tokio::test]
async fn no_message_is_dead_lettered_when_all_consumers_disconnect() {
    let rig = Rig::new().ordered();
    let (members, inbox) = blocked_group(rig.options().delivery_limit(1), 8).await;
    assert!(members.iter().all(Transport::is_ready));
    rig.proxy.refuse();
    until("all are disconnected", async || {
        !members.iter().any(RabbitMqTransport::is_consuming)
    })
    .await;
    inbox.fail_always(false);
    rig.proxy.resume();
    assert_all_arrive_in_order(&inbox).await;
    join_all(members.iter().map(Transport::close)).await;
}

#[tokio::test]
async fn a_waiting_consumer_subscribes_when_the_active_consumer_closes() {
    let rig = Rig::new().ordered();
    let options = rig.options().delivery_limit(1).close_timeout(NEVER);
    let (first, _) = listening(options.clone()).await;
    let _waiting = listening(options.clone()).await;
    let (third, _) = listening(options).await;
    let passive = QueueDeclareOptions {
        passive: true,
        ..Default::default()
    };
    let channel = rig.plain().await;
    until("only the first member is registered", async || {
        let queue =
            channel.queue_declare(rig.queue(".relaybus-members").into(), passive, table([]));
        queue.await.unwrap().consumer_count() == 1
    })
    .await;
    for member in [third, first] {
        until("closed", async || member.close().await.is_ok()).await;
    }
    until("the empty queue has a consumer", async || {
        let queue = channel.queue_declare(rig.queue("").into(), passive, table([]));
        queue.await.unwrap().consumer_count() == 1
    })
    .await;
}

#[tokio::test]
async fn a_poison_message_is_dead_lettered_and_logged() {
    let (rig, logs) = (Rig::new().ordered(), Logs::capture());
    let options = rig.options().delivery_limit(1);
    backlog(options.clone(), 3).await;
    let warnings = || {
        logs.with(&["WARN", "`delivery_limit`", &rig.queue(".dead")])
            .len()
    };
    for _ in 0..2 {
        let (member, inbox) = (connected(options.clone()).await, Listener::new(PATIENCE));
        inbox.fail_always(true);
        subscribe(&member, inbox.clone()).await.unwrap();
        inbox.until_failed().await;
        assert_eq!(warnings(), 0);
        member.close().await.unwrap();
    }
    let (_member, inbox) = listening(options.redeclare_interval(SOON * 4)).await;
    inbox.until(2).await;
    assert_eq!(inbox.ids(), ["e1", "e2"]);
    until("the dead letter is logged", async || warnings() > 0).await;
}

/// Simulates a relaybus 0.7.0 consumer, which does not register in the `.relaybus-members` queue.
#[tokio::test]
async fn a_consumer_takes_over_the_queue_from_a_consumer_of_an_older_release() {
    let rig = Rig::new().ordered();
    backlog(rig.options(), 10).await;
    let old = rig.plain().await;
    old.basic_qos(1, Default::default()).await.unwrap();
    let consumer = old.basic_consume(
        rig.queue("").into(),
        "".into(),
        BasicConsumeOptions::default(),
        table([]),
    );
    let _consumer = consumer.await.unwrap();
    let (_member, inbox) = listening(rig.options()).await;
    old.close(200, "OK".into()).await.unwrap();
    assert_all_arrive_in_order(&inbox).await;
}
