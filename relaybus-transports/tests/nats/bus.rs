//! The transport with a bus and with each codec.

use std::sync::Arc;

use relaybus::codec::{CloudEvents, JsonEnvelope, PlainJson, body, fixed, from_header};
use relaybus::event::RawPayload;
use relaybus::transport::Transport;
use relaybus_testing::transport_suite::kit::send_all;

use crate::kit::{Hang, ONE_NODE, STREAM, SUBJECT, numbered, send_numbers};
use crate::{stopped_bus, wire_names};

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_bus_is_freed() {
    let site = ONE_NODE.start("");
    stopped_bus::is_freed(site.options().build().unwrap(), SUBJECT).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn wire_names_are_received() {
    let site = ONE_NODE.start("");
    let transport =
        |codec| -> Arc<dyn Transport> { Arc::new(site.options().codec(codec).build().unwrap()) };
    wire_names::are_received("nats", SUBJECT, transport).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_structured_cloud_event_and_a_json_envelope_keep_their_key_and_time() {
    let site = ONE_NODE.start("");
    let envelope = JsonEnvelope::typed_by(body("type"))
        .broker_id()
        .payload("data");
    let envelope = site.options().codec(envelope.build().unwrap());
    for (number, options) in [site.options().codec(CloudEvents::Structured), envelope]
        .into_iter()
        .enumerate()
    {
        let subject = format!("orders.{number}");
        let member = site
            .try_join(options, &[&subject], Hang::Never)
            .await
            .unwrap();
        send_all(&member.transport, &subject, &[numbered(number)]).await;
        site.heard.until(number + 1).await;
        let (received, sent) = (site.heard.stored().remove(number).event, numbered(number));
        assert_eq!(
            (
                received.id,
                received.key,
                received.payload,
                received.occurred_at
            ),
            (sent.id, sent.key, sent.payload, sent.occurred_at)
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn plain_json_is_identified_by_its_message_id_or_its_position() {
    let site = ONE_NODE.start("");
    site.put(b"Nats-Msg-Id: m-1\r\n", b"{}");
    site.put(b"", b"{}");
    let codec = PlainJson::typed_by(fixed("order.placed.v1")).id(from_header("Nats-Msg-Id"));
    let _member = site
        .try_join(site.options().codec(codec), &["orders.>"], Hang::Never)
        .await
        .unwrap();
    site.heard.until(2).await;
    assert_eq!(site.heard.ids(), ["m-1", "nats:orders.placed:2"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_stream_drops_a_resent_event_but_not_another_source_subject_or_payload() {
    let site = ONE_NODE.start(r#""duplicate_window":3600000000000"#);
    let sender = site.sender().await;
    send_numbers(&sender, 0..1).await;
    send_numbers(&sender, 0..1).await;
    assert_eq!(site.messages(STREAM).len(), 1);
    let mut foreign = numbered(0);
    foreign.set_source("other");
    send_all(&sender, SUBJECT, &[foreign]).await;
    send_all(&sender, "orders.other", &[numbered(0)]).await;
    assert_eq!(site.messages(STREAM).len(), 3);
    let mut reused = numbered(0);
    reused.payload = RawPayload::new("2").unwrap();
    send_all(&sender, SUBJECT, &[reused]).await;
    assert_eq!(site.messages(STREAM).len(), 4);
}
