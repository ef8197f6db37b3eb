//! Wire names: the names that event types have in broker messages, for formats that use their own naming.

use crate::event::EventType;

/// Maps an event type to its wire name: the name that a transport uses for it in broker messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WireType {
    /// The event type.
    pub event_type: EventType,
    /// The name used in broker messages.
    pub name: String,
}

/// A callback that makes a transport start using the wire names (the names of event types in broker messages) that it
/// has validated. The bus calls it once, after the rest of its configuration has passed validation.
pub type ApplyWireTypes = Box<dyn FnOnce() + Send>;
