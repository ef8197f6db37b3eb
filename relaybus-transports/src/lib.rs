//! Transports of relaybus: Kafka and RabbitMQ, each behind a feature of its name.
