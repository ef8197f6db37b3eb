//! A session's positions in the search for due deliveries. This is pure state without I/O: `claim` runs the search.

pub(super) mod state;
