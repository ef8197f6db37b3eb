//! Creates, verifies and upgrades what the store keeps in the database.

pub(super) mod setup;
pub(super) mod tables;
mod upgrade;
