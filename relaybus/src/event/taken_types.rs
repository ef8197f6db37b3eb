//! The event types that a handler or route takes: under their present names, and
//! under earlier ones.

use super::{EventType, HashedType, PayloadReader, RustName};

/// An event type with its earlier names.
#[derive(Clone, Debug)]
pub(crate) struct TakenType {
    pub(crate) name: EventType,
    pub(crate) formerly: &'static [EventType],
    /// Whether its events have a priority or a tenant. Routes ignore both, and leave this `false`.
    pub(crate) is_scheduled: bool,
    /// `None` if only its name is known.
    pub(crate) reader: Option<PayloadReader>,
    pub(crate) rust_name: RustName,
}

impl TakenType {
    /// A type that is not scheduled.
    pub(crate) fn new(name: EventType, formerly: &'static [EventType]) -> Self {
        Self {
            name,
            formerly,
            is_scheduled: false,
            reader: None,
            rust_name: RustName::NONE,
        }
    }

    /// The type of a handler's event, which has the name `name`.
    pub(crate) fn handled(name: EventType, event: &HashedType) -> Self {
        Self {
            is_scheduled: event.is_scheduled,
            ..Self::routed(name, event)
        }
    }

    /// The type of a route's event, which has the name `name`.
    pub(crate) fn routed(name: EventType, event: &HashedType) -> Self {
        Self {
            reader: event.reader,
            rust_name: event.rust_name,
            ..Self::new(name, event.formerly)
        }
    }

    /// All its names, the present one first.
    pub(crate) fn names(&self) -> impl Iterator<Item = &EventType> {
        std::iter::once(&self.name).chain(self.formerly)
    }
}

/// The event types of a handler or route.
#[derive(Clone, Debug, Default)]
pub(crate) struct TakenTypes(Vec<TakenType>);

impl TakenTypes {
    pub(crate) fn one(taken: TakenType) -> Self {
        Self(vec![taken])
    }

    pub(crate) fn push(&mut self, taken: TakenType) {
        self.0.push(taken);
    }

    pub(crate) fn iter(&self) -> std::slice::Iter<'_, TakenType> {
        self.0.iter()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The types by their present names.
    pub(crate) fn present(&self) -> impl Iterator<Item = &EventType> {
        self.iter().map(|taken| &taken.name)
    }

    /// Whether events that are stored under this name are taken.
    pub(crate) fn has(&self, name: &EventType) -> bool {
        self.iter()
            .any(|taken| taken.name == *name || taken.formerly.contains(name))
    }

    /// The present name of a type, where `name` is an earlier one only.
    pub(crate) fn present_name(&self, name: &EventType) -> Option<&EventType> {
        let renamed = self.iter().find(|taken| taken.formerly.contains(name))?;
        (!self.present().any(|present| present == name)).then_some(&renamed.name)
    }
}

impl FromIterator<TakenType> for TakenTypes {
    fn from_iter<I: IntoIterator<Item = TakenType>>(types: I) -> Self {
        Self(types.into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const V1: EventType = EventType::from_static("placed.v1");
    const V2: EventType = EventType::from_static("placed.v2");
    const OTHER: EventType = EventType::from_static("paid");

    #[test]
    fn a_former_name_maps_to_the_current_name_unless_it_is_registered_itself() {
        const FORMERLY: &[EventType] = &[V1];
        let mut types = TakenTypes::one(TakenType::new(V2, FORMERLY));
        assert!(types.has(&V1) && types.has(&V2) && !types.has(&OTHER));
        assert_eq!(
            (types.present_name(&V1), types.present_name(&V2)),
            (Some(&V2), None)
        );
        types.push(TakenType::new(V1, &[]));
        assert_eq!(types.present_name(&V1), None);
    }
}
