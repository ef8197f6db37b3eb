//! Lanes: how the workers of one store share its deliveries. Decisions only; a store brings its
//! statements.
//!
//! The deliveries of a handler are spread over 256 lanes, by their key or by their event's id
//! ([`lane_of`](relaybus::store::lane_of)). A worker owns pairs of a handler and a lane, and claims
//! from these alone. So processes with different handlers on one store strand nothing, and nobody
//! else claims a follower of what a worker runs.
//!
//! | decision | file |
//! | --- | --- |
//! | how many lanes a worker has, which it takes and which it gives away | `sharing` |
//! | which workers have ended | `ended_sessions` |
//! | what an ended worker is charged for | `takeover` |

pub(crate) mod ended_sessions;
#[cfg(test)]
mod fleet;
mod mask;
pub(crate) mod sharing;
#[cfg(feature = "postgres")]
pub(crate) mod takeover;

pub(crate) use mask::Mask;
