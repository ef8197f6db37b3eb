//! What every part of the store needs to reach the database.

use std::sync::Arc;

use super::connection::Connections;
use super::options::PostgresStoreBuilder;
use super::schema::Schema;
use super::sql::{Names, Statements};
use super::wakeups::Wakeups;

#[derive(Debug)]
pub(super) struct Db {
    pub(super) options: PostgresStoreBuilder,
    pub(super) names: Arc<Names>,
    pub(super) sql: Arc<Statements>,
    pub(super) connections: Arc<Connections>,
    pub(super) wakeups: Arc<Wakeups>,
    pub(super) schema: Arc<Schema>,
}
