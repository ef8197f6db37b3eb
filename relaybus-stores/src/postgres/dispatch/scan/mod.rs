//! A session's positions in the search for due deliveries. This is pure state without I/O: `claim` runs the search.

mod blocked_rows;
pub(super) mod clock_watch;
mod cursors;
pub(super) mod horizon;
pub(super) mod key_marks;
pub(crate) mod low_water_marks;
pub(super) mod plan;
pub(super) mod scanner;
#[cfg(test)]
mod starvation_tests;
mod sweep;
