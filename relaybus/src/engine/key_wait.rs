//! Attributes a transaction's timeout to the ordering key that one of its publishes was waiting for.
//!
//! A publish with a key waits for every open transaction that has published with the same key. That wait counts toward
//! `transaction_timeout`, and would otherwise look like a slow call of the application.

use std::cell::Cell;
use std::pin::pin;
use std::time::Duration;

use super::Engine;
use crate::error::{Error, KeyWait, Result};
use crate::event::OrderingKey;
use crate::store::AppendBatch;

tokio::task_local! {
    /// The first key of the publish that is in progress in the transaction, and the monotonic time at which it began.
    static PUBLISHING: Cell<Option<(OrderingKey, Duration)>>;
    /// The transaction's timeout, and the monotonic time at which its timer started.
    static TIMER: (Duration, Duration);
}

/// Clears [`PUBLISHING`] when the publish ends or is cancelled.
struct Publishing;

impl Drop for Publishing {
    fn drop(&mut self) {
        _ = PUBLISHING.try_with(Cell::take);
    }
}

impl Engine {
    /// Runs the application's part of a transaction within `transaction_timeout`.
    pub(crate) async fn within_transaction_timeout<R>(
        &self,
        work: impl Future<Output = R>,
    ) -> Result<R> {
        let Some(budget) = self.options.transaction_timeout else {
            return Ok(work.await);
        };
        let started = self.clock.monotonic();
        let (mut work, timer) = (pin!(work), self.clock.sleep(budget));
        let timed = async {
            tokio::select! {
                biased;
                result = &mut work => Ok(result),
                () = timer => Err(self.with_key_wait(Error::TransactionTimeout { budget, source: None })),
            }
        };
        TIMER
            .scope((budget, started), PUBLISHING.scope(Cell::default(), timed))
            .await
    }

    /// Marks that `batch` is being appended, until the result is dropped.
    pub(crate) fn publishing(&self, batch: &AppendBatch) -> Option<impl Drop + use<>> {
        let key: &OrderingKey = batch.events.iter().find_map(|event| event.order_key())?;
        let mark = |slot: &Cell<_>| slot.set(Some((key.clone(), self.clock.monotonic())));
        PUBLISHING.try_with(mark).ok().map(|()| Publishing)
    }

    /// Adds the key to a timeout of which the publish in progress has used at least a quarter.
    ///
    /// A database server may enforce the same timeout, and its error can arrive before the bus's timer fires. A store
    /// error that ends such a wait as the timeout expires therefore becomes the same error, and is kept as its cause.
    pub(crate) fn with_key_wait(&self, error: Error) -> Error {
        let publish = PUBLISHING.try_with(Cell::take).ok().flatten();
        let (Some((key, began)), Ok((budget, started))) = (publish, TIMER.try_with(|timer| *timer))
        else {
            return error;
        };
        let now = self.clock.monotonic();
        if now.saturating_sub(began) < budget / 4 {
            return error;
        }
        // PostgreSQL's `transaction_timeout` starts at `BEGIN`, slightly before the bus's timer.
        let is_expiring = now.saturating_sub(started) >= budget.saturating_sub(budget / 20);
        let source: Option<crate::BoxError> = match error {
            Error::TransactionTimeout { source, .. } => source,
            Error::Store { .. } if is_expiring => Some(error.into()),
            _ => return error,
        };
        let key = key.to_string();
        Error::TransactionTimeout {
            budget,
            source: Some(KeyWait { key, source }.into()),
        }
    }
}
