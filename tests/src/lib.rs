//! Shared helpers of the tests of the whole bus.
//!
//! - `crash` runs workers and publishers as processes on one SQLite file, kills them at random, and
//!   checks the same.
//! - [`database`] gives a test an empty database on any store.
//! - `deployment` is a service with an API process and two versions of a worker.
//! - `exchange` lets two services talk through a broker that is harmed.
//! - `pages` has the examples of the texts for readers.
//! - `takeover` measures how long the deliveries of a killed worker wait.
//! - [`sim`] runs several buses over one store under virtual time, by seed, and checks what
//!   the bus promises.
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
