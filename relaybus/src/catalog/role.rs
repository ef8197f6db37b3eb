//! Roles declare whether this service consumes or produces a catalog's events, so that the bus can check for missing
//! handlers and routes at startup.

use std::marker::PhantomData;

use super::{Catalog, EventMeta, SubsetOf};
use crate::event::HashedType;

/// Declares whether this service consumes or produces the events of the catalog `C`. Create a role with [`consume`],
/// [`produce`] or [`catalog`], and pass it to `RelayBusBuilder::catalog`. The bus then checks at startup that each
/// event has the required handler or route:
///
/// | Role | Each event needs | Not sufficient |
/// | --- | --- | --- |
/// | `consume::<C>()` | a local handler | a route |
/// | `produce::<C>()` | a route to a transport | a local handler |
/// | `catalog::<C>()` | a handler or a route | |
///
/// ```
/// # use relaybus::{catalog, catalog::{consume, produce}, Event};
/// # #[derive(Event, serde::Serialize, serde::Deserialize)] #[event("order.placed.v1")] struct OrderPlaced {}
/// # #[derive(Event, serde::Serialize, serde::Deserialize)] #[event("order.shipped.v1")] struct OrderShipped {}
/// # #[catalog] enum OrderEvents { OrderPlaced(OrderPlaced), OrderShipped(OrderShipped) }
/// let declared = [
///     relaybus::catalog::CatalogRole::from(produce::<OrderEvents>().only::<(OrderPlaced,)>()),
///     consume::<OrderEvents>().only::<(OrderShipped,)>().into(),
/// ];
/// ```
#[must_use = "this catalog declaration has no effect until you pass it to the bus builder"]
pub struct Role<C, K> {
    selected: Option<&'static [HashedType]>,
    marker: PhantomData<fn() -> (C, K)>,
}

/// The marker type of a [`Role`] created by [`consume`]: the service must have a handler for each event of the catalog.
#[derive(Debug)]
pub enum Consume {}
/// The marker type of a [`Role`] created by [`produce`]: the service must route each event of the catalog to a broker.
#[derive(Debug)]
pub enum Produce {}
/// The marker type of a [`Role`] created by [`catalog`]: the service must have a handler or a route for each event of
/// the catalog.
#[derive(Debug)]
pub enum Either {}

mod sealed {
    /// What the bus's startup check requires for each event of a catalog: a handler in this service, a route to a
    /// broker, or either of the two.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum Needed {
        Handler,
        Route,
        Either,
    }

    pub trait Kind {
        const NEEDED: Needed;
    }
}
pub(super) use sealed::Needed;

/// Implemented by the marker types that say how a service uses a catalog's events: [`Consume`], [`Produce`] and
/// [`Either`].
pub trait RoleKind: sealed::Kind {}

macro_rules! kind {
    ($($kind:ident $needed:ident),+) => {
        $(
            impl sealed::Kind for $kind {
                const NEEDED: Needed = Needed::$needed;
            }
            impl RoleKind for $kind {}
        )+
    };
}
kind!(Consume Handler, Produce Route, Either Either);

/// Declares that this service consumes the events of the catalog `C`. The bus then checks at startup that the service
/// has a handler for each event.
pub fn consume<C: Catalog>() -> Role<C, Consume> {
    Role::new()
}

/// Declares that this service produces the events of the catalog `C`. The bus then checks at startup that each event
/// has a route that sends it to a broker.
pub fn produce<C: Catalog>() -> Role<C, Produce> {
    Role::new()
}

/// Declares that each event of the catalog must have either a local handler or a route in this service.
pub fn catalog<C: Catalog>() -> Role<C, Either> {
    Role::new()
}

impl<C, K> Role<C, K> {
    fn new() -> Self {
        Self {
            selected: None,
            marker: PhantomData,
        }
    }

    /// Declares that the service consumes or produces only the events in `L`, rather than the whole catalog. `L` is a
    /// tuple of event types, or a catalog declared with `#[catalog(of = C)]`.
    pub fn only<L: SubsetOf<C>>(self) -> Self {
        Self {
            selected: Some(L::TYPES),
            ..self
        }
    }
}

impl<C, K> Clone for Role<C, K> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<C, K> Copy for Role<C, K> {}

impl<C: Catalog, K: RoleKind> std::fmt::Debug for Role<C, K> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        CatalogRole::from(*self).fmt(f)
    }
}

/// A type-erased [`Role`].
#[derive(Clone, Copy, Debug)]
pub struct CatalogRole {
    pub(super) needed: Needed,
    pub(crate) catalog: &'static str,
    events: &'static [EventMeta],
    selected: Option<&'static [HashedType]>,
}

impl<C: Catalog, K: RoleKind> From<Role<C, K>> for CatalogRole {
    fn from(role: Role<C, K>) -> Self {
        Self {
            needed: K::NEEDED,
            catalog: C::NAME,
            events: C::EVENTS,
            selected: role.selected,
        }
    }
}

impl CatalogRole {
    /// The events that it is about, in the order of the catalog.
    pub(crate) fn events(&self) -> impl Iterator<Item = &'static EventMeta> {
        let selected = self.selected;
        self.events.iter().filter(move |event| {
            selected.is_none_or(|selected| selected.iter().any(|one| one.is(&event.hashed)))
        })
    }

    /// An event that its list names twice.
    pub(crate) fn repeated(&self) -> Option<&'static HashedType> {
        let selected = self.selected?;
        selected
            .iter()
            .enumerate()
            .find(|(i, event)| selected[..*i].iter().any(|one| one.is(event)))
            .map(|(_, event)| event)
    }
}
