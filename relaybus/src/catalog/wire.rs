//! The wire names that catalogs give their events, and how a bus passes them to its transports.
//!
//! A codec uses its names in both directions. The routes alone decide what is sent, so a receiving transport gets only those other
//! names that change no outgoing message.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Catalog, EventMeta};
use crate::engine::{Handlers, Subscription};
use crate::error::{Error, Result};
use crate::escaped::Escaped;
use crate::event::EventType;
use crate::transport::{ApplyWireTypes, Route, Transport, WireType};

/// Returns the wire names that a catalog declares with `#[wire("..")]`. A wire name replaces the event type in broker
/// messages.
///
/// The codec needs these names to encode and decode messages, and a bus passes them to its transports automatically. Give
/// them to the codec yourself if you use it without a bus, or if several catalogs in your program name one event differently.
///
/// ```
/// # use relaybus::{Event, catalog};
/// # #[derive(Event, serde::Serialize, serde::Deserialize)] #[event("order.placed.v1")] struct OrderPlaced {}
/// #[catalog]
/// enum OrderEvents {
///     #[wire("Order Placed")]
///     OrderPlaced(OrderPlaced),
/// }
/// let names = relaybus::catalog::wire_types::<OrderEvents>();
/// assert_eq!((names[0].event_type.as_str(), names[0].name.as_str()), ("order.placed.v1", "Order Placed"));
/// ```
#[must_use]
pub fn wire_types<C: Catalog>() -> Vec<WireType> {
    named(C::EVENTS).collect()
}

fn named(events: &[EventMeta]) -> impl Iterator<Item = WireType> {
    events.iter().filter_map(|event| {
        Some(WireType {
            event_type: EventType::from_static(event.event_type),
            name: event.wire?.to_owned(),
        })
    })
}

/// A catalog with wire names that is linked into the program. Used by generated code.
#[derive(Debug)]
pub struct NamedCatalog(&'static [EventMeta]);

inventory::collect!(NamedCatalog);

impl NamedCatalog {
    /// Describes the catalog `C`.
    #[must_use]
    pub const fn of<C: Catalog>() -> Self {
        Self(C::EVENTS)
    }
}

/// Checks the wire names of every transport with it. The returned functions apply them.
pub(crate) fn declare_wire_types(
    routes: &[Route],
    subscriptions: &[Subscription],
    handlers: &Handlers,
    transports: &BTreeMap<String, Arc<dyn Transport>>,
) -> Result<Vec<ApplyWireTypes>> {
    let catalogs = inventory::iter::<NamedCatalog>.into_iter();
    let mut linked: Vec<WireType> = catalogs.flat_map(|catalog| named(catalog.0)).collect();
    linked
        .sort_by(|one, other| (&one.event_type, &one.name).cmp(&(&other.event_type, &other.name)));
    linked.dedup();
    let mut apply = Vec::new();
    for (name, transport) in transports {
        let routes: Vec<&Route> = routes
            .iter()
            .filter(|route| route.transport == *name)
            .collect();
        let sent = names_of(name, &routes)?;
        warn_about_unused_names(&routes, &sent, &linked);
        let receives = subscriptions.iter().any(|one| one.transport == *name);
        let more = match receives {
            true => received_names(&linked, &sent, &routes, handlers),
            false => Vec::new(),
        };
        if !more.is_empty() {
            match transport.declare_wire_types(&[&sent[..], &more].concat()) {
                Ok(all) => {
                    apply.push(all);
                    continue;
                }
                Err(error) => more
                    .iter()
                    .for_each(|wire| warn_about_unread_name(wire, handlers, &error)),
            }
        }
        if !sent.is_empty() {
            apply.push(transport.declare_wire_types(&sent)?);
        }
    }
    Ok(apply)
}

/// The names of the events that a transport sends.
fn names_of(transport: &str, routes: &[&Route]) -> Result<Vec<WireType>> {
    let mut names: BTreeMap<&EventType, &str> = BTreeMap::new();
    let mut clashes = Vec::new();
    for WireType { event_type, name } in routes.iter().flat_map(|route| &route.wire) {
        if let Some(other) = names.insert(event_type, name)
            && other != name
        {
            clashes.push(format!(
                "  - {event_type} has two wire names, `{other}` and `{name}`"
            ));
        }
    }
    let mut sent: BTreeMap<&str, &EventType> = BTreeMap::new();
    for event in routes.iter().flat_map(|route| route.events.present()) {
        let name = names.get(event).copied().unwrap_or(event.as_str());
        if let Some(other) = sent.insert(name, event)
            && other != event
        {
            clashes.push(format!(
                "  - {other} and {event} would both be sent under the name `{name}`"
            ));
        }
    }
    if clashes.is_empty() {
        let named = |(event, name): (&EventType, &str)| WireType {
            event_type: event.clone(),
            name: name.to_owned(),
        };
        return Ok(names.into_iter().map(named).collect());
    }
    Err(Error::WireTypeCollision {
        message: format!(
            "wire names of the transport `{transport}` clash:\n{}",
            clashes.join("\n")
        ),
    })
}

/// Those of the `linked` names that a transport lacks, and that have only one meaning on this bus. The bus may receive an event for
/// another process's handler, so it also takes names that it does not handle itself.
fn received_names(
    linked: &[WireType],
    sent: &[WireType],
    routes: &[&Route],
    handlers: &Handlers,
) -> Vec<WireType> {
    let routed: BTreeSet<&str> = routes
        .iter()
        .flat_map(|route| route.events.present())
        .map(EventType::as_str)
        .collect();
    let mut names = Vec::new();
    for wire in linked.iter().filter(|wire| !sent.contains(wire)) {
        // A handler may already take the wire name as an event type.
        if EventType::new(&*wire.name).is_ok_and(|name| !handlers.local_of(&name).is_empty()) {
            continue;
        }
        let clashes =
            |other: &WireType| (other.event_type == wire.event_type) != (other.name == wire.name);
        if routed.contains(wire.event_type.as_str()) || routed.contains(&*wire.name) {
            warn_about_unread_name(
                wire,
                handlers,
                &"the name would change what a route of this bus sends",
            );
        } else if linked.iter().chain(sent).any(clashes) {
            warn_about_unread_name(
                wire,
                handlers,
                &"two catalogs or routes disagree about the name",
            );
        } else {
            names.push(wire.clone());
        }
    }
    names
}

fn warn_about_unread_name(wire: &WireType, handlers: &Handlers, cause: &dyn std::fmt::Display) {
    if handlers.local_of(&wire.event_type).is_empty() {
        return;
    }
    tracing::warn!(
        event_type = %Escaped(&wire.event_type),
        wire_name = wire.name,
        cause = %Escaped(&cause),
        "a receiving transport was not given an event's wire name, so it drops messages with that name unless its codec has it: \
         if senders use the name, receive with a `JsonEnvelope` codec that has `.wire_types(wire_types::<Catalog>())`"
    );
}

/// A subset of a catalog does not inherit its wire names, and released programs depend on the bytes that it sends.
fn warn_about_unused_names(routes: &[&Route], sent: &[WireType], linked: &[WireType]) {
    let of_catalogs = routes.iter().filter(|route| route.catalog.is_some());
    for event_type in of_catalogs.flat_map(|route| route.events.present()) {
        let is_its = |wire: &&WireType| wire.event_type == *event_type;
        if let (None, Some(wire)) = (sent.iter().find(is_its), linked.iter().find(is_its)) {
            tracing::warn!(
                event_type = %Escaped(&event_type),
                wire_name = wire.name,
                "a route sends an event under its type, although another catalog gives it a wire name: \
                 to send that name, repeat `#[wire(..)]` in the route's catalog, or route `produce::<Parent>().only::<Subset>()`"
            );
        }
    }
}
