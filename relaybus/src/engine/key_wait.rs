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
        let (mut work, timer) = (pin!(work), self.clock.sleep(budget));
        let timed = async {
            tokio::select! {
                biased;
                result = &mut work => Ok(result),
                () = timer => Err(self.with_key_wait(Error::TransactionTimeout { budget, source: None })),
            }
        };
        PUBLISHING.scope(Cell::default(), timed).await
    }

    /// Marks that `batch` is being appended, until the result is dropped.
    pub(crate) fn publishing(&self, batch: &AppendBatch) -> Option<impl Drop + use<>> {
        let key: &OrderingKey = batch.events.iter().find_map(|event| event.order_key())?;
        let mark = |slot: &Cell<_>| slot.set(Some((key.clone(), self.clock.monotonic())));
        PUBLISHING.try_with(mark).ok().map(|()| Publishing)
    }

    /// Adds the key to a timeout of which the publish in progress has used at least a quarter.
    pub(crate) fn with_key_wait(&self, error: Error) -> Error {
        let Error::TransactionTimeout { budget, source } = error else {
            return error;
        };
        let publish = PUBLISHING.try_with(Cell::take).ok().flatten();
        let source =
            match publish.filter(|(_, began)| self.clock.monotonic() >= *began + budget / 4) {
                Some((key, _)) => Some(
                    KeyWait {
                        key: key.to_string(),
                        source,
                    }
                    .into(),
                ),
                None => source,
            };
        Error::TransactionTimeout { budget, source }
    }
}
