//! The adapter for deadpool-postgres 0.14.

#[path = "deadpool.rs"]
mod adapter;

pub use adapter::DeadpoolTransaction;
use deadpool_postgres_0_14 as client;
