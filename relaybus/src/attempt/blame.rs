//! Decides whose attempts have ended after several deliveries ran together.
//!
//! **Only a failure of its own counts toward a delivery's attempt limit**, which means that no other event came before it in the
//! transaction or was part of the call. After any other failure the slot tries again with fewer deliveries.
//!
//! | What happened | What the slot does next |
//! | --- | --- |
//! | The handler failed on a later event of a shared transaction | Runs the events before it again, and then that event first |
//! | A call for several events failed, or the commit did | Runs the first half |
//! | The transaction conflicted with another | Runs the first half, one batch at a time: see `Batching` |
//! | A call for several events was postponed for the first time, or rate limited for all of their tenants or keys | Applies that to all of them |
//! | A call for several events was postponed again | Runs the first half, because one event may be the cause: see [`is_split_due`] |
//! | A shared transaction ended early, could not be protected, or kept a savepoint | Runs one event per transaction for a while: see `Batching` |
//! | A transaction ended early, and may have committed the writes of several events | Dead-letters all of them, because smaller calls would repeat the writes |
//! | A route's request failed | Counts an attempt for the first event that the broker has not confirmed |

use super::outcome::Ending;
use super::transactional::is_conflict;
use super::work::{Progress, Runner};
use crate::error::{Error, ErrorInfo, Wait};
use crate::event::Scheduling;
use crate::observe::log_attempt;
use crate::panics::guarded_sync;
use crate::store::{Claimed, LeftSavepoint};
use crate::text::Escaped;

/// What the end of a call means for its deliveries.
pub(super) enum Effect {
    /// It ends the attempts of this many.
    Ends(usize),
    /// It ends no attempt, and the slot tries again with this many.
    RetriesWith(usize),
}

pub(super) fn effect(
    runner: &Runner<'_>,
    ending: &Ending<Error>,
    progress: &Progress,
    deliveries: &[Claimed],
) -> Effect {
    let (engine, handler) = (runner.engine, &runner.spec.id);
    let Some(batching) = runner.spec.batch.as_ref().filter(|_| deliveries.len() > 1) else {
        return Effect::Ends(deliveries.len());
    };
    let given: usize = progress.given.max(1);
    let half: usize = (given / 2).max(1);
    if !progress.may_have_written && is_conflict(engine, ending) {
        if batching.conflicted(engine.clock.monotonic()) {
            tracing::info!(handler = %Escaped(&handler), "a batch conflicted with another transaction, so this handler's batches now run one at a time");
        }
        return Effect::RetriesWith(half);
    }
    match ending {
        Ending::Succeeded | Ending::Committed | Ending::FoundGone => Effect::Ends(given),
        Ending::Failed(error) if LeftSavepoint::has_caused(error) => {
            batching.stop_sharing(engine.clock.monotonic());
            log_attempt!(
                warn,
                deliveries[given - 1].info(),
                "a nested transaction was rolled back in a transaction that several events shared, where its savepoint could let one event \
                 undo the writes of others; the events run again, each in its own transaction for the next ten minutes"
            );
            Effect::RetriesWith(1)
        }
        // An event that runs alone needs no protection. A server that always rejects the check would make every event run twice.
        Ending::Failed(error @ Error::Store { .. }) if given == 1 && progress.is_unprotected => {
            batching.stop_sharing(engine.clock.monotonic());
            log_attempt!(
                warn,
                deliveries[given - 1].info(),
                error = %Escaped(&ErrorInfo::of(error).message),
                "could not protect an event's writes in a shared transaction, so each event gets its own transaction for the next ten minutes"
            );
            Effect::RetriesWith(1)
        }
        _ if given == 1 => Effect::Ends(1),
        // The size of the batch may be what made the commit fail.
        Ending::Impossible(_) if progress.is_committing => Effect::RetriesWith(half),
        Ending::Stopped | Ending::Impossible(_) => Effect::Ends(1),
        Ending::Failed(_)
            if progress.may_have_written
                && (batching.is_one_call
                    || !engine.store.backend().capabilities().protects_shared_writes) =>
        {
            Effect::Ends(given)
        }
        Ending::Failed(Error::TransactionEnded { .. })
            if !batching.is_one_call
                && !engine.store.backend().capabilities().rejects_stray_writes =>
        {
            batching.stop_sharing(engine.clock.monotonic());
            log_attempt!(
                warn,
                deliveries[given - 1].info(),
                "a transaction that several events shared has ended early, so each event gets its own transaction for the next ten minutes"
            );
            Effect::RetriesWith(1)
        }
        Ending::Failed(_) if progress.is_in_last => Effect::RetriesWith(given - 1),
        Ending::Failed(error) if delays_all(error, deliveries) => Effect::Ends(given),
        Ending::Failed(_) | Ending::Broken(_) | Ending::LeaseLost => Effect::RetriesWith(half),
    }
}

/// Whether the handler asked to run all of these deliveries later.
fn delays_all(error: &Error, deliveries: &[Claimed]) -> bool {
    match guarded_sync(|| Ok(Wait::of(error))) {
        Ok(Some(Wait::RateLimited {
            of_tenant: true, ..
        })) => deliveries.windows(2).all(|pair| {
            let [one, next] = [0, 1].map(|index| Scheduling::of(&pair[index].event.headers).tenant);
            let key = &pair[0].event.key;
            one == next && (one.is_some() || key.is_some() && *key == pair[1].event.key)
        }),
        Ok(Some(Wait::Postponed(_))) => !deliveries.iter().any(is_split_due),
        wait => matches!(wait, Ok(Some(_))),
    }
}

/// Whether this delivery's postponement splits its batch. A split costs about two calls per event while a whole service
/// is down, so it happens only when the number of earlier postponements has doubled.
fn is_split_due(claimed: &Claimed) -> bool {
    let uncounted =
        claimed.lease.token.claims % crate::store::RERUN_CLAIMS - i64::from(claimed.attempts);
    let uncounted = u64::try_from(uncounted).unwrap_or(0);
    // That number includes releases, so it can skip a value.
    uncounted.is_power_of_two() || uncounted.saturating_sub(1).is_power_of_two()
}
