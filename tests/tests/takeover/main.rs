//! Takeovers of real worker processes on the SQL stores.
#![cfg(unix)]

#[cfg(feature = "postgres")]
mod postgres;
mod sqlite;
