//! The `source` attribute, which CloudEvents requires to be a URI reference.
//!
//! A service may have any name, such as `North Gate`. Such a name is percent-encoded in `source`, and is also sent
//! unchanged in an extension attribute. A relaybus receiver restores it, so the event keeps its identity.

use std::borrow::Cow;
use std::fmt::Write as _;

/// The extension attribute with a source that had to be encoded.
pub(super) const NAME: &str = "relaybussource";

/// The source as a URI reference (RFC 3986). One that is valid already stays as it is.
pub(super) fn as_uri(source: &str) -> Cow<'_, str> {
    let bytes: &[u8] = source.as_bytes();
    let is_allowed = |at: usize| match bytes[at] {
        b'%' => bytes
            .get(at + 1..at + 3)
            .is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit)),
        b'#' => !bytes[..at].contains(&b'#'),
        b'[' | b']' => source.contains("//[") || source.contains("@["),
        // In the first segment, a colon ends a scheme.
        b':' => {
            source
                .find([':', '/', '?', '#'])
                .is_some_and(|end| bytes[end] != b':' || is_scheme(&bytes[..end]))
                || bytes[..at].contains(&b'/')
        }
        byte => byte.is_ascii_alphanumeric() || b"-._~/?@!$&'()*+,;=".contains(&byte),
    };
    if (0..bytes.len()).all(is_allowed) {
        return source.into();
    }
    let mut uri = String::new();
    for (at, byte) in bytes.iter().enumerate() {
        if is_allowed(at) {
            uri.push(char::from(*byte));
        } else {
            let _ = write!(uri, "%{byte:02X}");
        }
    }
    uri.into()
}

/// The value of the attribute [`NAME`], if the source needs it.
pub(super) fn name_of(source: &str) -> Option<&str> {
    matches!(as_uri(source), Cow::Owned(_)).then_some(source)
}

fn is_scheme(text: &[u8]) -> bool {
    text.first().is_some_and(u8::is_ascii_alphabetic)
        && text
            .iter()
            .all(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(byte))
}
