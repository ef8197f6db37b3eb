//! Detects handlers that are linked into the binary but not registered with the bus.
//!
//! Deliveries are created at publish time, for the handlers that the publishing bus has registered or that have a
//! durable subscription. Any other handler would silently miss its events.
//!
//! The bus therefore logs a warning about it, either at startup or when an
//! event of its type is published and has no other handler.

use super::Engine;
use crate::error::Error;
use crate::event::{EventType, HandlerId};
use crate::registry::{Entry, linked};
use crate::text::Escaped;

/// Whether the builder was told to leave a handler out: by its id, or by the beginning
/// of it with a `*`.
pub(crate) fn is_left_out(left_out: &[String], id: &str) -> bool {
    left_out.iter().any(|name| match name.strip_suffix('*') {
        Some(beginning) => id.starts_with(beginning),
        None => name == id,
    })
}

/// Names that were left out and that no linked handler has.
pub(crate) fn unknown_names(left_out: &[String]) -> impl Iterator<Item = Error> {
    let is_unknown =
        |name: &&String| !name.ends_with('*') && !linked().any(|entry| entry.id == **name);
    left_out.iter().filter(is_unknown).map(|name| {
        Error::configuration(format!(
            "`leave_out` names the handler `{name}`, which is not linked into this program: correct the id, or remove it from `leave_out`"
        ))
    })
}

impl Engine {
    /// Linked handlers that this bus does not have, and that it was not told to leave out.
    fn forgotten(&self) -> impl Iterator<Item = &'static Entry> {
        let known = self.subscribers.known();
        linked().filter(move |entry| {
            let is_registered = self
                .handlers
                .by_id
                .contains_key(&HandlerId::from_static(entry.id));
            let is_subscribed = known
                .subscriptions
                .iter()
                .any(|one| one.handler == entry.id);
            !is_registered && !is_subscribed && !is_left_out(&self.options.left_out, entry.id)
        })
    }

    /// The forgotten handler of an event that nobody else takes, in words.
    pub(crate) fn forgotten_handler_of(&self, event_type: &EventType) -> Option<String> {
        let entry = self
            .forgotten()
            .find(|entry| entry.events.iter().any(|event| *event_type == event.name))?;
        Some(format!(
            "`{}` ({}) handles this event type but is not registered with this bus",
            entry.id, entry.location
        ))
    }

    /// Warns about unregistered handlers whose event type has other handlers, because nothing else would reveal that
    /// they receive no events. Other unregistered handlers are reported when their event is published.
    pub(crate) fn warn_about_forgotten_handlers(&self) {
        for entry in self.forgotten() {
            let taken = entry.events.iter().find(|event| {
                !self
                    .handlers
                    .of(&EventType::from_static(event.name))
                    .is_empty()
            });
            let Some(event) = taken else { continue };
            tracing::warn!(
                handler = entry.id,
                at = entry.location,
                event_type = event.name,
                "a handler is not registered and will miss its events: add it to `.handlers(handlers![..])`, or exclude it with `.leave_out([\"{}\"])` if another process runs it",
                Escaped(&entry.id)
            );
        }
    }
}
