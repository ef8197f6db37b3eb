//! Tests of the codecs: the bytes that they write, and the messages that they decode or reject.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    reason = "tests with helpers of their own"
)]

mod cloud_events;
mod damaged;
mod fuzz_seeds;
mod golden;
mod json_envelope;
mod nats;
mod plain_json;

use relaybus::Envelope;
use relaybus::clock::Timestamp;
use relaybus::codec::{Codec, Message};
use relaybus::event::{EventId, EventType, Headers, OrderingKey, RawPayload};

/// A payload whose text changes if a codec parses and reserializes it.
const PAYLOAD: &str = r#"{"total":12.50,"big":12345678901234567890,"name":"Zoë","note":null}"#;

/// 2026-05-01T10:00:00.123Z.
const TIME: Timestamp = Timestamp::from_micros(1_777_629_600_123_000);

fn bare_event(id: &str) -> Envelope {
    Envelope::new(
        EventId::new(id).unwrap(),
        EventType::from_static("order.placed.v1"),
        "shop",
        RawPayload::new(PAYLOAD).unwrap(),
        Timestamp::from_micros(1_777_629_600_000_000),
    )
}

/// An event with every optional field set.
fn full_event(headers: &[(&str, &str)]) -> Envelope {
    let mut event = bare_event("e-1");
    event.key = Some(OrderingKey::new("order-1").unwrap());
    event.correlation_id = "flow-1".into();
    event.causation_id = Some("command-1".into());
    event.occurred_at = TIME;
    event.headers = Headers::new(headers.iter().copied()).unwrap();
    event
}

/// Returns the reason why the codec rejects the message.
fn refusal(codec: &dyn Codec, message: &Message<'_>) -> String {
    match codec.decode(message) {
        Ok(event) => panic!("{message:?} was read as {event:?}"),
        Err(refusal) => refusal.reason().to_owned(),
    }
}

#[test]
fn a_custom_codec_can_read_a_byte_order_mark_and_a_time_with_an_offset() {
    let mut message = Message::new(relaybus::codec::Binding::Amqp);
    message.body = Some("\u{feff}2026-05-01T12:00:00.123+02:00".as_bytes().into());
    assert_eq!(message.text().unwrap().parse::<Timestamp>().unwrap(), TIME);
}
