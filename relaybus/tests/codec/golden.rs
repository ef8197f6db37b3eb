//! Golden files with the exact messages that the codecs write. Other services read these formats,
//! so changing a file is a breaking change.

use std::fmt::Write;

use relaybus::Envelope;
use relaybus::codec::{Binding, CloudEvents, Codec, JsonEnvelope, Message, TimeFormat, body};

use crate::{bare_event, full_event};

/// Renders a message in the format of the golden files.
fn shown(message: &Message<'_>) -> String {
    let text = |bytes: &[u8]| std::str::from_utf8(bytes).unwrap().to_owned();
    let mut out = String::new();
    if message.binding == Binding::Kafka {
        let key = message.key.as_deref().map(text);
        writeln!(out, "key = {key:?}").unwrap();
    }
    if let Some(timestamp) = message.timestamp {
        writeln!(out, "timestamp = {}", timestamp.as_millis()).unwrap();
    }
    let properties = &message.properties;
    for (name, value) in [
        ("content_type", &properties.content_type),
        ("message_id", &properties.message_id),
        ("type", &properties.message_type),
        ("app_id", &properties.app_id),
        ("correlation_id", &properties.correlation_id),
    ] {
        if let Some(value) = value {
            writeln!(out, "{name} = {value}").unwrap();
        }
    }
    for (name, value) in &message.headers {
        writeln!(out, "{name}: {}", text(value)).unwrap();
    }
    writeln!(out, "\n{}", message.text().unwrap()).unwrap();
    out
}

/// Checks that the encoded event matches the golden file and decodes to the same event.
fn check(golden: &str, codec: &dyn Codec, binding: Binding, event: &Envelope) {
    let mut message = codec.encode(event, binding).unwrap();
    assert_eq!(shown(&message), golden);
    message.timestamp = message.timestamp.or(Some(event.occurred_at));
    assert_eq!(&codec.decode(&message).unwrap(), event);
}

/// Event headers, one of which collides with a CloudEvents attribute name.
const HEADERS: [(&str, &str); 2] = [("traceparent", "00-ab-cd-01"), ("CE_id", "my own")];

#[test]
fn binary_mode_on_kafka_matches_its_golden_file() {
    check(
        include_str!("golden/kafka_binary.txt"),
        &CloudEvents::Binary,
        Binding::Kafka,
        &full_event(&HEADERS),
    );
}

#[test]
fn an_event_without_a_key_or_fractional_seconds_matches_its_golden_file() {
    check(
        include_str!("golden/kafka_binary_bare.txt"),
        &CloudEvents::Binary,
        Binding::Kafka,
        &bare_event("e-1"),
    );
}

#[test]
fn structured_mode_on_kafka_matches_its_golden_file() {
    check(
        include_str!("golden/kafka_structured.txt"),
        &CloudEvents::Structured,
        Binding::Kafka,
        &full_event(&HEADERS),
    );
}

#[test]
fn binary_mode_on_rabbitmq_matches_its_golden_file() {
    check(
        include_str!("golden/amqp_binary.txt"),
        &CloudEvents::Binary,
        Binding::Amqp,
        &full_event(&HEADERS),
    );
}

#[test]
fn structured_mode_on_rabbitmq_matches_its_golden_file() {
    check(
        include_str!("golden/amqp_structured.txt"),
        &CloudEvents::Structured,
        Binding::Amqp,
        &full_event(&HEADERS),
    );
}

#[test]
fn both_modes_on_nats_match_their_golden_files() {
    let event = full_event(&[("traceparent", "00-ab-cd-01"), ("CE-id", "my own")]);
    let binary = include_str!("golden/nats_binary.txt");
    check(binary, &CloudEvents::Binary, Binding::Nats, &event);
    let structured = include_str!("golden/nats_structured.txt");
    check(structured, &CloudEvents::Structured, Binding::Nats, &event);
}

#[test]
fn a_mass_transit_envelope_matches_its_golden_file() {
    let codec = JsonEnvelope::typed_by(body("messageType.0"))
        .id(body("messageId"))
        .payload("message")
        .key(body("key"))
        .correlation_id(body("correlationId"))
        .causation_id(body("initiatorId"))
        .occurred_at(body("sentTime"))
        .headers("headers")
        .content_type("application/vnd.masstransit+json")
        .build()
        .unwrap();
    check(
        include_str!("golden/amqp_mass_transit.txt"),
        &codec,
        Binding::Amqp,
        &full_event(&HEADERS),
    );
}

#[test]
fn a_flat_envelope_without_keys_and_headers_matches_its_golden_file() {
    let codec = JsonEnvelope::typed_by(body("type"))
        .id_or_broker_id(body("id"))
        .payload("data")
        .source(body("provider"))
        .occurred_at(body("timestamp"))
        .time_format(TimeFormat::EpochMillis)
        .correlation_id(body("requestId"))
        .headers_at_top_level()
        .extra(body("version"), |_| 2.into())
        .field_order([
            "id",
            "requestId",
            "provider",
            "timestamp",
            "version",
            "type",
            "data",
        ])
        .record_key(|_| None)
        .without_content_type()
        .build()
        .unwrap();
    let mut event = full_event(&[("userId", "u-7")]);
    // The flat format does not carry these fields.
    event.key = None;
    event.causation_id = None;
    check(
        include_str!("golden/kafka_flat.txt"),
        &codec,
        Binding::Kafka,
        &event,
    );
}
