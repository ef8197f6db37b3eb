//! Decides how the workers of one store divide its deliveries into lanes. This module does no I/O: each store runs the
//! database operations itself.
//!
//! A handler's deliveries are hashed into 256 lanes, by ordering key or else by event id
//! ([`lane_of`](relaybus::store::lane_of)). A worker claims only from the lanes that it owns. Ownership is per handler,
//! so no delivery is assigned to a process that lacks its handler. A key belongs to one lane, so while a worker runs a
//! delivery, no other worker can claim a later delivery of the same handler and key.
//!
//! | Decision | Module |
//! | --- | --- |
//! | how many lanes a worker should own, and which ones it takes or releases | `sharing` |
//! | which sessions have expired leases | `expired_leases` |
//! | which deliveries of a crashed worker a takeover may count an attempt for | `takeover` |
//!
//! The MongoDB store assigns the same lanes in 32 *buckets* of eight. A worker's session document lists its buckets,
//! and a unique index ensures that each bucket has only one owner.

pub(crate) mod expired_leases;
mod lane_set;
pub(crate) mod sharing;
#[cfg(test)]
mod simulation_tests;
#[cfg(feature = "postgres")]
pub(crate) mod takeover;

pub(crate) use lane_set::LaneSet;
