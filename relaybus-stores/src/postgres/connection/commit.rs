//! The state and the commit that the store's transactions share, whichever client has opened them.
//!
//! The commit takes one round trip, together with the completion of a handler's deliveries. It chains another
//! transaction, because the client still considers one to be open. That transaction serves the handler's next delivery,
//! or stays empty until the connection is reused (`kept`) or returned to the pool.

use std::sync::Arc;

use relaybus::Error;
use relaybus::store::{CommitError, StoreTransaction, TransactionOptions};

use super::handle::{Marks, RunError};
use super::read_only::Uncommitted;
use super::shares::Share;
use crate::postgres::complete::LEASE_LOST;
use crate::postgres::error::COMPLETING;
use crate::postgres::inner::Inner;
use crate::postgres::wakeups::Wakeups;

/// Fails in a transaction that has failed or lacks the marker.
pub(crate) const CHECK: &str = "SELECT CASE WHEN current_setting('relaybus.transaction', true) IS DISTINCT FROM 'open' \
    THEN current_setting('relaybus.transaction_has_ended') END";

/// Everything that a transaction has besides its connection. Declare it after the connection, so that a handler's share
/// of the pool is released last.
pub(crate) struct TransactionState {
    /// The statements that followed the `BEGIN`.
    settings: String,
    pub(crate) marks: Marks,
    wakeups: Arc<Wakeups>,
    end: Uncommitted,
    _share: Option<Share>,
}

impl TransactionState {
    pub(crate) fn new(
        store: &Inner,
        options: &TransactionOptions,
        settings: String,
        share: Option<Share>,
    ) -> Self {
        Self {
            settings,
            marks: Marks::new(&store.own_locks, options.budget),
            wakeups: Arc::clone(&store.wakeups),
            end: Uncommitted(Some(Arc::clone(&store.way))),
            _share: share,
        }
    }
}

/// The outcome of the message that commits.
pub(crate) enum Sent {
    /// The connection `is_usable` unless a statement after the commit failed.
    Committed {
        is_usable: bool,
    },
    Failed {
        error: RunError,
        is_in_doubt: bool,
    },
}

/// The parts of a commit that depend on the client.
pub(crate) trait Commits: StoreTransaction {
    fn state(&mut self) -> &mut TransactionState;

    /// Sends a check, the commit and, if `chains` is set, the settings of the next transaction.
    fn send(&mut self, text: String, chains: bool) -> impl Future<Output = Sent> + Send;

    /// Releases the connection after a commit.
    fn release(self, is_usable: bool) -> impl Future<Output = ()> + Send;
}

/// Runs `check`, which may be empty, and, unless it fails, commits. Returns the next transaction if `chains` is set.
pub(crate) async fn commit_after<T: Commits>(
    mut transaction: T,
    check: &str,
    chains: bool,
) -> Result<Option<T>, CommitError> {
    let state: &TransactionState = transaction.state();
    if state.marks.running {
        return Err(CommitError::RolledBack(unusable()));
    }
    let settings: &str = if chains { &state.settings } else { "" };
    let separator: &str = if check.is_empty() { "" } else { "; " };
    let text: String = format!("{check}{separator}COMMIT AND CHAIN; {settings}");
    let sent: Sent = transaction.send(text, chains).await;
    let state: &mut TransactionState = transaction.state();
    let is_usable: bool = match sent {
        Sent::Committed { is_usable } => is_usable,
        Sent::Failed { error, is_in_doubt } => {
            let what: &str = if check.is_empty() || check == CHECK {
                "commit a transaction"
            } else {
                COMPLETING
            };
            let error: CommitError = if error.code().as_deref() == Some(LEASE_LOST) {
                CommitError::RolledBack(Error::LeaseLost)
            } else if is_in_doubt {
                CommitError::InDoubt(error.into_error_within(what, state.marks.budget))
            } else {
                CommitError::RolledBack(error.into_error_within(what, state.marks.budget))
            };
            // The caller may inspect or settle the deliveries next, so this must not leave them locked.
            drop(transaction.rollback().await);
            return Err(error);
        }
    };
    if state.marks.published {
        state.wakeups.published();
    }
    if chains && is_usable {
        state.marks = state.marks.next();
        return Ok(Some(transaction));
    }
    state.end.committed();
    transaction.release(is_usable).await;
    Ok(None)
}

pub(crate) fn unusable() -> Error {
    Error::store(
        "the transaction was rolled back, because a call on it was dropped before it finished: await every call on the transaction",
        None,
    )
}
