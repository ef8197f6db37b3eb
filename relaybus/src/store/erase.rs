//! The request to erase the payloads of finished events, and what an erased event contains.

use crate::event::{Envelope, EventId};

/// The payload of an erased event, as JSON text.
pub const ERASED_PAYLOAD: &str = r#""erased""#;
/// The headers of an erased event, as JSON text.
pub const ERASED_HEADERS: &str = r#"{"relaybus-erased":"true"}"#;
/// The header that marks an erased event.
pub(crate) const ERASED_HEADER: &str = "relaybus-erased";

/// The events whose payloads [`RetentionStore::erase_payloads`](super::RetentionStore::erase_payloads) erases if they are
/// finished.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct EraseRequest<'a> {
    /// The events. Unknown and already erased events are ignored.
    pub events: &'a [EventId],
    /// Whether an event with a dead letter keeps its payload. A dead letter that parks its key always keeps it.
    pub keeps_dead: bool,
    /// Whether to also clear the errors that the completion history keeps for these events, if they are erased.
    pub clears_errors: bool,
}

impl<'a> EraseRequest<'a> {
    /// Creates a request that keeps the payloads of dead letters.
    #[must_use]
    pub fn new(events: &'a [EventId]) -> Self {
        Self {
            events,
            keeps_dead: true,
            clears_errors: false,
        }
    }
}

pub(crate) fn is_erased(event: &Envelope) -> bool {
    event.payload.as_str() == ERASED_PAYLOAD && event.headers.get(ERASED_HEADER).is_some()
}
