//! Event catalogs. A catalog groups the events of one domain into a type, so that a missing handler or route is
//! reported at compile time or at startup instead of in production.
//!
//! A catalog is an enum marked `#[catalog]`. This module provides:
//! - [`Catalog::EVENTS`], which lists the catalog's events.
//! - [`HandledBy`], which registers an implementation of the catalog's generated handler trait. That trait has one
//!   method per event.
//! - [`CatalogView`], a publisher that accepts only the catalog's events.
//! - [`Role`], which declares whether this service consumes or produces the events.
//! - [`Contract`], which declares the same for one module of the application.
//!
//! The bus checks at startup, before any I/O, whatever the compiler cannot check.
//!
//! ```
//! use relaybus::{catalog, catalog::HandlerResult, consumers, Envelope, Event, HandlerContext, handlers, MemoryStore, RelayBus, Result};
//! use serde::{Deserialize, Serialize};
//!
//! #[derive(Event, Serialize, Deserialize)]
//! #[event("order.placed.v1", key = order_id)]
//! pub struct OrderPlaced {
//!     order_id: String,
//! }
//! #[derive(Event, Serialize, Deserialize)]
//! #[event("order.shipped.v1", key = order_id)]
//! pub struct OrderShipped {
//!     order_id: String,
//!     carrier: String,
//! }
//!
//! #[catalog]
//! pub enum OrderEvents {
//!     OrderPlaced(OrderPlaced),
//!     OrderShipped(OrderShipped),
//! }
//!
//! struct Shipping;
//!
//! #[consumers(OrderEvents)]
//! impl OrderEventsHandlers for Shipping {
//!     async fn on_order_placed(&self, event: &Envelope<OrderPlaced>, _: &HandlerContext) -> HandlerResult {
//!         println!("reserve stock for {}", event.payload.order_id);
//!         Ok(())
//!     }
//!     async fn on_order_shipped(&self, event: &Envelope<OrderShipped>, _: &HandlerContext) -> HandlerResult {
//!         println!("tell the customer that {} has it", event.payload.carrier);
//!         Ok(())
//!     }
//! }
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result {
//! let bus = RelayBus::builder(MemoryStore::new())
//!     .handlers(handlers![Shipping])
//!     .provide(Shipping)
//!     .catalog(catalog::<OrderEvents>())
//!     .build()?;
//! bus.start().await?;
//! let orders = bus.for_catalog::<OrderEvents>();
//! orders.publish_detached(OrderPlaced { order_id: "o-1".to_owned() }).await?;
//! # bus.stop().await?;
//! # Ok(())
//! # }
//! ```

mod boot;
pub(crate) mod contract;
pub(crate) mod generated;
pub(crate) mod handled;
mod handler_options;
pub(crate) mod member;
mod meta;
mod role;
mod route;
#[cfg(feature = "schema")]
pub mod schema;
pub(crate) mod table;
mod text;
#[cfg(not(feature = "schema"))]
pub(crate) mod undescribed;
mod view;
pub(crate) mod wire;

pub(crate) use boot::Declarations;
pub use contract::{Contract, Module};
pub use handled::{Directly, HandledBy, HandlerResult, InTransaction};
pub use handler_options::CatalogOptions;
pub use member::{Includes, MemberOf, SubsetOf};
pub use meta::EventMeta;
pub use role::{CatalogRole, Consume, Either, Produce, Role, RoleKind, catalog, consume, produce};
pub(crate) use route::check_routes;
pub use route::{CatalogRoute, Routes};
pub use view::{CatalogView, SubsetBatch, SubsetView};
pub(crate) use wire::declare_wire_types;
pub use wire::wire_types;

use crate::error::Result;
use crate::event::{Envelope, RawPayload};
use crate::publish::EventBatch;
use crate::registry::Consumable;

/// A catalog: an enum of the events of one domain, with one variant per event. Implement it with `#[catalog]`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a catalog",
    label = "expected an enum with `#[catalog]`",
    note = "write `#[relaybus::catalog]` on an enum of events: `enum OrderEvents {{ OrderPlaced(OrderPlaced) }}`"
)]
pub trait Catalog: Consumable {
    /// The catalog's name: the name of the enum, unless overridden with `#[catalog(name = "..")]`. It is the default
    /// prefix of handler ids in `catalog_handlers`.
    const NAME: &'static str;
    /// The catalog's events, in declaration order.
    const EVENTS: &'static [EventMeta];

    /// Decodes an event into the variant that matches its event type.
    ///
    /// # Errors
    /// Returns `RELAYBUS_EVENT_VALIDATION` if the catalog has no event of that type, or if the payload fails to
    /// deserialize or to validate.
    fn decode(envelope: &Envelope<RawPayload>) -> Result<Envelope<Self>> {
        Self::decode_from(envelope)
    }

    /// Adds the event to a batch.
    fn add_to(&self, batch: &mut EventBatch);
}
