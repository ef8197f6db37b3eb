//! Routes that send a catalog's events to one transport, and the checks for conflicts between routes.

use std::collections::HashMap;
use std::time::Duration;

use super::{Catalog, CatalogRole, EventMeta, MemberOf, Produce, Role};
use crate::error::{Error, Result};
use crate::event::{EventType, HashedType, TakenType};
use crate::registry::OnDead;
use crate::retry::RetryOverrides;
use crate::transport::{Route, WireType};

/// A route that sends the events of a catalog to a transport. Create it with [`Route::catalog`] and pass it to
/// `RelayBusBuilder::route`.
#[must_use = "a route has no effect until you pass it to the bus builder"]
pub struct CatalogRoute<C: Catalog> {
    pub(super) role: Role<C, Produce>,
    /// The transport and the settings of each route that this becomes.
    shared: Route,
    destination: Option<String>,
    wire: Vec<(HashedType, String)>,
}

impl<C: Catalog> Clone for CatalogRoute<C> {
    fn clone(&self) -> Self {
        Self {
            role: self.role,
            shared: self.shared.clone(),
            destination: self.destination.clone(),
            wire: self.wire.clone(),
        }
    }
}

impl<C: Catalog> std::fmt::Debug for CatalogRoute<C> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CatalogRoute")
            .field("catalog", &C::NAME)
            .field("transport", &self.shared.transport)
            .field("destination", &self.destination)
            .field("wire", &self.wire)
            .finish_non_exhaustive()
    }
}

impl Route {
    /// Creates a route that sends a catalog's events to the transport named `transport`. Pass `produce::<C>()` as the
    /// first argument to select the events of the catalog `C`. This is equivalent to declaring one route per event.
    ///
    /// ```
    /// # use relaybus::{catalog, catalog::produce, Event, Route};
    /// # #[derive(Event, serde::Serialize, serde::Deserialize)] #[event("order.placed.v1")] struct OrderPlaced {}
    /// # #[derive(Event, serde::Serialize, serde::Deserialize)] #[event("order.shipped.v1")] struct OrderShipped {}
    /// # #[catalog] enum OrderEvents { OrderPlaced(OrderPlaced), OrderShipped(OrderShipped) }
    /// let route = Route::catalog(produce::<OrderEvents>().only::<(OrderPlaced,)>(), "kafka").destination("orders");
    /// ```
    pub fn catalog<C: Catalog>(
        role: Role<C, Produce>,
        transport: impl Into<String>,
    ) -> CatalogRoute<C> {
        CatalogRoute {
            role,
            shared: Route::to(transport, ""),
            destination: None,
            wire: Vec::new(),
        }
    }
}

impl<C: Catalog> CatalogRoute<C> {
    /// Sends all of the route's events to `destination`. By default, each event goes to a destination named after its
    /// event type. Destinations share no order, so `build` requires one if several of the route's types declare a key.
    pub fn destination(mut self, destination: impl Into<String>) -> Self {
        self.destination = Some(destination.into());
        self
    }

    /// Overrides retry settings, like [`Route::retry`].
    pub fn retry(mut self, retry: RetryOverrides) -> Self {
        self.shared.retry = retry;
        self
    }

    /// Sets the timeout for each attempt to send to the broker. Defaults to 30 s.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.shared.timeout = timeout;
        self
    }

    /// Sets whether a dead letter blocks the later events of its ordering key. Defaults to [`OnDead::Park`].
    pub fn on_dead(mut self, on_dead: OnDead) -> Self {
        self.shared.on_dead = on_dead;
        self
    }

    /// Sets the name that identifies the event `E` in broker messages (its wire name). Messages then carry `name`
    /// instead of the event type. This overrides any name that the catalog sets with `#[wire("..")]`.
    pub fn wire_type<E: MemberOf<C>>(mut self, name: impl Into<String>) -> Self {
        self.wire.push((HashedType::of::<E>(), name.into()));
        self
    }

    /// The name under which it sends an event, where it has one beside its type.
    pub(crate) fn wire_name(&self, event: &EventMeta) -> Option<&str> {
        let own = self
            .wire
            .iter()
            .rfind(|(named, _)| named.is(&event.hashed))
            .map(|(_, name)| name.as_str());
        own.or(event.wire)
    }

    /// The destination to which it sends an event.
    pub(super) fn destination_of(&self, event: &EventMeta) -> &str {
        self.destination.as_deref().unwrap_or(event.event_type)
    }
}

/// One or more routes, as accepted by `RelayBusBuilder::route`. It is created from a single [`Route`], or from a
/// [`CatalogRoute`], which adds one route per event.
#[derive(Debug)]
pub struct Routes {
    pub(crate) routes: Vec<Route>,
    pub(crate) fault: Option<Error>,
}

impl From<Route> for Routes {
    fn from(route: Route) -> Self {
        Self {
            routes: vec![route],
            fault: None,
        }
    }
}

impl<C: Catalog> From<CatalogRoute<C>> for Routes {
    fn from(route: CatalogRoute<C>) -> Self {
        let role = CatalogRole::from(route.role);
        let mut fault = fault_of(&role, &route.wire);
        if route.destination.is_none() {
            fault = fault.or_else(|| split_keys(&role));
        }
        let mut routes: Vec<Route> = Vec::new();
        for event in role.events() {
            let destination = route.destination_of(event);
            let shared = routes
                .iter()
                .position(|other| other.destination == destination);
            let index = shared.unwrap_or_else(|| {
                routes.push(Route {
                    destination: destination.to_owned(),
                    catalog: Some(role.catalog),
                    ..route.shared.clone()
                });
                routes.len() - 1
            });
            let event_type = EventType::from_static(event.event_type);
            if let Some(name) = route.wire_name(event) {
                routes[index].wire.push(WireType {
                    event_type: event_type.clone(),
                    name: name.to_owned(),
                });
            }
            routes[index]
                .events
                .push(TakenType::routed(event_type, &event.hashed));
        }
        Self { routes, fault }
    }
}

/// What is wrong with a route of a catalog by itself.
fn fault_of(role: &CatalogRole, wire: &[(HashedType, String)]) -> Option<Error> {
    if let Some(repeated) = role.repeated() {
        return Some(Error::configuration(format!(
            "a route of the catalog `{}` lists the event `{}` twice: keep one",
            role.catalog, repeated.name
        )));
    }
    let unknown: Vec<String> = wire
        .iter()
        .filter(|(named, _)| !role.events().any(|event| event.hashed.is(named)))
        .map(|(named, name)| format!("  - {} (wire name `{name}`)", named.name))
        .collect();
    (!unknown.is_empty()).then(|| Error::UnknownCatalogEvent {
        message: format!(
            "a route of the catalog `{}` calls `.wire_type(..)` for these events, but does not include them:\n{}",
            role.catalog,
            unknown.join("\n")
        ),
    })
}

/// The error of a route that would send one key's events to several destinations.
fn split_keys(role: &CatalogRole) -> Option<Error> {
    let has_key = |event: &&EventMeta| event.hashed.reader.is_some_and(|reader| reader.has_key);
    let mut keyed = role.events().filter(has_key);
    let (one, other) = (keyed.next()?.event_type, keyed.next()?.event_type);
    Some(Error::configuration(format!(
        "a route of the catalog `{}` sends `{one}` and `{other}` to separate destinations, so the events of one key can swap: \
         call `.destination(..)`, or give each type its own route if they need no common order",
        role.catalog
    )))
}

/// Refuses an event that goes to one destination twice, where a catalog's route is one of the two.
pub(crate) fn check_routes(routes: &[Route]) -> Result<()> {
    let mut seen: HashMap<(&str, &str, &EventType), Option<&str>> = HashMap::new();
    let mut twice = Vec::new();
    for route in routes {
        for event in route.events.present() {
            let earlier = seen.insert((&route.transport, &route.destination, event), route.catalog);
            if let Some(earlier) = earlier
                && let Some(catalog) = route.catalog.or(earlier)
            {
                twice.push(format!(
                    "  - {event} of {catalog} to `{}` of the transport `{}`: keep one of its routes",
                    route.destination, route.transport
                ));
            }
        }
    }
    if twice.is_empty() {
        return Ok(());
    }
    Err(Error::DuplicateRouteEvent {
        message: format!(
            "catalog routes send these events to the same destination twice:\n{}",
            twice.join("\n")
        ),
    })
}
