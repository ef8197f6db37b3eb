//! Deletes expired events and dead letters, and erases payloads.

mod erase;
pub(super) mod purge;
