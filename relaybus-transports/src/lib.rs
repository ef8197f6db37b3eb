//! Transports of relaybus: Kafka and RabbitMQ, each behind a feature of its name.

#[cfg(feature = "kafka")]
pub mod kafka;
#[cfg(feature = "rabbitmq")]
pub mod rabbitmq;
#[cfg(any(feature = "kafka", feature = "rabbitmq"))]
mod shared;
