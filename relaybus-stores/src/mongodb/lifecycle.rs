//! Sets up, verifies and closes the store.

use std::time::Duration;

use mongodb::{Client, ClientSession};
use relaybus::store::operate::Answer;
use relaybus::store::{Backend, Capabilities, StoreFault, TypeRef};

use super::Assembly;
use super::transaction::MongoTransaction;
use crate::background::{detach, timeout};
use crate::optional_steps::Goal;

/// How long `close` waits for the MongoDB client to shut down, if the store created that client. The shutdown waits
/// until all of the client's `ClientSession`s and cursors have been dropped.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

impl Assembly {
    fn client(&self) -> &Client {
        self.db.connections.database().client()
    }
}

impl Backend for Assembly {
    fn name(&self) -> &'static str {
        "mongodb"
    }

    fn capabilities(&self) -> Capabilities {
        let mut capabilities = Capabilities::none();
        capabilities.durable = true;
        capabilities.scheduling = self.db.options.scheduling;
        capabilities.timers = self.db.options.timers;
        capabilities.several_processes = true;
        capabilities.lists_newest_first = true;
        capabilities.purge_slack = super::retention::purge::COMPLETION_SLACK;
        capabilities.completion_history = self.db.options.history;
        capabilities.concurrent_writers = true;
        capabilities.reports_commits = self.db.options.change_streams;
        capabilities.strictest_isolation = super::transaction::begin::STRICTEST;
        capabilities
    }

    fn handles(&self) -> &'static [TypeRef] {
        const {
            &[
                TypeRef::of::<MongoTransaction>(),
                TypeRef::of::<ClientSession>(),
            ]
        }
    }

    fn is_serialization_failure(&self, error: &(dyn std::error::Error + 'static)) -> bool {
        error.downcast_ref().map_or_else(
            || {
                super::error::fault_from_message(error)
                    .is_some_and(|fault| fault != StoreFault::Broken)
            },
            super::error::is_transient,
        )
    }

    fn fault_in(&self, error: &(dyn std::error::Error + 'static)) -> Option<StoreFault> {
        let Some(error) = error.downcast_ref() else {
            return super::error::fault_from_message(error);
        };
        let is_outage = super::error::is_outage(error);
        if is_outage && self.db.connections.is_down() {
            Some(StoreFault::Unavailable)
        } else if super::error::is_aborted(error) {
            Some(StoreFault::Aborted)
        } else if super::error::is_transient(error) {
            Some(StoreFault::Conflict)
        } else {
            is_outage.then_some(StoreFault::Broken)
        }
    }

    fn setup(&self) -> Answer<'_, ()> {
        Box::pin(self.schema.setup(Goal::Usable))
    }

    fn verify(&self) -> Answer<'_, ()> {
        Box::pin(async move {
            self.schema.verify().await?;
            self.schema.check_shard_keys().await?;
            self.schema.require_upgraded().await
        })
    }

    fn close(&self) -> Answer<'_, ()> {
        Box::pin(async move {
            self.schema.cancel_optional_steps();
            self.db.wakeups.close();
            self.transactions.handler_sessions().clear();
            self.transactions.own_sessions().clear();
            if self.owns_client {
                let shutdown = self.client().clone().shutdown();
                timeout(CLOSE_TIMEOUT, shutdown.into_future()).await;
            }
            self.force_close();
            Ok(())
        })
    }

    fn force_close(&self) {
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
}
