//! Names by their hash, as a constant: a contract over 500 events and 1,000 handlers is
//! half a million comparisons without one, which takes the compiler seconds, and so does a
//! catalog of 500 events.

use super::Catalog;
use super::contract::ContractPart;
use crate::event::HashedType;
use crate::registry::Entry;

/// A hash table of event type names. Generated code builds it at compile time for checks such as whether a module has a
/// handler for every event that it consumes. The table uses open addressing and is at most half full.
#[derive(Clone, Copy, Debug)]
pub struct TypeTable<const SLOTS: usize> {
    /// A name, and the number it was first inserted with.
    slots: [Option<(HashedType, usize)>; SLOTS],
}

/// A compile-time index of a catalog's events, by variant name and by current or former event type. Generated code uses
/// it to detect duplicate names.
#[derive(Clone, Copy, Debug)]
pub struct CatalogTable<const SLOTS: usize> {
    variants: TypeTable<SLOTS>,
    types: TypeTable<SLOTS>,
}

impl<const SLOTS: usize> CatalogTable<SLOTS> {
    /// Builds the index for the catalog `C`. Compute the capacity `SLOTS` with [`catalog_slots`].
    #[must_use]
    pub const fn of<C: Catalog>() -> Self {
        let (mut variants, mut types) = (TypeTable::EMPTY, TypeTable::EMPTY);
        let mut i = 0;
        while i < C::EVENTS.len() {
            variants.insert(HashedType::named(C::EVENTS[i].name), i);
            types.insert(C::EVENTS[i].hashed, i);
            i += 1;
        }
        i = 0;
        while i < C::EVENTS.len() {
            let formerly = C::EVENTS[i].formerly;
            let mut j = 0;
            while j < formerly.len() {
                types.insert(HashedType::named(formerly[j].static_name()), i);
                j += 1;
            }
            i += 1;
        }
        Self { variants, types }
    }

    /// Returns the index of a variant, and the index of the first variant with the same event type.
    pub(super) const fn places<C: Catalog>(&self, name: &'static str) -> Option<(usize, usize)> {
        let Some(place) = self.variants.find(&HashedType::named(name)) else {
            return None;
        };
        match self.types.find(&C::EVENTS[place].hashed) {
            Some(first) => Some((place, first)),
            None => None,
        }
    }

    /// Finds a former name of the event at index `place` that another event also has or had. Returns the name and the
    /// other event's index.
    pub(super) const fn former_clash<C: Catalog>(
        &self,
        place: usize,
    ) -> Option<(&'static str, usize)> {
        let formerly = C::EVENTS[place].formerly;
        let mut i = 0;
        while i < formerly.len() {
            let name = formerly[i].static_name();
            if let Some(other) = self.types.find(&HashedType::named(name))
                && other != place
            {
                return Some((name, other));
            }
            i += 1;
        }
        None
    }
}

impl<const SLOTS: usize> TypeTable<SLOTS> {
    const EMPTY: Self = Self {
        slots: [None; SLOTS],
    };

    /// Builds a hash table of the event types that `handlers` accept. Compute the capacity `SLOTS` with
    /// [`handled_slots`].
    #[must_use]
    pub const fn handled(handlers: &[&[Entry]]) -> Self {
        let mut table = Self::EMPTY;
        let mut i = 0;
        while i < handlers.len() {
            let mut j = 0;
            while j < handlers[i].len() {
                let events = handlers[i][j].events;
                let mut k = 0;
                while k < events.len() {
                    table.insert(events[k], i);
                    k += 1;
                }
                j += 1;
            }
            i += 1;
        }
        table
    }

    /// Builds a hash table of the event types that a module consumes. Compute the capacity `SLOTS` with
    /// [`consumed_slots`].
    #[must_use]
    pub const fn consumed(parts: &[ContractPart]) -> Self {
        let mut table = Self::EMPTY;
        let mut i = 0;
        while i < parts.len() {
            let mut j = 0;
            while j < parts[i].events.len() {
                if parts[i].has(&parts[i].events[j]) {
                    table.insert(parts[i].events[j].hashed, i);
                }
                j += 1;
            }
            i += 1;
        }
        table
    }

    const fn insert(&mut self, event: HashedType, number: usize) {
        let slot = self.slot_of(&event);
        if self.slots[slot].is_none() {
            self.slots[slot] = Some((event, number));
        }
    }

    /// Whether the table contains the event type `event`.
    #[must_use]
    pub const fn has(&self, event: &HashedType) -> bool {
        self.find(event).is_some()
    }

    const fn find(&self, event: &HashedType) -> Option<usize> {
        match &self.slots[self.slot_of(event)] {
            Some((_, number)) => Some(*number),
            None => None,
        }
    }

    /// Where the type is, or would be.
    const fn slot_of(&self, event: &HashedType) -> usize {
        #[allow(
            clippy::cast_possible_truncation,
            reason = "any bits of a hash will do"
        )]
        let mut slot = event.hash as usize % SLOTS;
        while let Some((other, _)) = &self.slots[slot] {
            if other.is(event) {
                return slot;
            }
            slot = (slot + 1) % SLOTS;
        }
        slot
    }
}

/// Returns the hash table capacity that is needed to index the events of the catalog `C`. Used by generated code.
#[must_use]
pub const fn catalog_slots<C: Catalog>() -> usize {
    let (mut count, mut i) = (C::EVENTS.len(), 0);
    while i < C::EVENTS.len() {
        count += C::EVENTS[i].formerly.len();
        i += 1;
    }
    slots(count)
}

/// Returns how many slots a hash table needs to hold every event type that `handlers` accept. Used by generated code.
#[must_use]
pub const fn handled_slots(handlers: &[&[Entry]]) -> usize {
    let (mut count, mut i) = (0, 0);
    while i < handlers.len() {
        let mut j = 0;
        while j < handlers[i].len() {
            count += handlers[i][j].events.len();
            j += 1;
        }
        i += 1;
    }
    slots(count)
}

/// Returns how many slots a hash table needs to hold every event type that a module consumes. Used by generated code.
#[must_use]
pub const fn consumed_slots(parts: &[ContractPart]) -> usize {
    let (mut count, mut i) = (0, 0);
    while i < parts.len() {
        count += parts[i].events.len();
        i += 1;
    }
    slots(count)
}

/// At least one slot stays empty, so that every search terminates.
const fn slots(count: usize) -> usize {
    (count * 2 + 1).next_power_of_two()
}

#[cfg(test)]
mod tests {
    use super::{HashedType, TypeTable, slots};

    fn event(name: &'static str, hash: u64) -> HashedType {
        HashedType {
            hash,
            ..HashedType::named(name)
        }
    }

    #[test]
    fn event_types_with_the_same_hash_are_distinguished() {
        let mut table = TypeTable::<{ slots(3) }>::EMPTY;
        for (number, name) in ["a", "b", "a", "c"].into_iter().enumerate() {
            table.insert(event(name, 7), number);
        }
        assert!(
            table.has(&event("a", 7)) && table.has(&event("b", 7)) && table.has(&event("c", 7))
        );
        assert_eq!(table.find(&event("a", 7)), Some(0), "the first one stays");
        assert!(!table.has(&event("d", 7)) && !table.has(&event("a", 8)));
    }

    #[test]
    fn an_empty_table_has_nothing() {
        let table = TypeTable::<{ slots(0) }>::EMPTY;
        assert!(!table.has(&event("a", u64::MAX)));
    }
}
