//! Several workers on one file. The store has no lanes, so no event waits for a busy worker.

mod fleet {
    crate::lanes::tests!(crate::contract::SqliteFactory::new(), 0);
}
