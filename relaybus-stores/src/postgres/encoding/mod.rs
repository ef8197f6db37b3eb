//! Converts between the bus's values and the database's.

pub(super) mod args;
pub(super) mod decode;
pub(super) mod event_columns;
pub(super) mod limits;
