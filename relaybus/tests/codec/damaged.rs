//! Corrupted and hostile messages. A decoder never panics, and an event that it decodes survives
//! another round trip.

use relaybus::codec::{
    Binding, CloudEvents, Codec, JsonEnvelope, Message, PlainJson, Position, body, from_field,
    header,
};

use crate::{TIME, full_event};

fn codecs() -> Vec<Box<dyn Codec>> {
    let mapped = JsonEnvelope::typed_by(body("type.0"))
        .id_or_broker_id(body("id"))
        .payload("data")
        .key(body("meta.key"))
        .correlation_id(body("meta.flow"))
        .occurred_at(body("meta.at"))
        .headers_at_top_level()
        .other_fields("wire");
    let bare = JsonEnvelope::typed_by(header("type"))
        .id(header("id"))
        .whole_body();
    vec![
        Box::new(CloudEvents::Binary),
        Box::new(CloudEvents::Structured),
        Box::new(mapped.build().unwrap()),
        Box::new(bare.build().unwrap()),
        Box::new(PlainJson::typed_by(from_field("type.0")).id(from_field("id"))),
    ]
}

/// Fragments with a special meaning to a decoder.
const PIECES: [&str; 24] = [
    "{",
    "}",
    "[",
    "]",
    "\"",
    ",",
    ":",
    "\\u0000",
    "\\ud800",
    "\\",
    "null",
    "1e999",
    "-0",
    "{}",
    "\u{0}",
    "é",
    "\"id\":",
    "\"data\":",
    "\"type\":",
    "1.0",
    "T",
    "Z",
    "99999999999999999999",
    "\"wire\":{}",
];

/// Randomly truncates, duplicates or replaces bytes, or inserts one of `PIECES`.
fn damage(bytes: &mut Vec<u8>, chance: &mut fastrand::Rng) {
    for _ in 0..chance.usize(1..4) {
        let at = chance.usize(0..=bytes.len());
        let end = (at + chance.usize(0..12)).min(bytes.len());
        match chance.u8(0..5) {
            0 => bytes.truncate(at),
            1 => drop(bytes.drain(at..end)),
            2 => {
                let again = bytes[at..end].to_vec();
                bytes.splice(at..at, again);
            }
            3 if at < bytes.len() => bytes[at] = chance.u8(..),
            _ => {
                let piece = chance.choice(PIECES).unwrap_or_default();
                bytes.splice(at..at, piece.bytes());
            }
        }
    }
}

fn damaged(message: &Message<'_>, chance: &mut fastrand::Rng) -> Message<'static> {
    let mut message = message.clone().into_owned();
    if message.headers.is_empty() || chance.bool() {
        damage(message.body.get_or_insert_default().to_mut(), chance);
    }
    if !message.headers.is_empty() && chance.bool() {
        let one = chance.usize(0..message.headers.len());
        damage(message.headers[one].1.to_mut(), chance);
        let mut name = message.headers[one].0.as_bytes().to_vec();
        if chance.u8(0..4) == 0 {
            damage(&mut name, chance);
            message.headers[one].0 = String::from_utf8_lossy(&name).into_owned().into();
        }
    }
    if chance.u8(0..8) == 0 {
        message.headers.pop();
    }
    message
}

#[test]
fn decoders_never_panic_on_corrupted_messages() {
    let seed = 7;
    let mut chance = fastrand::Rng::with_seed(seed);
    let codecs = codecs();
    let event = full_event(&[("traceparent", "00-ab-cd-01"), ("ce_x", "y")]);
    let mut read = 0;
    for round in 0..12_000 {
        let codec = &codecs[round % codecs.len()];
        let binding = [Binding::Kafka, Binding::Amqp, Binding::Nats][chance.usize(..3)];
        let mut message = codec.encode(&event, binding).unwrap();
        message.destination = "orders".into();
        message.timestamp = Some(TIME);
        message.position = Some(Position {
            partition: 0,
            offset: 1,
        });
        let message = damaged(&message, &mut chance);
        for decoder in &codecs {
            let Ok(event) = decoder.decode(&message) else {
                continue;
            };
            read += 1;
            // A decoded event must round-trip, unless the format cannot encode it.
            let Ok(mut again) = decoder.encode(&event, binding) else {
                continue;
            };
            again.timestamp = again.timestamp.or(Some(event.occurred_at));
            let again = decoder.decode(&again);
            let id = again.map(|event| event.id);
            assert_eq!(
                id.as_ref(),
                Ok(&event.id),
                "round {round} of seed {seed}: {message:?}"
            );
        }
    }
    assert!(
        read > 1_000,
        "only {read} damaged messages could be read: the damage is too great"
    );
}

#[test]
fn deeply_nested_and_very_long_bodies_return_an_error() {
    let deep = "[".repeat(200_000);
    let nested = format!(
        "{{\"data\":{}1{}}}",
        "{\"a\":".repeat(100_000),
        "}".repeat(100_000)
    );
    let members = format!("{{{}\"id\":1}}", "\"a\":0,".repeat(100_000));
    for codec in codecs() {
        for text in [&deep, &nested, &members] {
            let message = Message::kafka("t")
                .with_header("type", "a.v1")
                .with_body(text);
            assert!(codec.decode(&message).is_err());
        }
    }
}
