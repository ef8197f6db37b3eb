//! Chooses the options of a new transaction, and acquires the keys on which its previous attempt conflicted.

use std::sync::Arc;
use std::time::Duration;

use mongodb::options::{ReadConcern, WriteConcern};
use relaybus::store::{IsolationLevel, TransactionOptions};
use relaybus::{Error, Result};

use super::key_locks::KeyLockGuard;
use super::{MongoTransaction, Purpose, TransactionState, Transactions};
use crate::background::timeout;
use crate::mongodb::connection::lock;
use crate::mongodb::connection::server::TIMEOUT;
use crate::mongodb::options::with_defaults;

/// The strictest isolation level that the store supports. MongoDB's snapshot isolation is not serializable, because it
/// allows write skew: two transactions can both commit although each wrote a document that the other read.
pub(crate) const STRICTEST: Option<IsolationLevel> = Some(IsolationLevel::RepeatableRead);

impl Transactions {
    pub(crate) async fn begin(
        self: &Arc<Self>,
        requested: &TransactionOptions,
    ) -> Result<MongoTransaction> {
        if requested.isolation > STRICTEST {
            return Err(Error::configuration(
                "MongoDB has no isolation level above `repeatable read`: request `repeatable read` instead",
            ));
        }
        let mut options = self.db.options.transactions.clone();
        if requested.isolation == STRICTEST {
            options.read_concern = Some(ReadConcern::snapshot());
        }
        if requested.completes {
            options.write_concern = Some(WriteConcern::majority());
        }
        let purpose = match (requested.completes, requested.is_for_timers) {
            (true, _) => Purpose::Handler,
            (_, true) => Purpose::Timers,
            _ => Purpose::Application,
        };
        let transaction = self.begin_for(options, requested, purpose).await?;
        let state: &TransactionState = transaction.state();
        let lock_keys = async {
            for &key in &requested.contended_keys {
                let guard: Option<KeyLockGuard> = self.key_locks.wait(key, &state.name).await;
                lock(&state.key_locks).extend(guard);
            }
        };
        timeout(requested.budget.unwrap_or(TIMEOUT), lock_keys).await;
        Ok(transaction)
    }

    /// Begins a transaction for the store's internal work. It ignores the user's `transaction_options`, and always uses
    /// snapshot read concern and majority write concern.
    pub(crate) async fn begin_internal(
        self: &Arc<Self>,
        budget: Option<Duration>,
    ) -> Result<MongoTransaction> {
        let mut requested: TransactionOptions = TransactionOptions::default();
        requested.budget = budget;
        self.begin_for(
            with_defaults(Default::default()),
            &requested,
            Purpose::Internal,
        )
        .await
    }
}
