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

/// The lease duration of the suite's sessions: how long a session stays alive without a renewal.
pub const LEASE: Duration = Duration::from_secs(30);

/// The number of consecutive empty turns after which a worker concludes that there is no work. It allows for a store
/// that needs separate turns to detect a crashed session, take it over and claim its deliveries, and that scans its
/// backlog in chunks.
pub const LOOKS: usize = 6;

/// Returns the time `seconds` after the suite's fixed start time.
#[must_use]
pub fn at(seconds: i64) -> Timestamp {
    const START: i64 = 1_767_225_600_000_000; // 2026-01-01T00:00:00Z
    Timestamp::from_micros(START + seconds * 1_000_000)
}

/// Returns a time at which every store considers a session expired if it was last renewed between seconds 0 and 60,
/// whatever margin the store allows for clock skew.
#[must_use]
pub fn after_the_lease() -> Timestamp {
    at(660)
}

/// Returns the handler id `name`.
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

/// Returns the verdict for a failed attempt that is to be retried at `due_at`.
#[must_use]
pub fn again(due_at: Timestamp) -> Verdict {
    Verdict::Reschedule {
        due_at,
        error: failure(),
    }
}

/// Returns the verdict that dead-letters a delivery and counts an attempt.
#[must_use]
pub fn buried() -> Verdict {
    Verdict::Bury {
        error: failure(),
        charge: true,
    }
}

/// Returns the error that [`again`] and [`buried`] record, as JSON text.
#[must_use]
pub fn failure() -> String {
    r#"{"name":"Error","message":"it said \"no\" – für immer"}"#.to_owned()
}
