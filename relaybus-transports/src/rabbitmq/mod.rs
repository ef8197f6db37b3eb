//! The RabbitMQ transport. An event is always stored durably in at least one place: the sender's outbox, a durable
//! queue, or the receiver's inbox.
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
//! The transport uses one topic exchange. When sending, a destination is a routing key. When subscribing, it is a
//! binding pattern such as `orders.*`. Events with the same key keep their order, because one member of a group
//! receives at a time.
//!
//! The transport opens separate connections for publishing and consuming. A broker that is low on memory or disk
//! space blocks every connection that publishes, and consumers must keep running to drain its queues. Each
//! connection reconnects independently when it is lost.

mod channels;
mod connection;
mod consume;
mod error;
mod exchange;
mod message;
mod old_queue;
mod options;
mod publisher;
mod queue;
mod reader;
mod reconnect;
mod renewal;
mod send;
mod settle;
mod status;
mod successor;
mod topology;
mod transport;
mod writer;

pub use crate::shared::backoff::Jitter;
/// The `lapin` AMQP client, re-exported so that the application can use the same version for its own work with the
/// broker.
pub use lapin;
pub use options::RabbitMqOptions;
pub use transport::RabbitMqTransport;
