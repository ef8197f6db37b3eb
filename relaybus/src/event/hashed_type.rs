//! Event types with their hash, as constants.

use super::{Event, EventType, PayloadReader};

/// An event type name with a precomputed hash. The `relaybus::module!` macro uses it to match the module's events with
/// its handlers at compile time.
///
/// The checks compare hashes before names to keep compilation fast: a module with 500 events and 1,000 handlers needs
/// half a million comparisons.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct HashedType {
    /// The event type.
    pub name: &'static str,
    /// The 64-bit FNV-1a hash of the name.
    pub hash: u64,
    /// Former names of the event type.
    pub formerly: &'static [EventType],
    /// Whether events of this type have a priority or a tenant.
    pub is_scheduled: bool,
    /// `None` for a name without a Rust type.
    pub(crate) reader: Option<PayloadReader>,
    pub(crate) rust_name: RustName,
}

/// The name of the Rust type that declares an event type, if there is one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RustName(Option<fn() -> &'static str>);

impl RustName {
    pub(crate) const NONE: Self = Self(None);

    pub(crate) fn full(self) -> Option<&'static str> {
        self.0.map(|name| name())
    }

    /// The name without its module path and its generic arguments.
    pub(crate) fn short(self) -> Option<&'static str> {
        self.full()?.split('<').next()?.rsplit("::").next()
    }
}

impl HashedType {
    /// A name by itself.
    pub(crate) const fn named(name: &'static str) -> Self {
        Self {
            name,
            hash: fnv1a(name),
            formerly: &[],
            is_scheduled: false,
            reader: None,
            rust_name: RustName::NONE,
        }
    }

    /// Returns the hashed type name of the event `E`.
    #[must_use]
    pub const fn of<E: Event>() -> Self {
        Self {
            formerly: E::FORMERLY,
            is_scheduled: E::SCHEDULED,
            reader: Some(PayloadReader::of::<E>()),
            rust_name: RustName(Some(std::any::type_name::<E>)),
            ..Self::named(type_name_of::<E>())
        }
    }

    /// Whether `self` and `other` name the same event type.
    #[must_use]
    pub const fn is(&self, other: &Self) -> bool {
        self.hash == other.hash && same(self.name, other.name)
    }
}

/// Event types of derived events are always `'static`.
const fn type_name_of<E: Event>() -> &'static str {
    let event_type = E::TYPE;
    let name = event_type.static_name();
    // A constant cannot run a destructor, and a static name has nothing to free.
    std::mem::forget(event_type);
    name
}

/// 64-bit FNV-1a.
pub(crate) const fn fnv1a(text: &str) -> u64 {
    let bytes = text.as_bytes();
    let mut hash = 0xcbf2_9ce4_8422_2325;
    let mut i = 0;
    while i < bytes.len() {
        hash = (hash ^ bytes[i] as u64).wrapping_mul(0x0000_0100_0000_01b3);
        i += 1;
    }
    hash
}

/// Whether two texts are the same.
pub(crate) const fn same(a: &str, b: &str) -> bool {
    let (a, b) = (a.as_bytes(), b.as_bytes());
    if a.len() != b.len() {
        return false;
    }
    let mut i = 0;
    while i < a.len() {
        if a[i] != b[i] {
            return false;
        }
        i += 1;
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_match_the_fnv1a_test_vectors() {
        assert_eq!(fnv1a(""), 0xcbf2_9ce4_8422_2325);
        assert_eq!(fnv1a("a"), 0xaf63_dc4c_8601_ec8c);
        assert_eq!(fnv1a("foobar"), 0x8594_4171_f739_67e8);
        assert!(same("ab", "ab") && !same("ab", "ac") && !same("ab", "abc"));
    }
}
