//! Creates, verifies and upgrades what the store keeps in the database.

mod foreign_keys;
pub(super) mod setup;
pub(super) mod tables;
mod upgrade;
