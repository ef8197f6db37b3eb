//! Two services exchange events through a real broker, while faults are injected into all three.
//!
//! `payments` (PostgreSQL or MongoDB) and `ledger` (SQLite) send each other numbered events, which a transactional handler
//! records. Each service has two processes. In the end, both must have recorded every number once, in key order and
//! with its trace context. The exceptions are events that are too large for the broker, which must be the services'
//! only dead letters. One undecodable message is sent with each fault, and these must be the broker's only dead
//! letters.
//!
//! `RELAYBUS_EXCHANGE_EVENTS` sets the number of events. More events also mean more rounds of faults.

mod broker;
mod faults;
mod kafka;
mod nats;
mod payments;
mod plan;
mod rabbitmq;
mod run;
mod service;
mod verdict;

pub use broker::Broker;
pub use kafka::OnKafka;
pub use nats::OnNats;
pub use rabbitmq::OnRabbitMq;
pub use run::{run, run_on};
pub use service::member;
