//! Event stores of relaybus, one module a database: each implements [`relaybus::store::EventStore`] and
//! passes its contract suite.
//!
//! The in-memory store, the reference for tests, lives in `relaybus` itself.

#[cfg(any(feature = "mongodb", feature = "postgres", feature = "sqlite"))]
mod background;
#[cfg(any(feature = "mongodb", feature = "postgres", feature = "sqlite"))]
mod ids;
#[cfg(any(feature = "mongodb", feature = "postgres"))]
mod lanes;
#[cfg(any(feature = "mongodb", feature = "postgres", feature = "sqlite"))]
mod machine;
#[cfg(feature = "mongodb")]
pub mod mongodb;
#[cfg(feature = "postgres")]
pub mod postgres;
#[cfg(any(feature = "mongodb", feature = "postgres", feature = "sqlite"))]
mod revision;
#[cfg(feature = "sqlite")]
pub mod sqlite;
#[cfg(any(feature = "postgres", feature = "sqlite"))]
mod statements;

#[cfg(feature = "mongodb")]
pub use self::mongodb::MongoStore;
#[cfg(feature = "postgres")]
pub use postgres::PostgresStore;
#[cfg(feature = "sqlite")]
pub use sqlite::SqliteStore;
