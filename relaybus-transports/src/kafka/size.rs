//! The size of a record as the broker counts it against `max.message.bytes`: alone in its batch, and
//! not compressed.

use relaybus::codec::{Message, Refusal};

/// The maximum size of a record. A request of 100 MiB would make the broker disconnect without an error.
const LARGEST_RECORD: usize = 64 << 20;
const BATCH_HEADER: usize = 61;
/// The bytes that a record's attributes, timestamp delta and offset delta take.
const RECORD_HEADER: usize = 3;

pub(super) fn check_size(message: &Message<'_>) -> Result<(), Refusal> {
    match size_of_record(message) {
        ..=LARGEST_RECORD => Ok(()),
        bytes => Err(Refusal::new(format!(
            "it has {bytes} bytes, but the maximum is {LARGEST_RECORD}"
        ))),
    }
}

pub(super) fn size_of_record(message: &Message<'_>) -> usize {
    let field = |bytes: Option<&[u8]>| with_length(bytes.map_or(0, <[u8]>::len));
    let headers = message
        .headers
        .iter()
        .map(|(name, value)| with_length(name.len()) + with_length(value.len()));
    let record = RECORD_HEADER
        + field(message.key.as_deref())
        + field(message.body.as_deref())
        + varint(message.headers.len())
        + headers.sum::<usize>();
    BATCH_HEADER + with_length(record)
}

fn with_length(bytes: usize) -> usize {
    varint(bytes) + bytes
}

/// The length of a zigzag varint, which has seven bits per byte and one sign bit.
fn varint(number: usize) -> usize {
    (usize::BITS - number.leading_zeros() + 1).div_ceil(7) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_record_size_includes_the_batch_overhead() {
        let message = Message::kafka("t").with_key("k").with_body(&[0; 929]);
        assert_eq!(size_of_record(&message), 1000);
        assert_eq!([0, 63, 64, 8191, 8192].map(varint), [1, 1, 2, 2, 3]);
    }
}
