//! Tests the mail outbox against real databases, processes and SMTP servers.
//!
//! Most tests run on SQLite and MongoDB at the same time, and the name of the failing thread says which store failed.
//! `RELAYBUS_TEST_MONGODB_URL` names the replica set; without it, the tests find or start one.
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    clippy::panic,
    reason = "tests run in real time, and their helpers fail by panicking"
)]

mod audit;
mod bad_input;
mod commands_sent;
mod enqueueing;
mod kit;
mod leases;
mod never_twice;
mod operating;
mod retention;
mod sealing;
mod smtp;
mod working;
