//! Creates, verifies and upgrades what the store keeps in the database.

mod revision;
mod setup;
mod sharding;
mod upgrade;

use std::sync::Arc;

use super::db::Db;
use super::transaction::Transactions;
use crate::optional_steps::OptionalSteps;

/// Creates, verifies and upgrades the stored layout.
#[derive(Debug)]
pub(crate) struct Schema {
    db: Arc<Db>,
    transactions: Arc<Transactions>,
    optional_steps: OptionalSteps,
}

impl Schema {
    pub(crate) fn new(db: Arc<Db>, transactions: Arc<Transactions>) -> Self {
        Self {
            db,
            transactions,
            optional_steps: OptionalSteps::default(),
        }
    }

    /// Stops the upgrade steps that run in the background.
    pub(crate) fn cancel_optional_steps(&self) {
        self.optional_steps.cancel();
    }
}
