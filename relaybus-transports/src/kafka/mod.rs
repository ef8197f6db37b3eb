//! The Kafka transport: routes send to topics, and a consumer group feeds the inbox.
//!
//! ```
//! use std::sync::Arc;
//!
//! use relaybus::{MemoryStore, RelayBus};
//! use relaybus_transports::kafka::KafkaTransport;
//!
//! let kafka = KafkaTransport::builder("localhost:9092").group("billing").build()?;
//! let bus = RelayBus::builder(MemoryStore::new())
//!     .transport(Arc::new(kafka))
//!     .receive_from("kafka", ["orders"]);
//! # Ok::<(), relaybus::Error>(())
//! ```
//!
//! A send succeeds when all in-sync replicas have the record. An offset is committed only after the
//! inbox has stored everything before it. [`KafkaOptions`] has the settings.

mod close;
mod connection;
mod consume;
mod dead_letters;
mod error;
mod health;
mod lost_cluster;
mod message;
mod options;
mod producer;
mod rebalance;
mod send;
mod settings;
mod size;
mod topic;
mod transport;
mod unconfirmed_sends;

pub use dead_letters::{InvalidMessage, OnInvalid};
pub use options::{KafkaOptions, Sasl};
/// The client, in the version that [`KafkaOptions::producer`] takes.
pub use rdkafka;
pub use transport::KafkaTransport;
