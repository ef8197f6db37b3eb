//! Decides when to log the failures of a route, or of a handler without an attempt limit.
//!
//! Such a delivery never becomes a dead letter, so nothing else would log it above `debug`.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use crate::handler_id::HandlerId;

/// The time between two warnings while a handler keeps failing.
const REPEAT: Duration = Duration::from_secs(600);
/// The least time between two warnings for a handler whose attempts fail and succeed in turn.
const AFTER_RECOVERY: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(crate) struct FailureStreaks {
    /// The number of failing handlers, so that a completion normally takes no lock.
    failing: AtomicUsize,
    warnings: Mutex<HashMap<HandlerId, Warning>>,
}

#[derive(Debug)]
struct Warning {
    at: Duration,
    has_recovered: bool,
}

impl FailureStreaks {
    /// Records a failure at the monotonic time `now`. Returns whether to log a warning.
    pub(crate) fn failed(&self, handler: &HandlerId, now: Duration) -> bool {
        let mut warnings = self.warnings.lock().unwrap_or_else(PoisonError::into_inner);
        let last: Option<&Warning> = warnings.get(handler);
        let is_new: bool = last.is_none_or(|last| last.has_recovered);
        if last.is_some_and(|last| now < last.at + if is_new { AFTER_RECOVERY } else { REPEAT }) {
            return false;
        }
        self.failing.fetch_add(usize::from(is_new), Relaxed);
        warnings.insert(
            handler.clone(),
            Warning {
                at: now,
                has_recovered: false,
            },
        );
        true
    }

    /// Records a success. Returns whether it is the first after a warning.
    pub(crate) fn succeeded(&self, handler: &HandlerId) -> bool {
        if self.failing.load(Relaxed) == 0 {
            return false;
        }
        let mut warnings = self.warnings.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(last) = warnings.get_mut(handler).filter(|last| !last.has_recovered) else {
            return false;
        };
        last.has_recovered = true;
        self.failing.fetch_sub(1, Relaxed);
        true
    }
}
