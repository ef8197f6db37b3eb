//! The protocol of the MongoDB store, searched by the same explorer.
//!
//! A session is one document. It owns pairs of a handler and a bucket, and lists the deliveries that
//! may be running, each with its count of claims. A claim writes only that document; a takeover
//! deletes it and counts up what it lists, in one transaction.
//!
//! A step is what the server does to one document, a transaction, or what a worker does between two
//! commands. Two workers die, stand still past their lease and lose answers; commands stop half-way
//! or arrive late. [`promise`] has what holds all the same, [`Rule`] what it takes.
//!
//! A session can also be taken over early, at any moment, because a peer has found it silent. Its worker may then
//! still start and run what it holds. The takeover reserves the deliveries of plain handlers for that worker until they
//! are due, so these keep every promise but [`promise::CLAIM`] and [`promise::DUE`], and also [`promise::PAUSE`].
//! Such a run of a transactional handler may overlap with others, and only [`promise::FENCE`] is kept for it.
//! A plain handler with a global limit keeps [`promise::LIMIT`] instead of [`promise::PAUSE`].
//!
//! # What is not modelled
//!
//! How far a claim looks, how buckets are shared (a worker takes any free pair and may hand back
//! any), runs that may be replayed, dead letters, requeueing and purging; more than three
//! deliveries, or more than one late command at a time. Of a fail-over there are the lost answers
//! and the publish that is rolled back: every other write counts when a majority has it.

mod cases;
mod config;
mod server;
mod state;
mod steps;
mod worker;

pub use cases::{Catch, catches, every, few};
pub use config::{Config, Rule, promise};
