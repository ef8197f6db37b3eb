//! The Kafka and RabbitMQ transports for relaybus. Enable them with the Cargo features `kafka` and `rabbitmq`.

#[cfg(feature = "kafka")]
pub mod kafka;
#[cfg(feature = "rabbitmq")]
pub mod rabbitmq;
#[cfg(any(feature = "kafka", feature = "rabbitmq"))]
mod shared;
