//! Deletes expired events and dead letters, and erases payloads.

pub(super) mod candidates;
mod erase;
mod purge;
