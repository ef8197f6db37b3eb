//! Rejects events that PostgreSQL cannot store. The check runs before the first statement, because a failing
//! statement would abort the caller's transaction.

use relaybus::Result;
use relaybus::store::AppendBatch;

/// The maximum size of an event's payload and headers together, in bytes: 256 MiB.
pub const MAX_EVENT_BYTES: usize = 256 << 20;
/// A valid JSON payload of at most this many bytes cannot be nested deeper than `MAX_DEPTH`, because each level takes
/// two brackets. Its depth is therefore not checked.
const SHALLOW_BYTES: usize = 2 * MAX_DEPTH;
/// The maximum nesting depth of arrays and objects in a payload. The server parses JSON recursively on a stack of 2 MB
/// by default, and exceeding it would abort the caller's transaction.
const MAX_DEPTH: usize = 4_096;

/// Rejects a batch with an event that is too large, contains a NUL character or is nested too deeply.
pub(crate) fn check(batch: &AppendBatch) -> Result<()> {
    batch.refuse_larger(MAX_EVENT_BYTES)?;
    for event in &batch.events {
        let envelope = &event.envelope;
        let texts = [
            envelope.payload.as_str(),
            envelope.headers.as_json(),
            &envelope.source,
        ];
        if texts.iter().any(|text| text.contains('\0')) {
            return Err(event.refused(
                "it contains a NUL character, which PostgreSQL cannot store: remove or encode it",
            ));
        }
        if is_too_deep(envelope.payload.as_str()) {
            return Err(event.refused(format!(
                "it is nested more than {MAX_DEPTH} levels deep: flatten it"
            )));
        }
    }
    Ok(())
}

/// Whether the JSON nests arrays and objects more than `MAX_DEPTH` levels deep.
fn is_too_deep(json: &str) -> bool {
    if json.len() <= SHALLOW_BYTES {
        return false;
    }
    let (mut depth, mut is_text, mut is_escaped) = (0_usize, false, false);
    for byte in json.bytes() {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = is_text,
            b'"' => is_text = !is_text,
            b'[' | b'{' if !is_text => {
                depth += 1;
                if depth > MAX_DEPTH {
                    return true;
                }
            }
            b']' | b'}' if !is_text => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    false
}
