//! One handler: its queue, its workers and its figures side by side, and its state by all of them.

use std::time::Duration;

use serde::Serialize;

use super::deliveries::waited;
use super::figures::Figures;
use super::keys::HeldKey;
use super::workers::Worker;
use crate::clock::Timestamp;
use crate::reports::{Figure, HandlerPolicy, MINUTE};
use crate::store::operate::{Pause, Queue};

/// Minutes that count as recent.
const RECENT: usize = 5;
/// Failures within two minutes below which a handler is not called failing.
const FAILURES: u64 = 10;
/// A due delivery that waits longer is worth a look.
const STALE: Duration = Duration::from_secs(300);

/// A handler that has deliveries, a worker or a pause.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct HandlerView {
    /// Its id and its counts.
    #[serde(flatten)]
    pub queue: Queue,
    /// How it is.
    pub state: HandlerState,
    /// Its events and options, as a worker reports them.
    pub policy: Option<HandlerPolicy>,
    /// The living workers that have it.
    pub workers: Vec<String>,
    /// Slots that it took at their last reports.
    pub running: u64,
    /// Slots that it may take.
    pub slots: u64,
    /// Deliveries handled in the last minute.
    pub per_minute: u64,
    /// Its figures of the last five minutes.
    pub recent: Figure,
    /// Its own pause, and those of its keys.
    pub pauses: Vec<Pause>,
    /// Some keys that have others waiting, and not only for a moment; the longest line first.
    pub held_keys: Vec<HeldKey>,
}

/// How a handler is, the worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum HandlerState {
    /// Most of its attempts fail.
    Failing,
    /// Events wait behind one of their key that fails.
    KeyHeld,
    /// No living worker has it.
    NoWorker,
    /// Somebody has paused it.
    Paused,
    /// A delivery has been due for over five minutes.
    Behind,
    /// All is well.
    Running,
}

impl HandlerState {
    /// The state in a word or two.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Failing => "failing",
            Self::KeyHeld => "key held",
            Self::NoWorker => "no worker",
            Self::Paused => "paused",
            Self::Behind => "behind",
            Self::Running => "running",
        }
    }
}

/// What was read once for all handlers.
pub(super) struct Scene {
    pub(super) now: Timestamp,
    pub(super) workers: Vec<Worker>,
    pub(super) pauses: Vec<Pause>,
    pub(super) figures: Figures,
}

impl Scene {
    pub(super) fn view_of(&self, queue: Queue, mut held_keys: Vec<HeldKey>) -> HandlerView {
        let id = &queue.handler;
        let workers = self.workers.iter().filter(|worker| worker.runs(id));
        let reports = workers.clone().filter_map(|worker| worker.report_of(id));
        held_keys.retain(|HeldKey { first, behind, .. }| {
            let lasts = first.attempts > 2 || first.due_at.since(first.stored_at) >= MINUTE;
            lasts && !behind.is_zero()
        });
        let mut view = HandlerView {
            state: HandlerState::Running,
            policy: reports.clone().next().map(|report| report.policy.clone()),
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
            held_keys,
            queue,
        };
        view.state = self.state_of(&view);
        view
    }

    fn state_of(&self, view: &HandlerView) -> HandlerState {
        let queue = &view.queue;
        let lately = self.figures.last(&queue.handler, 2);
        let failed = lately.failed + lately.dead;
        let has_work = !(queue.waiting + queue.later).is_zero();
        if view.pauses.iter().any(|pause| pause.target.key.is_none()) {
            HandlerState::Paused
        } else if view.workers.is_empty() {
            HandlerState::NoWorker
        } else if has_work && failed >= FAILURES && failed > lately.handled {
            HandlerState::Failing
        } else if !view.held_keys.is_empty() {
            HandlerState::KeyHeld
        } else if view.pauses.is_empty() && waited(queue.oldest_due_at, self.now) > STALE {
            HandlerState::Behind
        } else {
            HandlerState::Running
        }
    }
}
