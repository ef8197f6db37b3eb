//! The adapter for deadpool-postgres 0.15.

#[path = "deadpool.rs"]
mod adapter;

pub use adapter::DeadpoolTransaction;
use deadpool_postgres as client;
