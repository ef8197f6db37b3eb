//! Builds the properties of a message's copy for a retry queue or the dead-letter queue.

use std::collections::BTreeMap;

use lapin::BasicProperties;
use lapin::message::Delivery;
use lapin::types::{AMQPValue, ShortString};
use relaybus::clock::Timestamp;

use super::message::{COUNTERS, ROUTING_KEY, number, routing_key, text};
use crate::shared::invalid::Invalid;

const REDELIVERIES: &str = "x-relaybus-redeliveries";
/// The header with the time when storing the message first failed, in milliseconds since the Unix epoch.
const FIRST_FAILURE_AT: &str = "x-relaybus-first-failure-at";

/// Returns how many times the message has been through a retry queue.
pub(super) fn redeliveries(delivery: &Delivery) -> usize {
    number::<u16>(delivery, REDELIVERIES).map_or(0, usize::from)
}

/// Returns when a consumer first failed to store the message, if it has been through a retry queue.
pub(super) fn first_failure(delivery: &Delivery) -> Option<Timestamp> {
    let millis: i64 = number(delivery, FIRST_FAILURE_AT)?;
    millis.checked_mul(1000).map(Timestamp::from_micros)
}

pub(super) fn for_retry(delivery: &Delivery, failed_at: Timestamp) -> BasicProperties {
    let count = u16::try_from(redeliveries(delivery) + 1).unwrap_or(u16::MAX);
    let since = first_failure(delivery).unwrap_or(failed_at);
    let state = [
        (REDELIVERIES, AMQPValue::LongInt(count.into())),
        (FIRST_FAILURE_AT, AMQPValue::LongLongInt(since.as_millis())),
    ];
    copy(delivery, state)
}

/// Returns the properties of a message's dead-letter copy. They omit the retry headers, so a replayed message gets the
/// full `redelivery_max_age` again.
pub(super) fn for_dead_letters(delivery: &Delivery, why: &Invalid) -> BasicProperties {
    let reasons = [
        ("x-relaybus-dead-letter-reason", text(why.reason.as_str())),
        ("x-relaybus-dead-letter-error-name", text(why.class.name)),
        ("x-relaybus-dead-letter-error-code", text(why.class.code)),
    ];
    copy(delivery, reasons)
}

/// Copies a message's properties, except for two. `expiration` would make a dead letter expire, and the broker accepts
/// `user_id` only from that user.
fn copy(
    delivery: &Delivery,
    added: impl IntoIterator<Item = (&'static str, AMQPValue)>,
) -> BasicProperties {
    type Setter = fn(BasicProperties, ShortString) -> BasicProperties;
    let given = &delivery.properties;
    let kept = given
        .headers()
        .iter()
        .flatten()
        .filter(|(name, _)| is_kept(name.as_str()));
    let mut headers: BTreeMap<_, _> = kept
        .map(|(name, value)| (name.clone(), value.clone()))
        .collect();
    headers.insert(ROUTING_KEY.into(), text(routing_key(delivery)));
    headers.extend(added.into_iter().map(|(name, value)| (name.into(), value)));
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

/// Whether a message's copy keeps this header. For example, `CC` would route the copy to additional queues, and
/// `x-death` would make the broker mistake a retry for a dead-letter cycle.
fn is_kept(header: &str) -> bool {
    !["CC", "x-death", REDELIVERIES, FIRST_FAILURE_AT].contains(&header)
        && !COUNTERS.contains(&header)
}
