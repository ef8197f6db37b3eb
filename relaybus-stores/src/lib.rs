//! The SQLite, PostgreSQL and MongoDB stores.
//!
// The README's example compiles only with this feature.
#![cfg_attr(any(not(doctest), feature = "sqlite"), doc = include_str!("../README.md"))]
#![cfg_attr(docsrs, feature(doc_cfg))]
// Without a store, the crate is empty.
#![cfg(any(feature = "mongodb-any-bson", feature = "postgres", feature = "sqlite"))]

mod background;
mod forward;
mod ids;
#[cfg(any(feature = "mongodb-any-bson", feature = "postgres"))]
mod lanes;
#[cfg(any(feature = "postgres", feature = "sqlite"))]
mod lent;
mod machine;
#[cfg(feature = "mongodb-any-bson")]
pub mod mongodb;
#[cfg(any(feature = "mongodb-any-bson", feature = "postgres"))]
mod optional_steps;
#[cfg(feature = "postgres")]
pub mod postgres;
mod precompile;
#[cfg(any(feature = "postgres", feature = "sqlite"))]
mod queue_sql;
mod rejections;
mod revision;
#[cfg(feature = "sqlite")]
pub mod sqlite;
#[cfg(any(feature = "postgres", feature = "sqlite"))]
mod sqlx_errors;
#[cfg(any(feature = "postgres", feature = "sqlite"))]
mod statements;
mod timer_errors;
#[cfg(any(feature = "mongodb-any-bson", feature = "postgres"))]
mod urls;
#[cfg(any(feature = "mongodb-any-bson", feature = "postgres"))]
mod waking;

#[cfg(feature = "mongodb-any-bson")]
pub use self::mongodb::MongoStore;
#[cfg(feature = "postgres")]
pub use postgres::PostgresStore;
#[cfg(feature = "sqlite")]
pub use sqlite::SqliteStore;
