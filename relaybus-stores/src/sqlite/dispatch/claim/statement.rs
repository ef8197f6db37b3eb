//! Builds the statements of a dispatch cycle (`turn.sql`) and their bind values. The completed deliveries are bound
//! first, padded with nulls to the fixed row count of the prepared statement. Next come the values that occur only
//! once, such as the session's id and the time, and last the values of each handler.

use std::sync::Arc;

use relaybus::store::queues::QueueClaim;
use relaybus::store::{ClaimRequest, Completed, HandlerSlots, RunPart, TurnRequest};
use relaybus::{clock::Timestamp, registry::HandlerId};

use super::queues;
use crate::sqlite::connection::call::Call;
use crate::sqlite::dispatch::Sessions;
use crate::sqlite::dispatch::lease::held::held_key;
use crate::sqlite::dispatch::lease::paused::{KeyList, key_list};
use crate::sqlite::dispatch::lease::session::{LastClaim, SqliteSession};
use crate::sqlite::encoding::args::{Binds, integer};
use crate::sqlite::retention::purge::late_completion_threshold;

/// The maximum number of bind parameters in a dispatch cycle's SQL, not counting those that repeat for each completion
/// and each handler. It is only used to reserve capacity.
const FIXED_BINDS: usize = 7;
/// The number of bind parameters per completion.
const COMPLETION_BINDS: usize = 7;
/// The maximum total size of the heads' payloads and headers in a claim's result, in bytes. It is divided equally among
/// the heads that the claim may take. An event that exceeds its head's share is fetched with a separate query.
const CLAIM_BYTES: usize = 32 * 1024 * 1024;
/// The minimum byte budget for the events that a claim returns in its result, even if the claim's own byte limit is
/// lower. The budget is divided among the events, and an event that exceeds its share is fetched with a separate query.
/// Without this minimum, a low byte limit would cause such a query even for small events.
const MIN_INLINE_BYTES: usize = 1024 * 1024;
/// The maximum size of one head's payload and headers in a claim's result, in bytes. Larger ones are read separately.
const HEAD_BYTES: usize = 256 * 1024;
/// The maximum total size of the followers of one run, in bytes.
pub(crate) const RUN_BYTES: usize = 1024 * 1024;
/// The maximum total size of the followers of all runs in one claim, in bytes.
const FOLLOWERS_BYTES: usize = 64 * 1024 * 1024;
/// The maximum number of heads and followers in a claim that reads followers. It bounds how long the claim holds the
/// write lock.
const MAX_DELIVERIES: usize = 10_240;
/// If a claim could return too many deliveries, [`ClaimPlan::narrow`] limits it to twice as many runs as the previous
/// claim found, plus this many. The addition lets the limit grow again after an empty claim.
const EXTRA_RUNS: usize = 32;

/// The handlers and the limits of one claim statement.
#[derive(Debug)]
pub(crate) struct ClaimPlan<'a> {
    pub(crate) handlers: Vec<&'a HandlerSlots>,
    pub(crate) limit: usize,
    pub(crate) run_length: usize,
    pub(crate) bytes: usize,
    /// Whether the claim also reads the followers of its heads, to form runs.
    pub(crate) followers: bool,
    pub(crate) queues: Option<&'a QueueClaim>,
    paused_keys: Vec<KeyList>,
}

impl<'a> ClaimPlan<'a> {
    pub(crate) fn new(
        claim: &ClaimRequest<'a>,
        handlers: Vec<&'a HandlerSlots>,
        limit: usize,
        session: &SqliteSession,
    ) -> Self {
        let followers = claim.run_length > 1 && session.last_claim.has_keys;
        let mut plan = Self {
            paused_keys: paused_keys(session, &handlers),
            handlers,
            limit,
            run_length: claim.run_length,
            bytes: claim.bytes,
            queues: claim.queues,
            followers,
        };
        if followers && limit.saturating_mul(claim.run_length) > MAX_DELIVERIES {
            plan.narrow(&session.last_claim);
        }
        plan
    }

    /// Shrinks a claim that could read more than [`MAX_DELIVERIES`] deliveries, because it would hold the write lock
    /// for too long. The number of runs is limited first, based on how many the previous claim, `last`, found. Each run
    /// then gets an equal share of the allowed deliveries and bytes, so many runs or large events make the runs
    /// shorter.
    fn narrow(&mut self, last: &LastClaim) {
        self.limit = self.limit.min(2 * last.runs + EXTRA_RUNS);
        let run_bytes = RUN_BYTES.min(self.at_most(FOLLOWERS_BYTES) / self.limit);
        let fitting = 1 + run_bytes / last.average_bytes.saturating_mul(2).max(1);
        self.run_length = self
            .run_length
            .min(fitting)
            .min(MAX_DELIVERIES / self.limit);
    }

    fn prefetch(&self) -> usize {
        self.run_length.saturating_sub(1)
    }

    /// The size in bytes up to which a head's headers and payload are included in the claim's result.
    pub(crate) fn head_cap(&self) -> usize {
        HEAD_BYTES.min(self.at_most(CLAIM_BYTES) / self.limit.max(1))
    }

    /// The size in bytes up to which a follower's headers and payload are included in the claim's result.
    pub(crate) fn follower_cap(&self) -> usize {
        let each = self.prefetch().max(1);
        (RUN_BYTES / each).min(self.at_most(FOLLOWERS_BYTES) / each / self.limit.max(1))
    }

    fn at_most(&self, bytes: usize) -> usize {
        bytes.min(self.bytes.max(MIN_INLINE_BYTES))
    }

    /// Whether some handler may take fewer runs than the claim as a whole. The SQL then needs a `LIMIT` per handler.
    fn limited(&self) -> bool {
        self.handlers.iter().any(|slots| slots.limit < self.limit)
    }

    /// Binds the claim's parameters. Statements are prepared for a few fixed sizes only, so the statement has `padded`
    /// places for handlers or queues. Each unused place gets a null name, which matches nothing.
    fn bind(&self, binds: &mut Binds, padded: usize) {
        binds.push("limit", integer(self.limit));
        if self.followers {
            binds.push("followers", integer(self.prefetch()));
        }
        binds.push("head_bytes", integer(self.head_cap()));
        if self.followers {
            binds.push("follower_bytes", integer(self.follower_cap()));
        }
        if let Some(claim) = self.queues {
            let paused_keys = self.paused_keys.first().cloned().flatten();
            return queues::bind(binds, claim, paused_keys, padded);
        }
        let limited = self.limited();
        for index in 0..padded {
            bind_handler(binds, &self.handlers, &self.paused_keys, index);
            if limited {
                let slots = self.handlers.get(index);
                let limit = slots.map_or(0, |slots| integer(slots.limit.min(self.limit)));
                binds.push("handlers.limit", limit);
            }
        }
    }
}

/// Builds the SQL script for a dispatch cycle's transaction. It renews the lease if `request` asks for that, completes
/// the deliveries in `completed`, and claims due deliveries within the limits of `plan`.
pub(crate) fn turn(
    sessions: &Sessions,
    session: i64,
    request: &TurnRequest<'_>,
    completed: &[Completed],
    plan: Option<&ClaimPlan<'_>>,
) -> Call {
    let done = padded_len(completed.len());
    let queues = plan.and_then(|plan| plan.queues);
    let (arms, arm_count) = match (queues, plan) {
        (Some(claim), _) => ("reads", padded_len(claim.reads.len().max(1))),
        (None, plan) => (
            "handlers",
            plan.map_or(0, |plan| padded_len(plan.handlers.len())),
        ),
    };
    let limited = plan.is_some_and(ClaimPlan::limited);
    let followers = plan.is_some_and(|plan| plan.followers);
    let has_paused_keys = plan.is_some_and(|plan| !plan.paused_keys.is_empty());
    let statement = sessions.db.sql.variant(
        "turn",
        &[
            ("renewal", usize::from(request.renew.is_some())),
            ("completes", usize::from(done > 0)),
            ("done", done),
            ("claim", usize::from(plan.is_some())),
            ("with_followers", usize::from(followers)),
            ("limited", usize::from(limited)),
            ("paused_keys", usize::from(has_paused_keys)),
            ("queued", usize::from(queues.is_some())),
            (arms, arm_count),
        ],
    );
    let mut binds = Binds::with_capacity(done * COMPLETION_BINDS + FIXED_BINDS + arm_count * 2);
    bind_completions(sessions, &mut binds, completed, request.now);
    binds.fill((done - completed.len()) * COMPLETION_BINDS);
    binds.push("session", session);
    if done > 0 || plan.is_some() {
        binds.push("now", request.now.as_micros());
    }
    if let Some(until) = request.renew {
        binds.push("renew", until.as_micros());
    }
    if let Some(plan) = plan {
        plan.bind(&mut binds, arm_count);
    }
    Call::new(&statement, binds)
}

/// Builds the read-only call that checks whether the session is alive, and finds the first handler with a due delivery.
pub(crate) fn probe(
    sessions: &Sessions,
    session: &SqliteSession,
    now: Timestamp,
    handlers: &[&HandlerSlots],
) -> Call {
    let binds = Binds::default().with("session", session.id);
    let is_first = session.paused.is_none();
    if handlers.is_empty() {
        let sql = &sessions.db.sql.fixed;
        let statement = if is_first {
            &sql.is_alive_first
        } else {
            &sql.is_alive
        };
        return Call::new(statement, binds);
    }
    let padded = padded_len(handlers.len());
    let paused = paused_keys(session, handlers);
    let mut binds = binds.with("now", now.as_micros());
    for index in 0..padded {
        bind_handler(&mut binds, handlers, &paused, index);
    }
    let parts = [
        ("first", usize::from(is_first)),
        ("paused_keys", usize::from(!paused.is_empty())),
        ("handlers", padded),
    ];
    Call::new(&sessions.db.sql.variant("probe", &parts), binds)
}

/// Returns each handler's paused keys, or an empty vector if none of the handlers has a paused key.
fn paused_keys(session: &SqliteSession, handlers: &[&HandlerSlots]) -> Vec<KeyList> {
    let lists = handlers
        .iter()
        .map(|slots| key_list(session.paused.as_ref()?, &slots.handler));
    if lists.clone().any(|list| list.is_some()) {
        lists.collect()
    } else {
        Vec::new()
    }
}

/// Binds the id of the handler at `index`, or null if the statement has more places than there are handlers. If any
/// handler has paused keys, the statement also expects each handler's list of paused keys, in order to skip their
/// deliveries. This function then binds that list too.
fn bind_handler(binds: &mut Binds, handlers: &[&HandlerSlots], paused: &[KeyList], index: usize) {
    let slots = handlers.get(index);
    binds.push("handlers.id", slots.map(|slots| slots.handler.as_str()));
    if !paused.is_empty() {
        binds.push("handlers.paused", paused.get(index).cloned().flatten());
    }
}

/// Adds the seven binds of each completion. The view `completions` in `schema.sql` describes their meaning.
pub(crate) fn bind_completions(
    sessions: &Sessions,
    binds: &mut Binds,
    completed: &[Completed],
    now: Timestamp,
) {
    let latest = late_completion_threshold(now);
    let held = sessions.held();
    let mut last: Option<(&HandlerId, Arc<str>)> = None;
    for done in completed {
        let lease = &done.lease;
        let known = held.get(&held_key(lease));
        let handler = match &last {
            Some((handler, text)) if **handler == lease.handler => Arc::clone(text),
            _ => {
                let text: Arc<str> = lease.handler.as_str().into();
                last = Some((&lease.handler, Arc::clone(&text)));
                text
            }
        };
        binds.push("done.handler", handler);
        binds.push("done.due_at", lease.due_at.as_micros());
        binds.push("done.seq", lease.position);
        binds.push("done.claims", lease.token.claims);
        binds.push("done.key", lease.key.as_ref().map(|key| key.as_str()));
        let next = match done.part {
            RunPart::Last => None,
            RunPart::Continues => Some(known.and_then(|known| known.next).unwrap_or(0)),
        };
        binds.push("done.next", next);
        // Retention counts from an event's last completion. To save a write, the completion time is recorded only for
        // events stored before `latest`, which is a minute ago (`purge::SLACK`). Binding `latest` makes the SQL trigger
        // compare the event's age and record the time if necessary. Binding null skips that comparison, which is safe
        // only if `held` shows that the event was not stored before `latest`.
        let is_late = known.is_none_or(|known| known.stored_at.as_micros() < latest);
        binds.push("done.late", is_late.then_some(latest));
    }
}

/// Rounds a number of rows up to a statement size: 0, a power of two, or 1.5 times a power of two. A few prepared
/// statements then serve every batch, and at most a third of a statement's rows are padding.
fn padded_len(items: usize) -> usize {
    let power = items.next_power_of_two();
    match items {
        0 => 0,
        _ if power >= 8 && power / 4 * 3 >= items => power / 4 * 3,
        _ => power,
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn padding_is_small_and_yields_few_sizes() {
        let sizes: std::collections::BTreeSet<usize> = (0..=512).map(super::padded_len).collect();
        assert!(sizes.len() < 20, "{sizes:?}");
        assert!((0..=512).all(|items| super::padded_len(items) >= items));
        assert_eq!([0, 1, 10, 200].map(super::padded_len), [0, 1, 12, 256]);
    }
}
