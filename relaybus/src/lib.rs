//! A transactional outbox and event bus.
//!
//! You publish an event in the same database transaction as the data that it describes. After the commit, relaybus runs
//! the event's handlers, with retries and per-key ordering, and applies a transactional handler's writes exactly once.
//! If a module consumes a catalog of events and lacks a handler for one of them, the program does not compile.
//!
//! ```
//! use relaybus::memory::MemoryTransaction;
//! use relaybus::{Event, MemoryStore, RelayBus, Result, catalog, consumer};
//! use serde::{Deserialize, Serialize};
//!
//! #[derive(Event, Serialize, Deserialize)]
//! #[event("order.placed.v1", key = id)]
//! struct OrderPlaced { id: String }
//!
//! #[catalog]
//! enum OrderEvents { OrderPlaced(OrderPlaced) }
//!
//! #[consumer(OrderPlaced, id = "billing.invoice", transactional)]
//! async fn invoice(order: OrderPlaced, _tx: &mut MemoryTransaction) -> Result {
//!     // Write the invoice through `_tx`. On SQLite, its type is `&mut sqlx::SqliteConnection`.
//!     println!("order {} is confirmed", order.id);
//!     Ok(())
//! }
//!
//! relaybus::module! { name: billing, consumes: [OrderEvents], handlers: [invoice] }
//!
//! #[tokio::main]
//! async fn main() -> Result {
//!     let bus = RelayBus::builder(MemoryStore::new()).durable_subscriptions(true).module::<billing>().build()?;
//!     bus.transaction(async |tx| -> Result {
//!         // Write the order through `tx`, so that it commits together with the event.
//!         bus.publish(tx, OrderPlaced { id: "o-1".into() }).await?;
//!         Ok(())
//!     })
//!     .await?;
//!     assert_eq!(bus.drain().await?, 1); // a service calls `bus.start()` to run its handlers in the background
//!     Ok(())
//! }
//! ```
//!
//! Add an `OrderCancelled` event to the catalog, and the build fails:
//!
//! ```text
//! error[E0080]: evaluation panicked: module `billing` consumes `OrderEvents` but has no handler for:
//!   - OrderEvents.OrderCancelled (order.cancelled.v1): add `#[consumer(OrderCancelled)] async fn on_order_cancelled(..)`
//!     and list it under `handlers`
//! ```
//!
//! With [durable subscriptions](docs::subscriptions), the handler also receives events from processes that do not
//! register it. [Concepts](docs::concepts) describes the guarantees and their limits.
//!
//! `MemoryStore` is for tests. For production, the `relaybus-stores` crate provides SQLite, PostgreSQL and MongoDB
//! stores. `relaybus-transports` connects the bus to Kafka and RabbitMQ, and `relaybus-testing` has test utilities.
//!
//! # Features
//!
//! - `cron` (disabled by default): enables `recurring`, which publishes events on cron schedules.
//! - `schema` (disabled by default): enables `catalog::schema`, which generates JSON schemas and AsyncAPI documents for
//!   catalogs, and snapshots that detect breaking changes to events. It requires `schemars` 1. Enable it in the crates
//!   that define your events.
//!
#![cfg_attr(
    all(doc, not(doctest)),
    doc = concat!(include_str!("docs_labels.txt"), "\n", include_str!("../docs/README.md"))
)]
#![cfg_attr(docsrs, feature(doc_cfg))]

extern crate self as relaybus;

#[doc(hidden)]
#[path = "private.rs"]
pub mod __private;
pub mod admin;
mod attempt;
pub mod bus;
mod cancel;
pub mod catalog;
mod cause;
pub mod clock;
pub mod codec;
mod context;
mod dispatch;
#[cfg(all(doc, not(doctest)))]
pub mod docs;
mod duration;
mod engine;
mod envelope;
mod error;
mod error_info;
mod escaped;
pub mod event;
mod handler_id;
mod headers;
pub mod memory;
pub mod observe;
mod on_dead;
mod panics;
pub mod publish;
#[cfg(feature = "cron")]
pub mod recurring;
pub mod registry;
mod reports;
pub mod retry;
pub mod seal;
pub mod store;
mod task;
mod text;
mod timers;
pub mod trace;
pub mod transport;

pub use bus::{DispatcherOptions, Handler, RelayBus};
pub use catalog::{catalog, consume, produce};
pub use context::HandlerContext;
pub use envelope::Envelope;
pub use error::{BoxError, Error, Result};
pub use event::Event;
pub use memory::MemoryStore;
pub use on_dead::OnDead;
pub use publish::EventBatch;
pub use registry::{Backfill, State};
pub use relaybus_macros::{Event, catalog, consumer, consumers};
pub use relaybus_macros::{allow_external_call, lint_transactions, transaction};
pub use retry::RetryPolicy;
pub use store::AnyTransaction;
pub use transport::Route;

// Release 0.1.0 exported these names from the crate root, so they stay. They are hidden because
// their modules document them, and `#[deprecated]` has no effect on a re-export.
#[doc(hidden)]
#[allow(deprecated, reason = "the name is re-exported, not used")]
pub use crate::{
    bus::{
        BusTransaction, Health, HealthStatus, RelayBusBuilder, RetentionOptions, StopResult,
        Subscribe, TransactionScope, UnroutedEvents,
    },
    catalog::{Catalog, CatalogView, HandlerResult, MemberOf, Module},
    clock::{Clock, IntoDuration, SystemClock, Timestamp, VirtualClock, parse_duration},
    event::{EventId, EventType, Headers, KeyValue, OrderingKey, RawPayload},
    observe::{ErrorInfo, Interest, Observer, Stage},
    publish::{Publish, PublishAll},
    registry::{FromDelivery, HandlerCall, HandlerId, HandlerOutput, Needs, Parts},
    retry::{Attempts, RetryOverrides},
    store::{AnyStore, EventStore},
    trace::{TraceContext, TraceSpan, Tracer, trace_context_of},
    transport::{Inbox, ReceiveOutcome, Received, Transport},
};
