//! Passes every input to every decoder, as a message of Kafka, RabbitMQ and NATS. A decoder must not panic and
//! must be deterministic, and an event must keep its identity when it is encoded and decoded again.
//!
//! An input has the format of the codecs' golden files, which are the fuzzer's seeds: lines of `property = value` and
//! `header: value`, an empty line, and the body.

use std::sync::LazyLock;

use relaybus::Envelope;
use relaybus::clock::Timestamp;
use relaybus::codec::{
    Binding, CloudEvents, Codec, JsonEnvelope, Message, PlainJson, Position, TimeFormat, body,
    from_field, from_header, header,
};
use relaybus::trace::trace_context_of;

/// Checks every decoder with one input. Returns how many of the decoding attempts produced an event.
pub(crate) fn decode(input: &[u8]) -> usize {
    let mut decoded: usize = 0;
    for binding in [Binding::Kafka, Binding::Amqp, Binding::Nats] {
        let message = message_of(input, binding);
        for codec in CODECS.iter() {
            if let Ok(event) = codec.decode(&message) {
                check(codec.as_ref(), &message, &event);
                decoded += 1;
            }
        }
    }
    decoded
}

fn check(codec: &dyn Codec, message: &Message<'_>, event: &Envelope) {
    let id_of = |message: &Message<'_>| codec.decode(message).map(|event| event.id);
    assert_eq!(id_of(message).as_ref(), Ok(&event.id), "delivered again");
    drop(trace_context_of(&event.headers));
    // Encoding may fail, because a format cannot represent every event that it can decode.
    if let Ok(mut written) = codec.encode(event, message.binding) {
        written.timestamp = written.timestamp.or(Some(event.occurred_at));
        assert_eq!(id_of(&written).as_ref(), Ok(&event.id), "{written:?}");
    }
    // The inbox identifies an event by its source too, which CloudEvents may have to encode.
    if let Ok(written) = CloudEvents::Structured.encode(event, message.binding)
        && let Ok(read) = CloudEvents::Structured.decode(&written)
    {
        assert_eq!(read.source, event.source, "{written:?}");
    }
}

static CODECS: LazyLock<Vec<Box<dyn Codec>>> = LazyLock::new(|| {
    let mass_transit = JsonEnvelope::typed_by(body("messageType.0"))
        .id_or_broker_id(body("messageId"))
        .payload("message")
        .key(body("key"))
        .correlation_id(body("correlationId"))
        .causation_id(body("initiatorId"))
        .occurred_at(body("sentTime"))
        .headers("headers")
        .other_fields("wire");
    let flat = JsonEnvelope::typed_by(body("type"))
        .id(body("id"))
        .payload("data")
        .source(body("provider"))
        .key(body("meta.key"))
        .occurred_at(body("timestamp"))
        .time_format(TimeFormat::EpochMillis)
        .headers_at_top_level();
    let bare = JsonEnvelope::typed_by(header("ce_type"))
        .id(header("ce_id"))
        .whole_body()
        .occurred_at(header("ce_time"));
    let mut codecs: Vec<Box<dyn Codec>> = vec![
        Box::new(CloudEvents::Binary),
        Box::new(CloudEvents::Structured),
        Box::new(PlainJson::typed_by(from_field("type")).id(from_field("id"))),
        Box::new(PlainJson::typed_by(from_header("traceparent"))),
    ];
    for mapping in [mass_transit, flat, bare] {
        codecs.push(Box::new(mapping.build().unwrap()));
    }
    codecs
});

fn message_of(input: &[u8], binding: Binding) -> Message<'_> {
    let mut message = Message::new(binding);
    message.destination = "orders".into();
    message.position = (binding != Binding::Amqp).then_some(Position {
        partition: 0,
        offset: 1,
    });
    let parts = split(input, "\n\n");
    message.body = parts.map(|(_, body)| body.into());
    for line in parts
        .map_or(input, |(head, _)| head)
        .split(|&byte| byte == b'\n')
    {
        if let Some((name, value)) = split(line, " = ") {
            set_property(&mut message, name, value);
        } else if let Some((name, value)) = split(line, ": ") {
            message
                .headers
                .push((String::from_utf8_lossy(name), value.into()));
        }
    }
    message
}

fn set_property<'m>(message: &mut Message<'m>, name: &[u8], value: &'m [u8]) {
    let (text, properties) = (String::from_utf8_lossy(value), &mut message.properties);
    match name {
        b"key" => message.key = value.split(|&byte| byte == b'"').nth(1).map(Into::into),
        b"timestamp" => message.timestamp = text.parse().ok().map(Timestamp::from_micros),
        b"content_type" => properties.content_type = Some(text),
        b"message_id" => properties.message_id = Some(text),
        b"type" => properties.message_type = Some(text),
        b"app_id" => properties.app_id = Some(text),
        b"correlation_id" => properties.correlation_id = Some(text),
        _ => {}
    }
}

fn split<'i>(input: &'i [u8], mark: &str) -> Option<(&'i [u8], &'i [u8])> {
    let at = input
        .windows(mark.len())
        .position(|window| window == mark.as_bytes())?;
    Some((&input[..at], &input[at + mark.len()..]))
}
