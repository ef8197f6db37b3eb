//! A receiver's database goes back in time, by a restore or by a failover to a standby that lacks the last commits.
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    reason = "tests of real servers, in real time"
)]

mod failovers;
mod kafka_starts;
mod members;
mod site;
