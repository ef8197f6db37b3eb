//! The RabbitMQ transport: an event is in the outbox, in a durable queue or in the inbox at every moment.
//!
//! ```no_run
//! use relaybus_transports::rabbitmq::RabbitMqTransport;
//!
//! let rabbit = RabbitMqTransport::builder("amqp://billing:secret@broker/shop")
//!     .group("billing")
//!     .build()?;
//! # Ok::<(), relaybus::Error>(())
//! ```
//!
//! A destination is a routing key of one topic exchange when sending, and a binding pattern such as
//! `orders.*` when subscribing. Events keep their order only with [`RabbitMqOptions::ordered`].
//!
//! There are two connections, because a broker that is short of memory or disk blocks each one that
//! publishes, and only consumers can relieve it. Each is restored on its own when it is lost.

mod connection;
mod consume;
mod copy_headers;
mod error;
mod message;
mod options;
mod publisher;
mod reconnect;
mod retry_queues;
mod send;
mod settle;
mod topology;
mod transport;
mod writer;

/// The client, for what else an application does with its broker.
pub use lapin;
pub use options::RabbitMqOptions;
pub use transport::RabbitMqTransport;
