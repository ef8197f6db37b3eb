//! Receiving: the queue's arguments, dead letters, and the handover to a standby.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use futures_util::future::BoxFuture;
use lapin::BasicProperties;
use lapin::options::QueueDeclareOptions;
use lapin::types::AMQPValue;
use relaybus::Result;
use relaybus::codec::{PlainJson, fixed};
use relaybus::transport::{Receive, ReceiveOutcome, Received, Transport};
use relaybus_testing::transport_suite::TransportFactory;
use relaybus_testing::transport_suite::kit::{Listener, send_all};
use tokio::sync::Notify;

use crate::logs::Logs;
use crate::rig::*;

/// An inbox that panics or blocks on a batch that contains `e3`.
#[derive(Debug)]
enum Troubled {
    /// Panics while the flag is set, and clears it.
    Panics(Listener, AtomicBool),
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
                match self {
                    Self::Panics(_, is_due) => assert!(!is_due.swap(false, SeqCst), "by plan"),
                    Self::Halts(_, signals) => {
                        signals[0].notify_one();
                        signals[1].notified().await;
                    }
                }
            }
            let (Self::Panics(heard, _) | Self::Halts(heard, _)) = self;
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
async fn a_third_party_message_keeps_its_metadata_across_retries() {
    let rig = Rig::new();
    let options = rig
        .options()
        .codec(PlainJson::typed_by(fixed("order.placed.v1")));
    let (_transport, heard) = listening(options).await;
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
async fn the_consumer_survives_a_panic_in_the_store() {
    let rig = Rig::new();
    backlog(rig.options(), 10).await;
    let transport = connected(rig.options()).await;
    let heard = Listener::new(WAIT_TIMEOUT);
    subscribe(&transport, Troubled::Panics(heard.clone(), true.into()))
        .await
        .unwrap();
    heard.until(10).await;
    assert_eq!(heard.ids(), ids(10));
}

/// Checks the arguments by redeclaring the queue, which the broker rejects if they differ.
#[tokio::test]
async fn queues_have_the_configured_names_and_the_documented_arguments() {
    let rig = Rig::new();
    let (queue, graves) = (rig.queue(""), format!("{}.dead", rig.exchange));
    let options = rig.options().group("unused").queue(&queue);
    let dead_queue = rig.queue(".graves");
    let _listening = listening(options.dead_letter_queue(&dead_queue)).await;
    let arguments = table([
        ("x-queue-type", text("quorum")),
        ("x-dead-letter-exchange", text(&graves)),
        ("x-dead-letter-routing-key", text(&queue)),
        ("x-dead-letter-strategy", text("at-least-once")),
        ("x-overflow", text("reject-publish")),
        ("x-delivery-limit", AMQPValue::LongLongInt(100)),
        ("x-single-active-consumer", true.into()),
        ("x-max-length-bytes", AMQPValue::LongLongInt((1 << 53) - 1)),
    ]);
    let declare = async |arguments| {
        let (channel, durable) = (rig.plain().await, QueueDeclareOptions::durable());
        channel
            .queue_declare(queue.as_str().into(), durable, arguments)
            .await
    };
    assert!(
        declare(table([("x-queue-type", text("quorum"))]))
            .await
            .is_err()
    );
    declare(arguments).await.unwrap();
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
async fn a_closing_consumer_stores_its_batch_before_the_next_consumer_takes_over() {
    let rig = Rig::new();
    backlog(rig.options(), 8).await;
    let (active, first, signals) = (
        connected(rig.options().batch_size(1)).await,
        Listener::new(WAIT_TIMEOUT),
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
async fn a_growing_dead_letter_queue_is_logged() {
    let (rig, logs) = (Rig::new(), Logs::capture());
    let _listening = listening(rig.options().redeclare_interval(SOON)).await;
    let warnings = || logs.with(&["WARN", "unhandled messages", &rig.queue(".dead")]);
    assert_eq!(warnings(), [""; 0]);
    rig.put_plain(THERE, b"?", BasicProperties::default()).await;
    until("it is logged", async || !warnings().is_empty()).await;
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
async fn an_event_is_received_under_either_its_external_name_or_its_event_type() {
    let rig = Rig::new();
    crate::wire_names::are_received("rabbitmq", THERE, |codec| {
        std::sync::Arc::new(rig.options().codec(codec).build().unwrap())
    })
    .await;
}
