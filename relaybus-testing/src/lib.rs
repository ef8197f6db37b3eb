//! Test utilities for applications that use relaybus, and contract test suites for custom stores and transports.
//!
//! For testing an application:
//! - [`drain()`] runs the due deliveries, and panics if a handler has failed.
//! - [`pending_timers`] lists the timers of an event type, and [`fire_timer`] fires one now.
//! - [`published()`] returns the events that your code published, without needing a handler.
//! - [`HandlerContextBuilder`] builds a `HandlerContext`, so that a test can call a handler directly.
//! - [`Recorder`] is a handler that records its events and can be told to fail. A test can wait until it has handled a
//!   given number of events.
//! - [`simulation`] runs your handlers under duplicates, delays and errors, and names the one that gives a wrong result.
//! - [`FakeClock`] is frozen until the test advances it, and can also control the bus's timers.
//! - [`InMemoryTransport`] records sent events, simulates outages and delivers incoming events. Transports that share
//!   an [`InMemoryBroker`] connect several services in one test.
//! - [`FaultyStore`](fault::FaultyStore) wraps a store and makes its calls fail, hang or lose their responses, either
//!   from a script or at random from a seed.
//! - [`linked_handlers!`] generates a test that checks that every crate with handlers is linked into the program.
//! - `catalog_snapshots!` (feature `schema`) generates a test that checks catalogs for breaking changes.
//!
//! For testing a custom store, transport or codec:
//! - [`store_contract!`] takes a [`StoreFactory`] and generates one named test for each behaviour that a store must
//!   have.
//! - [`transport_contract!`] does the same for a [`TransportFactory`].
//! - [`CodecContract`] checks a codec against messages captured from other services.
#![allow(
    clippy::disallowed_methods,
    reason = "a test kit is about real tasks, timers and chance: it starts them, and decides who owns them"
)]
#![cfg_attr(docsrs, feature(doc_cfg))]

#[cfg(feature = "schema")]
mod catalog_snapshots;
mod codec_contract;
mod drain;
mod fake_clock;
pub mod fault;
mod handler_context;
mod handler_search;
mod in_memory_transport;
mod linked_handlers;
mod published;
mod recorder;
pub mod simulation;
pub mod store_suite;
mod timers;
pub mod transport_suite;

#[cfg(feature = "schema")]
pub use catalog_snapshots::check_catalog_snapshot;
#[cfg(feature = "schema")]
#[doc(hidden)]
pub use catalog_snapshots::check_catalog_snapshot_strictly;
pub use codec_contract::{CodecCase, CodecContract, CodecContractError};
pub use drain::drain;
pub use fake_clock::{FakeClock, PointInTime};
pub use handler_context::HandlerContextBuilder;
pub use in_memory_transport::{InMemoryBroker, InMemoryTransport, Published};
pub use linked_handlers::check_linked_handlers;
pub use published::published;
pub use recorder::Recorder;
pub use store_suite::StoreFactory;
pub use timers::{PendingTimer, fire_timer, pending_timers};
pub use transport_suite::TransportFactory;
