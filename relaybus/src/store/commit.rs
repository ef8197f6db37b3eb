//! The end of a handler's transaction: completing its deliveries and committing, which a store may do in one step.

use super::{CommitError, Completed, EventStore, StoreTransaction};
use crate::clock::Timestamp;
use crate::error::Error;

/// The request for [`EventStore::complete_and_commit`].
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct CommitRequest<'a> {
    /// The deliveries to complete. They belong to one handler, and those of one key are in their order.
    pub completed: &'a [Completed],
    /// The time of the completion.
    pub now: Timestamp,
    /// None of the events was stored before this time.
    pub stored_since: Timestamp,
    /// Whether the caller is about to open another transaction with the same options. The store may then open it
    /// together with the commit.
    pub chains: bool,
}

impl<'a> CommitRequest<'a> {
    /// Creates a request for events of any age, without a following transaction.
    #[must_use]
    pub fn new(completed: &'a [Completed], now: Timestamp) -> Self {
        Self {
            completed,
            now,
            stored_since: Timestamp::from_micros(i64::MIN),
            chains: false,
        }
    }

    /// Carries out the request with [`EventStore::complete_all_in`] and a separate commit. This is the default of
    /// [`EventStore::complete_and_commit`].
    ///
    /// # Errors
    /// Returns the reason why the transaction is not known to have committed.
    pub async fn in_two_steps<S: EventStore + ?Sized>(
        &self,
        store: &S,
        mut transaction: S::Transaction,
    ) -> Result<Option<S::Transaction>, CompletionError> {
        let completing = store.complete_all_in(&mut transaction, self.completed, self.now);
        let error = match completing.await {
            Ok(true) => {
                transaction
                    .commit()
                    .await
                    .map_err(CompletionError::Commit)?;
                return Ok(None);
            }
            Ok(false) => CompletionError::rolled_back(Error::LeaseLost),
            Err(error) if transaction.is_lost() => CompletionError::Disconnected(error),
            Err(error) => CompletionError::rolled_back(error),
        };
        // A failed rollback leaves nothing behind either: the store drops the connection.
        drop(transaction.rollback().await);
        Err(error)
    }
}

/// The error of [`EventStore::complete_and_commit`].
#[derive(Debug)]
#[non_exhaustive]
pub enum CompletionError {
    /// The connection was lost before the commit, so the transaction was rolled back.
    Disconnected(Error),
    /// The transaction was rolled back, or its outcome is unknown. A lease that is no longer valid is reported as a
    /// rollback with [`Error::LeaseLost`].
    Commit(CommitError),
}

impl CompletionError {
    /// Returns the error for a transaction that was rolled back because of `error`.
    #[must_use]
    pub fn rolled_back(error: Error) -> Self {
        Self::Commit(CommitError::RolledBack(error))
    }
}
