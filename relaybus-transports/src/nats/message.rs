//! Converts between a codec's messages and the headers that NATS can carry.

use std::borrow::Cow;

use async_nats::{HeaderMap, HeaderName};
use percent_encoding::{AsciiSet, CONTROLS, percent_decode, percent_encode};
use relaybus::clock::Timestamp;
use relaybus::codec::{Binding, Message, Position};

/// The server drops a message whose value of this header it has recently stored, even on another subject.
const MESSAGE_ID: &str = "Nats-Msg-Id";
/// Precedes the headers that the server obeys or adds.
const SERVERS: &str = "nats-";
/// Precedes CloudEvents attributes, whose values are percent-encoded.
const ATTRIBUTE: &str = "ce-";
/// Carries a codec's record key.
const KEY: &str = "relaybus-key";
/// Precedes a header whose name and value are percent-encoded, because NATS would change, reject or obey it.
const ESCAPED: &str = "relaybus-h-";
/// What the CloudEvents binding encodes in a value, besides all non-ASCII bytes.
const VALUE: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'%');
const NAME: &AsciiSet = &VALUE.add(b':');

/// The attributes of most messages. The client would check and copy any other name.
const USUAL: [&str; 8] = [
    "ce-specversion",
    "ce-id",
    "ce-type",
    "ce-source",
    "ce-time",
    "ce-datacontenttype",
    "ce-subject",
    "ce-correlationid",
];

/// Returns the headers to send. The stream deduplicates the message by the parts of `identity`.
pub(super) fn write_headers(message: &Message<'_>, identity: &[&str]) -> HeaderMap {
    let mut headers = HeaderMap::new();
    let parts = identity
        .iter()
        .map(|part| percent_encode(part.as_bytes(), NAME));
    let parts: Vec<Cow<'_, str>> = parts.map(Cow::from).collect();
    headers.insert(async_nats::header::NATS_MESSAGE_ID, parts.join(":"));
    let encoded = |value: &[u8]| Cow::from(percent_encode(value, VALUE)).into_owned();
    for (name, value) in &message.headers {
        if let Some(name) = USUAL.iter().find(|usual| *usual == name) {
            headers.append(HeaderName::from_static(name), encoded(value));
            continue;
        }
        let is_plain = !name.is_empty()
            && name
                .bytes()
                .all(|byte| byte.is_ascii_graphic() && byte != b':')
            && !(starts_with(name, SERVERS) || name.starts_with(ESCAPED) || name == KEY);
        let text = std::str::from_utf8(value).ok();
        match text.filter(|text| is_carried_unchanged(text)) {
            _ if is_plain && starts_with(name, ATTRIBUTE) => {
                headers.append(&**name, encoded(value))
            }
            Some(text) if is_plain => headers.append(&**name, text),
            _ => {
                let name = percent_encode(name.as_bytes(), NAME);
                headers.append(format!("{ESCAPED}{name}"), encoded(value));
            }
        }
    }
    if let Some(key) = &message.key {
        headers.append(KEY, encoded(key));
    }
    headers
}

fn is_carried_unchanged(value: &str) -> bool {
    value.trim() == value && !value.contains(char::is_control)
}

/// Builds the message that a codec decodes. A delivery and a read from the stream must give the same message.
pub(super) fn read<'m>(
    subject: &'m str,
    sequence: u64,
    time: Timestamp,
    mut headers: Vec<(&'m str, &'m [u8])>,
    body: &'m [u8],
) -> Message<'m> {
    // The inbox tells the messages of a recreated stream apart only by times in whole milliseconds.
    let time = Timestamp::from_micros(time.as_millis().saturating_mul(1000));
    let mut message = Message::new(Binding::Nats).with_timestamp(time);
    message.destination = subject.into();
    message.position = Some(Position {
        partition: 0,
        offset: sequence.cast_signed(),
    });
    message.body = Some(body.into());
    // The client keeps headers in a hash map.
    headers.sort_by_key(|(name, _)| *name);
    message.headers.reserve(headers.len());
    for (name, value) in headers {
        let decoded = || Cow::from(percent_decode(value));
        if let Some(name) = name.strip_prefix(ESCAPED) {
            let name = percent_decode(name.as_bytes()).decode_utf8_lossy();
            message.headers.push((name, decoded()));
        } else if name == KEY {
            message.key = Some(decoded());
        } else if starts_with(name, ATTRIBUTE) {
            // Some producers do not encode, so that `50%de` is meant literally.
            let text = Some(decoded()).filter(|text| std::str::from_utf8(text).is_ok());
            message
                .headers
                .push((name.into(), text.unwrap_or(value.into())));
        } else if name == MESSAGE_ID || !starts_with(name, SERVERS) {
            message.headers.push((name.into(), value.into()));
        }
    }
    message
}

/// Parses a stored header block as the client parses a delivered one, but skips the lines that the client rejects.
pub(super) fn parse_headers(block: &[u8]) -> Vec<(String, Vec<u8>)> {
    let mut headers: Vec<(String, Vec<u8>)> = Vec::new();
    for line in block.split(|byte| *byte == b'\n').skip(1) {
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        let is_continuation = line.first().is_some_and(u8::is_ascii_whitespace);
        if let Some((_, value)) = headers.last_mut().filter(|_| is_continuation) {
            value.extend(line);
        } else if let Some(colon) = line.iter().position(|byte| *byte == b':') {
            let name = String::from_utf8_lossy(&line[..colon]).into_owned();
            headers.push((name, line[colon + 1..].to_vec()));
        }
    }
    for (_, value) in &mut headers {
        *value = match std::str::from_utf8(value) {
            Ok(text) => text.trim().replace('\r', " ").into(),
            Err(_) => value.trim_ascii().to_vec(),
        };
    }
    headers
}

fn starts_with(name: &str, start: &str) -> bool {
    name.get(..start.len())
        .is_some_and(|head| head.eq_ignore_ascii_case(start))
}
