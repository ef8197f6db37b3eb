//! A transactional outbox and event bus: events are written in the same transaction as the
//! data they tell of, every handler runs until it succeeds, in order where order is asked
//! for, and once in effect.
//!
//! ```
//! use relaybus::{Envelope, Event, MemoryStore, RelayBus, Result, consumer, handlers};
//! use serde::{Deserialize, Serialize};
//!
//! #[derive(Event, Serialize, Deserialize)]
//! #[event("order.placed.v1", key = order_id)]
//! struct OrderPlaced {
//!     order_id: String,
//! }
//!
//! #[consumer(OrderPlaced, id = "shipping.ship", retry(attempts = 5))]
//! async fn ship(event: &Envelope<OrderPlaced>) -> Result {
//!     println!("shipping {}", event.payload.order_id);
//!     Ok(())
//! }
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result {
//! let bus = RelayBus::builder(MemoryStore::new()).source("orders").handlers(handlers![ship]).build()?;
//! bus.start().await?;
//! bus.transaction(async |tx| -> Result {
//!     // your own writes through `tx`, then:
//!     bus.publish(tx, OrderPlaced { order_id: "o-1".to_owned() }).await?;
//!     Ok(())
//! })
//! .await?;
//! bus.stop().await?;
//! # Ok(())
//! # }
//! ```
//!
//! `MemoryStore` is for tests. The crate `relaybus-stores` has the stores for services: SQLite,
//! PostgreSQL and MongoDB. `relaybus-transports` has Kafka and RabbitMQ.
//! `relaybus-testing` is the test kit.
//!
//! # Pages
//!
//! | when you | page |
//! | --- | --- |
//! | begin | [first steps](docs::start), [publishing](docs::publishing), [handlers](docs::handlers) |
//! | test a service | [testing](docs::testing) |
//! | go live | [production](docs::production), [options](docs::options), [SQLite](docs::sqlite), [PostgreSQL](docs::postgres), [MongoDB](docs::mongodb) |
//! | are on call | [an evening on call](docs::on_call), [operations](docs::operations), [program](docs::program), [dashboard](docs::dashboard), [telemetry](docs::telemetry) |
//! | share events between services | [catalogs](docs::catalogs), [brokers](docs::brokers), [Kafka](docs::kafka), [RabbitMQ](docs::rabbitmq) |
//! | want to know how it works | [guarantees](docs::guarantees), [inside](docs::inside) |
//!
//! # The way of an event
//!
//! 1. [`RelayBus::publish`] serializes the event once and writes it, with one delivery for each
//!    handler or route of its type, into the caller's transaction.
//! 2. The commit is the caller's. It wakes the dispatcher; the poll is the net below.
//! 3. The dispatcher claims due deliveries under a lease, runs the handlers, and renews the
//!    lease while they run.
//! 4. A handler that succeeds completes its delivery: grouped with others, or in the handler's own
//!    transaction when it is `transactional`. One that fails is tried again after a backoff with
//!    jitter, and ends in the dead letters.
//! 5. A worker that dies leaves its leases; another takes its deliveries over, within seconds where
//!    the store knows that the process is dead, else when the leases have ended. Every write
//!    carries the token of its claim, so a worker that lost its lease changes nothing.
//!
//! # Guarantees, and their limits
//!
//! - *Atomic*: an event exists if and only if its transaction committed.
//! - *Not lost*: a committed event is delivered to every handler that was registered where it was
//!   published, until the handler succeeds or the delivery is in the dead letters.
//! - *At least once*; once in effect for a `transactional` handler that writes through
//!   its transaction.
//! - *In order* for events of one key and one handler: one at a time, in commit order. Nothing is
//!   said across keys or handlers. An event that was published with a delay is outside of the
//!   order, unless [`Publish::in_order`] keeps it inside.
//! - It does **not** make calls to other systems happen once: give them
//!   [`HandlerContext::idempotency_key`].
//!
//! # Renamed events
//!
//! An event is stored under the name of its type, and a handler gets only events of its own: what
//! waits for a handler whose id was another's before, or whose event was renamed, becomes a dead
//! letter that says so, without an attempt. To rename an event say what it was called:
//! `#[event("order.placed.v2", formerly = "order.placed.v1")]`. Its handlers then take both, routes
//! send both under the new name, and an id that is known under the old one is known. Keep the ids
//! of handlers and the destinations of routes when you rename.
//!
//! Processes of the version before do not know the new name, and what they claim of it becomes a
//! dead letter. So upgrade the processes that handle the event before those that publish it; where
//! they are the same, requeue these dead letters once the last old process is gone.
//!
//! # Words
//!
//! | word | meaning |
//! | --- | --- |
//! | event | a typed fact with a stable name: [`Event`] |
//! | envelope | an event with its id, key, headers and times: [`Envelope`] |
//! | delivery | one event for one handler |
//! | attempt | one run of a delivery's handler |
//! | ordering key | what the order of events holds within: [`event::OrderingKey`] |
//! | run | consecutive deliveries of one handler and key, claimed together |
//! | session | one dispatcher's presence in the store |
//! | lease, token | the right to a delivery for a while, and the proof of it |
//! | route | a handler that sends to a broker: [`Route`] |
//! | dead letter | a delivery that gave up and waits for an operator |
//!
//! # Features
//!
//! - `schema` (off by default): JSON schemas and AsyncAPI documents of catalogs, and snapshots that
//!   tell which change breaks whom: `catalog::schema`. It needs `schemars` 1; switch it on in the
//!   crates that have the events.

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
pub mod event;
mod handler_id;
mod headers;
pub mod memory;
pub mod observe;
mod panics;
pub mod publish;
pub mod registry;
mod reports;
pub mod retry;
pub mod store;
mod task;
mod text;
pub mod trace;
pub mod transport;

pub use bus::{DispatcherOptions, Handler, RelayBus};
pub use catalog::{catalog, consume, produce};
pub use context::HandlerContext;
pub use envelope::Envelope;
pub use error::{BoxError, Error, Result};
pub use event::Event;
pub use memory::MemoryStore;
pub use publish::EventBatch;
pub use registry::State;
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
