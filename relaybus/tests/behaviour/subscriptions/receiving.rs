//! Received events whose type has no handler in the receiving process.

use relaybus::event::{EventId, EventType, RawPayload};
use relaybus::transport::ReceiveOutcome;
use relaybus::{Envelope, Error, Handler};

use super::{PLACED, SHIPPED, Service, recording, started};
use crate::kit::{Logged, Seen, pass, secs, start_time};

fn message(event_type: &'static str, number: u32) -> Envelope {
    let id = EventId::new(format!("{event_type}-{number}")).unwrap();
    let payload = RawPayload::stored(format!(r#"{{"order_id":"o{number}","number":{number}}}"#));
    Envelope::new(
        id,
        EventType::from_static(event_type),
        "elsewhere",
        payload,
        start_time(),
    )
}

#[tokio::test(start_paused = true)]
async fn a_receiver_stores_a_type_without_a_handler_silently_unless_it_drops_such_messages() {
    for (drops, outcome, expected) in [
        (false, ReceiveOutcome::Accepted, 1),
        (true, ReceiveOutcome::Ignored, 0),
    ] {
        let (service, log) = (Service::new(), Logged::capture());
        let receiver = service.builder().drop_unhandled_messages(drops);
        let receiver = started(receiver.handler(recording("h", &[PLACED]).0)).await;
        assert_eq!(
            receiver.receive(message(SHIPPED, 1)).await.unwrap(),
            outcome
        );
        assert_eq!(log.with(SHIPPED), [""; 0]);
        let (handler, handled) = recording("new", &[SHIPPED]);
        let worker = started(service.builder().handler(handler)).await;
        assert_eq!(
            receiver.receive(message(SHIPPED, 2)).await.unwrap(),
            ReceiveOutcome::Accepted
        );
        worker.until_idle().await.unwrap();
        assert_eq!(handled.count(), expected + 1);
    }
}

/// The type has no `#[consumer]` in this program, so a bus without its handler lacks it.
#[derive(relaybus::Event, serde::Serialize, serde::Deserialize)]
#[event("order.weighed.v1", key = order_id)]
struct Weighed {
    order_id: String,
    number: u32,
}

#[tokio::test(start_paused = true)]
async fn messages_without_keys_run_in_order_and_a_dead_letter_does_not_park_them() {
    let (service, seen) = (Service::new(), Seen::<u32>::default());
    let handler = || {
        let seen = seen.clone();
        Handler::new("h", move |event: Envelope<Weighed>, _| {
            let (seen, number) = (seen.clone(), event.payload.number);
            async move {
                pass(secs((200 - number).into())).await;
                seen.push(number);
                (number != 3).ok_or(Error::non_retryable("rejected"))
            }
        })
    };
    started(service.builder().handler(handler()))
        .await
        .stop()
        .await
        .unwrap();
    let receiver = service.api();
    for number in 0..200 {
        receiver
            .receive(message("order.weighed.v1", number))
            .await
            .unwrap();
    }
    let worker = started(service.builder().handler(handler())).await;
    pass(secs(1)).await;
    let needs = worker.admin().needs().await.unwrap();
    assert!(needs[0].headline.ends_with("one at a time"), "{needs:?}");
    worker.until_idle().await.unwrap();
    assert_eq!(seen.all(), Vec::from_iter(0..200));
}

#[tokio::test(start_paused = true)]
async fn a_message_gets_no_implicit_key_if_its_handlers_declare_none() {
    let service = Service::new();
    let (handler, handled) = recording("h", &["order.counted.v1"]);
    let worker = started(service.builder().handler(handler)).await;
    let receiver = started(service.builder()).await;
    receiver
        .receive(message("order.counted.v1", 1))
        .await
        .unwrap();
    worker.until_idle().await.unwrap();
    assert_eq!(handled.all()[0].key, None);
}
