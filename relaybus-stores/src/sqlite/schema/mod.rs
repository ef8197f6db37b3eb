//! Creates, verifies and upgrades what the store keeps in the database.

pub(super) mod setup;
pub(super) mod tables;
mod upgrade;

use std::sync::Arc;

use super::connection::Connections;
use super::options::SqliteStoreBuilder;
use super::sql::Sql;

/// Creates, verifies and upgrades the stored layout.
#[derive(Debug)]
pub(crate) struct Schema {
    options: Arc<SqliteStoreBuilder>,
    sql: Arc<Sql>,
    connections: Arc<Connections>,
}

impl Schema {
    pub(crate) fn new(
        options: Arc<SqliteStoreBuilder>,
        sql: Arc<Sql>,
        connections: Arc<Connections>,
    ) -> Self {
        Self {
            options,
            sql,
            connections,
        }
    }
}
