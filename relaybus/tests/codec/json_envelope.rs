//! `JsonEnvelope`: every mapping option, and invalid mappings.

use relaybus::Envelope;
use relaybus::codec::{
    Binding, Codec, JsonEnvelope, JsonEnvelopeBuilder, Message, Position, TimeFormat, body, header,
};
use relaybus::event::{EventType, RawPayload};
use relaybus::transport::WireType;

use crate::{PAYLOAD, TIME, bare_event, full_event, refusal};

/// A mapping that puts the event type, id and payload in the message body.
fn basic() -> JsonEnvelopeBuilder {
    JsonEnvelope::typed_by(body("type"))
        .id(body("id"))
        .payload("data")
}

fn record(body: &'static str) -> Message<'static> {
    let mut record = Message::kafka("orders")
        .with_body(body)
        .with_timestamp(TIME);
    record.position = Some(Position {
        partition: 0,
        offset: 7,
    });
    record
}

fn named(event_type: &'static str, name: &str) -> WireType {
    WireType {
        event_type: EventType::from_static(event_type),
        name: name.to_owned(),
    }
}

#[test]
fn a_bare_payload_with_metadata_in_headers_round_trips() {
    let codec = JsonEnvelope::typed_by(header("event-type"))
        .broker_id()
        .whole_body()
        .source(header("sender"))
        .correlation_id(header("flow"))
        .causation_id(header("cause"))
        .build()
        .unwrap();
    let event = full_event(&[("tenant", "acme")]);
    for binding in [Binding::Kafka, Binding::Amqp] {
        let message = codec.encode(&event, binding).unwrap();
        assert_eq!(message.text().unwrap(), PAYLOAD);
        let mut expected = event.clone();
        if binding == Binding::Amqp {
            // AMQP has no record key, and its timestamps are whole seconds.
            expected.key = None;
            expected.occurred_at = message.timestamp.unwrap();
        }
        assert_eq!(codec.decode(&message).unwrap(), expected);
    }
    // A record from another producer has no id, so the codec derives one from the Kafka offset.
    let foreign = record("1").with_header("event-type", "a.v1");
    assert_eq!(
        codec.decode(&foreign).unwrap().id.as_str(),
        "kafka:orders:0:7"
    );
}

#[test]
fn a_small_integer_id_is_read_as_a_string_and_invalid_fields_are_rejected() {
    let codec = basic().build().unwrap();
    let read = |body| codec.decode(&record(body));
    let event = read(r#"{"type":"a.v1","id":42,"data":null}"#).unwrap();
    assert_eq!((event.id.as_str(), event.payload.as_str()), ("42", "null"));
    for (body, reason) in [
        (
            r#"{"type":"a.v1","id":9007199254740993,"data":1}"#,
            "the field `id` of the message body is not a string",
        ),
        (
            r#"{"type":"a.v1","id":1.5,"data":1}"#,
            "the field `id` of the message body is not a string",
        ),
        (
            r#"{"type":{},"id":"1","data":1}"#,
            "the field `type` of the message body is not a string",
        ),
        (r#"{"type":"a.v1","data":1}"#, "the message has no id"),
        (
            r#"{"type":"a.v1","id":"","data":1}"#,
            "the message has no id",
        ),
        (r#"{"id":"1","data":1}"#, "the message has no event type"),
        (r#"{"type":"a.v1","id":"1"}"#, "the message has no payload"),
        ("[]", "the message body is not a JSON object"),
        ("", "the message body is not a JSON object"),
    ] {
        assert_eq!(refusal(&codec, &record(body)), reason, "{body}");
    }
}

#[test]
fn a_missing_id_can_fall_back_to_the_broker_id() {
    let codec = JsonEnvelope::typed_by(body("type"))
        .id_or_broker_id(body("id"))
        .payload("data")
        .build()
        .unwrap();
    let id = |body| codec.decode(&record(body)).unwrap().id.to_string();
    assert_eq!(id(r#"{"type":"a.v1","id":"x","data":1}"#), "x");
    assert_eq!(id(r#"{"type":"a.v1","data":1}"#), "kafka:orders:0:7");
}

#[test]
fn timestamps_round_trip_in_all_three_formats() {
    for (format, written, millis) in [
        (
            TimeFormat::Rfc3339,
            r#""at":"2026-05-01T10:00:00.123Z""#,
            123,
        ),
        (TimeFormat::EpochMillis, r#""at":1777629600123"#, 123),
        (TimeFormat::EpochSeconds, r#""at":1777629600}"#, 0),
    ] {
        let codec = basic()
            .occurred_at(body("at"))
            .time_format(format)
            .build()
            .unwrap();
        let event = full_event(&[]);
        let message = codec.encode(&event, Binding::Kafka).unwrap();
        assert!(message.text().unwrap().contains(written), "{message:?}");
        let read = codec.decode(&message).unwrap().occurred_at;
        assert_eq!(read.as_millis() % 1000, millis, "{format:?}");
    }
    let codec = basic().occurred_at(body("at")).build().unwrap();
    assert_eq!(
        refusal(
            &codec,
            &record(r#"{"type":"a.v1","id":"1","data":1,"at":"GMT"}"#)
        ),
        "the message's time `GMT` is not a valid timestamp in the configured format"
    );
}

#[test]
fn unmapped_fields_are_kept_in_the_payload() {
    let codec = basic()
        .headers_at_top_level()
        .other_fields("wire")
        .field_order(["type", "id", "data", "userId", "attempt", "meta"])
        .build()
        .unwrap();
    let text = r#"{"type":"a.v1","id":"1","data":{"orderId":2},"userId":"u-9","attempt":2,"meta":{"v":1.0}}"#;
    let event = codec.decode(&record(text)).unwrap();
    assert_eq!(
        event.payload.as_str(),
        r#"{"orderId":2,"wire":{"attempt":2,"meta":{"v":1.0}}}"#
    );
    assert_eq!(event.headers.as_json(), r#"{"userId":"u-9"}"#);
    let written = codec.encode(&event, Binding::Kafka).unwrap();
    assert_eq!(written.text().unwrap(), text);

    let empty = codec
        .decode(&record(r#"{"type":"a.v1","id":"1","data":{}}"#))
        .unwrap();
    assert_eq!(empty.payload.as_str(), r#"{"wire":{}}"#);
    for (body, reason) in [
        (
            r#"{"type":"a.v1","id":"1","data":5,"n":1}"#,
            "the codec cannot copy the message's extra top-level fields into the payload, because the payload is not a JSON object: send an object as the payload, or remove `.other_fields(..)` from the codec",
        ),
        (
            r#"{"type":"a.v1","id":"1","data":{"wire":1}}"#,
            "the message's payload already has the field `wire`, so the codec cannot copy the message's extra top-level fields into a field of that name: pass a different field name to `.other_fields(..)`",
        ),
    ] {
        assert_eq!(refusal(&codec, &record(body)), reason);
    }
    let mut clashing = bare_event("1");
    clashing.payload = RawPayload::new(r#"{"wire":{"id":5}}"#).unwrap();
    assert!(codec.encode(&clashing, Binding::Kafka).is_err());
}

#[test]
fn event_headers_that_collide_with_mapped_or_reserved_headers_are_rejected() {
    let codec = JsonEnvelope::typed_by(header("event-type"))
        .id(header("message-id"))
        .whole_body()
        .extra(header("schema"), |_| "orders/v1".into())
        .build()
        .unwrap();
    for name in ["Event-Type", "schema", "content-type", "relaybus-event-id"] {
        let event = full_event(&[(name, "x")]);
        let refused = codec.encode(&event, Binding::Kafka).unwrap_err();
        assert!(refused.reason().contains(name), "{refused}");
    }
    let event = full_event(&[("x-death", "x")]);
    assert!(codec.encode(&event, Binding::Amqp).is_err());
    let event = full_event(&[("tenant", "acme")]);
    let message = codec.encode(&event, Binding::Kafka).unwrap();
    assert_eq!(message.header("schema"), Some("orders/v1"));
    assert_eq!(codec.decode(&message).unwrap().headers, event.headers);
}

#[test]
fn values_that_an_event_lacks_are_left_out() {
    let codec = basic()
        .key(body("meta.keys.1"))
        .causation_id(body("meta.cause"))
        .build()
        .unwrap();
    let text = |event: Envelope| {
        let message = codec.encode(&event, Binding::Kafka).unwrap();
        message.text().unwrap().to_owned()
    };
    assert!(text(bare_event("1")).ends_with("\"note\":null}}"));
    assert!(
        text(full_event(&[])).ends_with(r#""meta":{"keys":[null,"order-1"],"cause":"command-1"}}"#)
    );
}

#[test]
fn event_types_map_to_wire_names_and_collisions_are_rejected() {
    let codec = basic()
        .wire_types([named("order.placed.v1", "Order Placed")])
        .build()
        .unwrap();
    let event = bare_event("1");
    let message = codec.encode(&event, Binding::Amqp).unwrap();
    assert!(
        message
            .text()
            .unwrap()
            .starts_with(r#"{"type":"Order Placed","#)
    );
    assert_eq!(
        message.properties.message_type.as_deref(),
        Some("Order Placed")
    );
    assert_eq!(codec.decode(&message).unwrap().event_type, event.event_type);

    // Catalogs and routes may repeat the codec's wire names and add more.
    let more = codec
        .with_wire_types(&[
            named("order.placed.v1", "Order Placed"),
            named("a.v1", "order.shipped.v1"),
        ])
        .unwrap();
    let mut clashing = event;
    clashing.event_type = EventType::from_static("order.shipped.v1");
    assert!(more.encode(&clashing, Binding::Kafka).is_err());
    for names in [
        named("order.placed.v1", "placed"),
        named("b.v1", "Order Placed"),
    ] {
        let error = codec.with_wire_types(&[names]).err().unwrap();
        assert_eq!(error.code(), "RELAYBUS_WIRE_TYPE_COLLISION");
    }
}

#[test]
fn a_codec_with_a_fixed_type_rejects_other_event_types() {
    let codec = JsonEnvelope::fixed_type(EventType::from_static("order.placed.v1"))
        .id(body("id"))
        .payload("data")
        .build()
        .unwrap();
    let mut event = bare_event("1");
    let message = codec.encode(&event, Binding::Kafka).unwrap();
    assert_eq!(codec.decode(&message).unwrap().event_type, event.event_type);
    event.event_type = EventType::from_static("order.shipped.v1");
    assert!(codec.encode(&event, Binding::Kafka).is_err());
    let error = codec.with_wire_types(&[named("a.v1", "A")]).err().unwrap();
    assert_eq!(error.code(), "RELAYBUS_WIRE_TYPES_UNSUPPORTED");
}

#[test]
fn invalid_mappings_are_rejected_by_build() {
    let bare = || JsonEnvelope::typed_by(header("t")).broker_id().whole_body();
    for (mapping, word) in [
        (basic().key(body("id")), "`id`"),
        (basic().key(body("id.inner")), "`id.inner`"),
        (basic().key(body("a..b")), "`a..b`"),
        (basic().key(body("a.1")).source(body("a.b")), "`a.b`"),
        (basic().extra(body("data"), |_| 1.into()), "`data`"),
        (basic().key(header("k")).source(header("K")), "`K`"),
        (basic().key(header("Content-Type")), "`Content-Type`"),
        (bare().key(body("key")), "`key`"),
        (bare().headers_at_top_level(), "give the payload a path"),
        (bare().other_fields("wire"), "give the payload a path"),
    ] {
        let error = mapping.build().unwrap_err();
        assert_eq!(error.code(), "RELAYBUS_CONFIGURATION");
        assert!(error.to_string().contains(word), "{error}");
    }
}
