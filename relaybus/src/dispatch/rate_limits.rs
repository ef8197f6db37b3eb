//! The rate limits that a dispatcher obeys.
//!
//! A limit that a handler reports applies at once. If the store has scheduling, the limit is stored with the delivery's
//! settlement, and every sweep replaces this copy with the stored limits. That is how other workers learn of a limit,
//! and how a resume ends it. Otherwise the dispatchers of one bus share a copy.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::clock::Timestamp;
use crate::event::Scheduling;
use crate::store::{Claimed, RateLimit, RateLimits};

#[derive(Clone, Debug, Default)]
pub(super) struct KnownLimits(Arc<Mutex<RateLimits>>);

impl KnownLimits {
    pub(super) fn lock(&self) -> MutexGuard<'_, RateLimits> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The limit that keeps this delivery from starting.
    pub(super) fn on(
        &self,
        claimed: &Claimed,
        now: impl FnOnce() -> Timestamp,
    ) -> Option<RateLimit> {
        let limits = self.lock();
        if limits.is_empty() {
            return None;
        }
        let tenant = Scheduling::of(&claimed.event.headers).tenant;
        limits.on(&claimed.lease.handler, tenant.as_deref(), now())
    }
}
