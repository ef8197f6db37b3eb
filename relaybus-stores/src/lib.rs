//! Database-backed stores for relaybus: SQLite, PostgreSQL and MongoDB.
//!
//! Each store has its own module and Cargo feature, implements [`relaybus::store::EventStore`], and passes the same
//! contract test suite. The in-memory store for tests is part of the `relaybus` crate.

#[cfg(any(feature = "mongodb-any-bson", feature = "postgres", feature = "sqlite"))]
mod admin_store;
#[cfg(any(feature = "mongodb-any-bson", feature = "postgres", feature = "sqlite"))]
mod background;
#[cfg(any(feature = "mongodb-any-bson", feature = "postgres", feature = "sqlite"))]
mod delegate;
#[cfg(any(feature = "mongodb-any-bson", feature = "postgres", feature = "sqlite"))]
mod ids;
#[cfg(any(feature = "mongodb-any-bson", feature = "postgres"))]
mod lanes;
#[cfg(any(feature = "postgres", feature = "sqlite"))]
mod lent;
#[cfg(any(feature = "mongodb-any-bson", feature = "postgres", feature = "sqlite"))]
mod machine;
#[cfg(feature = "mongodb-any-bson")]
pub mod mongodb;
#[cfg(feature = "postgres")]
pub mod postgres;
#[cfg(any(feature = "postgres", feature = "sqlite"))]
mod queue_sql;
#[cfg(any(feature = "mongodb-any-bson", feature = "postgres", feature = "sqlite"))]
mod rejections;
#[cfg(any(feature = "mongodb-any-bson", feature = "postgres", feature = "sqlite"))]
mod revision;
#[cfg(feature = "sqlite")]
pub mod sqlite;
#[cfg(any(feature = "postgres", feature = "sqlite"))]
mod sqlx_errors;
#[cfg(any(feature = "postgres", feature = "sqlite"))]
mod statements;
#[cfg(any(feature = "mongodb-any-bson", feature = "postgres"))]
mod waking;

#[cfg(feature = "mongodb-any-bson")]
pub use self::mongodb::MongoStore;
#[cfg(feature = "postgres")]
pub use postgres::PostgresStore;
#[cfg(feature = "sqlite")]
pub use sqlite::SqliteStore;
