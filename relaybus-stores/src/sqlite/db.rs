//! What every part of the store needs to reach the database.

use std::sync::Arc;

use super::connection::Connections;
use super::options::SqliteStoreBuilder;
use super::schema::Schema;
use super::sql::Sql;
use super::wakeups::Wakeups;

#[derive(Debug)]
pub(super) struct Db {
    pub(super) options: Arc<SqliteStoreBuilder>,
    pub(super) sql: Arc<Sql>,
    pub(super) connections: Arc<Connections>,
    pub(super) wakeups: Wakeups,
    pub(super) schema: Schema,
}
