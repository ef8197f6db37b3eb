//! A pass of a contract suite on a database takes up to minutes. So where a store has two configurations, half of
//! the cases run on each, and [`SWAP`] gives each case the other one.

use crate::machine::variable;

/// The variable that swaps the halves.
pub const SWAP: &str = "RELAYBUS_TEST_SWAP";

/// Whether the test of this thread is in the second half. That goes by its name, so it repeats.
pub fn is_second() -> bool {
    let test = std::thread::current();
    let name = test.name().unwrap_or_default();
    // The cases about the history say little without one.
    let is_second = name.len() % 2 == 1 || name.contains("::history::");
    is_second != variable(SWAP).is_some()
}

/// Whether the test of this thread gets a store with scheduling: those of the second half, and those about it.
pub fn has_scheduling() -> bool {
    let test = std::thread::current();
    let name = test.name().unwrap_or_default();
    is_second() || name.contains("queue") || name.contains("rate_limit")
}
