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
//!
//! `relaybus::docs::rabbitmq` covers setup and operation. This page has the details.
//!
//! # Exchanges and queues
//!
//! The group `billing` uses these names:
//!
//! - `relaybus`: The topic exchange. A sender declares nothing else, and needs only `write` if it exists.
//! - `relaybus.billing`: The group's queue, with a single active consumer.
//! - `relaybus.dead`, `relaybus.billing.dead`: The dead-letter exchange and queue.
//! - `relaybus.billing.ordered`: Replaces a queue whose arguments come from an earlier release. A member checks for it when it
//!   starts, and the AMQP client and the broker log a harmless `NOT_FOUND` error if there is none.
//! - `relaybus.billing.ordered.lock`: Exists while a member reads such an old queue.
//!
//! Another service's exchange can have any type, but only a topic exchange understands wildcards. It should be durable,
//! because a broker restart otherwise deletes it. `.exchange(name)` would create a missing one as a topic exchange, which can
//! make the owner's declaration fail. On an `existing_queue`, a message that cannot be copied to the dead-letter queue blocks
//! the queue. Streams are not supported.
//!
//! A bind during the deletion of an exchange can leave RabbitMQ 4.2 with a binding that routes nothing. A running consumer
//! usually repairs that with a second binding, marked `x-relaybus-rebound`, which you must keep.
//!
//! # Dead letters
//!
//! The copy of an invalid message loses the headers `CC` and `x-death`, and the properties `expiration`, `user_id` and
//! `cluster_id`. Consumers log a warning when the queue grows. RabbitMQ itself moves a message to the dead-letter queue, with
//! an `x-death` header, if the transport cannot copy it or after 100 redeliveries.
//!
//! # Moving from a queue of release 0.11.0
//!
//! A group that used `ordered_batches` with the default `delivery_limit` keeps its queue, and so does an `existing_queue`.
//! Every other group moves to `<queue>.ordered` by itself. The dead-letter queue stays.
//!
//! 1. New members are ready but on standby while the old queue has a consumer, and bind their patterns to that queue.
//!    The consumers of a crashed node count until that node is restarted or removed.
//! 2. One member then binds the new queue, unbinds the old one and empties it. Members keep reading the old queue on a third
//!    connection while it exists.
//! 3. When you no longer need a rollback, you can delete `<queue>.relaybus-members` and the empty `<queue>.retry.*` queues.
//!    Then delete the old queue if it is empty and nothing else is bound to it.
//!
//! The AMQP client logs a few harmless errors when such a member starts. The log filter `lapin=off` hides them.
//!
//! # Limits
//!
//! - The sender waits for an event's confirm before it sends the next event of that key, so a key gets one event per round trip.
//!   A full queue can reject one message and accept the next, and an AMQP transaction does not report that rejection.
//! - A queue that an earlier release created keeps RabbitMQ 4.2's `consumer_timeout`, which redelivers a held batch every 30
//!   minutes. A policy can raise it.
//! - The AMQP client cannot parse a property or header name that is not UTF-8. The group is blocked for 100 reconnections,
//!   until that message is dead-lettered.
//! - Sending to more than 100 routing keys at a time is slower.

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
