//! Sets up, verifies and closes the store.

use std::sync::Arc;

use relaybus::store::Share;

use super::db::Db;
use super::operate::Operator;
use super::transaction::Transactions;

/// Sets up and closes the store.
#[derive(Debug)]
pub(crate) struct Lifecycle {
    db: Arc<Db>,
    transactions: Arc<Transactions>,
    operator: Arc<Operator>,
    share: Share,
}

impl Lifecycle {
    pub(crate) fn new(
        db: Arc<Db>,
        transactions: Arc<Transactions>,
        operator: Arc<Operator>,
    ) -> Self {
        Self {
            db,
            transactions,
            operator,
            share: Share::default(),
        }
    }

    pub(crate) fn share(&self) -> &Share {
        &self.share
    }

    pub(crate) async fn close(&self) {
        // The read-only connections close first, because the last connection to close checkpoints the write-ahead log
        // into the database file, and a read-only connection cannot do that.
        self.transactions.application_readers().close().await;
        self.db.connections.writer().close().await;
        self.transactions.pool().close().await;
        self.db.connections.readers().close().await;
        self.operator.admin_pool().close().await;
    }

    pub(crate) fn force_close(&self) {
        self.db.connections.writer().force_close();
        // `close` marks a pool as closed immediately, so its future need not be awaited. Statements that are still
        // running finish in the background.
        drop(self.transactions.pool().close());
        drop(self.db.connections.readers().close());
        drop(self.transactions.application_readers().close());
        drop(self.operator.admin_pool().close());
    }
}
