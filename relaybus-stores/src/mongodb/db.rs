//! What every part of the store needs to reach the database.

use std::sync::Arc;

use super::connection::Connections;
use super::options::MongoOptions;
use super::wakeups::Wakeups;

#[derive(Debug)]
pub(super) struct Db {
    pub(super) options: MongoOptions,
    pub(super) connections: Arc<Connections>,
    pub(super) wakeups: Arc<Wakeups>,
}
