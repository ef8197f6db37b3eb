//! Compile-time metadata about the events of a catalog.

use super::MemberOf;
use super::text::Text;
use crate::event::{EventType, HashedType, PayloadReader, RustName, same};
use crate::store::TypeRef;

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
    /// The 64-bit FNV-1a hash of the event type.
    pub hash: u64,
    /// Previous names of the event type.
    pub formerly: &'static [EventType],
    /// Whether events of this type have a priority or a tenant.
    pub is_scheduled: bool,
    reader: Option<PayloadReader>,
    rust_name: RustName,
    /// The name of the event's method in the handler trait, such as `on_order_placed`.
    pub method: &'static str,
    /// The custom name that identifies this event in broker messages, as set with `#[wire("..")]`. If it is `None`,
    /// messages identify the event by its event type.
    pub wire: Option<&'static str>,
    /// The event's Rust type.
    pub rust_type: TypeRef,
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
        let HashedType {
            name: event_type,
            hash,
            formerly,
            is_scheduled,
            reader,
            rust_name,
        } = HashedType::of::<E>();
        Self {
            name,
            event_type,
            hash,
            formerly,
            is_scheduled,
            reader,
            rust_name,
            method,
            wire,
            rust_type: TypeRef::of::<E>(),
            spelled,
        }
    }

    /// Returns the event type together with its hash.
    #[must_use]
    pub const fn hashed(&self) -> HashedType {
        HashedType {
            name: self.event_type,
            hash: self.hash,
            formerly: self.formerly,
            is_scheduled: self.is_scheduled,
            reader: self.reader,
            rust_name: self.rust_name,
        }
    }
}

/// Length of the longest message of a check: two variants and an event type.
const MESSAGE: usize = 2048;

#[track_caller]
#[allow(
    clippy::panic,
    reason = "evaluated in a const, the panic is the compiler's message"
)]
pub(super) const fn refuse_type(event: &EventMeta, earlier: &EventMeta) -> ! {
    let message = Text::<MESSAGE>::new()
        .with("`")
        .with(event.name)
        .with("` has the event type `")
        .with(event.event_type)
        .with("`, and so does `")
        .with(earlier.name)
        .with("`: each event in a catalog needs its own event type");
    panic!("{}", message.as_str());
}

#[track_caller]
#[allow(
    clippy::panic,
    reason = "evaluated in a const, the panic is the compiler's message"
)]
pub(super) const fn refuse_former(event: &EventMeta, former: &str, other: &EventMeta) -> ! {
    let message = Text::<MESSAGE>::new()
        .with("`")
        .with(event.name)
        .with("` was formerly `")
        .with(former)
        .with("`, which is also a current or former event type of `")
        .with(other.name)
        .with(
            "`: a name can belong to only one event in a catalog, so remove it from `formerly` or remove one \
             of the two events",
        );
    panic!("{}", message.as_str());
}

#[track_caller]
#[allow(
    clippy::panic,
    reason = "evaluated in a const, the panic is the compiler's message"
)]
pub(super) const fn check_wire(other: &EventMeta, wire: &str) {
    if same(other.event_type, wire) {
        let message = Text::<MESSAGE>::new()
            .with("the wire name `")
            .with(wire)
            .with("` is the event type of `")
            .with(other.name)
            .with("`, so broker messages for the two events would carry the same name: choose another name in `#[wire(..)]`");
        panic!("{}", message.as_str());
    }
}
