//! The application code that the tests run with each PostgreSQL client.

mod deadpool;
mod diesel_async;
mod diesel_blocking;
mod sea_orm;
mod sqlx;

pub use self::deadpool::{Deadpool, TokioPostgres};
pub use self::diesel_async::DieselAsync;
pub use self::diesel_blocking::Diesel;
pub use self::sea_orm::SeaOrm;
pub use self::sqlx::{v0_8::Sqlx as Sqlx08, v0_9::Sqlx as Sqlx09};
