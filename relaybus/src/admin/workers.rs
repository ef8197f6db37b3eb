//! Lists workers. A worker's sessions determine whether it is alive. All other details come from its own
//! reports.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;

use super::handle::Admin;
use crate::clock::Timestamp;
use crate::error::Result;
use crate::event::{EventType, HandlerId};
use crate::reports::{self, ALWAYS, HandlerReport, WorkerReport, worker_of};
use crate::store::MAX_PAGE;
use crate::store::operate::{ReportKind, Session, StoredEvent};

/// The minimum fraction of letter pairs that two handler ids must share to suggest a rename.
const SIMILAR: f64 = 0.4;

/// How long after a renewal was due a worker counts as unresponsive, at the earliest.
const MIN_LATENESS: Duration = Duration::from_secs(2);

/// A worker: a bus instance that runs handlers.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Worker {
    /// The worker's id. The worker registers in the store as one or more sessions, and the id of each session starts
    /// with this id.
    pub id: String,
    /// Whether the worker is alive.
    pub state: WorkerState,
    /// The worker's sessions. A session is a registration in the store, under which the worker claims deliveries.
    pub sessions: Vec<Session>,
    /// The worker's latest status report. A live worker reports every ten seconds. `None` if the worker has not
    /// reported, for example because its reports are disabled.
    pub report: Option<WorkerReport>,
}

/// Whether a worker is alive, has died, or has shut down.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum WorkerState {
    /// The worker is sending heartbeats: its lease in the store has not expired.
    Alive,
    /// The worker has no unexpired lease and did not report a shutdown. It has probably crashed or lost its
    /// connection.
    Gone,
    /// The worker shut down gracefully.
    Stopped,
}

impl WorkerState {
    /// Returns a one-word label for display, such as `alive`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Alive => "alive",
            Self::Gone => "gone",
            Self::Stopped => "stopped",
        }
    }
}

impl Worker {
    /// Returns whether the worker is alive and runs `handler`, or stands by to run a handler with global limits.
    #[must_use]
    pub fn runs(&self, handler: &HandlerId) -> bool {
        self.handlers().any(|own| own == handler)
    }

    /// Returns whether the worker is alive and runs `handler` for events of this type. A worker that has not reported
    /// is assumed to take every type.
    #[must_use]
    pub fn takes(&self, handler: &HandlerId, event_type: &EventType) -> bool {
        let report = self.report_of(handler);
        self.runs(handler) && report.is_none_or(|report| report.policy.events.contains(event_type))
    }

    pub(super) fn handlers(&self) -> impl Iterator<Item = &HandlerId> {
        let reported = self.report.iter().flat_map(|report| report.handlers.keys());
        let in_sessions = self.sessions.iter().flat_map(|session| &session.handlers);
        in_sessions
            .chain(reported.filter(|handler| self.stands_by(handler)))
            .filter(|_| self.state == WorkerState::Alive)
    }

    pub(super) fn global_limits(&self, handler: &HandlerId) -> Option<String> {
        self.report_of(handler)?.policy.global_limits()
    }

    /// Whether the worker has `handler` with global limits, and is not its owner.
    pub(super) fn stands_by(&self, handler: &HandlerId) -> bool {
        let has_it = |session: &Session| session.handlers.contains(handler);
        self.global_limits(handler).is_some() && !self.sessions.iter().any(has_it)
    }

    /// The problems in the worker's report, unless the worker has stopped reporting.
    pub(super) fn problems(&self, now: Timestamp) -> &[String] {
        match &self.report {
            Some(report) if now.since(report.seen_at) <= 3 * reports::INTERVAL => &report.problems,
            _ => &[],
        }
    }

    /// Whether all the worker's sessions have missed a renewal of their lease.
    pub(super) fn has_missed_renewal(&self, now: Timestamp) -> bool {
        let mut sessions = self.sessions.iter();
        // With a short lease, an ordinary delay must not count.
        let lease: Duration = self
            .report
            .as_ref()
            .map_or(Duration::ZERO, |report| report.lease);
        sessions.all(|session| {
            self.is_late(session, now)
                && session.expires_at.since(now) + MIN_LATENESS <= lease * 2 / 3
        })
    }

    /// A renewal is due after a third of the lease, and counts as missed after half of it.
    fn is_late(&self, session: &Session, now: Timestamp) -> bool {
        let report = self.report.as_ref();
        report.is_some_and(|report| session.expires_at.since(now) <= report.lease / 2)
    }

    pub(super) fn report_of(&self, handler: &HandlerId) -> Option<&HandlerReport> {
        self.report.as_ref()?.handlers.get(handler)
    }

    fn of(id: String, report: Option<WorkerReport>) -> Self {
        let has_stopped = report.as_ref().is_some_and(|report| report.has_stopped);
        let state = if has_stopped {
            WorkerState::Stopped
        } else {
            WorkerState::Gone
        };
        Self {
            id,
            state,
            sessions: Vec::new(),
            report,
        }
    }
}

impl Admin {
    /// Returns the live workers, followed by the workers that disappeared in the last few minutes.
    ///
    /// # Errors
    /// Returns the store's error if a query fails.
    ///
    /// # Cancel safety
    /// This method only reads from the store, so it is safe to cancel.
    pub async fn workers(&self) -> Result<Vec<Worker>> {
        self.workers_at(self.now().await?).await
    }

    pub(super) async fn sessions_at(&self, now: Timestamp) -> Result<Vec<Session>> {
        let monotonic = Timestamp::EPOCH.after(self.clock.monotonic());
        self.store().sessions(now, monotonic).await
    }

    pub(super) async fn workers_at(&self, now: Timestamp) -> Result<Vec<Worker>> {
        let sessions: Vec<Session> = self.sessions_at(now).await?;
        let reported = self
            .reported(ReportKind::Worker, MAX_PAGE)
            .await?
            .into_iter();
        let mut workers: BTreeMap<_, _> = reported.map(|one| (one.id.clone(), one)).collect();
        for session in sessions {
            let worker = workers
                .entry(worker_of(&session.owner).to_owned())
                .or_insert_with_key(|id| Worker::of(id.clone(), None));
            if session.expires_at > now {
                worker.state = WorkerState::Alive;
            }
            worker.sessions.push(session);
        }
        let mut workers: Vec<_> = workers.into_values().collect();
        workers.sort_by_key(|worker| worker.state);
        Ok(workers)
    }

    /// Returns up to `limit` workers that stopped or died in the last 90 days, most recent first.
    ///
    /// # Errors
    /// Returns the store's error if a query fails.
    ///
    /// # Cancel safety
    /// This method only reads from the store, so it is safe to cancel.
    pub async fn ended_workers(&self, limit: usize) -> Result<Vec<Worker>> {
        self.reported(ReportKind::EndedWorker, limit.clamp(1, MAX_PAGE))
            .await
    }

    async fn reported(&self, kind: ReportKind, limit: usize) -> Result<Vec<Worker>> {
        let reports = reports::read::<WorkerReport>(self.store(), kind, ALWAYS, limit).await?;
        Ok(reports
            .into_iter()
            .map(|(_, report)| Worker::of(report.id.clone(), Some(report)))
            .collect())
    }
}

/// The reports of the live workers.
pub(super) fn live_reports(workers: &[Worker]) -> Vec<&WorkerReport> {
    let alive = workers.iter().filter(|one| one.state == WorkerState::Alive);
    alive.filter_map(|worker| worker.report.as_ref()).collect()
}

/// The live workers that claim the deliveries of `handler`. While a handler with global limits has no owner, this is one
/// of its standbys.
pub(super) fn claiming<'w>(workers: &'w [Worker], handler: &HandlerId) -> Vec<&'w Worker> {
    let (mut standbys, active): (Vec<&Worker>, Vec<&Worker>) = workers
        .iter()
        .filter(|worker| worker.runs(handler))
        .partition(|worker| worker.stands_by(handler));
    standbys.truncate(1);
    if active.is_empty() { standbys } else { active }
}

/// The id of the worker that runs `handler` alone, under its global limits.
pub(super) fn owner(claiming: &[&Worker], handler: &HandlerId) -> Option<String> {
    let [only] = claiming else { return None };
    let is_owner: bool = only.global_limits(handler).is_some() && !only.stands_by(handler);
    is_owner.then(|| only.id.clone())
}

/// The owner of the global limits of `handler` and its session, if that session has missed a renewal.
pub(super) fn unresponsive_owner<'w>(
    workers: &'w [Worker],
    handler: &HandlerId,
    now: Timestamp,
) -> Option<(&'w Worker, &'w Session)> {
    workers.iter().find_map(|worker| {
        worker.global_limits(handler)?;
        let session = worker
            .sessions
            .iter()
            .find(|one| one.handlers.contains(handler))?;
        worker.is_late(session, now).then_some((worker, session))
    })
}

/// Whether live workers run `handler`, and none of them takes this event type. A route sends events of any type.
pub(super) fn rejects(workers: &[Worker], handler: &HandlerId, event_type: &EventType) -> bool {
    !handler.is_route()
        && workers.iter().any(|worker| worker.runs(handler))
        && !workers
            .iter()
            .any(|worker| worker.takes(handler, event_type))
}

/// Guesses the new id of the renamed handler `old` from one of its waiting events. A candidate must run on a
/// live worker, handle the event's type, not have received the event, and have a similar id. A route whose destination was renamed
/// with its event type is a candidate even if it has received the event.
pub(super) fn successor(
    workers: &[Worker],
    old: &HandlerId,
    event: &StoredEvent,
) -> Option<HandlerId> {
    let event_type = &event.envelope.event_type;
    let takers = workers.iter().flat_map(|worker| {
        worker
            .handlers()
            .filter(|handler| worker.takes(handler, event_type))
            .filter(|handler| {
                let reported = worker.report_of(handler).into_iter();
                let names = reported.flat_map(|report| &report.policy.events);
                !event.handlers.contains(handler)
                    || old.is_former_route_of(handler, names.map(EventType::as_str))
            })
    });
    most_similar(takers, SIMILAR, |id| {
        strsim::sorensen_dice(old.as_str(), id.as_str())
    })
    .cloned()
}

/// The handler with the highest `similarity`, if that is at least `least`.
pub(super) fn most_similar<'a>(
    handlers: impl Iterator<Item = &'a HandlerId>,
    least: f64,
    similarity: impl Fn(&HandlerId) -> f64,
) -> Option<&'a HandlerId> {
    let scores = handlers.map(|id| (similarity(id), id));
    let similar = scores.filter(|(score, _)| *score >= least);
    Some(similar.max_by(|one, other| one.0.total_cmp(&other.0))?.1)
}
