//! The store's connections to its database file: one write connection, pools of read connections, and the connections
//! for the transactions of the application and of handlers.

pub(super) mod breaks;
pub(super) mod call;
pub(super) mod fair_lock;
pub(super) mod files;
mod hooks;
pub(super) mod neighbours;
pub(super) mod pool;
mod same_file;
pub(super) mod statement_cache;
pub(super) mod transaction;
pub(super) mod transaction_pool;
pub(super) mod writer;
