//! The NATS JetStream transport. Routes send events to subjects, and a group stores received events in the inbox, in
//! the order of their stream.
//!
//! ```
//! use std::sync::Arc;
//!
//! use relaybus::{MemoryStore, RelayBus};
//! use relaybus_transports::nats::NatsTransport;
//!
//! let nats = NatsTransport::builder("nats://localhost:4222").group("billing").build()?;
//! let bus = RelayBus::builder(MemoryStore::new())
//!     .transport(Arc::new(nats))
//!     .receive_from("nats", ["orders.>"]);
//! # Ok::<(), relaybus::Error>(())
//! ```
//!
//! A send succeeds once a stream has stored the message. A received message is acknowledged only after the inbox has
//! stored it. See [`NatsOptions`] for the settings.

mod catch_up;
mod connection;
mod consumer;
mod credentials;
mod error;
mod jetstream;
mod message;
mod options;
mod position;
mod pull;
mod reader;
mod rewind;
mod servers;
mod settle;
mod stream;
mod stream_checks;
mod subject;
mod transport;
mod turns;

pub use options::NatsOptions;
pub use transport::NatsTransport;
