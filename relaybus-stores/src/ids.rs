//! Encodes event ids and correlation ids for storage.
//!
//! A UUID in canonical form (lowercase, with hyphens) is stored as its 16 bytes. Any other id is stored as a zero byte
//! followed by its text. The encoding is lossless for every string, and halves the size of the UUIDs that the bus
//! generates. Existing databases contain this format, so it must never change.

use uuid::Uuid;

/// Encodes an event id or a correlation id as the bytes that are stored.
#[cfg(any(feature = "postgres", feature = "sqlite", test))]
pub(crate) fn encode_id(id: &str) -> Vec<u8> {
    if let Some(bytes) = uuid_bytes(id) {
        return bytes.to_vec();
    }
    let mut bytes = Vec::with_capacity(id.len() + 2);
    bytes.push(0);
    // A value of exactly 16 bytes is decoded as a UUID. An id of 15 bytes gets a second zero byte to avoid that length.
    if id.len() == 15 {
        bytes.push(0);
    }
    bytes.extend_from_slice(id.as_bytes());
    bytes
}

/// Decodes a stored id. Returns `None` for bytes in another format, which only another program can have written.
#[cfg(any(feature = "postgres", feature = "sqlite", test))]
pub(crate) fn decode_id(bytes: &[u8]) -> Option<String> {
    if let Ok(uuid) = <&[u8; 16]>::try_from(bytes) {
        return Some(uuid_text(uuid));
    }
    let text = bytes.strip_prefix(&[0])?;
    let text = if bytes.len() == 17 {
        text.strip_prefix(&[0]).unwrap_or(text)
    } else {
        text
    };
    String::from_utf8(text.to_vec()).ok()
}

/// Parses a UUID in canonical form. Other spellings are different ids, so they stay text.
pub(crate) fn uuid_bytes(id: &str) -> Option<[u8; 16]> {
    let text: &[u8; 36] = id.as_bytes().try_into().ok()?;
    let uuid = Uuid::try_parse_ascii(text).ok()?;
    // Without an early exit, the compiler checks many bytes at once.
    let has_capitals: bool = text
        .iter()
        .fold(false, |has, byte| has | byte.is_ascii_uppercase());
    (!has_capitals).then_some(uuid.into_bytes())
}

pub(crate) fn uuid_text(bytes: &[u8; 16]) -> String {
    let uuid = Uuid::from_bytes(*bytes).hyphenated();
    uuid.encode_lower(&mut Uuid::encode_buffer()).to_owned()
}

/// Returns the ranges of stored ids that can start with `prefix`, each with whether it is a range of UUIDs. There is one
/// for each encoding: a UUID, text after one zero byte, and text after two.
#[cfg(any(feature = "postgres", feature = "sqlite"))]
pub(crate) fn ranges_of(prefix: &str) -> Vec<(Vec<u8>, Vec<u8>, bool)> {
    let filled = |rest: &str| uuid_bytes(&format!("{prefix}{}", rest.get(prefix.len()..)?));
    let first = filled("00000000-0000-0000-0000-000000000000");
    let uuids = first.zip(filled("ffffffff-ffff-ffff-ffff-ffffffffffff"));
    let uuids = uuids.map(|(first, last)| (first.to_vec(), last.to_vec(), true));
    let texts = |zeros: &[u8]| {
        let first = [zeros, prefix.as_bytes()].concat();
        // UTF-8 never contains the byte 0xff, so this bound is above every id with the prefix.
        let last = [&first[..], &[0xff]].concat();
        (first, last, false)
    };
    let padded = (!prefix.is_empty()).then(|| texts(&[0, 0]));
    // No id contains NUL. After one zero byte, such a prefix would match the ids in the padded encoding.
    let plain = (!prefix.starts_with('\0')).then(|| texts(&[0]));
    [uuids, plain, padded].into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_id_survives_encoding_and_decoding() {
        let long = "x".repeat(1024);
        for id in [
            "0193a3c4-1b2d-7c3e-8f40-123456789abc",
            "00000000-0000-0000-0000-000000000000",
            "0193A3C4-1B2D-7C3E-8F40-123456789ABC",
            "fifteen-letters",
            "sixteen-letters!",
            "fourteen-chars",
            "it's \"quoted\"\n",
            "é",
            "",
            &long,
        ] {
            let stored = encode_id(id);
            assert_eq!(decode_id(&stored).as_deref(), Some(id), "{stored:?}");
        }
        assert_eq!(encode_id("0193a3c4-1b2d-7c3e-8f40-123456789abc").len(), 16);
        assert_ne!(encode_id("fifteen-letters").len(), 16);
    }
}
