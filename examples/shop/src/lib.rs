//! A shop service. HTTP endpoints place, pay for and cancel orders, and event handlers do the follow-up work.
//!
//! Read `orders` (the endpoints), `events`, `handlers`, `partners` (calls to other services), then `main` and `tests`.
#![allow(
    missing_docs,
    clippy::disallowed_methods,
    reason = "rules for the libraries of this workspace, not for services"
)]

pub mod events;
pub mod handlers;
pub mod metrics;
pub mod orders;
pub mod partners;
#[cfg(test)]
mod tests;

/// The shop runs on PostgreSQL. Its unit tests run the same SQL on SQLite, so they need no server.
#[cfg(not(test))]
pub use {relaybus_stores::PostgresStore as Store, sqlx::PgConnection as Connection};
#[cfg(test)]
pub use {relaybus_stores::SqliteStore as Store, sqlx::SqliteConnection as Connection};
