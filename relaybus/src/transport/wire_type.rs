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

/// A callback that activates a transport's wire names, which are the names of event types in broker messages. The
/// transport returns this callback after validating the names. The bus calls it once, when the rest of the bus
/// configuration has also passed validation.
pub type ApplyWireTypes = Box<dyn FnOnce() + Send>;
