//! Converts between Kafka records and codec messages.

use std::panic::catch_unwind;

use rdkafka::Message as _;
use rdkafka::message::{BorrowedMessage, Header, Headers, OwnedHeaders};
use rdkafka::producer::FutureRecord;
use relaybus::clock::{Clock, SystemClock, Timestamp};
use relaybus::codec::{Message, Position};

pub(super) type Record<'m> = FutureRecord<'m, [u8], [u8]>;

pub(super) fn record_of<'m>(topic: &'m str, message: &'m Message<'_>) -> Record<'m> {
    let mut headers = OwnedHeaders::new_with_capacity(message.headers.len());
    for (key, value) in &message.headers {
        headers = headers.insert(Header {
            key,
            value: Some(&**value),
        });
    }
    Record {
        topic,
        partition: None,
        key: message.key.as_deref(),
        payload: message.body.as_deref(),
        timestamp: message.timestamp.map(Timestamp::as_millis),
        headers: Some(headers),
    }
}

/// Omits headers that have no value or whose name is not UTF-8.
pub(super) fn message_of<'m>(record: &'m BorrowedMessage<'_>) -> Message<'m> {
    let mut message = Message::kafka(record.topic());
    message.position = Some(Position {
        partition: record.partition(),
        offset: record.offset(),
    });
    message.key = record.key().map(Into::into);
    message.body = record.payload().map(Into::into);
    message.timestamp = Some(match record.timestamp().to_millis() {
        Some(millis) => Timestamp::from_micros(millis.saturating_mul(1000)),
        None => SystemClock::default().now(),
    });
    if let Some(headers) = record.headers() {
        message.headers.reserve(headers.count());
        message
            .headers
            .extend((0..headers.count()).filter_map(|index| {
                // The client panics on a name that is not UTF-8, and has no other way to read one.
                let header = catch_unwind(|| headers.try_get(index)).ok()??;
                Some((header.key.into(), header.value?.into()))
            }));
    }
    message
}
