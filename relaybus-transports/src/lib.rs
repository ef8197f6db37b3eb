//! Transports of relaybus: Kafka and RabbitMQ, each behind a feature of its name.

#[cfg(any(feature = "kafka", feature = "rabbitmq"))]
mod shared;
