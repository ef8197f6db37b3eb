//! A transactional outbox and event bus.
//!
//! You publish an event in the same database transaction as the data that it describes. After the commit, relaybus
//! delivers the event to each of its handlers at least once, retries failures, and keeps events with the same ordering
//! key in order. A transactional handler's database writes take effect exactly once.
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
//! `MemoryStore` is for tests. For production, the `relaybus-stores` crate provides SQLite, PostgreSQL and MongoDB
//! stores. `relaybus-transports` connects the bus to Kafka and RabbitMQ, and `relaybus-testing` has test utilities.
//!
//! # Manual
//!
//! | Task | Pages |
//! | --- | --- |
//! | Get started | [Installation](docs::installation), [Getting started](docs::start), [Publishing](docs::publishing), [Handlers](docs::handlers) |
//! | Test a service | [Testing](docs::testing) |
//! | Deploy to production | [Production checklist](docs::production), [Configuration](docs::options), [SQLite](docs::sqlite), [PostgreSQL](docs::postgres), [MongoDB](docs::mongodb) |
//! | Operate a service | [Troubleshooting](docs::troubleshooting), [Performance tuning](docs::tuning), [Upgrading](docs::upgrading), [Administration](docs::operations), [CLI](docs::program), [Dashboard](docs::dashboard), [Monitoring](docs::telemetry) |
//! | Share events between services | [Catalogs](docs::catalogs), [Brokers](docs::brokers), [Kafka](docs::kafka), [RabbitMQ](docs::rabbitmq) |
//! | Understand the design | [Concepts](docs::concepts), [Comparison](docs::comparison), [Architecture](docs::inside) |
//! | Look something up | [Macros](docs::macros), [Error codes](docs::errors) |
//!
//! # How an event is delivered
//!
//! 1. [`RelayBus::publish`] serializes the event and writes it in the caller's transaction, together with one delivery
//!    for each handler or route of its type.
//! 2. The caller commits, which wakes the dispatcher. The dispatcher also polls the store, in case it misses a wake-up.
//! 3. The dispatcher claims due deliveries under a lease and runs their handlers. It renews the lease while they run.
//! 4. When a handler succeeds, its delivery is marked as completed. This write is batched with others or, for a
//!    `transactional` handler, is part of the handler's own transaction. When a handler fails, the delivery is retried
//!    with exponential backoff and jitter. After its last attempt, it moves to the dead-letter queue.
//! 5. If a worker crashes, another worker takes over its deliveries. This happens within seconds if the store can
//!    detect that the process has died, and otherwise when the lease expires. Every update of a delivery carries the
//!    claim's fencing token, so a worker that has lost its lease can no longer change the delivery.
//!
//! # Guarantees and their limits
//!
//! - *Atomic publishing*: an event exists if and only if its transaction committed.
//! - *No lost events*: a committed event is delivered to every handler that was registered with the publishing bus,
//!   until the handler succeeds or the delivery is dead-lettered.
//! - *At-least-once delivery*: a handler may run more than once for the same event. The writes that a `transactional`
//!   handler makes through its transaction take effect exactly once.
//! - *Ordering per key*: each handler processes events with the same ordering key one at a time, in commit order. There
//!   is no order across keys or handlers. An event published with a delay is not ordered, unless you use
//!   [`Publish::in_order`].
//! - Calls to external systems are **not** exactly-once. Pass [`HandlerContext::idempotency_key`] to those systems so
//!   that they can deduplicate requests.
//!
//! # Renaming an event type
//!
//! Events are stored under their type name, and a handler only receives the types that it accepts. A pending delivery
//! of any other type is dead-lettered without running the handler. This happens if you rename an event type, or give a
//! new handler the id of an old one.
//!
//! To rename a type safely, declare its former name: `#[event("order.placed.v2", formerly = "order.placed.v1")]`.
//! Handlers then accept both names, routes send both under the new name, and event ids are deduplicated across both.
//! Keep the handler ids and route destinations unchanged.
//!
//! Processes that still run the old version do not know the new name, so they dead-letter any such events that they
//! claim. Upgrade the processes that handle the event before those that publish it. If the same processes do both,
//! requeue these dead letters after the last old process has stopped.
//!
//! # Glossary
//!
//! | Term | Meaning |
//! | --- | --- |
//! | event | A typed record of something that happened, with a stable type name: [`Event`] |
//! | envelope | An event's payload together with its id, ordering key, headers and timestamp: [`Envelope`] |
//! | delivery | The job of passing one event to one handler |
//! | attempt | One execution of a handler for a delivery |
//! | ordering key | A value, such as an order id, whose events are handled in order: [`event::OrderingKey`] |
//! | run | Consecutive deliveries for one handler and ordering key that are claimed together |
//! | session | A dispatcher's registration in the store, which owns the deliveries that it claims |
//! | lease | A session's exclusive, time-limited right to process its claimed deliveries |
//! | fencing token | Identifies one claim of a delivery, so that the store can reject writes from an older claim |
//! | route | A handler that sends events to a message broker: [`Route`] |
//! | dead letter | A delivery that has failed permanently and waits for an operator |
//!
//! # Features
//!
//! - `cron` (disabled by default): enables `recurring`, which publishes events on cron schedules.
//! - `schema` (disabled by default): enables `catalog::schema`, which generates JSON schemas and AsyncAPI documents for
//!   catalogs, and snapshots that detect breaking changes to events. It requires `schemars` 1. Enable it in the crates
//!   that define your events.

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
