//! The Kafka, NATS JetStream and RabbitMQ transports.
//!
// The README's example compiles only with this feature.
#![cfg_attr(any(not(doctest), feature = "rabbitmq"), doc = include_str!("../README.md"))]
#![cfg_attr(docsrs, feature(doc_cfg))]

#[cfg(feature = "kafka")]
pub mod kafka;
#[cfg(feature = "nats")]
pub mod nats;
#[cfg(feature = "rabbitmq")]
pub mod rabbitmq;
#[cfg(any(feature = "kafka", feature = "nats", feature = "rabbitmq"))]
mod shared;
