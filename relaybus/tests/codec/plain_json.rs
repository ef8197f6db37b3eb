//! `PlainJson`, which decodes JSON messages that have no event envelope.

use relaybus::clock::Timestamp;
use relaybus::codec::{
    Binding, CloudEvents, Codec, Message, PlainJson, Position, fixed, from_field, from_header,
};

use crate::{TIME, bare_event, refusal};

fn record(body: &'static str) -> Message<'static> {
    let mut record = Message::kafka("orders")
        .with_body(body)
        .with_timestamp(TIME);
    record.position = Some(Position {
        partition: 3,
        offset: 17,
    });
    record
}

#[test]
fn event_metadata_defaults_to_values_from_the_kafka_record() {
    let codec = PlainJson::typed_by(from_header("event-type"));
    let record = record("[1, 2.0]")
        .with_header("event-type", "order.placed.v1")
        .with_key("k");
    let event = codec.decode(&record).unwrap();
    assert_eq!(event.id.as_str(), "kafka:orders:3:17");
    assert_eq!((&*event.source, event.occurred_at), ("orders", TIME));
    assert_eq!(event.key.unwrap().as_str(), "k");
    assert_eq!(event.payload.as_str(), "[1, 2.0]");
    assert_eq!(
        event.headers.as_json(),
        r#"{"event-type":"order.placed.v1"}"#
    );
}

#[test]
fn extractor_functions_supply_the_id_key_source_and_time() {
    let codec = PlainJson::typed_by(fixed("order.placed.v1"))
        .id(from_field("order.number"))
        .key(from_field("customer"))
        .source(|_| Some("legacy".to_owned()))
        .occurred_at(|_| Some(Timestamp::EPOCH));
    let event = codec
        .decode(&record(r#"{"order":{"number":42},"customer":"c-1"}"#))
        .unwrap();
    assert_eq!((event.id.as_str(), &*event.source), ("42", "legacy"));
    assert_eq!(event.key.unwrap().as_str(), "c-1");
    assert_eq!(event.occurred_at, Timestamp::EPOCH);
    // The default applies when an extractor finds nothing.
    let event = codec.decode(&record("{}")).unwrap();
    assert_eq!(event.id.as_str(), "kafka:orders:3:17");
}

/// The codec must not fall back to the Kafka offset as the id. A resent event has a new offset, so it would
/// not be deduplicated.
#[test]
fn numeric_and_boolean_ids_are_read_verbatim() {
    let codec = PlainJson::typed_by(fixed("order.placed.v1"))
        .id(from_field("id"))
        .key(from_field("id"));
    for value in [
        "1234567890123456789",
        "98765432109876543210987",
        "1.50",
        "true",
    ] {
        let body = format!(r#"{{"id": {value} }}"#);
        let message = record("").with_body(body.as_str());
        let event = codec.decode(&message).unwrap();
        assert_eq!([event.id.as_str(), event.key.unwrap().as_str()], [value; 2]);
    }
}

#[test]
fn the_plain_json_codec_also_decodes_cloud_events() {
    let codec = PlainJson::typed_by(fixed("unknown.v1"));
    let event = bare_event("e-1");
    for mode in [CloudEvents::Binary, CloudEvents::Structured] {
        let message = mode.encode(&event, Binding::Kafka).unwrap();
        assert_eq!(codec.decode(&message).unwrap(), event, "{mode:?}");
    }
    assert_eq!(
        codec.encode(&event, Binding::Kafka),
        CloudEvents::Binary.encode(&event, Binding::Kafka)
    );
}

#[test]
fn a_message_without_a_type_or_id_is_rejected() {
    let codec = PlainJson::typed_by(from_field("type"));
    let message = Message::amqp("orders").with_timestamp(TIME);
    assert_eq!(
        refusal(&codec, &message.clone().with_body("{}")),
        "the message has no event type"
    );
    assert_eq!(
        refusal(&codec, &message.with_body(r#"{"type":"a.v1"}"#)),
        "the message has no id, and the broker provides no stable id for it"
    );
}
