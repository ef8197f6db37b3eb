//! Runs several deliveries of one handler together: in one transaction, in one call, or both.
//!
//! **A delivery is charged only for a failure of its own**, which means that no other event came before it in the
//! transaction or was part of the call. After any other failure the slot tries again with fewer deliveries.
//!
//! | What happened | What the slot does next |
//! | --- | --- |
//! | The handler failed on a later event of a shared transaction | Runs the events before it again, and then that event first |
//! | A call for several events failed, or the commit did | Runs the first half |
//! | The transaction conflicted with another | Runs the first half, one batch at a time: see [`Batching`] |
//! | A call for several events was postponed, or rate limited for all of their tenants | Applies that to all of them, because smaller calls would not help |
//! | A shared transaction ended early | Runs one event per transaction for a while: see [`Batching`] |

use std::borrow::Cow;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use tracing::Instrument;

use super::commit::commit;
use super::handler::Attempt;
use super::outcome::Ending;
use super::reports;
use super::transactional::is_conflict;
use super::verdict::{exhausted, misdirected};
use crate::cancel::Cancel;
use crate::clock::Timestamp;
use crate::context::HandlerContext;
use crate::engine::{Batching, Engine, HandlerSpec};
use crate::error::{Error, Wait};
use crate::event::TENANT_HEADER;
use crate::panics::{dropped, guarded_sync, panicked};
use crate::registry::States;
use crate::store::{AnyTransaction, Claimed, CommitRequest, Completed, EventStore, RunPart};
use crate::trace::{self, TraceSpan};

/// A shared transaction that has been open this long takes no further event, so that slow handlers do not hold their
/// locks for a whole batch.
const MAX_OPEN_TIME: Duration = Duration::from_secs(1);

/// The result of trying a batch.
#[derive(Debug)]
pub(crate) enum Tried {
    /// The attempts of the first deliveries have ended, one for each ending. The others have not had one.
    Ended(Vec<Ending>),
    /// No attempt has ended. The slot must try again with only this many deliveries.
    Shorten(usize),
}

/// The handler whose deliveries run together.
pub(crate) struct Batch<'a> {
    pub(crate) engine: &'a Engine,
    pub(crate) states: &'a Arc<States>,
    pub(crate) spec: &'a Arc<HandlerSpec>,
    pub(crate) batching: &'a Batching,
    pub(crate) cancel: &'a Cancel,
}

/// What the end of a batch means for its deliveries.
enum Effect {
    /// It ends the attempts of this many.
    Ends(usize),
    /// It ends no attempt, and the slot tries again with this many.
    RetriesWith(usize),
}

/// How far a batch has come.
#[derive(Default)]
struct Progress {
    /// The number of deliveries that the handler was given.
    given: usize,
    /// Whether the handler is running for the last of them, in a shared transaction.
    is_in_last: bool,
    /// Whether the handler has succeeded for all of them.
    is_committing: bool,
    spans: Vec<Box<dyn TraceSpan>>,
}

impl Batch<'_> {
    /// Tries to run these deliveries together. The handler's future has been dropped when this returns.
    pub(crate) async fn run(&self, members: &[(&Claimed, RunPart)]) -> Tried {
        let (deliveries, parts): (Vec<Claimed>, Vec<RunPart>) = (members.iter())
            .map_while(|(claimed, part)| Some((self.runnable(claimed)?, *part)))
            .unzip();
        if deliveries.len() < 2 || !self.batching.may_share(self.engine.clock.monotonic()) {
            return Tried::Shorten(1);
        }
        let _serial = tokio::select! {
            biased;
            () = self.cancel.token.cancelled() => return Tried::Ended(vec![Ending::Stopped]),
            guard = self.batching.wait_if_serial(self.engine.clock.monotonic()) => guard,
        };
        let (began, mut progress) = (self.engine.clock.monotonic(), Progress::default());
        let work = self.handle(&deliveries, &parts, &mut progress);
        // As for a single delivery, this catches panics in the tracer and in destructors of the handler's future.
        let ending = AssertUnwindSafe(work).catch_unwind().await;
        let ending = ending.unwrap_or_else(|panic| Ending::Failed(panicked(panic)));
        for span in progress.spans.drain(..) {
            trace::finish(Some(span), ending.error());
        }
        let count = match self.effect(&ending, &progress, &deliveries) {
            Effect::Ends(count) => count,
            Effect::RetriesWith(shorter) => {
                dropped(ending);
                return Tried::Shorten(shorter);
            }
        };
        let duration = self.engine.clock.monotonic().saturating_sub(began);
        for (index, claimed) in deliveries[..count].iter().enumerate() {
            // The deliveries behind an unsuccessful one of their key are released without an attempt.
            if ending.is_success() || index == 0 || parts[index - 1] == RunPart::Last {
                reports::attempted(self.engine, self.spec, claimed, duration, ending.error());
            }
        }
        Tried::Ended(repeated(ending.kept(&self.engine.store), count))
    }

    /// The delivery with a readable payload, or `None` if it fails without the handler and must therefore run alone.
    fn runnable(&self, claimed: &Claimed) -> Option<Claimed> {
        let rejection = misdirected(self.spec, &claimed.event.event_type)
            .or_else(|| exhausted(self.spec, claimed.attempts));
        match rejection {
            Some(_) => None,
            None => self.engine.readable(claimed).ok().map(Cow::into_owned),
        }
    }

    fn effect(
        &self,
        ending: &Ending<Error>,
        progress: &Progress,
        deliveries: &[Claimed],
    ) -> Effect {
        let given = progress.given.max(1);
        let half = (given / 2).max(1);
        if is_conflict(self.engine, ending) {
            if self.batching.conflicted(self.engine.clock.monotonic()) {
                tracing::info!(
                    handler = %self.spec.id,
                    "a batch conflicted with another transaction, so this handler's batches now run one at a time"
                );
            }
            return Effect::RetriesWith(half);
        }
        match ending {
            Ending::Succeeded | Ending::Committed | Ending::FoundGone => Effect::Ends(given),
            _ if given == 1 => Effect::Ends(1),
            // The size of the batch may be what made the commit fail.
            Ending::Impossible(_) if progress.is_committing => Effect::RetriesWith(half),
            Ending::Stopped | Ending::Impossible(_) => Effect::Ends(1),
            Ending::Failed(Error::TransactionEnded { .. })
                if !self.batching.is_one_call
                    && !self.engine.store.capabilities().rejects_stray_writes =>
            {
                self.batching.stop_sharing(self.engine.clock.monotonic());
                tracing::warn!(
                    handler = %self.spec.id,
                    "a transaction that several events shared has ended early, so each event gets its own transaction for the next ten minutes; \
                     if the handler ran `COMMIT` or `ROLLBACK`, writes of the other events may be applied twice"
                );
                Effect::RetriesWith(1)
            }
            Ending::Failed(_) if progress.is_in_last => Effect::RetriesWith(given - 1),
            Ending::Failed(error) if delays_all(error, deliveries) => Effect::Ends(given),
            Ending::Failed(_) | Ending::Broken(_) | Ending::LeaseLost => Effect::RetriesWith(half),
        }
    }

    async fn handle(
        &self,
        deliveries: &[Claimed],
        parts: &[RunPart],
        progress: &mut Progress,
    ) -> Ending<Error> {
        let handled = if self.batching.is_one_call {
            self.call_for_all(deliveries, progress).await
        } else {
            self.call_for_each(deliveries, progress).await
        };
        let transaction = match handled {
            Ok(Some(transaction)) => transaction,
            Ok(None) => return Ending::Succeeded,
            Err(ending) => return ending,
        };
        progress.is_committing = true;
        let given = &deliveries[..progress.given];
        let completed: Vec<Completed> = (given.iter().zip(parts))
            .map(|(claimed, part)| Completed::new(claimed.lease.clone(), *part))
            .collect();
        let oldest = given.iter().map(|claimed| claimed.stored_at).min();
        let request = CommitRequest {
            stored_since: oldest.unwrap_or(Timestamp::EPOCH),
            ..CommitRequest::new(&completed, self.engine.now())
        };
        commit(self.engine, self.cancel, transaction, &request)
            .await
            .0
    }

    /// Calls a handler that takes a batch. Returns its transaction, if it has one.
    async fn call_for_all(
        &self,
        deliveries: &[Claimed],
        progress: &mut Progress,
    ) -> Result<Option<AnyTransaction>, Ending<Error>> {
        progress.given = deliveries.len();
        let spans = deliveries.iter().filter_map(|claimed| self.span(claimed));
        progress.spans.extend(spans);
        let (first, others) = (&deliveries[0], &deliveries[1..]);
        let context = self.context(first).with_others(others);
        let attempt = Attempt {
            others,
            ..self.attempt(first, &context, progress.spans.first().map(Box::as_ref))
        };
        let span = first.info().span();
        if self.spec.transactional {
            let called = attempt.call_first(None, self.spec.timeout);
            return called.instrument(span).await.map(Some);
        }
        match attempt.run().instrument(span).await {
            Ending::Succeeded => Ok(None),
            ending => Err(ending),
        }
    }

    /// Calls the handler for one delivery after another in one transaction, and returns that transaction.
    async fn call_for_each(
        &self,
        deliveries: &[Claimed],
        progress: &mut Progress,
    ) -> Result<Option<AnyTransaction>, Ending<Error>> {
        let mut open: Option<AnyTransaction> = None;
        let began = self.engine.clock.monotonic();
        for claimed in deliveries {
            // Waiting for middleware inside a transaction could block the handlers that the middleware waits for.
            let layers = match &self.engine.middleware {
                Some(layers) if open.is_some() => match layers.ready().now_or_never() {
                    Some(Ok(ready)) => Some(ready),
                    Some(Err(_)) | None => break,
                },
                _ => None,
            };
            progress.given += 1;
            progress.is_in_last = true;
            progress.spans.extend(self.span(claimed));
            let context = self.context(claimed);
            let attempt = self.attempt(claimed, &context, progress.spans.last().map(Box::as_ref));
            let call = async {
                let Some(transaction) = open.take() else {
                    let budget = self
                        .spec
                        .timeout
                        .map(|one| one.saturating_add(MAX_OPEN_TIME));
                    return attempt.call_first(None, budget).await;
                };
                let decoded = guarded_sync(|| attempt.decode_unless_layered());
                let decoded = decoded.map_err(Ending::Failed)?;
                attempt.call_in(transaction, decoded, layers).await
            };
            let mut transaction: AnyTransaction = call.instrument(claimed.info().span()).await?;
            if let Some(error) = attempt.check_open(&mut transaction).await {
                attempt.roll_back(transaction).await;
                return Err(Ending::Failed(error));
            }
            open = Some(transaction);
            progress.is_in_last = false;
            if self.engine.clock.monotonic() >= began + MAX_OPEN_TIME
                || self.cancel.token.is_cancelled()
            {
                break;
            }
        }
        Ok(open)
    }

    fn span(&self, claimed: &Claimed) -> Option<Box<dyn TraceSpan>> {
        let tracer = self.engine.tracer.as_ref()?;
        Some(tracer.process(&self.spec.id, claimed.info().number, &claimed.event))
    }

    fn context(&self, claimed: &Claimed) -> HandlerContext {
        let attempts = self.spec.retry.attempts;
        HandlerContext::new(claimed, attempts, self.cancel.clone(), self.states.clone())
    }

    fn attempt<'a>(
        &'a self,
        claimed: &'a Claimed,
        context: &'a HandlerContext,
        span: Option<&'a dyn TraceSpan>,
    ) -> Attempt<'a> {
        Attempt {
            engine: self.engine,
            states: self.states,
            spec: self.spec,
            claimed,
            others: &[],
            context,
            cancel: self.cancel,
            span,
        }
    }
}

/// Whether the handler asked to run all of these deliveries later.
fn delays_all(error: &Error, deliveries: &[Claimed]) -> bool {
    match guarded_sync(|| Ok(Wait::of(error))) {
        Ok(Some(Wait::RateLimited {
            of_tenant: true, ..
        })) => deliveries.windows(2).all(|pair| {
            pair[0].event.headers.get(TENANT_HEADER) == pair[1].event.headers.get(TENANT_HEADER)
        }),
        wait => matches!(wait, Ok(Some(_))),
    }
}

/// One ending for each of `count` deliveries. The endings that cannot be copied never apply to more than one.
fn repeated(ending: Ending, count: usize) -> Vec<Ending> {
    let copies = (1..count).map_while(|_| match &ending {
        Ending::Succeeded => Some(Ending::Succeeded),
        Ending::Committed => Some(Ending::Committed),
        Ending::FoundGone => Some(Ending::FoundGone),
        Ending::Failed(failure) => Some(Ending::Failed(failure.clone())),
        Ending::Impossible(_) | Ending::Broken(_) | Ending::Stopped | Ending::LeaseLost => None,
    });
    let mut endings: Vec<Ending> = copies.collect();
    endings.push(ending);
    endings
}
