//! Contract tests for receiving: a transport acknowledges a message only after the inbox has stored it.

use std::time::Duration;

use relaybus::Envelope;
use relaybus::codec::Message;
use relaybus::transport::Transport;

use super::TransportFactory;
use super::kit::{connected, event, listening, send_all, within};

fn events(count: usize) -> Vec<Envelope> {
    (0..count)
        .map(|number| event(&format!("e{number}"), Some("k")))
        .collect()
}

fn ids(count: usize) -> Vec<String> {
    (0..count).map(|number| format!("e{number}")).collect()
}

/// Checks that a transport passes received events with the same ordering key to the inbox in the order in which they
/// were sent.
pub async fn messages_come_in_order<F: TransportFactory>(factory: &F) {
    let there = factory.destination("ordered").await;
    let (receiver, heard) = listening(factory, "ordered", std::slice::from_ref(&there)).await;
    let sender = connected(factory, "senders").await;
    let events = events(120);
    let (early, late) = events.split_at(60);
    send_all(&sender, &there, early).await;
    // A receiver that keeps up may get every message alone. A backlog forces larger batches.
    heard.blocked_during(send_all(&sender, &there, late)).await;
    heard.until(120).await;
    assert_eq!(heard.ids(), ids(120));
    sender.close().await.unwrap();
    receiver.close().await.unwrap();
}

/// Checks that a transport retries a batch of received messages, instead of dead-lettering it, while the store is
/// temporarily unavailable.
pub async fn a_batch_that_cannot_be_stored_comes_again<F: TransportFactory>(factory: &F) {
    let there = factory.destination("again").await;
    let (receiver, heard) = listening(factory, "again", std::slice::from_ref(&there)).await;
    heard.fail_next(3);
    let sender = connected(factory, "senders").await;
    send_all(&sender, &there, &events(5)).await;
    heard.until(5).await;
    assert_eq!((heard.ids(), heard.failures_left()), (ids(5), 0));
    let dead = factory.dead_letters(&there, "again").await;
    assert!(dead.is_empty(), "{} dead letters", dead.len());
    sender.close().await.unwrap();
    receiver.close().await.unwrap();
}

/// Checks that messages that arrive while a transport is retrying an earlier batch are stored after that batch.
pub async fn nothing_overtakes_a_batch_that_waits<F: TransportFactory>(factory: &F) {
    let there = factory.destination("waits").await;
    let (receiver, heard) = listening(factory, "waits", std::slice::from_ref(&there)).await;
    heard.fail_always(true);
    let sender = connected(factory, "senders").await;
    for one in events(20).chunks(4) {
        send_all(&sender, &there, one).await;
        heard.until_failed().await;
    }
    heard.fail_always(false);
    heard.until(20).await;
    assert_eq!(heard.ids(), ids(20));
    sender.close().await.unwrap();
    receiver.close().await.unwrap();
}

/// Checks that a transport dead-letters a received event that the inbox rejects permanently, and still receives the
/// events after it.
pub async fn what_can_never_be_stored_is_a_dead_letter<F: TransportFactory>(factory: &F) {
    let there = factory.destination("never").await;
    let (receiver, heard) = listening(factory, "never", std::slice::from_ref(&there)).await;
    heard.refuse("e1");
    let sender = connected(factory, "senders").await;
    send_all(&sender, &there, &events(3)).await;
    heard.until(2).await;
    assert_eq!(heard.ids(), ["e0", "e2"]);
    sender.close().await.unwrap();
    // What it has in hand is settled when it has closed.
    receiver.close().await.unwrap();
    let dead = factory.dead_letters(&there, "never").await;
    assert_eq!(dead.len(), 1);
    let body = String::from_utf8_lossy(&dead[0]);
    assert!(body.contains("e1"), "{body}");
}

/// Checks that a transport dead-letters a message unchanged if it cannot decode the message, and reports it to the
/// inbox as invalid.
pub async fn a_message_that_is_no_event_is_a_dead_letter<F: TransportFactory>(factory: &F) {
    let there = factory.destination("foreign").await;
    let (receiver, heard) = listening(factory, "foreign", std::slice::from_ref(&there)).await;
    let sender = connected(factory, "senders").await;
    let foreign = Message::kafka("").with_body("no event").with_key("k");
    factory.put(&there, foreign).await;
    send_all(&sender, &there, &events(1)).await;
    heard.until(1).await;
    let is_told = within(factory.patience(), || heard.invalid().len() == 1).await;
    assert!(is_told, "invalid messages: {:?}", heard.invalid());
    sender.close().await.unwrap();
    receiver.close().await.unwrap();
    let dead = factory.dead_letters(&there, "foreign").await;
    assert_eq!(dead, [b"no event"]);
}

/// Checks that no message is lost when a service stops before it has stored the messages that it received. The broker
/// must redeliver them to another member of the same consumer group.
pub async fn what_was_not_stored_comes_to_the_next_of_its_group<F: TransportFactory>(factory: &F) {
    let there = factory.destination("next").await;
    let (first, away) = listening(factory, "next", std::slice::from_ref(&there)).await;
    away.fail_always(true);
    let sender = connected(factory, "senders").await;
    send_all(&sender, &there, &events(10)).await;
    away.until_failed().await;
    first.close().await.unwrap();
    let (second, heard) = listening(factory, "next", std::slice::from_ref(&there)).await;
    heard.until(10).await;
    assert_eq!(heard.ids(), ids(10));
    sender.close().await.unwrap();
    second.close().await.unwrap();
}

/// Checks that two members of a consumer group divide the messages between them, instead of each receiving all of them.
pub async fn a_group_shares_its_messages<F: TransportFactory>(factory: &F) {
    const COUNT: usize = 60;
    let there = factory.destination("shared").await;
    let (one, first) = listening(factory, "shared", std::slice::from_ref(&there)).await;
    let (other, second) = listening(factory, "shared", std::slice::from_ref(&there)).await;
    let sender = connected(factory, "senders").await;
    send_all(&sender, &there, &events(COUNT)).await;
    let stored = || first.ids().len() + second.ids().len();
    let is_all = within(factory.patience(), || stored() >= COUNT).await;
    assert!(is_all, "{} of {COUNT} events came", stored());
    // If each member gets its own copy, the slower one needs time to show it.
    let is_doubled = within(Duration::from_millis(100), || stored() >= 2 * COUNT).await;
    assert!(!is_doubled, "each of them got everything");
    sender.close().await.unwrap();
    one.close().await.unwrap();
    other.close().await.unwrap();
}

/// Checks that each consumer group receives every message.
pub async fn each_group_gets_every_message<F: TransportFactory>(factory: &F) {
    let there = factory.destination("groups").await;
    let (one, first) = listening(factory, "billing", std::slice::from_ref(&there)).await;
    let (other, second) = listening(factory, "shipping", std::slice::from_ref(&there)).await;
    let sender = connected(factory, "senders").await;
    send_all(&sender, &there, &events(20)).await;
    first.until(20).await;
    second.until(20).await;
    sender.close().await.unwrap();
    one.close().await.unwrap();
    other.close().await.unwrap();
}

/// Checks that a subscription can cover several destinations, and each received event carries the destination that it
/// came from.
pub async fn a_subscription_may_have_several_destinations<F: TransportFactory>(factory: &F) {
    let (orders, refunds) = (
        factory.destination("orders").await,
        factory.destination("refunds").await,
    );
    let both = [orders.clone(), refunds.clone()];
    let (receiver, heard) = listening(factory, "several", &both).await;
    let sender = connected(factory, "senders").await;
    send_all(&sender, &orders, &[event("order", None)]).await;
    send_all(&sender, &refunds, &[event("refund", None)]).await;
    heard.until(2).await;
    for received in heard.stored() {
        let expected = match received.event.id.as_str() {
            "order" => &orders,
            _ => &refunds,
        };
        assert_eq!(*received.destination, **expected);
    }
    sender.close().await.unwrap();
    receiver.close().await.unwrap();
}
