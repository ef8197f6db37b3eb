//! Completes deliveries in their handler's transaction, commits it, and determines the outcome.
//!
//! The completion provides the fencing. It is the last write in the transaction and succeeds only with each claim's
//! token, so a worker that has lost a lease cannot commit. If the response to the commit is lost, the worker reads the
//! deliveries again to learn the outcome before it starts another delivery of their keys.

use std::time::Duration;

use super::outcome::{Ending, fault_of};
use crate::engine::Engine;
use crate::error::{Error, Result};
use crate::registry::Cancel;
use crate::store::{
    AnyTransaction, CommitError, CommitRequest, Completed, CompletionError, EventStore, LeaseState,
    StoreFault,
};

/// The initial delay between checks of a delivery whose commit is in doubt. It doubles after each check.
const FIRST_CHECK_DELAY: Duration = Duration::from_millis(20);
/// The maximum delay between those checks.
const MAX_CHECK_DELAY: Duration = Duration::from_secs(1);

/// Returns how the transaction ended, and the next transaction if the store has opened one.
pub(super) async fn commit(
    engine: &Engine,
    cancel: &Cancel,
    transaction: AnyTransaction,
    request: &CommitRequest<'_>,
) -> (Ending<Error>, Option<AnyTransaction>) {
    let ending = match engine.store.complete_and_commit(transaction, request).await {
        Ok(next) => return (Ending::Committed, next),
        Err(CompletionError::Disconnected(error)) => Ending::Broken(error),
        Err(CompletionError::Commit(CommitError::RolledBack(Error::LeaseLost))) => {
            Ending::LeaseLost
        }
        Err(CompletionError::Commit(CommitError::RolledBack(error))) => {
            not_completed(engine, error)
        }
        Err(CompletionError::Commit(CommitError::InDoubt(error))) => {
            resolve(engine, cancel, request.completed, error).await
        }
    };
    (ending, None)
}

/// Classifies an error from writing the completion. If the store was temporarily unavailable, the successful handler's
/// attempt is not counted.
fn not_completed(engine: &Engine, error: Error) -> Ending<Error> {
    let conflict = fault_of(&error, &engine.store) == Some(StoreFault::Conflict);
    match error.is_transient() && !conflict {
        true => Ending::Impossible(error),
        false => Ending::Failed(error),
    }
}

/// Determines the outcome of a commit whose response was lost. No other delivery of the keys may start until it is
/// known, so this retries until the attempt is cancelled.
async fn resolve(
    engine: &Engine,
    cancel: &Cancel,
    completed: &[Completed],
    error: Error,
) -> Ending<Error> {
    let mut wait = FIRST_CHECK_DELAY;
    loop {
        match inspect(engine, completed).await {
            Ok(LeaseState::Gone) => return Ending::FoundGone,
            Ok(LeaseState::Held) => return Ending::Broken(error),
            Ok(LeaseState::Lost) => return Ending::LeaseLost,
            Err(_) if cancel.token.is_cancelled() => return Ending::LeaseLost,
            Err(_) => {}
        }
        engine.clock.sleep(wait).await;
        wait = (wait * 2).min(MAX_CHECK_DELAY);
    }
}

/// Returns `Gone` only if every delivery is gone. A single one proves no commit, because an operator may have removed it.
async fn inspect(engine: &Engine, completed: &[Completed]) -> Result<LeaseState> {
    for one in completed {
        match engine.store.outbox().inspect(&one.lease).await? {
            LeaseState::Gone => {}
            state => return Ok(state),
        }
    }
    Ok(LeaseState::Gone)
}
