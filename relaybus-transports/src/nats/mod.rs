//! The NATS JetStream transport. Routes send events to subjects, and a group stores received events in the inbox, in
//! the order of their stream.
//!
//! ```
//! use std::sync::Arc;
//!
//! use relaybus::{MemoryStore, RelayBus};
//! use relaybus_transports::nats::NatsTransport;
//!
//! let nats = NatsTransport::builder("nats://localhost:4222").group("billing").build()?;
//! let bus = RelayBus::builder(MemoryStore::new())
//!     .transport(Arc::new(nats))
//!     .receive_from("nats", ["orders.>"]);
//! # Ok::<(), relaybus::Error>(())
//! ```
//!
//! A send succeeds once a stream has stored the message. A received message is acknowledged only after the inbox has
//! stored it. See [`NatsOptions`] for the settings.
//!
//! `relaybus::docs::nats` covers setup and operation. This page has the details.
//!
//! # Checks of the stream
//!
//! A sender checks its stream's settings once a minute if it may use `STREAM.NAMES` and `STREAM.INFO.>`. Otherwise it skips
//! the check, and the server logs one permissions violation per subject and process.
//!
//! A receiver that can get no new messages is not ready. It obeys its consumer's `max_batch`, `max_bytes` and `max_expires`,
//! but a message larger than `max_bytes` blocks the destination.
//!
//! # The group's position
//!
//! A group records its position per stream and destination in its database, every five to ten seconds while the stream gets
//! messages. That write needs access to the table `relaybus_reports`. A member without access logs a warning, and relies on
//! the consumer alone.
//!
//! A member that starts or takes over looks up each acknowledged message after the position in the inbox, before it receives.
//! Without a position, as in a database of release 0.11.0, it looks up all that are younger than the inbox's retention. A
//! missing event is the evidence of a restore. Older messages cannot be looked up, so lengthen the retention before you start
//! the members on an older backup. Otherwise they may only log a warning.
//!
//! The group also records the name of each destination's stream. If a subject moves twice while the group is stopped, the
//! stream in between is never read. Neither is an old stream whose settings the user may no longer read.
//!
//! # Removed messages
//!
//! If the stream's limits have removed messages that the group had not read, the group continues with the oldest remaining
//! one. It logs an error with the sequence numbers, and `relaybus status` shows it for a day or until that member restarts.
//!
//! The server does not say which subjects those messages had. If the stream also has subjects outside the destination, a
//! member therefore only logs a warning that events may be lost, when it starts or has a backlog.
//! Losses from a `workqueue` stream, and those from `max_msgs_per_subject` behind an older message, are not detected.
//!
//! # Messages
//!
//! By default, each message is a binary CloudEvent with percent-encoded `ce-` headers. A header that NATS would change, reject
//! or obey is sent percent-encoded as `relaybus-h-<name>`.
//!
//! `Nats-Msg-Id` combines the subject, the source, the event id, and a hash of the type and payload. The stream therefore
//! drops a resent event for two minutes, even after a purge. Another event with the same id reaches the inbox, which reports
//! it.
//!
//! # Connected sites
//!
//! Connected sites that share stream and group names need the server's feature flag `js_ack_fc_v2`. Even then, a member that
//! takes over before it has had a delivery acknowledges in the first format, so deny them `$JS.ACK.<stream>.>`. That takeover
//! then waits for the consumer's `ack_wait`.

mod catch_up;
mod connection;
mod consumer;
mod credentials;
mod error;
mod jetstream;
mod message;
mod moves;
mod options;
mod position;
mod pull;
mod reader;
mod rewind;
mod servers;
mod settle;
mod stream;
mod stream_checks;
mod subject;
mod tls;
mod transport;
mod turns;

pub use options::NatsOptions;
pub use transport::NatsTransport;
