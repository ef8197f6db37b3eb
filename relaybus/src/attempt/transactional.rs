//! Runs one attempt of a transactional handler. The handler's writes and the delivery's completion commit together or
//! not at all: see `commit`.
//!
//! After a serialization failure or a deadlock, the handler runs again within the same attempt, with a growing backoff,
//! because most conflicts end within milliseconds. If it still conflicts after [`MAX_RUNS`] runs, it frees its slot and the
//! attempt is treated like any other database failure.

use std::any::Any;
use std::sync::PoisonError;
use std::time::Duration;

use super::commit::commit;
use super::handler::{Attempt, ending_of};
use super::outcome::{Ending, fault_of};
use crate::engine::{Engine, ReadyLayers, call};
use crate::error::Error;
use crate::panics::{dropped, guarded_sync};
use crate::store::{
    AnyTransaction, CommitRequest, Completed, EventStore, RunPart, StoreFault, StoreTransaction,
    TransactionOptions, inside,
};

/// The maximum number of times that a handler runs within one attempt.
const MAX_RUNS: u32 = 10;
/// How long a cancelled attempt waits for its rollback.
const ROLLBACK_GRACE: Duration = Duration::from_millis(50);

/// Lets the commit of one delivery open the transaction of the next, which saves a round trip.
///
/// A chain never outlives the deliveries that a slot already holds. A transaction therefore never begins before its
/// event was committed, and the database's transaction timestamps follow the order of each key.
#[derive(Debug, Default)]
pub(crate) struct Chain {
    /// Whether the slot runs another delivery right after the current one.
    pub(crate) continues: bool,
    next: Option<AnyTransaction>,
}

pub(super) async fn run_in_transaction(
    attempt: &Attempt<'_>,
    part: RunPart,
    chain: &mut Chain,
) -> Ending<Error> {
    for run in 1..MAX_RUNS {
        let ending = run_once(attempt, part, chain).await;
        if !is_conflict(attempt.engine, &ending) {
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
    run_once(attempt, part, chain).await
}

/// Whether the transaction was rolled back because it conflicted with another.
pub(super) fn is_conflict(engine: &Engine, ending: &Ending<Error>) -> bool {
    let Ending::Failed(error) = ending else {
        return false;
    };
    let fault = guarded_sync(|| Ok(fault_of(error, &engine.store)));
    matches!(fault, Ok(Some(StoreFault::Conflict)))
}

async fn run_once(attempt: &Attempt<'_>, part: RunPart, chain: &mut Chain) -> Ending<Error> {
    let engine = attempt.engine;
    let called = attempt.call_first(chain.next.take(), attempt.spec.timeout);
    let transaction = match called.await {
        Ok(transaction) => transaction,
        Err(ending) => return ending,
    };
    let completed = [Completed::new(attempt.claimed.lease.clone(), part)];
    let request = CommitRequest {
        stored_since: attempt.claimed.stored_at,
        // Middleware may make the next call wait, which must not happen inside a transaction.
        chains: chain.continues && engine.middleware.is_none(),
        ..CommitRequest::new(&completed, engine.now())
    };
    let (ending, next) = commit(engine, attempt.cancel, transaction, &request).await;
    chain.next = next;
    ending
}

impl Attempt<'_> {
    /// Calls the handler in `unused`, or in a new transaction with the timeout `budget`. Returns the transaction if the
    /// handler succeeded.
    pub(super) async fn call_first(
        &self,
        unused: Option<AnyTransaction>,
        budget: Option<Duration>,
    ) -> Result<AnyTransaction, Ending<Error>> {
        // Decoding first: a payload that never decodes needs no transaction.
        let decoded = guarded_sync(|| self.decode_unless_layered()).map_err(Ending::Failed)?;
        // Wait for the middleware before opening the transaction. A limiting layer may wait for other handlers, and an
        // open transaction could block those handlers or the whole store.
        let layers = self.ready_layers().await?;
        let options = TransactionOptions {
            isolation: None,
            budget,
            completes: true,
        };
        let transaction = match unused {
            Some(transaction) => transaction,
            None => tokio::select! {
                biased;
                began = self.engine.store.begin(&options) => began.map_err(Ending::Impossible)?,
                // The handler was never called.
                () = self.cancel.token.cancelled() => return Err(Ending::Stopped),
            },
        };
        self.call_in(transaction, decoded, layers).await
    }

    /// Calls the handler in an open transaction. Returns the transaction if the handler succeeded, and rolls it back
    /// otherwise.
    pub(super) async fn call_in(
        &self,
        mut transaction: AnyTransaction,
        mut decoded: Box<dyn Any + Send>,
        layers: Option<ReadyLayers>,
    ) -> Result<AnyTransaction, Ending<Error>> {
        let store = &self.engine.store;
        let around = transaction.database().or(store.database()).cloned();
        let database = around.as_ref();
        let answer = if let Some(layers) = layers {
            let (call, travelling) = self.layered_call(Some(transaction));
            let answer = inside(database, self.guard(layers.call(call))).await;
            let Some(back) = travelling
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .take()
            else {
                // The handler was dropped half-way and its transaction with it.
                return Err(match ending_of(answer, self.context, self.cancel) {
                    Ending::Succeeded => Ending::Failed(lost_transaction()),
                    ending => ending,
                });
            };
            transaction = back;
            answer
        } else {
            let lent = Some(&mut transaction);
            let future = call(self.spec, decoded.as_mut(), self.context, self.states, lent);
            inside(database, self.guard(future)).await
        };
        match ending_of(answer, self.context, self.cancel) {
            Ending::Succeeded => Ok(transaction),
            Ending::Failed(error) => {
                let error: Error = self.explained(error, &mut transaction).await;
                self.roll_back(transaction).await;
                Err(Ending::Failed(error))
            }
            ending => {
                self.roll_back(transaction).await;
                Err(ending)
            }
        }
    }

    /// Adds to a handler's error that its transaction had ended, which the database's message often does not reveal.
    async fn explained(&self, error: Error, transaction: &mut AnyTransaction) -> Error {
        let is_plain =
            || Ok(error.is_retryable() && fault_of(&error, &self.engine.store).is_none());
        match (guarded_sync(is_plain), error) {
            (Ok(true), Error::Handler { source }) => match self.check_open(transaction).await {
                Some(Error::TransactionEnded { .. }) => Error::transaction_ended(Some(source)),
                _ => Error::Handler { source },
            },
            (_, error) => error,
        }
    }

    /// Returns the error of a transaction that is known to be unusable. A cancelled attempt does not wait for the answer.
    pub(super) async fn check_open(&self, transaction: &mut AnyTransaction) -> Option<Error> {
        tokio::select! {
            biased;
            checked = transaction.check_open() => checked.err(),
            () = self.cancel.token.cancelled() => None,
        }
    }

    /// Rolls back and ignores errors, because a store drops the connection of a failed rollback.
    ///
    /// A rollback waits for a statement that is still running. A cancelled attempt therefore drops the transaction after
    /// [`ROLLBACK_GRACE`], so that a shutdown can still release the delivery.
    pub(super) async fn roll_back(&self, transaction: AnyTransaction) {
        let given_up = async {
            self.cancel.token.cancelled().await;
            self.engine.clock.sleep(ROLLBACK_GRACE).await;
        };
        tokio::select! {
            biased;
            _ = transaction.rollback() => {}
            () = given_up => {}
        }
    }
}

fn lost_transaction() -> Error {
    Error::configuration(
        "a middleware layer kept the handler's transaction: a layer must call the inner service once and run that call to completion",
    )
}
