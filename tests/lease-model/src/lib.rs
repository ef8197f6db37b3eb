//! An exhaustively searched model of the PostgreSQL store's lease protocol. [`mongodb`] models the MongoDB store, and
//! [`failover`] models a database that loses its last commits.
//!
//! The model contains only the protocol, with a few deliveries, lanes, handlers and workers. A step is one atomic
//! action of the database (a statement or a commit), or a worker's action between two statements. Steps have the names
//! of the store's statements. The search tries every order of steps, with crashes, freezes, lost responses and
//! statements that run late.
//!
//! A *turn* is the statement that completes deliveries, renews the lease and claims. A *settlement* reschedules,
//! dead-letters or releases deliveries. To *count* a delivery is to add an attempt toward its limit. A worker's
//! *local deadline* is the time until which it may assume that its lease is valid.
//!
//! # Invariants
//!
//! - Live workers that are within their local deadlines never run the same key or delivery at the same time.
//! - A key's deliveries start in order, each after its predecessors have completed or are dead. In a run that may be
//!   replayed, each starts after its worker has finished the predecessors.
//! - A completion or settlement under an ended claim changes nothing. A handler's own transaction commits at most once.
//! - A takeover fences every delivery that ran. It counts the deliveries that ran or were first in their run, and
//!   never counts a delivery twice for another's crash.
//! - A session is lost only when its row is deleted, whatever its own late statements do.
//! - A session is not taken over for a missing liveness lock while its connection is open, or before its local
//!   deadline.
//! - Every lane is free, or belongs to a session that has a row and lists the handler. Session numbers are unique.
//! - A key's low-water mark does not change what a claim returns.
//! - All work can be finished from every state, even if a full worker never gets a free slot.
//!
//! # What is not modelled
//!
//! The model omits how far a claim scans (cursors, sweeps, limits), table rewrites, due times, publishing, purging, and
//! larger numbers of lanes and deliveries. These have their own tests against a real server. The stores'
//! `lanes/fleet.rs` simulates how long a full worker waits before it yields, and how shares are rounded.
//!
//! # Assumptions
//!
//! Leases are measured by monotonic clocks, and a takeover checks the lease again after it has locked the row. The
//! server's wall clock may jump meanwhile. A worker that is not frozen renews in time. A worker notices the loss of its
//! connection when the server does, and notices a server restart before its short deadline. A statement accesses all
//! its rows of a table atomically, except in configurations whose turns read and write in separate steps.

#![allow(
    clippy::disallowed_methods,
    reason = "a search tells how long it took; no bus runs here"
)]

mod catches;
mod config;
mod configurations;
mod database;
mod explore;
pub mod failover;
mod faults;
mod invariants;
mod lanes;
mod liveness_lock;
pub mod mongodb;
mod mutant;
mod rank;
mod search;
mod show;
mod state;
mod statement;
mod step;
mod takeover;
mod turns;
mod work;

pub use catches::{Catch, catches, made_up_for};
pub use config::{Budget, Config, Delivery, Worker};
pub use configurations::{every, few};
pub use explore::{Fault, Report, STUCK};
pub use mutant::Mutant;
pub use search::search;
