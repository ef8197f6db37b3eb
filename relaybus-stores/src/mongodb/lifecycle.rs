//! Sets up, verifies and closes the store.

use std::sync::Arc;
use std::time::Duration;

use mongodb::Client;
use relaybus::store::Share;

use super::db::Db;
use super::schema::Schema;
use super::transaction::Transactions;
use crate::background::{detach, timeout};

/// How long `close` waits for the MongoDB client to shut down, if the store created that client. The shutdown waits
/// until all of the client's `ClientSession`s and cursors have been dropped.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Sets up and closes the store.
#[derive(Debug)]
pub(crate) struct Lifecycle {
    db: Arc<Db>,
    schema: Arc<Schema>,
    transactions: Arc<Transactions>,
    /// Whether the store created its MongoDB client, and therefore shuts it down.
    owns_client: bool,
    share: Share,
}

impl Lifecycle {
    pub(crate) fn new(
        db: Arc<Db>,
        schema: Arc<Schema>,
        transactions: Arc<Transactions>,
        owns_client: bool,
    ) -> Self {
        Self {
            db,
            schema,
            transactions,
            owns_client,
            share: Share::default(),
        }
    }

    pub(crate) fn share(&self) -> &Share {
        &self.share
    }

    pub(crate) async fn close(&self) {
        self.schema.cancel_optional_steps();
        self.db.wakeups.close();
        self.transactions.handler_sessions().clear();
        self.transactions.own_sessions().clear();
        if self.owns_client {
            let shutdown = self.client().clone().shutdown();
            timeout(CLOSE_TIMEOUT, shutdown.into_future()).await;
        }
        self.force_close();
    }

    pub(crate) fn force_close(&self) {
        self.schema.cancel_optional_steps();
        self.db.wakeups.close();
        self.db.connections.close();
        self.transactions.handler_sessions().clear();
        self.transactions.own_sessions().clear();
        if self.owns_client {
            let shutdown = self.client().clone().shutdown().immediate(true);
            detach(shutdown.into_future());
        }
    }

    fn client(&self) -> &Client {
        self.db.connections.database().client()
    }
}
