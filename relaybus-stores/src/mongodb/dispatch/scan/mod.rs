//! Where a session's next search for due deliveries starts. This is pure state without I/O: `claim` runs the search.

pub(super) mod state;
