//! Other systems read what the transports write, and the other way round, through both real brokers.
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    clippy::expect_used,
    reason = "tests of real brokers and programs, in real time"
)]

mod documents;
mod peers;
mod place;
mod plain_clients;
mod sdks;
