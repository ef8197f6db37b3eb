//! Helpers for the store contract tests: an event builder, a store fixture and a simulated worker.

mod draft;
mod rig;
mod worker;

pub use draft::{Draft, batch, event};
pub use rig::{Rig, append, append_in, begin, refused, refused_in};
pub use worker::Worker;

use std::time::Duration;

use relaybus::store::{Claimed, Verdict};
use relaybus::{clock::Timestamp, registry::HandlerId};

/// The lease duration in the contract tests. A worker that does not renew its lease within this time may be treated as
/// crashed.
pub const LEASE: Duration = Duration::from_secs(30);

/// The number of consecutive empty polls (`turn` calls) after which a test worker concludes that there is no work. One
/// poll is not enough: a store may need separate calls to detect a crashed worker, take over from it and claim its
/// deliveries, and may scan its backlog in chunks.
pub const LOOKS: usize = 6;

/// Returns the time `seconds` after the suite's fixed start time.
#[must_use]
pub fn at(seconds: i64) -> Timestamp {
    const START: i64 = 1_767_225_600_000_000; // 2026-01-01T00:00:00Z
    Timestamp::from_micros(START + seconds * 1_000_000)
}

/// Returns a timestamp for testing lease expiry. It is late enough that every store treats a worker's lease as expired,
/// even a store that adds a margin for clock skew. The lease must have been last renewed within 60 seconds of the test
/// suite's fixed start time.
#[must_use]
pub fn after_the_lease() -> Timestamp {
    at(660)
}

/// Converts `name` to a handler id.
#[must_use]
pub fn handler(name: &str) -> HandlerId {
    HandlerId::new(name).unwrap()
}

/// Returns the event ids of the claimed deliveries.
#[must_use]
pub fn ids(claimed: &[Claimed]) -> Vec<&str> {
    claimed
        .iter()
        .map(|claimed| claimed.event.id.as_str())
        .collect()
}

/// Returns the event ids of the claimed deliveries, sorted.
#[must_use]
pub fn sorted_ids(claimed: &[Claimed]) -> Vec<&str> {
    let mut ids = ids(claimed);
    ids.sort_unstable();
    ids
}

/// Returns a `Verdict` that tells the store to record a failed attempt and to retry the delivery at `due_at`.
#[must_use]
pub fn again(due_at: Timestamp) -> Verdict {
    Verdict::Reschedule {
        due_at,
        error: failure(),
    }
}

/// Returns a `Verdict` that tells the store to count a failed attempt and to move the delivery to the dead-letter
/// queue.
#[must_use]
pub fn dead_lettered() -> Verdict {
    Verdict::DeadLetter {
        error: failure(),
        counted: true,
    }
}

/// Returns the sample error, as JSON text, that the helpers [`again`] and [`dead_lettered`] record for a failed attempt.
#[must_use]
pub fn failure() -> String {
    r#"{"name":"Error","message":"it said \"no\" – für immer"}"#.to_owned()
}
