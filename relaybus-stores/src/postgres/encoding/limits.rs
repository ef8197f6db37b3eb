//! Rejects events that PostgreSQL cannot store. The check runs before the first statement, because a failing
//! statement would abort the caller's transaction.

use relaybus::Result;
use relaybus::store::AppendBatch;

/// The maximum size of an event's payload and headers together, in bytes: 256 MiB.
pub const MAX_EVENT_BYTES: usize = 256 << 20;

/// Rejects a batch with an event that is too large or contains a NUL character.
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
    }
    Ok(())
}
