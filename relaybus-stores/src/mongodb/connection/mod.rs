//! Communication with the MongoDB server: commands, the estimate of its clock, and transactions.

pub(super) mod clock;
pub(super) mod commands;
pub(super) mod handler_sessions;
pub(super) mod key_locks;
mod own_sessions;
pub(super) mod server;
pub(super) mod transaction;
mod transaction_number;
pub(super) mod url;

use std::hash::{BuildHasher, RandomState};
use std::sync::{Mutex, MutexGuard, PoisonError};

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns a random byte, so that concurrent processes choose different retry delays and event positions. It need not
/// be reproducible from a seed.
pub(super) fn random_byte() -> u8 {
    RandomState::new().hash_one(0).to_le_bytes()[0]
}
