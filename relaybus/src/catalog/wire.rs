//! The wire names that a catalog gives its events.

use super::Catalog;
use crate::event::EventType;
use crate::transport::WireType;

/// Returns the wire names that a catalog declares with `#[wire("..")]`. A wire name replaces the event type in broker
/// messages.
///
/// The codec needs these names to encode and decode messages. In a service that sends the events, the routes pass the
/// names to the codec automatically. A service that only receives the events has no routes, so it must pass the result
/// of this function to its codec.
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
    let named = C::EVENTS
        .iter()
        .filter_map(|event| Some((event.event_type, event.wire?)));
    named
        .map(|(event, name)| WireType {
            event_type: EventType::from_static(event),
            name: name.to_owned(),
        })
        .collect()
}
