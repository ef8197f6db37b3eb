//! Contract tests for sending: the content and order of the events that arrive, and the handling of events that cannot
//! be sent.

use relaybus::Envelope;
use relaybus::event::{Headers, RawPayload};
use relaybus::transport::Transport;

use super::TransportFactory;
use super::kit::{connected, event, listening, send, send_all, unsendable};

/// Checks that every field of an event arrives unchanged, with its timestamp accurate to the millisecond.
pub async fn an_event_arrives_whole<F: TransportFactory>(factory: &F) {
    let there = factory.destination("whole").await;
    let (receiver, heard) = listening(factory, "whole", std::slice::from_ref(&there)).await;
    let sender = connected(factory, "senders").await;
    let mut sent = event("e1", Some("order-1"));
    // In the order of their names, because AMQP keeps no other.
    sent.headers = Headers::new([("tenant", "acmé"), ("traceparent", "00-ab-cd-01")]).unwrap();
    sent.correlation_id = "flow-1".into();
    sent.causation_id = Some("command-1".into());
    send_all(&sender, &there, std::slice::from_ref(&sent)).await;
    heard.until(1).await;
    let received = heard.stored().remove(0);
    assert_eq!(received.event, sent);
    assert_eq!(*received.destination, *there);
    sender.close().await.unwrap();
    receiver.close().await.unwrap();
}

/// Checks that a payload arrives byte for byte, including the exact digits of numbers and non-ASCII text.
pub async fn a_payload_arrives_byte_for_byte<F: TransportFactory>(factory: &F) {
    let there = factory.destination("payloads").await;
    let (receiver, heard) = listening(factory, "payloads", std::slice::from_ref(&there)).await;
    let sender = connected(factory, "senders").await;
    let payloads = [
        r#"{"z":12.50,"a":12345678901234567890,"n":null}"#,
        r#"{"name":"Zoë 😀","tab":"\t"}"#,
        "[]",
        "null",
    ];
    let events: Vec<Envelope> = payloads
        .iter()
        .enumerate()
        .map(|(number, payload)| {
            let mut event = event(&format!("e{number}"), Some("k"));
            event.payload = RawPayload::new(*payload).unwrap();
            event
        })
        .collect();
    send_all(&sender, &there, &events).await;
    heard.until(events.len()).await;
    let stored = heard.stored();
    let arrived: Vec<&str> = stored
        .iter()
        .map(|one| one.event.payload.as_str())
        .collect();
    assert_eq!(arrived, payloads);
    sender.close().await.unwrap();
    receiver.close().await.unwrap();
}

/// Checks that events with the same ordering key arrive in order, even while events with other keys are sent
/// concurrently.
pub async fn events_of_a_key_arrive_in_order<F: TransportFactory>(factory: &F) {
    const KEYS: usize = 6;
    const EACH: usize = 40;
    let there = factory.destination("order").await;
    let (receiver, heard) = listening(factory, "order", std::slice::from_ref(&there)).await;
    let sender = connected(factory, "senders").await;
    let of_key = |key: usize| -> Vec<Envelope> {
        let name = format!("key-{key}");
        (0..EACH)
            .map(|number| event(&format!("{key}-{number}"), Some(&name)))
            .collect()
    };
    let all: Vec<Vec<Envelope>> = (0..KEYS).map(of_key).collect();
    let sends = all.iter().map(|events| send_all(&sender, &there, events));
    futures_util::future::join_all(sends).await;
    heard.until(KEYS * EACH).await;
    let ids = heard.ids();
    for (key, events) in all.iter().enumerate() {
        let start = format!("{key}-");
        let arrived: Vec<&String> = ids.iter().filter(|id| id.starts_with(&start)).collect();
        let sent: Vec<String> = events.iter().map(|event| event.id.to_string()).collect();
        assert_eq!(arrived, sent.iter().collect::<Vec<_>>(), "key {key}");
    }
    sender.close().await.unwrap();
    receiver.close().await.unwrap();
}

/// Checks that an event that can never be sent fails with a permanent error, so the bus dead-letters it instead of
/// retrying forever.
pub async fn what_can_never_be_sent_is_refused_for_good<F: TransportFactory>(factory: &F) {
    let there = factory.destination("refused").await;
    let sender = connected(factory, "senders").await;
    let (confirmed, answer) = send(&sender, &there, &[&unsendable("e1", None)]).await;
    let error = answer.expect_err("no wire can carry this event");
    assert!(!error.is_retryable(), "{error}");
    assert_eq!(confirmed, 0);
    sender.close().await.unwrap();
}

/// Checks that a transport stops at the first rejected event in a batch of events with the same ordering key. The later
/// events must not be sent, so that they cannot overtake the rejected one.
pub async fn nothing_overtakes_an_event_that_failed<F: TransportFactory>(factory: &F) {
    let there = factory.destination("behind").await;
    let (receiver, heard) = listening(factory, "behind", std::slice::from_ref(&there)).await;
    let sender = connected(factory, "senders").await;
    let (first, refused, last) = (
        event("e1", Some("k")),
        unsendable("e2", Some("k")),
        event("e3", Some("k")),
    );
    let (confirmed, answer) = send(&sender, &there, &[&first, &refused, &last]).await;
    assert!(answer.is_err());
    assert_eq!(confirmed, 1, "one event stands before the refused one");
    // It is repaired meanwhile.
    let repaired = event("e2", Some("k"));
    send_all(&sender, &there, &[repaired, last]).await;
    heard.until(3).await;
    assert_eq!(heard.ids(), ["e1", "e2", "e3"]);
    sender.close().await.unwrap();
    receiver.close().await.unwrap();
}

/// Checks that the rejection of one event does not cause other events that are sent concurrently to fail.
pub async fn a_refused_event_takes_no_neighbour_along<F: TransportFactory>(factory: &F) {
    let there = factory.destination("neighbours").await;
    let (receiver, heard) = listening(factory, "neighbours", std::slice::from_ref(&there)).await;
    let sender = connected(factory, "senders").await;
    let is_refused = |number: usize| number % 10 == 3;
    let events: Vec<Envelope> = (0..50)
        .map(|number| {
            let id = format!("e{number}");
            if is_refused(number) {
                unsendable(&id, None)
            } else {
                event(&id, None)
            }
        })
        .collect();
    let sends = events
        .iter()
        .map(async |event| send(&sender, &there, &[event]).await.1);
    let answers = futures_util::future::join_all(sends).await;
    for (number, answer) in answers.iter().enumerate() {
        assert_eq!(answer.is_err(), is_refused(number), "e{number}: {answer:?}");
    }
    heard.until(45).await;
    sender.close().await.unwrap();
    receiver.close().await.unwrap();
}

/// Checks that a transport neither confirms a send nor fails it permanently during a broker outage. Once the broker is
/// back, every event must arrive.
pub async fn a_broker_that_is_away_loses_nothing<F: TransportFactory>(factory: &F) {
    let there = factory.destination("away").await;
    let (receiver, heard) = listening(factory, "away", std::slice::from_ref(&there)).await;
    let sender = connected(factory, "senders").await;
    send_all(&sender, &there, &[event("e1", Some("k"))]).await;
    factory.stop_broker().await;
    let second = event("e2", Some("k"));
    // A client may wait for the broker instead of answering.
    let events = [&second];
    let sending = send(&sender, &there, &events);
    if let Ok((confirmed, answer)) = tokio::time::timeout(factory.patience() / 10, sending).await {
        let error = answer.expect_err("it has confirmed an event without a broker");
        assert!(error.is_retryable(), "{error}");
        assert_eq!(confirmed, 0);
    }
    factory.start_broker().await;
    let again = async {
        while send(&sender, &there, &[&second]).await.1.is_err() {
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
    };
    let came_back = tokio::time::timeout(factory.patience(), again).await;
    assert!(
        came_back.is_ok(),
        "the broker is back, and nothing can be sent"
    );
    send_all(&sender, &there, &[event("e3", Some("k"))]).await;
    heard.until(3).await;
    assert_eq!(heard.ids(), ["e1", "e2", "e3"]);
    sender.close().await.unwrap();
    receiver.close().await.unwrap();
}
