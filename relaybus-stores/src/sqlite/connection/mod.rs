//! The store's connections to its file: the one that writes, those that read, and those that the
//! application's transactions have.

pub(super) mod call;
pub(super) mod fair_lock;
pub(super) mod hooks;
pub(super) mod pool;
pub(super) mod transaction;
pub(super) mod writer;
