//! Decodes the result of a claim, in which many deliveries and their events are packed into one value (see `packed` in
//! `turn.sql`).
//!
//! An undecodable field affects only its own delivery. Each delivery starts with the lengths of its fields, so the
//! decoder finds the next delivery whatever those fields contain.

use std::sync::Arc;

use relaybus::store::{Claimed, Lease, LeaseToken, lane_of};
use relaybus::{
    Envelope,
    clock::Timestamp,
    event::{EventId, EventType, Headers, OrderingKey, RawPayload},
    registry::HandlerId,
};

use crate::sqlite::encoding::args::decode_id;

/// A claimed delivery with its event.
#[derive(Debug)]
pub(crate) struct ClaimedRow {
    pub(crate) handler: HandlerId,
    pub(crate) due_at: Timestamp,
    pub(crate) position: i64,
    pub(crate) claims: i64,
    /// The delivery's ordering key. It is `None` if the event has no key or is exempt from ordering.
    pub(crate) key: Option<OrderingKey>,
    pub(crate) stored_at: Timestamp,
    /// The combined size of the payload and the headers, in bytes.
    pub(crate) bytes: usize,
    /// The headers and the payload, or `None` if they were too large for the claim's result and need a separate read.
    pub(crate) body: Option<(Headers, RawPayload)>,
    attempts: u32,
    envelope: Envelope<()>,
}

/// A delivery whose stored event cannot be decoded, for example because another program has modified the row.
#[derive(Debug)]
pub(crate) struct UnreadableRow {
    pub(crate) handler: String,
    pub(crate) due_at: i64,
    pub(crate) position: i64,
    pub(crate) claims: i64,
    pub(crate) key: Option<String>,
    pub(crate) reason: String,
}

/// A claim returns its deliveries concatenated in one value. Each delivery starts with this many comma-separated
/// numbers, such as its due time and the lengths of its text fields.
const NUMBERS: usize = 16;

/// Decodes the deliveries that a claim query returns concatenated in one value, one at a time. Consecutive deliveries
/// share the allocation of an equal handler id, event type or source.
#[derive(Debug)]
pub(crate) struct Unpacker<'r> {
    rest: &'r [u8],
    cap: usize,
    handler: Option<HandlerId>,
    event_type: Option<EventType>,
    source: Option<Arc<str>>,
}

/// The value in which a claim query concatenates its deliveries is truncated or does not have the expected format,
/// which indicates a fault in SQLite or the file.
#[derive(Debug)]
pub(crate) struct Malformed;

impl<'r> Unpacker<'r> {
    /// Creates a decoder for `packed`, the value in which a claim query concatenates its deliveries. `cap` must be the
    /// query's size limit for one event: the query leaves out the headers and payload of a larger one.
    pub(crate) fn new(packed: &'r [u8], cap: usize) -> Self {
        Self {
            rest: packed,
            cap,
            handler: None,
            event_type: None,
            source: None,
        }
    }

    /// Decodes the next delivery, or returns `None` at the end. [`UnreadableRow`] affects only that delivery, whereas
    /// [`Malformed`] makes the rest of the value unreadable.
    pub(crate) fn next(&mut self) -> Result<Option<Result<ClaimedRow, UnreadableRow>>, Malformed> {
        if self.rest.is_empty() {
            return Ok(None);
        }
        let numbers = self.numbers()?;
        let mut parts = [None; 9];
        let headers = length(numbers[13])?.unwrap_or(0);
        let payload = length(numbers[14])?.unwrap_or(0);
        let whole = headers.saturating_add(payload) <= self.cap;
        for (part, number) in parts.iter_mut().zip([0, 5, 6, 9, 10, 11, 12, 13, 14]) {
            if number < 13 || whole {
                *part = length(numbers[number])?
                    .map(|bytes| self.take(bytes))
                    .transpose()?;
            }
        }
        let delivery = self.delivery(&numbers, &parts, headers.saturating_add(payload));
        Ok(Some(delivery.map_err(|reason| {
            UnreadableRow {
                handler: String::from_utf8_lossy(parts[0].unwrap_or_default()).into_owned(),
                due_at: numbers[1].unwrap_or(0),
                position: numbers[2].unwrap_or(0),
                claims: numbers[3].unwrap_or(0),
                key: parts[1]
                    .filter(|_| is_ordered(&numbers))
                    .map(|key| String::from_utf8_lossy(key).into_owned()),
                reason,
            }
        })))
    }

    fn numbers(&mut self) -> Result<[Option<i64>; NUMBERS], Malformed> {
        let colon = self.rest.iter().position(|&byte| byte == b':');
        let end = colon.ok_or(Malformed)?;
        let mut numbers = [None; NUMBERS];
        let text = std::str::from_utf8(&self.rest[..end]).map_err(|_| Malformed)?;
        let mut fields = text.split([',']);
        for number in &mut numbers {
            let field = fields.next().ok_or(Malformed)?;
            if !field.is_empty() {
                *number = Some(field.parse().map_err(|_| Malformed)?);
            }
        }
        self.rest = &self.rest[end + 1..];
        Ok(numbers)
    }

    fn take(&mut self, bytes: usize) -> Result<&'r [u8], Malformed> {
        let (taken, rest) = self.rest.split_at_checked(bytes).ok_or(Malformed)?;
        self.rest = rest;
        Ok(taken)
    }

    fn delivery(
        &mut self,
        numbers: &[Option<i64>; NUMBERS],
        parts: &[Option<&[u8]>; 9],
        bytes: usize,
    ) -> Result<ClaimedRow, String> {
        let [
            handler,
            key,
            id,
            event_type,
            source,
            correlation,
            causation,
            headers,
            payload,
        ] = *parts;
        let number = |index: usize| numbers[index].ok_or("a number of it is missing");
        let stored_at = numbers[7].ok_or("it was deleted from the table of events")?;
        let id = id
            .and_then(decode_id)
            .ok_or("its id is not one of this store")?;
        let handler = utf8(handler.unwrap_or_default())?;
        let handler = shared(&mut self.handler, handler, HandlerId::as_str, |text| {
            HandlerId::stored(text.to_owned())
        });
        let event_type = utf8(event_type.unwrap_or_default())?;
        let event_type = shared(
            &mut self.event_type,
            event_type,
            EventType::as_str,
            |text| EventType::stored(text.to_owned()),
        );
        let source = shared(
            &mut self.source,
            utf8(source.unwrap_or_default())?,
            |text| text,
            |text| Arc::from(text),
        );
        let happened = Timestamp::from_micros(numbers[8].unwrap_or(stored_at));
        let mut envelope = Envelope::new(EventId::stored(id), event_type, source, (), happened);
        envelope.key = key
            .map(utf8)
            .transpose()?
            .map(|key| OrderingKey::stored(key.to_owned()));
        if let Some(bytes) = correlation {
            envelope.correlation_id = decode_id(bytes)
                .ok_or("its correlation id is not one of this store")?
                .into();
        }
        if let Some(bytes) = causation {
            let id = decode_id(bytes).ok_or("its causation id is not one of this store")?;
            envelope.causation_id = Some(id.into());
        }
        let body = match (headers, payload) {
            (Some(headers), Some(payload)) => Some((
                Headers::stored(utf8(headers)?.to_owned()),
                RawPayload::stored(utf8(payload)?),
            )),
            _ => None,
        };
        Ok(ClaimedRow {
            handler,
            due_at: Timestamp::from_micros(number(1)?),
            position: number(2)?,
            claims: number(3)?,
            key: envelope.key.clone().filter(|_| is_ordered(numbers)),
            stored_at: Timestamp::from_micros(stored_at),
            bytes,
            body,
            attempts: u32::try_from(number(4)?).unwrap_or(u32::MAX),
            envelope,
        })
    }
}

/// Whether a delivery is subject to per-key ordering. The claim query returns that flag as the last of the delivery's
/// numeric fields.
fn is_ordered(numbers: &[Option<i64>; NUMBERS]) -> bool {
    numbers[15] == Some(1)
}

/// Returns a clone of `last` if it equals `text`, which saves an allocation. Otherwise creates and caches a new value.
fn shared<T: Clone>(
    last: &mut Option<T>,
    text: &str,
    of: impl Fn(&T) -> &str,
    new: impl Fn(&str) -> T,
) -> T {
    if let Some(known) = last
        && of(known) == text
    {
        return known.clone();
    }
    let value = new(text);
    *last = Some(value.clone());
    value
}

fn utf8(bytes: &[u8]) -> Result<&str, String> {
    std::str::from_utf8(bytes).map_err(|error| format!("a text of it is not UTF-8 ({error})"))
}

fn length(number: Option<i64>) -> Result<Option<usize>, Malformed> {
    number
        .map(|number| usize::try_from(number).map_err(|_| Malformed))
        .transpose()
}

impl ClaimedRow {
    /// Converts this into a delivery claimed by `session`. `body` supplies the headers and payload of a large event,
    /// which were read separately.
    pub(crate) fn claimed(self, session: i64, body: Option<(Headers, RawPayload)>) -> Claimed {
        let token = LeaseToken {
            lane: lane_of(
                self.key
                    .as_ref()
                    .map_or(self.envelope.id.as_str(), |key| key.as_str()),
            ),
            epoch: session,
            claims: self.claims,
        };
        let (headers, payload) = self
            .body
            .or(body)
            .unwrap_or_else(|| (Headers::default(), RawPayload::stored("")));
        let mut envelope = self.envelope.with_payload(payload);
        envelope.headers = headers;
        let event = Arc::new(envelope);
        let lease = Lease::new(
            event.id.clone(),
            self.handler,
            self.key,
            self.position,
            self.due_at,
            token,
        );
        Claimed::new(lease, event, self.attempts, self.stored_at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "0193a3c4-1b2d-7c3e-8f40-123456789abc";

    fn packed(key: Option<&str>, payload: &[u8], seq: i64) -> Vec<u8> {
        let id = crate::sqlite::encoding::args::encode_id(ID);
        let key_bytes = key.map(|key| key.len().to_string()).unwrap_or_default();
        let mut bytes = format!(
            "1,10,{seq},2,3,{key_bytes},{},7,,4,,,,2,{},{}:",
            id.len(),
            payload.len(),
            u8::from(key.is_some())
        )
        .into_bytes();
        bytes.extend_from_slice(b"h");
        bytes.extend_from_slice(key.unwrap_or_default().as_bytes());
        bytes.extend_from_slice(&id);
        bytes.extend_from_slice(b"type{}");
        bytes.extend_from_slice(payload);
        bytes
    }

    #[test]
    fn packed_deliveries_are_unpacked_in_order() {
        let mut bytes = packed(Some("k:1,"), b"{\"a\":\"\0:,\"}", 5);
        bytes.extend(packed(None, b"\"\xff\"", 6));
        bytes.extend(packed(None, b"{}", 7));
        let mut unpacker = Unpacker::new(&bytes, 100);
        let first = unpacker.next().unwrap().unwrap().unwrap();
        let fields = (first.position, first.claims, first.due_at.as_micros());
        assert_eq!(fields, (5, 2, 10));
        assert_eq!(first.body.as_ref().unwrap().1.as_str(), "{\"a\":\"\0:,\"}");
        let claimed = first.claimed(9, None);
        assert_eq!((claimed.event.id.as_str(), claimed.attempts), (ID, 3));
        assert_eq!(claimed.lease.key.as_ref().unwrap().as_str(), "k:1,");
        assert_eq!(claimed.event.occurred_at, claimed.stored_at);
        let unreadable = unpacker.next().unwrap().unwrap().unwrap_err();
        assert!(
            unreadable.position == 6 && unreadable.reason.contains("UTF-8"),
            "{unreadable:?}"
        );
        assert_eq!(unpacker.next().unwrap().unwrap().unwrap().position, 7);
        assert!(unpacker.next().unwrap().is_none());
    }

    #[test]
    fn a_large_body_is_omitted_and_truncated_input_is_an_error() {
        let whole = packed(None, b"\"0123456789\"", 5);
        let small = &whole[..whole.len() - 14];
        let mut unpacker = Unpacker::new(small, 10);
        let row = unpacker.next().unwrap().unwrap().unwrap();
        assert!(row.body.is_none() && row.bytes == 14);
        assert!(unpacker.next().unwrap().is_none());
        assert!(Unpacker::new(small, 100).next().is_err());
        assert!(Unpacker::new(b"1,2:", 100).next().is_err());
    }
}
