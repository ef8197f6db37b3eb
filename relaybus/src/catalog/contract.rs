//! Module contracts: the events that a module consumes and produces, and its handlers. The compiler checks a contract
//! as far as it can, and the bus checks the rest at startup.

use super::table::TypeTable;
use super::text::{MESSAGE, Text, reject};
use super::{Catalog, EventMeta};
use crate::event::same;
use crate::registry::Entry;

/// An application module with a contract. `relaybus::module!` generates a type that implements this trait. Pass that
/// type to `RelayBusBuilder::module`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a module",
    label = "expected a module that was declared with `relaybus::module! {{ name: .. }}`"
)]
pub trait Module: 'static {
    /// A marker type for the transaction handles that the module's handlers take.
    type Handles;
    /// The module's contract.
    const CONTRACT: Contract;
}

/// The contract of an application module, as declared with `module!`. It lists the events that the module consumes, the
/// events that it produces, and its handlers.
#[derive(Clone, Copy, Debug)]
pub struct Contract {
    pub(crate) name: &'static str,
    pub(crate) consumes: &'static [ContractPart],
    pub(crate) produces: &'static [ContractPart],
    pub(crate) handlers: &'static [&'static [Entry]],
    pub(crate) location: &'static str,
}

inventory::collect!(Contract);

impl Contract {
    /// Creates a module's contract, which lists the module's handlers and the events that it consumes and produces. The
    /// code that `module!` generates calls this function.
    #[must_use]
    pub const fn new(
        name: &'static str,
        consumes: &'static [ContractPart],
        produces: &'static [ContractPart],
        handlers: &'static [&'static [Entry]],
        location: &'static str,
    ) -> Self {
        Self {
            name,
            consumes,
            produces,
            handlers,
            location,
        }
    }

    /// The handlers of the module.
    pub(crate) fn entries(&self) -> impl Iterator<Item = &'static Entry> {
        self.handlers.iter().copied().flatten()
    }
}

/// One entry in the `consumes` or `produces` list of a `module!`: a whole catalog, or selected events from it.
#[derive(Clone, Copy, Debug)]
pub struct ContractPart {
    pub(crate) catalog: &'static str,
    pub(super) events: &'static [EventMeta],
    only: Option<&'static [&'static str]>,
}

impl ContractPart {
    /// Selects all events of the catalog `C`. Used by generated code.
    #[must_use]
    pub const fn all<C: Catalog>() -> Self {
        Self {
            catalog: C::NAME,
            events: C::EVENTS,
            only: None,
        }
    }

    /// Selects the events of the catalog `C` whose enum variants are named in `variants`. Used by generated code.
    #[must_use]
    pub const fn only<C: Catalog>(variants: &'static [&'static str]) -> Self {
        Self {
            only: Some(variants),
            ..Self::all::<C>()
        }
    }

    pub(super) const fn has(&self, event: &EventMeta) -> bool {
        let Some(only) = self.only else { return true };
        let mut i = 0;
        while i < only.len() {
            if same(only[i], event.name) {
                return true;
            }
            i += 1;
        }
        false
    }

    /// Returns the selected events.
    pub(crate) fn events(&self) -> impl Iterator<Item = &'static EventMeta> {
        let part = *self;
        self.events.iter().filter(move |event| part.has(event))
    }
}

/// What is left of the compile error when no more gaps are listed.
const RESERVED: usize = 2048;

/// Checks that a module has a handler for each event that it consumes from a catalog. This runs at compile time, so a
/// panic becomes a compile error.
///
/// # Panics
/// Panics if an event has no handler.
#[track_caller]
pub const fn consumes<const N: usize>(module: &str, part: &ContractPart, handled: &TypeTable<N>) {
    let mut gaps = Text::<MESSAGE>::new();
    let mut i = 0;
    while i < part.events.len() {
        let event = &part.events[i];
        if part.has(event) && !handled.has(&event.hashed) && gaps.len() + RESERVED < MESSAGE {
            gaps = gap(gaps, part.catalog, event);
        }
        i += 1;
    }
    if gaps.len() > 0 {
        reject(&[
            "module `",
            module,
            "` consumes `",
            part.catalog,
            "` but has no handler for:",
            gaps.as_str(),
        ]);
    }
}

const fn gap(gaps: Text<MESSAGE>, catalog: &str, event: &EventMeta) -> Text<MESSAGE> {
    gaps.with("\n  - ")
        .with(catalog)
        .with(".")
        .with(event.name)
        .with(" (")
        .with(event.event_type)
        .with("): add `#[consumer(")
        .with(event.spelled)
        .with(")] async fn ")
        .with(event.method)
        .with("(..)` and list it under `handlers`")
}

/// Checks that a module's handler takes only events that the module lists under `consumes`. This runs at compile time,
/// so a panic becomes a compile error.
///
/// # Panics
/// Panics if the handler takes any other event.
#[track_caller]
pub const fn belongs<const N: usize>(handler: &str, entries: &[Entry], consumed: &TypeTable<N>) {
    let mut i = 0;
    while i < entries.len() {
        let events = entries[i].events;
        let mut j = 0;
        while j < events.len() {
            if !consumed.has(&events[j]) {
                reject(&[
                    "`",
                    handler,
                    "` handles `",
                    events[j].name,
                    "`, which is not in the module's `consumes` list: list a `#[catalog]` enum that contains the event (it can be private), or move the handler to the builder's `.handlers(..)`; if the catalog is already listed, add the variant to its entry",
                ]);
            }
            j += 1;
        }
        i += 1;
    }
}

/// Declares a module contract: the events that a module consumes and produces, and the handlers for the consumed
/// events.
///
/// ```
/// # use relaybus::{Event, catalog, consumer};
/// # #[derive(Event, serde::Serialize, serde::Deserialize)] #[event("order.placed.v1")] pub struct OrderPlaced {}
/// # #[derive(Event, serde::Serialize, serde::Deserialize)] #[event("order.shipped.v1")] pub struct OrderShipped {}
/// # #[catalog] pub enum OrderEvents { OrderPlaced(OrderPlaced), OrderShipped(OrderShipped) }
/// #[consumer(OrderPlaced, id = "shipping.ship")]
/// async fn ship(event: OrderPlaced) {}
///
/// relaybus::module! {
///     name: shipping,
///     consumes: [OrderEvents::{OrderPlaced}],
///     produces: [OrderEvents::{OrderShipped}],
///     handlers: [ship],
/// }
/// ```
///
/// Write a catalog's name to include all of its events, or follow it with variants in braces to include only those.
/// `consumes`, `produces` and `handlers` are optional. `handlers` lists `#[consumer]` functions and `#[consumers]`
/// types from any crate. An entry of any list can have `#[cfg(..)]` attributes.
///
/// Compilation fails if a consumed event has no handler, or if a handler takes an event that is not listed under
/// `consumes`. At startup, the bus also checks that each consumed event has one of these handlers registered, and that
/// each produced event has a route.
///
/// The macro generates a type with the module's name, which you pass to `RelayBusBuilder::module`. Write
/// `name: pub shipping` to make the type public. A bus that discovers its handlers automatically also discovers
/// modules.
#[macro_export]
macro_rules! module {
    ($($contract:tt)*) => {
        $crate::__private::module_contract! { [$crate] $($contract)* }
    };
}
