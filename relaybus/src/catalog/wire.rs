//! The wire names that catalogs give their events, and how a bus passes them to its transports.
//!
//! A codec uses its names in both directions. The routes alone decide what is sent, so a receiving transport gets only those other
//! names that change no outgoing message.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Catalog, EventMeta};
use crate::engine::{Handlers, Subscription};
use crate::error::{Error, Result};
use crate::event::EventType;
use crate::text::Escaped;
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
    let (mut apply, mut applied, mut unread) = (Vec::new(), Vec::new(), Vec::new());
    for (name, transport) in transports {
        let routes: Vec<&Route> = routes
            .iter()
            .filter(|route| route.transport == *name)
            .collect();
        let sent = names_of(name, &routes)?;
        warn_about_unused_names(&routes, &sent, &linked);
        let mut more = Vec::new();
        if subscriptions.iter().any(|one| one.transport == *name) {
            for (wire, obstacle) in received_names(&linked, &sent, &routes, handlers) {
                match obstacle {
                    Some(cause) => unread.push((transport, wire, cause.to_owned())),
                    None => more.push(wire),
                }
            }
        }
        let all: Vec<WireType> = sent.iter().chain(more.clone()).cloned().collect();
        match (!more.is_empty()).then(|| transport.declare_wire_types(&all)) {
            Some(Ok(names)) => {
                apply.push(names);
                applied.extend(all);
                continue;
            }
            Some(Err(why)) => {
                unread.extend(more.iter().map(|&one| (transport, one, why.to_string())));
            }
            None => {}
        }
        if !sent.is_empty() {
            apply.push(transport.declare_wire_types(&sent)?);
            applied.extend(sent);
        }
    }
    for (transport, wire, cause) in unread {
        if !handlers.local_of(&wire.event_type).is_empty() {
            reject_unread(&**transport, wire, &cause, applied.contains(wire))?;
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

/// Those of the `linked` names that a transport lacks, each with the reason why it cannot have it, if there is one. The bus may
/// receive an event for another process's handler, so it also takes names that it does not handle itself.
fn received_names<'l>(
    linked: &'l [WireType],
    sent: &[WireType],
    routes: &[&Route],
    handlers: &Handlers,
) -> Vec<(&'l WireType, Option<&'static str>)> {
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
        let is_routed = routed.contains(wire.event_type.as_str()) || routed.contains(&*wire.name);
        let is_disputed = linked.iter().chain(sent).any(clashes);
        let obstacle = (is_routed
            .then_some("the name would change what a route of this bus sends"))
        .or(is_disputed.then_some("two catalogs or routes disagree about the name"));
        names.push((wire, obstacle));
    }
    names
}

/// Fails because a handler would miss the messages with this name. It only warns if the name `has_other_use`, because the events
/// then probably use that other transport.
fn reject_unread(
    transport: &dyn Transport,
    wire: &WireType,
    cause: &str,
    has_other_use: bool,
) -> Result<()> {
    let (event_type, name) = (wire.event_type.clone(), String::new());
    // A further name collides if the application has given the codec its own name for this type.
    if let Err(Error::WireTypeCollision { .. }) =
        transport.declare_wire_types(&[WireType { event_type, name }])
    {
        return Ok(());
    }
    let message = format!(
        "the transport `{}` cannot receive `{}` under its wire name `{}` ({cause}): use a `JsonEnvelope` codec whose `.wire_types(..)` has the name that the senders use, or remove the wire name",
        transport.name(),
        wire.event_type,
        wire.name
    );
    if !has_other_use {
        return Err(Error::WireTypesUnsupported { message });
    }
    tracing::warn!("{message}", message = Escaped(&message));
    Ok(())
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
