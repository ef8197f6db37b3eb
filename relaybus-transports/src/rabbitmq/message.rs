//! Converts between codec messages and AMQP messages, and checks outgoing messages against AMQP's limits.

use std::borrow::Cow;

use lapin::BasicProperties;
use lapin::message::Delivery;
use lapin::types::{AMQPValue, FieldTable, ShortString};
use relaybus::Result;
use relaybus::clock::Timestamp;
use relaybus::codec::Message;

use super::error::limit_exceeded;
use crate::shared::invalid::Invalid;

const PERSISTENT: u8 = 2;
/// The header in which a copy keeps the message's original routing key.
const ROUTING_KEY: &str = "x-relaybus-routing-key";
/// The headers with the queue's delivery counters. They change between deliveries, so they are hidden from codecs.
const COUNTERS: [&str; 2] = ["x-delivery-count", "x-acquired-count"];
/// The bytes of the header frame that are reserved for the properties and for headers that the broker adds.
const FRAME_RESERVE: usize = 4096;

type Setter = fn(BasicProperties, ShortString) -> BasicProperties;

/// A message that is within the limits of AMQP. Beyond them the client panics or ends the connection.
pub(super) struct Outgoing {
    pub(super) properties: BasicProperties,
    pub(super) body: Vec<u8>,
}

impl Outgoing {
    pub(super) fn new(
        properties: BasicProperties,
        body: Vec<u8>,
        frame_max: usize,
    ) -> Result<Self> {
        let size = properties.headers().as_ref().map_or(0, table_size);
        let limit = frame_max - FRAME_RESERVE.min(frame_max / 2);
        if size > limit {
            return Err(limit_exceeded(format!(
                "the headers have {size} bytes, but an AMQP frame has room for only {limit}: move data into the payload"
            )));
        }
        let properties = properties.with_delivery_mode(PERSISTENT);
        Ok(Self { properties, body })
    }

    pub(super) fn of(message: Message<'_>, frame_max: usize) -> Result<Self> {
        let mut headers = FieldTable::default();
        for (name, value) in message.headers {
            headers.insert(short("a header name", name)?, text(value));
        }
        let mut properties = BasicProperties::default().with_headers(headers);
        let given = message.properties;
        let texts: [(_, _, Setter); 5] = [
            (
                "`content_type`",
                given.content_type,
                BasicProperties::with_content_type,
            ),
            ("the id", given.message_id, BasicProperties::with_message_id),
            ("`type`", given.message_type, BasicProperties::with_type),
            ("`app_id`", given.app_id, BasicProperties::with_app_id),
            (
                "`correlation_id`",
                given.correlation_id,
                BasicProperties::with_correlation_id,
            ),
        ];
        for (what, value, set) in texts {
            if let Some(value) = value {
                properties = set(properties, short(what, value)?);
            }
        }
        let seconds = |time: Timestamp| u64::try_from(time.as_millis() / 1000).ok();
        if let Some(seconds) = message.timestamp.and_then(seconds) {
            properties = properties.with_timestamp(seconds);
        }
        let body = message.body.unwrap_or_default().into_owned();
        Self::new(properties, body, frame_max)
    }
}

fn table_size(table: &FieldTable) -> usize {
    let fields = table.into_iter();
    fields
        .map(|(name, value)| 1 + name.len() + value_size(value))
        .sum()
}

/// Returns an upper bound of the encoded size.
fn value_size(value: &AMQPValue) -> usize {
    5 + match value {
        AMQPValue::ShortString(text) => text.len(),
        AMQPValue::LongString(text) => text.len(),
        AMQPValue::ByteArray(bytes) => bytes.len(),
        AMQPValue::FieldArray(values) => values.into_iter().map(value_size).sum(),
        AMQPValue::FieldTable(table) => table_size(table),
        _ => 4,
    }
}

pub(super) fn short(what: &str, text: impl Into<String>) -> Result<ShortString> {
    let fitting = ShortString::try_new(text).ok();
    fitting
        .filter(|text| !text.as_str().contains('\0'))
        .ok_or_else(|| {
            limit_exceeded(format!(
                "{what} is not valid in AMQP: use at most 255 bytes without NUL characters"
            ))
        })
}

pub(super) fn text(text: impl Into<Vec<u8>>) -> AMQPValue {
    AMQPValue::LongString(text.into().into())
}

/// Converts a delivery to a codec message.
pub(super) fn incoming(delivery: &Delivery, now: Timestamp) -> Message<'_> {
    fn borrowed(text: Option<&ShortString>) -> Option<Cow<'_, str>> {
        text.map(|text| text.as_str().into())
    }
    let given = &delivery.properties;
    let mut message = Message::amqp(routing_key(delivery)).with_body(&delivery.data);
    let headers = given.headers().iter().flatten();
    message.headers = headers
        .filter(|(name, _)| !COUNTERS.contains(&name.as_str()))
        .filter_map(|(name, value)| Some((name.as_str().into(), as_text(value)?)))
        .collect();
    message.timestamp = Some(given.timestamp().and_then(time_of).unwrap_or(now));
    message.properties.content_type = borrowed(given.content_type().as_ref());
    message.properties.message_id = borrowed(given.message_id().as_ref());
    message.properties.message_type = borrowed(given.kind().as_ref());
    message.properties.app_id = borrowed(given.app_id().as_ref());
    message.properties.correlation_id = borrowed(given.correlation_id().as_ref());
    message
}

/// Converts an AMQP timestamp. Returns `None` after the year 9999, because many producers wrongly send milliseconds.
fn time_of(seconds: u64) -> Option<Timestamp> {
    (seconds < 253_402_300_800).then(|| Timestamp::from_micros(seconds.cast_signed() * 1_000_000))
}

/// Returns the message's original routing key, even if it is a copy, such as a replayed dead letter.
pub(super) fn routing_key(delivery: &Delivery) -> &str {
    let headers = delivery.properties.headers().as_ref();
    let noted = headers.and_then(|headers| headers.inner().get(ROUTING_KEY)?.as_long_string());
    let noted = noted.and_then(|key| str::from_utf8(key.as_bytes()).ok());
    noted.unwrap_or(delivery.routing_key.as_str())
}

fn as_text(value: &AMQPValue) -> Option<Cow<'_, [u8]>> {
    let written = match value {
        AMQPValue::LongString(text) => return Some(text.as_bytes().into()),
        AMQPValue::ShortString(text) => return Some(text.as_str().as_bytes().into()),
        AMQPValue::ByteArray(bytes) => return Some(bytes.as_slice().into()),
        AMQPValue::Boolean(value) => value.to_string(),
        AMQPValue::ShortShortInt(number) => number.to_string(),
        AMQPValue::ShortShortUInt(number) => number.to_string(),
        AMQPValue::ShortInt(number) => number.to_string(),
        AMQPValue::ShortUInt(number) => number.to_string(),
        AMQPValue::LongInt(number) => number.to_string(),
        AMQPValue::LongUInt(number) => number.to_string(),
        AMQPValue::LongLongInt(number) => number.to_string(),
        AMQPValue::Float(number) => number.to_string(),
        AMQPValue::Double(number) => number.to_string(),
        AMQPValue::Timestamp(seconds) => seconds.saturating_mul(1000).to_string(),
        AMQPValue::DecimalValue(_)
        | AMQPValue::FieldArray(_)
        | AMQPValue::FieldTable(_)
        | AMQPValue::Void => return None,
    };
    Some(written.into_bytes().into())
}

/// Copies a message's properties for the dead-letter queue, except for two. `expiration` would make a dead letter expire, and the broker accepts
/// `user_id` only from that user.
pub(super) fn for_dead_letter(delivery: &Delivery, why: &Invalid) -> BasicProperties {
    let given = &delivery.properties;
    // `CC` would route the copy to further queues, and `x-death` would make the broker mistake a replay for a cycle.
    let is_kept = |name: &str| !["CC", "x-death"].contains(&name) && !COUNTERS.contains(&name);
    let original = given.headers().as_ref().map(FieldTable::inner);
    let mut headers = original.cloned().unwrap_or_default();
    headers.retain(|name, _| is_kept(name.as_str()));
    let added = [
        (ROUTING_KEY, routing_key(delivery)),
        ("x-relaybus-dead-letter-reason", why.reason.as_str()),
        ("x-relaybus-dead-letter-error-name", why.class.name),
        ("x-relaybus-dead-letter-error-code", why.class.code),
    ];
    headers.extend(added.map(|(name, value)| (name.into(), text(value))));
    let mut copy = BasicProperties::default().with_headers(headers.into());
    let texts: [(_, Setter); 7] = [
        (given.content_type(), BasicProperties::with_content_type),
        (
            given.content_encoding(),
            BasicProperties::with_content_encoding,
        ),
        (given.correlation_id(), BasicProperties::with_correlation_id),
        (given.reply_to(), BasicProperties::with_reply_to),
        (given.message_id(), BasicProperties::with_message_id),
        (given.kind(), BasicProperties::with_type),
        (given.app_id(), BasicProperties::with_app_id),
    ];
    for (value, set) in texts {
        if let Some(value) = value {
            copy = set(copy, value.clone());
        }
    }
    if let Some(priority) = given.priority() {
        copy = copy.with_priority(*priority);
    }
    if let Some(timestamp) = given.timestamp() {
        copy = copy.with_timestamp(*timestamp);
    }
    copy
}
