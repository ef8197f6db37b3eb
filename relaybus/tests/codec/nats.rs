//! What is particular to the codecs on NATS.

use relaybus::codec::{
    Binding, CloudEvents, Codec, JsonEnvelope, Message, PlainJson, Position, body, fixed,
    from_header, header,
};
use relaybus::event::EventType;
use relaybus::transport::WireType;

use crate::{TIME, full_event, refusal};

/// Adds what the transport adds to a received message.
fn received(message: Message<'_>) -> Message<'_> {
    let mut message = message.with_header("Nats-Msg-Id", "m-1");
    message.destination = "orders.eu".into();
    message.position = Some(Position {
        partition: 0,
        offset: 7,
    });
    message.with_timestamp(TIME)
}

fn foreign() -> Message<'static> {
    received(Message::new(Binding::Nats).with_body("{}"))
}

#[test]
fn cloud_events_keep_headers_with_reserved_names() {
    let names = [
        "ce-id",
        "ce_id",
        "Content-Type",
        "Nats-Msg-Id",
        "x-relaybus-h-a",
    ];
    let event = full_event(&names.map(|name| (name, "own")));
    let plain = PlainJson::typed_by(fixed("other.v1"));
    for codec in [
        &CloudEvents::Binary as &dyn Codec,
        &CloudEvents::Structured,
        &plain,
    ] {
        let message = received(codec.encode(&event, Binding::Nats).unwrap());
        assert_eq!(codec.decode(&message).unwrap(), event);
    }
}

#[test]
fn a_message_without_an_id_is_identified_by_its_position() {
    let codec = PlainJson::typed_by(fixed("order.placed.v1"));
    let event = codec.decode(&foreign()).unwrap();
    assert_eq!(event.id.as_str(), "nats:orders.eu:7");
    assert_eq!((&*event.source, event.occurred_at), ("orders.eu", TIME));
}

#[test]
fn the_message_id_is_readable_but_is_not_a_header_of_the_event() {
    let codec = PlainJson::typed_by(fixed("order.placed.v1")).id(from_header("Nats-Msg-Id"));
    let message = foreign().with_header("traceparent", "00-ab-cd-01");
    let event = codec.decode(&message).unwrap();
    assert_eq!(event.id.as_str(), "m-1");
    let headers: Vec<_> = event.headers.iter().collect();
    assert_eq!(headers, [("traceparent", "00-ab-cd-01")]);
}

#[test]
fn a_json_envelope_keeps_the_id_the_key_the_trace_and_the_wire_name() {
    let codec = JsonEnvelope::typed_by(body("type"))
        .broker_id()
        .payload("data")
        .source(header("sender"))
        .correlation_id(header("flow"))
        .causation_id(header("cause"))
        .build()
        .unwrap();
    let name = WireType {
        event_type: EventType::from_static("order.placed.v1"),
        name: "Order Placed".into(),
    };
    let codec = codec.with_wire_types(&[name]).unwrap();
    let event = full_event(&[("traceparent", "00-ab-cd-01")]);
    let message = received(codec.encode(&event, Binding::Nats).unwrap());
    assert!(message.text().unwrap().contains(r#""type":"Order Placed""#));
    assert_eq!(codec.decode(&message).unwrap(), event);
    let clashing = full_event(&[("Nats-Msg-Id", "own")]);
    assert!(codec.encode(&clashing, Binding::Nats).is_err());
}

#[test]
fn a_cloud_event_with_another_content_type_is_rejected() {
    let message = foreign()
        .with_header("ce-specversion", "1.0")
        .with_header("ce-datacontenttype", "text/xml");
    assert!(refusal(&CloudEvents::Binary, &message).contains("text/xml"));
}
