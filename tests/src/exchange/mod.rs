//! Two services exchange events through a real broker, while it and they are harmed.
//!
//! `payments` (PostgreSQL) and `ledger` (SQLite) send each other numbered events, and a transactional
//! handler notes what comes. Each service is two processes. In the end both must have noted every number
//! once, in the order of its key and with its trace, but for those that are too large for the broker. These
//! are the only dead letters of the services, and a message of junk with each harm is the only one at the broker.
//! RabbitMQ is also used without `ordered`, where a consumer holds whole batches and order is not promised.
//!
//! `RELAYBUS_EXCHANGE_EVENTS` is how many events cross the broker. More of them bring more rounds of harm.

mod broker;
mod harm;
mod kafka;
mod plan;
mod rabbitmq;
mod run;
mod service;
mod verdict;

pub use broker::Broker;
pub use kafka::OnKafka;
pub use rabbitmq::OnRabbitMq;
pub use run::run;
pub use service::member;
