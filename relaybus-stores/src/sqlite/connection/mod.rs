//! The store's connections to its database file: one write connection, pools of read connections, and the connections
//! for the transactions of the application and of handlers.

pub(super) mod breaks;
pub(super) mod call;
pub(super) mod fair_lock;
mod hooks;
pub(super) mod lender;
pub(super) mod pool;
pub(super) mod transaction;
pub(super) mod writer;
