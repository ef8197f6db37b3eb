//! Shared helpers for the end-to-end tests of the bus.
//!
//! - `crash` runs workers and publishers as processes on one database, kills them at random, and checks the guarantees.
//! - [`database`] gives a test an empty database on any store.
//! - `deployment` is a service with an API process and two versions of a worker.
//! - `exchange` connects two services through a broker, and injects faults.
//! - `pages` turns the manual's examples into doc tests.
//! - `takeover` measures how long the deliveries of a killed worker wait.
//! - [`sim`] simulates several buses on one store in virtual time, and checks the guarantees.
#![allow(
    clippy::disallowed_methods,
    reason = "these helpers own time, chance and tasks: they drive the buses under test with their own"
)]
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    reason = "a failed expectation here is a failed test"
)]

#[cfg(unix)]
pub mod crash;
pub mod database;
#[cfg(unix)]
pub mod deployment;
#[cfg(all(unix, feature = "brokers"))]
pub mod exchange;
#[cfg(unix)]
pub mod limited;
#[cfg(doctest)]
mod pages;
pub mod sim;
#[cfg(unix)]
pub mod takeover;
