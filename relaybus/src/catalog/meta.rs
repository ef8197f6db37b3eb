//! Compile-time metadata about the events of a catalog.

use super::MemberOf;
use crate::event::{EventType, HashedType};

impl HashedType {
    /// Returns the hashed type name of the event `E`, and makes the compiler check that `E` is in the catalog `C`. Used
    /// by generated code.
    #[must_use]
    pub const fn member<C, E: MemberOf<C>>() -> Self {
        Self::of::<E>()
    }
}

/// Metadata about one event of a catalog.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct EventMeta {
    /// The name of the enum variant, such as `OrderPlaced`.
    pub name: &'static str,
    /// The event type, such as `order.placed.v1`.
    pub event_type: &'static str,
    /// Previous names of the event type.
    pub formerly: &'static [EventType],
    pub(super) hashed: HashedType,
    /// The name of the event's method in the handler trait, such as `on_order_placed`.
    pub method: &'static str,
    /// The custom name that identifies this event in broker messages, as set with `#[wire("..")]`. If it is `None`,
    /// messages identify the event by its event type.
    pub wire: Option<&'static str>,
    /// The event's Rust type, as written in the source code of the catalog enum.
    pub spelled: &'static str,
}

impl EventMeta {
    /// Creates the metadata for the event `E` of the catalog `C`. Used by generated code.
    #[must_use]
    pub const fn of<C, E: MemberOf<C>>(
        name: &'static str,
        spelled: &'static str,
        method: &'static str,
        wire: Option<&'static str>,
    ) -> Self {
        let hashed: HashedType = HashedType::of::<E>();
        Self {
            name,
            event_type: hashed.name,
            formerly: hashed.formerly,
            hashed,
            method,
            wire,
            spelled,
        }
    }
}
