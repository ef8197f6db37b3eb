//! Creates, verifies and upgrades what the store keeps in the database.

mod revision;
mod setup;
mod sharding;
mod upgrade;
