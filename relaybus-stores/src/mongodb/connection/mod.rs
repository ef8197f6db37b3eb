//! The way to the server: commands, its clock, and transactions.

pub(super) mod clock;
pub(super) mod commands;
pub(super) mod handler_sessions;
pub(super) mod key_lines;
pub(super) mod server;
pub(super) mod transaction;
mod transaction_number;

use std::hash::{BuildHasher, RandomState};
use std::sync::{Mutex, MutexGuard, PoisonError};

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Chance that keeps processes apart; no seed has to repeat it.
pub(super) fn random_byte() -> u8 {
    RandomState::new().hash_one(0).to_le_bytes()[0]
}
