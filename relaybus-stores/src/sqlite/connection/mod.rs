//! The store's connections to its file: the one that writes, those that read, and those that the
//! application's transactions have.

pub(super) mod breaks;
pub(super) mod call;
pub(super) mod fair_lock;
mod hooks;
pub(super) mod lender;
pub(super) mod pool;
pub(super) mod transaction;
pub(super) mod writer;
