//! Replaces a pool's connections after a migration has made their cached statements or types stale.
//!
//! Clients cache prepared statements, the ids of types and the labels of enums for each connection. Most never refresh
//! them, and not all can clear them, but a new connection always works. So after a handler's error that suggests a stale
//! cache, the store closes the idle connections of the pool for transactions. It closes those in use when they return to its
//! own pool, or when the bus commits on them, except with SeaORM. Any other can fail later, which repeats the replacement.
//!
//! A replacement does not help if the handler uses another pool, a pooler keeps the statement, or the statement is simply
//! wrong. The bus then counts the failures as it does for any lasting [`StoreFault`], and replacements become rare.

use std::error::Error;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use relaybus::store::StoreFault;

use crate::postgres::background::{detach, instant, lock, sleep};

/// The time that the failed connection gets to return to its pool before the idle ones are closed.
const RETURN_DELAY: Duration = Duration::from_millis(100);
/// The rate limit allows one replacement per interval, after a burst of [`BURST`].
const INTERVAL: Duration = Duration::from_secs(10);
const BURST: u32 = 20;

/// Schedules the replacements of a store's connections.
#[derive(Debug, Default)]
pub(crate) struct StaleCaches {
    is_requested: AtomicBool,
    /// When the rate limit allows a whole burst again. A replacement holds this lock.
    refilled_at: tokio::sync::Mutex<Option<Instant>>,
    replaced_at: Mutex<Option<Instant>>,
}

impl StaleCaches {
    /// Classifies one `cause` of a handler's error, whose SQLSTATE is `code`. If it suggests a stale cache, this soon calls
    /// `close_idle` with the pool.
    pub(crate) fn fault_of<P: Clone + Send + 'static>(
        self: &Arc<Self>,
        code: Option<&str>,
        cause: &dyn Error,
        pool: &P,
        close_idle: fn(&P),
    ) -> Option<StoreFault> {
        let fault: StoreFault = classify(code, cause)?;
        if !self.is_requested.swap(true, Ordering::SeqCst) {
            let (this, pool) = (Arc::clone(self), pool.clone());
            detach(async move {
                let mut refilled_at = this.refilled_at.lock().await;
                let refilled: Instant =
                    refilled_at.unwrap_or_else(instant).max(instant()) + INTERVAL;
                *refilled_at = Some(refilled);
                sleep(refilled.saturating_duration_since(instant() + INTERVAL * BURST)).await;
                this.is_requested.store(false, Ordering::SeqCst);
                sleep(RETURN_DELAY).await;
                *lock(&this.replaced_at) = Some(instant());
                close_idle(&pool);
            });
        }
        Some(fault)
    }

    /// Whether a connection of this age was opened before the last replacement.
    pub(crate) fn has_replaced(&self, age: Duration) -> bool {
        lock(&self.replaced_at).is_some_and(|at| instant() - at < age)
    }
}

/// Closes the idle connections of a pool of any sqlx version.
macro_rules! close_idle {
    ($pool:expr) => {
        for mut idle in (0..$pool.num_idle()).map_while(|_| $pool.try_acquire()) {
            idle.close_on_drop();
        }
    };
}
pub(crate) use close_idle;

/// An error that only a stale cache causes is a conflict. One that a wrong statement causes too gets the fewer free
/// attempts of a broken connection.
fn classify(code: Option<&str>, cause: &dyn Error) -> Option<StoreFault> {
    // `Debug` shows the server's routine, which does not depend on its language. Diesel has only the message, and a wrapper
    // can hide even its SQLSTATE.
    let text: String = match code {
        Some("0A000" | "42804" | "42883" | "XX000") => format!("{cause:?}"),
        Some(_) => return None,
        None => cause.to_string(),
    };
    let has = |words: &str| text.starts_with(words) || code.is_some() && text.contains(words);
    // The server never translates the last message.
    let stale = [
        "RevalidateCachedQuery",
        "cached plan must not change result type",
        "cache lookup failed for type",
    ];
    // A parameter still has a type that was renamed and replaced, or tokio-postgres lacks an enum's new label.
    let mismatched = [
        "op_error",
        "operator does not exist",
        "cannot convert between the Rust type",
    ];
    if stale.into_iter().any(has) {
        return Some(StoreFault::Conflict);
    }
    let is_assignment: bool =
        code == Some("42804") || has("column ") && text.contains("but expression is of type");
    (is_assignment || mismatched.into_iter().any(has)).then_some(StoreFault::Broken)
}
