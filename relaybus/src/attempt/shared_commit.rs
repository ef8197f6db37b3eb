//! Lets waiting deliveries of a transactional handler share a commit without `batch`, on a store that has one writer.
//!
//! **Invariant:** each delivery has an attempt of its own, which ends as it would have in its own transaction. No attempt ends
//! before the commit. A savepoint precedes every call but the first.
//!
//! | What happens | Result |
//! | --- | --- |
//! | A call fails, panics, times out or postpones | Its writes are undone, and the earlier calls commit at once |
//! | A call reads outside the transaction, or the store finds another connection | It is repeated alone, because it missed the earlier calls' writes. The handler stops sharing. |
//! | A call fails, and the transaction has ended | That failure stands, and each earlier call is repeated alone |
//! | A call succeeds, but the store cannot keep its writes | It is repeated alone. So are the earlier calls, if the transaction has ended. |
//! | The commit fails | Every call is repeated alone, even one that failed, because it has seen writes that were undone |
//! | A call changes the connection, or the middleware is not ready | The transaction takes no further delivery |
//! | The process crashes | Only first claims share, and a takeover counts no attempt for them if the session held several |
//!
//! A repeated call belongs to the same attempt. Retries run alone, so an event that fails commits repeats other calls only once.

use std::borrow::Cow;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::slice;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::FutureExt;
use tracing::{Instrument, Span};

use super::commit::commit;
use super::handler::Call;
use super::other_connections::watch;
use super::outcome::Ending;
use super::reports::{self, Started};
use super::run::Tried;
use super::transactional::{self, Chain, completion, is_conflict, layers_at_once};
use super::work::{Member, Progress, Runner};
use crate::engine::ReadyLayers;
use crate::error::Error;
use crate::panics::{dropped, lock, panicked};
use crate::store::{AnyTransaction, Claimed, CommitRequest, Completed, StoreTransaction};

/// A transaction that has been open this long takes no further delivery, because all other writers wait for it.
const MAX_OPEN_TIME: Duration = Duration::from_millis(4);
const MAX_DELIVERIES: usize = 64;

/// One transaction, and the attempts that have used it.
pub(crate) struct SharedCommit<'a> {
    runner: &'a Runner<'a>,
    /// Set while it holds the writes of a successful call.
    open: Option<AnyTransaction>,
    attempts: Vec<SharedAttempt>,
    /// When the transaction began, on the monotonic clock.
    opened_at: Duration,
    is_closed: bool,
}

/// An attempt whose call has returned.
pub(crate) struct SharedAttempt {
    claimed: Claimed,
    completed: Completed,
    span: Span,
    started: Option<Started>,
    progress: Progress,
    /// `None` if the call must be repeated alone.
    ending: Option<Ending<Error>>,
}

impl<'a> SharedCommit<'a> {
    pub(crate) fn new(runner: &'a Runner<'a>) -> Self {
        Self {
            runner,
            open: None,
            attempts: Vec::new(),
            opened_at: Duration::ZERO,
            is_closed: false,
        }
    }

    /// Whether the transaction takes a further delivery.
    pub(crate) fn has_room(&self) -> bool {
        !self.is_closed && self.attempts.len() < MAX_DELIVERIES && self.used() < 1.0
    }

    /// The part of its time that the transaction has used.
    pub(crate) fn used(&self) -> f64 {
        let now: Duration = self.runner.engine.clock.monotonic();
        let open: Duration = now.saturating_sub(self.opened_at);
        open.div_duration_f64(MAX_OPEN_TIME).min(1.0)
    }

    /// Calls the handler for the first delivery of a run. Returns false if that delivery cannot use this transaction.
    pub(crate) async fn call(&mut self, run: &[Member]) -> bool {
        let runner: &Runner<'_> = self.runner;
        let is_first_claim: bool = run[0].claimed.lease.token.claims == 0;
        let may_share: bool = is_first_claim && !runner.spec.reads_outside.load(Relaxed);
        let Some(Ok(admitted)) = may_share.then(|| runner.admit(&run[..1])) else {
            return false;
        };
        let mut layers: Option<ReadyLayers> = None;
        if let Some(open) = &mut self.open {
            // A delivery that stays alone needs no savepoint.
            if self.attempts.len() == 1 && savepoint(runner, open).await != Some(true) {
                return false;
            }
            let Ok(ready) = layers_at_once(runner.engine) else {
                return false;
            };
            layers = ready;
        }
        let claimed: Claimed = Cow::into_owned(admitted).remove(0);
        let (one, span): (&[Claimed], Span) = (slice::from_ref(&claimed), claimed.info().span());
        let started = span.in_scope(|| reports::started(runner.engine, runner.spec, one, None));
        let mut progress: Progress = Progress::default();
        (progress.has_savepoint, progress.runs) = (self.open.is_some(), 1);
        let call = self.call_handler(one, layers, &mut progress);
        let called = AssertUnwindSafe(call.instrument(span.clone())).catch_unwind();
        let ending = (called.await).unwrap_or_else(|panic| Some(Ending::Failed(panicked(panic))));
        self.is_closed |= !matches!(ending, Some(Ending::Succeeded));
        self.attempts.push(SharedAttempt {
            completed: completion(run, 0),
            claimed,
            span,
            started,
            progress,
            ending,
        });
        true
    }

    async fn call_handler(
        &mut self,
        one: &[Claimed],
        layers: Option<ReadyLayers>,
        progress: &mut Progress,
    ) -> Option<Ending<Error>> {
        let runner: &Runner<'_> = self.runner;
        progress.give(runner, one);
        let call: Call<'_> = Call::new(runner, one, progress);
        let called = async {
            if self.open.is_some() {
                return call.call_next(&mut self.open, layers).await;
            }
            let (transaction, decoded, layers) = call.begin(None, runner.spec.timeout).await?;
            self.opened_at = runner.engine.clock.monotonic();
            call.call_in(transaction, decoded, layers).await
        };
        let called = watch(pin!(called), &runner.spec.reads_outside).await;
        let mut transaction: AnyTransaction = match called {
            Ok(transaction) => transaction,
            Err(ending) => {
                self.open = self.open.take().or(lock(&progress.undone).take());
                if let Some(open) = self.open.as_mut().filter(|_| progress.has_savepoint)
                    && savepoint(runner, open).await.is_none()
                {
                    dropped(ending);
                    return None;
                }
                return Some(ending);
            }
        };
        if progress.has_savepoint {
            let Some(is_reusable) = savepoint(runner, &mut transaction).await else {
                match transaction.__undo_call().await {
                    true => self.open = Some(transaction),
                    false => drop(transaction.rollback().await),
                }
                return None;
            };
            self.is_closed = !is_reusable;
        }
        self.open = Some(transaction);
        Some(Ending::Succeeded)
    }

    /// Completes the successful deliveries and commits. Returns the attempts in the order of their calls.
    pub(crate) async fn commit(mut self) -> Vec<SharedAttempt> {
        let Runner { engine, cancel, .. } = *self.runner;
        let has_succeeded = |one: &SharedAttempt| matches!(one.ending, Some(Ending::Succeeded));
        let Some(transaction) = self.open.take() else {
            for one in self.attempts.iter_mut().filter(|one| has_succeeded(one)) {
                one.ending = None;
            }
            return self.attempts;
        };
        let succeeded = self.attempts.iter().filter(|one| has_succeeded(one));
        let completed: Vec<Completed> = succeeded.map(|one| one.completed.clone()).collect();
        let request: CommitRequest<'_> = CommitRequest::new(&completed, engine.now());
        let committing = commit(engine, cancel, transaction, &request);
        let committing = committing.instrument(self.attempts[0].span.clone());
        let ending: Ending<Error> = match AssertUnwindSafe(committing).catch_unwind().await {
            Ok((ending, _)) => ending,
            Err(panic) => Ending::Failed(panicked(panic)),
        };
        if let [only] = &mut self.attempts[..] {
            only.ending = Some(ending);
            return self.attempts;
        }
        for one in &mut self.attempts {
            match ending {
                Ending::Committed | Ending::FoundGone if !has_succeeded(one) => {}
                Ending::Committed => one.ending = Some(Ending::Committed),
                Ending::FoundGone => one.ending = Some(Ending::FoundGone),
                _ => dropped(one.ending.take()),
            }
        }
        self.attempts
    }
}

/// Returns whether another call may follow, or `None` if a call that followed a savepoint must be undone.
async fn savepoint(runner: &Runner<'_>, open: &mut AnyTransaction) -> Option<bool> {
    if runner.spec.reads_outside.load(Relaxed) {
        return None;
    }
    let is_reusable: Result<bool, Error> = open.__savepoint().await;
    if let Err(Error::Configuration { .. }) = is_reusable {
        runner.spec.reads_outside.store(true, Relaxed);
    }
    is_reusable.ok()
}

impl SharedAttempt {
    /// Ends the attempt of the first delivery of `run`. A call that must be repeated is released unless `may_repeat` is set.
    pub(crate) async fn end(
        mut self,
        runner: &Runner<'_>,
        run: &[Member],
        may_repeat: bool,
    ) -> Tried {
        let one: &[Claimed] = slice::from_ref(&self.claimed);
        dropped(
            self.ending
                .take_if(|ending| is_conflict(runner.engine, ending)),
        );
        let ending: Ending<Error> = match self.ending {
            Some(ending) => ending,
            None if runner.cancel.token.is_cancelled() => Ending::of_cancelled(runner.cancel),
            None if !may_repeat => Ending::Stopped,
            None => {
                self.progress.has_savepoint = false;
                let mut chain: Chain = Chain::default();
                let alone = transactional::run(runner, run, one, &mut chain, &mut self.progress);
                let alone = AssertUnwindSafe(Box::pin(alone).instrument(self.span.clone()));
                (alone.catch_unwind().await).unwrap_or_else(|panic| Ending::Failed(panicked(panic)))
            }
        };
        let _entered = self.span.enter();
        runner.conclude(run, one, None, self.started, &mut self.progress, ending)
    }
}
