//! The crash test on each durable store.
#![cfg(unix)]

use std::sync::{Mutex, MutexGuard, PoisonError};

#[cfg(feature = "mongodb")]
mod mongodb;
#[cfg(feature = "postgres")]
mod postgres;
mod sqlite;

/// Runs the crash tests one at a time, because each uses all the cores of a small machine.
fn wait_for_turn() -> MutexGuard<'static, ()> {
    static TURN: Mutex<()> = Mutex::new(());
    TURN.lock().unwrap_or_else(PoisonError::into_inner)
}
