//! Checks that programs and data of earlier releases keep working.

#[cfg(feature = "postgres")]
mod postgres;

#[cfg(feature = "postgres")]
pub use postgres::PostgresDatabase;
