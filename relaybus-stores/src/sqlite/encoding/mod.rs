//! Converts between the bus's values and the database's.

pub(super) mod args;
