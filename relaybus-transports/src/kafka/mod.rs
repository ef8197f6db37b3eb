//! The Kafka transport. Routes send events to topics, and a consumer group stores received events in the inbox.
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
//! A send succeeds once all in-sync replicas have the record. The consumer commits an offset only after the inbox
//! has stored all records before it. See [`KafkaOptions`] for the settings.

mod close;
mod connection;
mod consume;
mod dead_letters;
mod error;
mod health;
mod lost_cluster;
mod message;
mod offsets;
mod options;
mod partition_faults;
mod permissions;
mod producer;
mod rebalance;
mod send;
mod settings;
mod size;
mod topic;
mod topic_ids;
mod transport;
mod unconfirmed_sends;

pub use dead_letters::{InvalidMessage, OnInvalid};
pub use options::{KafkaOptions, Sasl};
/// The `rdkafka` crate, re-exported in the version that [`KafkaOptions::producer`] accepts.
pub use rdkafka;
pub use transport::KafkaTransport;
