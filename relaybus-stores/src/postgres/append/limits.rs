//! Rejects events that PostgreSQL cannot store. The check runs before the first statement, because a failing
//! statement would abort the caller's transaction.

use relaybus::Result;
use relaybus::store::AppendBatch;

/// The maximum size of an event's payload and headers together, in bytes: 256 MiB.
pub const MAX_EVENT_BYTES: usize = 256 << 20;
/// A payload of at most this many bytes cannot be nested too deep for the server,
/// whatever it holds.
const SHALLOW_BYTES: usize = 2 * MAX_DEPTH;
/// Arrays and objects of a payload inside each other. The server reads JSON on its stack, of which
/// it has 2 MB by default; what does not fit would fail in the middle of a transaction.
const MAX_DEPTH: usize = 4_096;

/// Refuses what PostgreSQL could not keep.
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

/// Whether more arrays and objects of a JSON text are inside each other than the server reads.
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
