//! Replaces a pool's connections after a migration has made their cached statements or types stale.
//!
//! Clients cache prepared statements, the ids of types and the labels of enums for each connection. Most never refresh
//! them, and not all can clear them, but a new connection always works. So after a handler's error that suggests a stale
//! cache, the store closes the idle connections of the pool for transactions. It closes those in use when they return to its
//! own pool, or when the bus commits on them, except with SeaORM. Any other can fail later, which repeats the replacement.
//! It closes nothing unless it can open a new connection that can write, because the old ones may be the application's last.
//!
//! A replacement does not help if the handler uses another pool, a pooler keeps the statement, or the statement is simply
//! wrong. The bus then counts the failures as it does for any lasting [`StoreFault`], and replacements become rare.

use std::collections::HashMap;
use std::error::Error;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use relaybus::store::StoreFault;

use super::login::CurrentOptions;
use super::read_only::can_write;
use crate::postgres::background::{detach, elapsed_since, instant, lock, sleep};

/// The time that the failed connection gets to return to its pool before the idle ones are closed.
const RETURN_DELAY: Duration = Duration::from_millis(100);
/// The rate limit allows one replacement per interval, after a burst of [`BURST`].
const INTERVAL: Duration = Duration::from_secs(10);
const BURST: u32 = 20;
/// A type mismatch that outlasts this many replacements comes from a wrong statement.
const PER_MISMATCH: u64 = 5;
/// An error is forgotten once it has not occurred for this long.
const REMEMBERED: Duration = Duration::from_secs(600);

/// Schedules the replacements of a store's connections.
#[derive(Debug, Default)]
pub(crate) struct StaleCaches {
    is_requested: AtomicBool,
    /// When the rate limit allows a whole burst again. A replacement holds this lock.
    refilled_at: tokio::sync::Mutex<Option<Instant>>,
    replaced_at: Mutex<Option<Instant>>,
    /// By an error's message: how many replacements it has requested, and when it last occurred.
    errors: Mutex<HashMap<String, (u64, Instant)>>,
}

impl StaleCaches {
    /// Classifies one `cause` of a handler's error, whose SQLSTATE is `code`. If it suggests a stale cache, this soon calls
    /// `close_idle` with the pool.
    pub(crate) fn fault_of<P: Clone + Send + 'static>(
        self: &Arc<Self>,
        code: Option<&str>,
        cause: &dyn Error,
        login: &CurrentOptions,
        pool: &P,
        close_idle: fn(&P),
    ) -> Option<StoreFault> {
        let fault: StoreFault = classify(code, cause)?;
        let mut errors = lock(&self.errors);
        errors.retain(|_, (_, seen_at)| elapsed_since(*seen_at) < REMEMBERED);
        let (requests, seen_at) = errors.entry(cause.to_string()).or_insert((0, instant()));
        *seen_at = instant();
        let may_help: bool = fault == StoreFault::Conflict || *requests < PER_MISMATCH;
        if may_help && !self.is_requested.swap(true, Ordering::SeqCst) {
            *requests += 1;
            let (this, options, pool) = (Arc::clone(self), login.options(), pool.clone());
            detach(async move {
                let mut refilled_at = this.refilled_at.lock().await;
                let refilled: Instant =
                    refilled_at.unwrap_or_else(instant).max(instant()) + INTERVAL;
                *refilled_at = Some(refilled);
                sleep(refilled.saturating_duration_since(instant() + INTERVAL * BURST)).await;
                this.is_requested.store(false, Ordering::SeqCst);
                if let (Some(true), ()) = tokio::join!(can_write(&options), sleep(RETURN_DELAY)) {
                    tracing::info!(
                        "replacing the pool's connections, because a handler's error suggests that a migration has made their caches stale"
                    );
                    *lock(&this.replaced_at) = Some(instant());
                    close_idle(&pool);
                }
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
        "\"op_error\"",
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
