//! Runs one attempt of a transactional handler. The handler's writes and the delivery's completion commit together or
//! not at all.
//!
//! The completion provides the fencing. It is the last write in the handler's transaction and succeeds only with this
//! claim's token, so a worker that has lost its lease cannot commit. If the response to the commit is lost, the worker
//! reads the delivery again to learn the outcome before it starts another delivery of the same key.
//!
//! After a serialization failure or a deadlock, the handler runs again within the same attempt, with a growing backoff,
//! because most conflicts end within milliseconds. If it still conflicts after [`MAX_RUNS`] runs, it frees its slot and the
//! attempt is treated like any other database failure.

use std::sync::PoisonError;
use std::time::Duration;

use super::handler::{Attempt, ending_of};
use super::outcome::{Ending, fault_of};
use crate::engine::call;
use crate::error::{Error, Result};
use crate::panics::{dropped, guarded_sync};
use crate::store::{
    AnyTransaction, CommitError, Completed, EventStore, LeaseState, RunPart, Settled, StoreFault,
    StoreTransaction, TransactionOptions, inside,
};

/// The initial delay between checks of a delivery whose commit is in doubt. It doubles after each check.
const FIRST_CHECK_DELAY: Duration = Duration::from_millis(20);
/// The maximum delay between those checks.
const MAX_CHECK_DELAY: Duration = Duration::from_secs(1);

/// The maximum number of times that a handler runs within one attempt.
const MAX_RUNS: u32 = 10;

pub(super) async fn run_in_transaction(attempt: &Attempt<'_>, part: RunPart) -> Ending<Error> {
    for run in 1..MAX_RUNS {
        let ending = run_once(attempt, part).await;
        if !met_another(attempt, &ending) {
            return ending;
        }
        dropped(ending);
        let pause = attempt.engine.pause_after_conflict(run);
        tokio::select! {
            biased;
            () = attempt.cancel.token.cancelled() => return Ending::of_cancelled(attempt.cancel),
            () = pause => {}
        }
    }
    run_once(attempt, part).await
}

/// Whether the transaction was rolled back because it conflicted with another.
fn met_another(attempt: &Attempt<'_>, ending: &Ending<Error>) -> bool {
    let Ending::Failed(error) = ending else {
        return false;
    };
    let fault = guarded_sync(|| Ok(fault_of(error, &attempt.engine.store)));
    matches!(fault, Ok(Some(StoreFault::Conflict)))
}

async fn run_once(attempt: &Attempt<'_>, part: RunPart) -> Ending<Error> {
    // Decoding first: a payload that never decodes needs no transaction.
    let mut slot = match guarded_sync(|| attempt.decode_unless_layered()) {
        Ok(slot) => slot,
        Err(error) => return Ending::Failed(error),
    };
    // Wait for the middleware before opening the transaction. A limiting layer may wait for other handlers, and an open
    // transaction could block those handlers or the whole store.
    let layers = match attempt.ready_layers().await {
        Ok(layers) => layers,
        Err(ending) => return ending,
    };
    let options = TransactionOptions {
        isolation: None,
        budget: attempt.spec.timeout,
        completes: true,
    };
    let began = tokio::select! {
        biased;
        began = attempt.engine.store.begin(&options) => began,
        // The handler was never called.
        () = attempt.cancel.token.cancelled() => return Ending::Stopped,
    };
    let mut transaction = match began {
        Ok(transaction) => transaction,
        Err(error) => return Ending::Impossible(error),
    };
    let around = transaction
        .database()
        .or(attempt.engine.store.database())
        .cloned();
    let database = around.as_ref();
    let answer = if let Some(layers) = layers {
        let (call, travelling) = attempt.layered_call(Some(transaction));
        let answer = inside(database, attempt.guard(layers.call(call))).await;
        let Some(back) = travelling
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take()
        else {
            // The handler was dropped half-way and its transaction with it.
            return match ending_of(answer, attempt.context, attempt.cancel) {
                Ending::Succeeded => Ending::Failed(lost_transaction()),
                ending => ending,
            };
        };
        transaction = back;
        answer
    } else {
        let future = call(
            attempt.spec,
            slot.as_mut(),
            attempt.context,
            attempt.states,
            Some(&mut transaction),
        );
        inside(database, attempt.guard(future)).await
    };
    match ending_of(answer, attempt.context, attempt.cancel) {
        Ending::Succeeded => complete(attempt, transaction, part).await,
        ending => {
            // A failed rollback leaves nothing behind either: the store drops the connection.
            drop(transaction.rollback().await);
            ending
        }
    }
}

fn lost_transaction() -> Error {
    Error::configuration(
        "a middleware layer kept the handler's transaction: a layer must call the inner service once and run that call to completion",
    )
}

async fn complete(
    attempt: &Attempt<'_>,
    mut transaction: AnyTransaction,
    part: RunPart,
) -> Ending<Error> {
    let completed = Completed::new(attempt.claimed.lease.clone(), part);
    let store = &attempt.engine.store;
    match store
        .complete_in(&mut transaction, &completed, attempt.engine.now())
        .await
    {
        Ok(Settled::Applied) => {}
        Ok(Settled::Gone | Settled::Lost) => {
            drop(transaction.rollback().await);
            return Ending::LeaseLost;
        }
        Err(error) => {
            let lost = transaction.is_lost();
            drop(transaction.rollback().await);
            return if lost {
                Ending::Broken(error)
            } else {
                not_completed(attempt, error)
            };
        }
    }
    match transaction.commit().await {
        Ok(()) => Ending::Committed,
        Err(CommitError::RolledBack(Error::LeaseLost)) => Ending::LeaseLost,
        Err(CommitError::RolledBack(error)) => not_completed(attempt, error),
        Err(CommitError::InDoubt(error)) => resolve(attempt, error).await,
    }
}

/// Classifies an error from writing the completion. If the store was temporarily unavailable, the successful handler's
/// attempt is not counted.
fn not_completed(attempt: &Attempt<'_>, error: Error) -> Ending<Error> {
    let conflict = fault_of(&error, &attempt.engine.store) == Some(StoreFault::Conflict);
    if matches!(
        error,
        Error::Store {
            retryable: true,
            ..
        }
    ) && !conflict
    {
        Ending::Impossible(error)
    } else {
        Ending::Failed(error)
    }
}

/// Determines the outcome of a commit whose response was lost. No other delivery of the key may start until it is
/// known, so this retries until the attempt is cancelled.
async fn resolve(attempt: &Attempt<'_>, error: Error) -> Ending<Error> {
    let mut wait = FIRST_CHECK_DELAY;
    loop {
        match inspect(attempt).await {
            Ok(LeaseState::Gone) => return Ending::FoundGone,
            Ok(LeaseState::Held) => return Ending::Broken(error),
            Ok(LeaseState::Lost) => return Ending::LeaseLost,
            Err(_) if attempt.cancel.token.is_cancelled() => return Ending::LeaseLost,
            Err(_) => {}
        }
        attempt.engine.clock.sleep(wait).await;
        wait = (wait * 2).min(MAX_CHECK_DELAY);
    }
}

async fn inspect(attempt: &Attempt<'_>) -> Result<LeaseState> {
    attempt.engine.store.inspect(&attempt.claimed.lease).await
}
