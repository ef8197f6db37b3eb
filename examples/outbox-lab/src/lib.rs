//! The outbox lab: six scenarios that show why a service needs an outbox and an inbox.
//!
//! Start reading in [`scenarios`]. They use two services, [`orders`] and [`billing`], which keep their rows in
//! [`tables`]. Only [`lab`] and [`tables`] know whether the database is SQLite or PostgreSQL.
#![allow(
    clippy::disallowed_methods,
    reason = "the lab runs in real time, against real databases"
)]

pub mod billing;
pub mod events;
mod intercept;
pub mod lab;
pub mod orders;
#[cfg(feature = "postgres")]
mod postgres;
pub mod report;
pub mod scenarios;
pub mod tables;

/// The result of a step of the lab.
pub type Result<T = ()> = std::result::Result<T, relaybus::BoxError>;
