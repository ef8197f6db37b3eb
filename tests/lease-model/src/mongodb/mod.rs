//! The protocol of the MongoDB store, searched by the same explorer.
//!
//! A session is one document. It owns lanes, which the code calls *pairs* (of a handler and a bucket), and lists the
//! deliveries that may be running, each with its count of claims. A claim writes only that document; a takeover deletes
//! it and increments the claim counts of the listed deliveries, in one transaction.
//!
//! A step is what the server does to one document, a transaction, or what a worker does between two commands. Two
//! workers crash, freeze past their lease and lose responses; commands stop half-way or arrive late. [`promise`] lists
//! the guarantees that hold despite these faults, and [`Rule`] lists the mechanisms that they depend on.
//!
//! A session can also be taken over early, at any moment, because a peer has missed its heartbeat. Its worker may then
//! still start and run its claimed deliveries. The takeover reserves the deliveries of plain handlers for that worker
//! until they are due, so these keep every promise but [`promise::CLAIM`] and [`promise::DUE`], and also
//! [`promise::PAUSE`]. Such a run of a transactional handler may overlap with others, and only [`promise::FENCE`] is
//! kept for it. A plain handler with a global limit keeps [`promise::LIMIT`] instead of [`promise::PAUSE`].
//!
//! # What is not modelled
//!
//! The model omits how far a claim scans, how buckets are shared (a worker takes any free pair and may release any),
//! runs that may be replayed, dead letters, requeueing and purging; more than three deliveries, or more than one late
//! command at a time. A failover appears only as lost responses and a rolled-back publish, because every other write
//! waits for a majority.

mod cases;
mod config;
mod server;
mod state;
mod steps;
mod worker;

pub use cases::{Catch, catches, every, few};
pub use config::{Config, Rule, promise};
