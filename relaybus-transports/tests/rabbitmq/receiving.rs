//! Receiving: retry queues, dead letters, the delivery limit and the ordered queue.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use lapin::BasicProperties;
use lapin::options::QueueDeclareOptions;
use lapin::types::AMQPValue;
use relaybus::codec::{PlainJson, fixed, from_field};
use relaybus::transport::{Receive, ReceiveOutcome, Received, Transport};
use relaybus::{Error, Result};
use relaybus_testing::transport_suite::TransportFactory;
use relaybus_testing::transport_suite::kit::{Listener, send_all};
use tokio::sync::Notify;

use crate::rig::*;

/// An inbox that fails, panics or blocks on every batch that contains `e3`.
#[derive(Debug)]
enum Troubled {
    Fails(Listener),
    Panics(Listener),
    /// Blocks: notifies the first `Notify`, and waits until the test notifies the second.
    Halts(Listener, Arc<[Notify; 2]>),
}

impl Receive for Troubled {
    fn receive_all<'a>(
        &'a self,
        transport: &'a str,
        batch: Vec<Received>,
    ) -> BoxFuture<'a, Result<Vec<Result<ReceiveOutcome>>>> {
        Box::pin(async move {
            if batch.iter().any(|one| one.event.id.as_str() == "e3") {
                assert!(!matches!(self, Self::Panics(_)), "by plan");
                let Self::Halts(_, signals) = self else {
                    return Err(Error::store_retryable("the store chokes", "by plan"));
                };
                signals[0].notify_one();
                signals[1].notified().await;
            }
            let (Self::Fails(heard) | Self::Panics(heard) | Self::Halts(heard, _)) = self;
            heard.receive_all(transport, batch).await
        })
    }

    fn invalid(&self, _: &str, _: &str, _: &str) {}
}

/// Fills the queue with events, and leaves it without a consumer.
pub(crate) async fn backlog(options: relaybus_transports::rabbitmq::RabbitMqOptions, count: usize) {
    listening(options.clone()).await.0.close().await.unwrap();
    send_all(&connected(options).await, THERE, &events(count)).await;
}

#[tokio::test]
async fn a_message_that_cannot_be_stored_moves_to_a_retry_queue() {
    let rig = Rig::new();
    let (transport, heard) = listening(rig.options().redelivery_backoff(NEVER, NEVER)).await;
    heard.fail_always(true);
    send_all(&transport, THERE, &events(20)).await;
    let copies = rig.take(&rig.queue(".retry.3600000"), 20).await;
    assert_eq!(
        header(&copies[0], "x-relaybus-redeliveries"),
        Some(AMQPValue::LongInt(1))
    );
    assert!(header(&copies[0], "x-relaybus-first-failure-at").is_some());
    transport.close().await.unwrap();
    assert!(rig.take(&rig.queue(""), 0).await.is_empty());
}

/// The message is retried more often than the queue's delivery limit.
#[tokio::test]
async fn a_third_party_message_keeps_its_metadata_across_retries() {
    let rig = Rig::new();
    let options = rig
        .options()
        .codec(PlainJson::typed_by(fixed("order.placed.v1")));
    let (_transport, heard) = listening(options.store_attempts(1).delivery_limit(1)).await;
    heard.fail_next(4);
    let properties = BasicProperties::default()
        .with_message_id("m-1".into())
        .with_timestamp(7);
    let headers = table([
        ("tenant", AMQPValue::LongInt(42)),
        ("nothing", AMQPValue::Void),
    ]);
    rig.put_plain(THERE, b"12.50", properties.with_headers(headers))
        .await;
    heard.until(1).await;
    let Received {
        event, destination, ..
    } = heard.stored().remove(0);
    assert_eq!(
        [event.id.as_str(), &event.source, &destination],
        ["m-1", THERE, THERE]
    );
    assert_eq!(
        (event.headers.as_json(), event.occurred_at.as_millis()),
        (r#"{"tenant":"42"}"#, 7000)
    );
}

#[tokio::test]
async fn a_message_is_retried_in_memory_if_the_retry_queue_is_missing() {
    let rig = Rig::new();
    let (transport, heard) = listening(rig.options().store_attempts(1).delivery_limit(1)).await;
    rig.delete_queue(".retry.50").await;
    heard.fail_next(4);
    send_all(&transport, THERE, &events(5)).await;
    heard.until(5).await;
}

#[tokio::test]
async fn only_the_failing_message_is_dead_lettered_when_the_retry_period_ends() {
    for rig in [
        Rig::new(),
        Rig::new().ordered(),
        Rig::new().ordered_batches(),
    ] {
        backlog(rig.options(), 10).await;
        let transport = connected(rig.options().redelivery_max_age(SOON * 6)).await;
        let heard = Listener::new(PATIENCE);
        subscribe(&transport, Troubled::Fails(heard.clone()))
            .await
            .unwrap();
        heard.until(9).await;
        let dead = rig.take(&rig.queue(".dead"), 1).await;
        assert_eq!(ids_of(&dead), ["e3"]);
        let reason = text("not stored within 300ms: the store chokes");
        assert_eq!(
            header(&dead[0], "x-relaybus-dead-letter-reason"),
            Some(reason)
        );
        assert_eq!(header(&dead[0], "x-relaybus-first-failure-at"), None);
    }
}

#[tokio::test]
async fn the_consumer_survives_a_panic_in_the_store() {
    let rig = Rig::new();
    backlog(rig.options(), 10).await;
    let transport = connected(rig.options().redelivery_max_age(SOON)).await;
    let heard = Listener::new(PATIENCE);
    subscribe(&transport, Troubled::Panics(heard.clone()))
        .await
        .unwrap();
    heard.until(9).await;
    assert_eq!(ids_of(&rig.take(&rig.queue(".dead"), 1).await), ["e3"]);
}

/// Checks the arguments by redeclaring each queue, which the broker rejects if they differ.
#[tokio::test]
async fn queues_have_the_configured_names_and_the_documented_arguments() {
    let rig = Rig::new();
    let (queue, graves) = (rig.queue(""), format!("{}.dead", rig.exchange));
    let options = rig.options().group("unused").queue(&queue);
    let dead_queue = rig.queue(".graves");
    let _listening = listening(options.dead_letter_queue(&dead_queue).delivery_limit(7)).await;
    let passing_on = |exchange: &str, name: &str, value| {
        table([
            ("x-queue-type", text("quorum")),
            ("x-dead-letter-exchange", text(exchange)),
            ("x-dead-letter-routing-key", text(&queue)),
            ("x-dead-letter-strategy", text("at-least-once")),
            ("x-overflow", text("reject-publish")),
            (name, AMQPValue::LongLongInt(value)),
        ])
    };
    let durable = QueueDeclareOptions {
        durable: true,
        ..Default::default()
    };
    for (name, arguments) in [
        (queue.clone(), passing_on(&graves, "x-delivery-limit", 7)),
        (rig.queue(".retry.50"), passing_on("", "x-message-ttl", 50)),
    ] {
        let declare = async |arguments| {
            let channel = rig.plain().await;
            channel
                .queue_declare(name.as_str().into(), durable, arguments)
                .await
        };
        let bare = table([("x-queue-type", text("quorum"))]);
        assert!(declare(bare).await.is_err(), "{name} is there");
        declare(arguments).await.unwrap();
    }
    rig.put_plain(THERE, b"?", BasicProperties::default()).await;
    rig.take(&dead_queue, 1).await;
    rig.delete_queue(".graves").await;
}

/// Also checks that the dead letter does not inherit the message's expiration.
#[tokio::test]
async fn a_dead_letter_contains_the_error_and_the_original_headers() {
    let rig = Rig::new();
    let _listening = listening(rig.options()).await;
    let properties = BasicProperties::default()
        .with_expiration("600000".into())
        .with_timestamp(u64::MAX >> 12);
    rig.put_plain(
        THERE,
        b"\xFF",
        properties.with_headers(table([("tenant", text("acme"))])),
    )
    .await;
    let dead = rig.take(&rig.queue(".dead"), 1).await.remove(0);
    for (name, value) in [
        ("tenant", "acme"),
        ("x-relaybus-routing-key", THERE),
        ("x-relaybus-dead-letter-error-name", "MalformedMessageError"),
        (
            "x-relaybus-dead-letter-error-code",
            "RELAYBUS_RABBITMQ_MALFORMED_MESSAGE",
        ),
    ] {
        assert_eq!(header(&dead, name), Some(text(value)));
    }
    assert_eq!(
        (dead.properties.expiration(), &dead.data[..]),
        (&None, &b"\xFF"[..])
    );
}

#[tokio::test]
async fn the_broker_dead_letters_an_invalid_message_if_the_consumer_cannot() {
    let rig = Rig::new();
    let (transport, heard) = listening(rig.options()).await;
    let nearly_a_frame = table([("padding", text(&"x".repeat(128_000)))]);
    rig.put_plain(
        THERE,
        b"?",
        BasicProperties::default().with_headers(nearly_a_frame),
    )
    .await;
    send_all(&transport, THERE, &events(3)).await;
    heard.until(3).await;
    let dead = rig.take(&rig.queue(".dead"), 1).await;
    assert_eq!(
        header(&dead[0], "x-first-death-reason"),
        Some(text("rejected"))
    );
}

#[tokio::test]
async fn only_the_poison_message_reaches_the_delivery_limit() {
    let rig = Rig::new();
    let (options, heard) = (rig.options().delivery_limit(6), Listener::new(PATIENCE));
    backlog(options.clone(), 30).await;
    let crashes = async {
        loop {
            let (transport, signals) = (
                connected(options.clone()).await,
                Arc::<[Notify; 2]>::default(),
            );
            subscribe(&transport, Troubled::Halts(heard.clone(), signals.clone()))
                .await
                .unwrap();
            signals[0].notified().await;
        }
    };
    let ending = async {
        assert_eq!(ids_of(&rig.take(&rig.queue(".dead"), 1).await), ["e3"]);
        heard.until(29).await;
    };
    tokio::select! { () = crashes => {}, () = ending => {} }
}

#[tokio::test]
async fn a_closing_consumer_stores_its_batch_before_the_next_consumer_takes_over() {
    let rig = Rig::new().ordered();
    backlog(rig.options(), 8).await;
    let (active, first, signals) = (
        connected(rig.options()).await,
        Listener::new(PATIENCE),
        Arc::<[Notify; 2]>::default(),
    );
    subscribe(&active, Troubled::Halts(first.clone(), signals.clone()))
        .await
        .unwrap();
    signals[0].notified().await;
    let (standby, second) = listening(rig.options()).await;
    assert!(standby.is_ready());
    let mut closing = active.close();
    assert!(tokio::time::timeout(SOON * 4, &mut closing).await.is_err());
    assert!(second.ids().is_empty());
    signals[1].notify_one();
    closing.await.unwrap();
    second.until(4).await;
    assert_eq!([first.ids(), second.ids()].concat(), ids(8));
}

#[tokio::test]
async fn a_running_consumer_recreates_its_deleted_queue() {
    let rig = Rig::new();
    let (transport, heard) = listening(rig.options().redeclare_interval(NEVER)).await;
    let events = events(10);
    send_all(&transport, THERE, &events[..5]).await;
    heard.until(5).await;
    rig.delete_queue("").await;
    deliver(&transport, &events[5..]).await;
    heard.until(10).await;
}

#[tokio::test]
async fn inspecting_a_dead_letter_repeatedly_does_not_drop_it() {
    let rig = Rig::new();
    let _listening = listening(rig.options()).await;
    rig.put_plain(THERE, b"?", BasicProperties::default()).await;
    for _ in 0..25 {
        until("it is there", async || {
            rig.dead_letters(THERE, "billing").await == [b"?"]
        })
        .await;
    }
}

#[tokio::test]
async fn an_existing_dead_letter_queue_is_used_unchanged() {
    let rig = Rig::new();
    let options = QueueDeclareOptions {
        durable: true,
        ..Default::default()
    };
    rig.plain()
        .await
        .queue_declare(rig.queue(".dead").into(), options, table([]))
        .await
        .unwrap();
    let _listening = listening(rig.options()).await;
    rig.put_plain(THERE, b"?", BasicProperties::default()).await;
    rig.take(&rig.queue(".dead"), 1).await;
}

#[tokio::test]
async fn each_message_without_an_id_gets_the_full_retry_period() {
    let rig = Rig::new().ordered();
    let codec = || PlainJson::typed_by(fixed("order.placed.v1")).id(from_field("id"));
    let elsewhere = rig.options_at(&rig.direct).codec(codec());
    let options = rig
        .options()
        .codec(codec())
        .store_attempts(1)
        .redelivery_backoff(NEVER, NEVER);
    let (transport, heard) = listening(options.redelivery_max_age(SOON / 50)).await;
    heard.fail_always(true);
    rig.put_plain(THERE, br#"{"id":"a"}"#, BasicProperties::default())
        .await;
    heard.until_failed().await;
    rig.proxy.refuse();
    until("down", async || !transport.is_consuming()).await;
    let (other, elsewhere) = listening(elsewhere).await;
    elsewhere.until(1).await;
    other.close().await.unwrap();
    heard.fail_always(false);
    heard.fail_next(2);
    rig.proxy.resume();
    rig.put_plain(THERE, br#"{"id":"b"}"#, BasicProperties::default())
        .await;
    until("tried", async || heard.failures_left() < 2).await;
    transport.close().await.unwrap();
    assert_eq!(heard.failures_left(), 1, "it has had its last attempt");
}

#[tokio::test]
async fn an_event_is_received_under_either_its_external_name_or_its_event_type() {
    let rig = Rig::new();
    crate::wire_names::are_received("rabbitmq", THERE, |codec| {
        std::sync::Arc::new(rig.options().codec(codec).build().unwrap())
    })
    .await;
}
