//! Combines a handler's queue, workers and metrics, and derives its state from them.

use std::time::Duration;

use serde::Serialize;

use super::deliveries::waited;
use super::figures::Figures;
use super::keys::HeldKey;
use super::workers::{Worker, claiming, owner};
use crate::clock::Timestamp;
use crate::event::HandlerId;
use crate::reports::{Figure, HandlerPolicy, MINUTE};
use crate::store::RateLimit;
use crate::store::operate::{Count, Pause, Queue};

/// Minutes that count as recent.
const RECENT: usize = 5;
/// A handler needs at least this many failures within two minutes to count as failing.
pub(super) const FAILURES: u64 = 10;
/// A handler counts as behind when a due delivery has waited longer than this.
pub(super) const STALE: Duration = Duration::from_secs(300);

/// The status of one handler: its backlog, workers, recent metrics and pauses. The admin API reports on every handler
/// that has deliveries, is run by a live worker or is paused.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct HandlerView {
    /// The handler's id and its delivery counts.
    #[serde(flatten)]
    pub queue: Queue,
    /// The deliveries that have failed and whose retry is not due yet. They are a part of [`Queue::later`].
    pub retrying: Count,
    /// The handler's overall state.
    pub state: HandlerState,
    /// The handler's event types and options, as reported by a worker.
    pub policy: Option<HandlerPolicy>,
    /// The ids of the live workers that run this handler.
    pub workers: Vec<String>,
    /// How many of this handler's deliveries were being processed concurrently, summed over the latest status report
    /// of each worker.
    pub running: u64,
    /// The handler's concurrency limit (how many deliveries it can process at once), summed over its workers.
    pub slots: u64,
    /// The number of deliveries handled in the last minute.
    pub per_minute: u64,
    /// The handler's metrics for the last five minutes.
    pub recent: Figure,
    /// The pauses that operators have set on the whole handler or on one of its ordering keys.
    pub pauses: Vec<Pause>,
    /// The rate limits that are in force on the whole handler or on its tenants.
    pub rate_limits: Vec<RateLimit>,
    /// Up to ten ordering keys whose deliveries are waiting behind a failing delivery, longest queue first. To leave
    /// out brief failures, a key is listed only in two cases. Either the failing delivery has failed more than twice,
    /// or its retry is due at least a minute after the delivery was stored.
    ///
    /// Up to ten keys that are parked by a dead letter come before these. Up to ten more wait for a delivery that has not
    /// failed, but is not due yet.
    pub held_keys: Vec<HeldKey>,
    /// The limit of concurrent calls on all workers together.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub global_concurrency: Option<u64>,
    /// The limit of calls per period on all workers together, such as `100/m`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub global_rate: Option<String>,
    /// The limit of calls per period for each ordering key, such as `10/s`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_rate: Option<String>,
    /// The id of the one worker that runs a handler with global limits. Its other workers stand by.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
}

impl HandlerView {
    /// Returns the number of deliveries that are not due yet and have never failed.
    #[must_use]
    pub fn delayed(&self) -> Count {
        without(self.queue.later, self.retrying)
    }
}

/// Subtracts a part from a count, and keeps its precision.
pub(super) fn without(all: Count, part: Count) -> Count {
    let rest: u64 = all.number().saturating_sub(part.number());
    match all {
        Count::Exact(_) => Count::Exact(rest),
        Count::About(_) => Count::About(rest),
        Count::AtLeast(_) => Count::AtLeast(rest),
    }
}

/// A handler's retries that are not due yet.
#[derive(Clone, Copy, Default)]
pub(super) struct RetryCounts {
    pub(super) all: Count,
    /// Those that are more than a minute away.
    pub(super) distant: u64,
}

/// The overall state of a handler. The variants are ordered from most to least severe, except for the last two.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum HandlerState {
    /// Most of the handler's recent attempts failed. A handler that has retries stays in this state until most of its
    /// latest attempts succeed.
    Failing,
    /// An ordering key is blocked: events are waiting behind a delivery with the same key that is failing, parked or
    /// not due yet.
    KeyHeld,
    /// No live worker runs the handler.
    NoWorker,
    /// An operator has paused the handler.
    Paused,
    /// The handler is falling behind: a delivery has been due for more than five minutes.
    Behind,
    /// The handler is running normally.
    Running,
    /// The whole handler is rate limited. This ends by itself, so it is not a problem.
    RateLimited,
    /// Some deliveries have failed, and their retry is more than a minute away.
    Retrying,
}

impl HandlerState {
    /// Returns a short label for display, such as `no worker`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Failing => "failing",
            Self::KeyHeld => "key blocked",
            Self::NoWorker => "no worker",
            Self::Paused => "paused",
            Self::Behind => "behind",
            Self::Running => "running",
            Self::RateLimited => "rate limited",
            Self::Retrying => "retrying",
        }
    }
}

/// The data that is read once and shared by the views of all handlers.
pub(super) struct Scene {
    pub(super) now: Timestamp,
    pub(super) workers: Vec<Worker>,
    pub(super) pauses: Vec<Pause>,
    pub(super) rate_limits: Vec<RateLimit>,
    pub(super) figures: Figures,
}

impl Scene {
    pub(super) fn view_of(
        &self,
        queue: Queue,
        retries: RetryCounts,
        mut held_keys: Vec<HeldKey>,
    ) -> HandlerView {
        let id = &queue.handler;
        let workers = self.workers.iter().filter(|worker| worker.runs(id));
        let claiming: Vec<&Worker> = claiming(&self.workers, id);
        let reports = claiming.iter().filter_map(|worker| worker.report_of(id));
        let policy: Option<&HandlerPolicy> = reports.clone().next().map(|report| &report.policy);
        // A rate limit postpones deliveries too, and is not a problem.
        let is_limited: bool = self.rate_limits.iter().any(|limit| limit.handler == *id);
        held_keys.retain(|HeldKey { first, behind, .. }| {
            let lasts = first.attempts > 2 || first.due_at.since(first.stored_at) >= MINUTE;
            first.is_parked || lasts && !behind.is_zero() && (first.attempts > 0 || !is_limited)
        });
        held_keys
            .iter_mut()
            .for_each(|held| held.note_pause(&self.pauses));
        let mut view = HandlerView {
            state: HandlerState::Running,
            policy: policy.cloned(),
            global_concurrency: policy.and_then(|policy| policy.global_concurrency),
            key_rate: policy.and_then(|policy| policy.key_rate.clone()),
            global_rate: policy.and_then(|policy| policy.global_rate.clone()),
            owner: owner(&claiming, id),
            workers: workers.map(|worker| worker.id.clone()).collect(),
            running: reports.clone().map(|report| report.running).sum(),
            slots: reports.map(|report| report.slots).sum(),
            per_minute: self.figures.per_minute(id, self.now),
            recent: self.figures.last(id, RECENT),
            pauses: self
                .pauses
                .iter()
                .filter(|pause| pause.target.handler == *id)
                .cloned()
                .collect(),
            rate_limits: self
                .rate_limits
                .iter()
                .filter(|limit| limit.handler == *id)
                .cloned()
                .collect(),
            held_keys,
            retrying: retries.all,
            queue,
        };
        view.state = self.state_of(&view, retries);
        view
    }

    fn state_of(&self, view: &HandlerView, retries: RetryCounts) -> HandlerState {
        let queue = &view.queue;
        let has_work = !(queue.waiting + queue.later).is_zero();
        // Blocked keys explain their own retries.
        let blocking = view
            .held_keys
            .iter()
            .filter(|held| !held.first.is_parked && held.first.attempts > 0)
            .count() as u64;
        let has_retries: bool = retries.all.number() > blocking;
        let stays_failing: bool = match self.figures.latest_attempts(&queue.handler) {
            Some(latest) if has_retries => latest.failed + latest.dead > latest.handled,
            // Many delayed deliveries can hide the retries from the count.
            Some(latest) => retries.all == Count::AtLeast(0) && latest.failed > latest.handled,
            None => has_retries && retries.distant > 0 && view.policy.is_some(),
        };
        if view.pauses.iter().any(|pause| pause.target.key.is_none()) {
            HandlerState::Paused
        } else if view.workers.is_empty() {
            HandlerState::NoWorker
        } else if stays_failing || has_work && self.is_failing_now(&queue.handler) {
            HandlerState::Failing
        } else if !view.held_keys.is_empty() {
            HandlerState::KeyHeld
        } else if view.rate_limits.iter().any(|limit| limit.tenant.is_none()) {
            HandlerState::RateLimited
        } else if view.pauses.is_empty()
            && view.rate_limits.is_empty()
            && waited(queue.oldest_due_at, self.now) > STALE
        {
            HandlerState::Behind
        } else if retries.distant > 0 {
            HandlerState::Retrying
        } else {
            HandlerState::Running
        }
    }

    /// Whether many attempts, and most of them, have failed in this minute and the previous one.
    pub(super) fn is_failing_now(&self, handler: &HandlerId) -> bool {
        let lately: Figure = self.figures.last(handler, 2);
        let failed: u64 = lately.failed + lately.dead;
        failed >= FAILURES && failed > lately.handled
    }
}
