//! Workers. That one is alive, its sessions say; all else is what it reports of itself.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::handle::Admin;
use crate::clock::Timestamp;
use crate::error::Result;
use crate::handler_id::HandlerId;
use crate::reports::{self, ALWAYS, HandlerReport, WorkerReport, worker_of};
use crate::store::MAX_PAGE;
use crate::store::operate::{ReportKind, Session, StoredEvent};

/// The share of their pairs of letters that two names of one handler have in common, at least.
const SIMILAR: f64 = 0.4;

/// A bus that runs handlers.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Worker {
    /// Its name, with which the owners of its sessions begin.
    pub id: String,
    /// Whether it works.
    pub state: WorkerState,
    /// Its sessions.
    pub sessions: Vec<Session>,
    /// What it last said of itself, up to ten seconds ago, unless its reports are off.
    pub report: Option<WorkerReport>,
}

/// Whether a worker works.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum WorkerState {
    /// It has a session whose lease stands.
    Alive,
    /// It has none, and did not say that it stops.
    Gone,
    /// It has stopped.
    Stopped,
}

impl WorkerState {
    /// The state in a word.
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
    /// Whether it is alive and has this handler.
    #[must_use]
    pub fn runs(&self, handler: &HandlerId) -> bool {
        self.handlers().any(|own| own == handler)
    }

    pub(super) fn handlers(&self) -> impl Iterator<Item = &HandlerId> {
        let sessions = self
            .sessions
            .iter()
            .filter(|_| self.state == WorkerState::Alive);
        sessions.flat_map(|session| &session.handlers)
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
    /// The workers that are alive, then those that have gone within the last minutes.
    ///
    /// # Errors
    /// The store's.
    ///
    /// # Cancel safety
    /// Reads only.
    pub async fn workers(&self) -> Result<Vec<Worker>> {
        self.workers_at(self.now().await?).await
    }

    pub(super) async fn workers_at(&self, now: Timestamp) -> Result<Vec<Worker>> {
        let steady = Timestamp::EPOCH.after(self.clock.monotonic());
        let sessions = self.store()?.sessions(now, steady).await?;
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

    /// Up to `limit` workers that have ended within 90 days, the latest first.
    ///
    /// # Errors
    /// The store's.
    ///
    /// # Cancel safety
    /// Reads only.
    pub async fn ended_workers(&self, limit: usize) -> Result<Vec<Worker>> {
        self.reported(ReportKind::EndedWorker, limit.clamp(1, MAX_PAGE))
            .await
    }

    async fn reported(&self, kind: ReportKind, limit: usize) -> Result<Vec<Worker>> {
        let reports = reports::read::<WorkerReport>(self.store()?, kind, ALWAYS, limit).await?;
        Ok(reports
            .into_iter()
            .map(|(_, report)| Worker::of(report.id.clone(), Some(report)))
            .collect())
    }
}

/// The handler that `old` may have been renamed to, by one of the events that wait for it: a living
/// worker has it, it takes the event and was not given it, and its name is similar.
pub(super) fn successor(
    workers: &[Worker],
    old: &HandlerId,
    event: &StoredEvent,
) -> Option<HandlerId> {
    let event_type = &event.envelope.event_type;
    let takers = workers.iter().flat_map(|worker| {
        worker.handlers().filter(|handler| {
            worker
                .report_of(handler)
                .is_none_or(|report| report.policy.events.contains(event_type))
        })
    });
    takers
        .filter(|handler| !event.handlers.contains(handler))
        .map(|handler| (similarity(old.as_str(), handler.as_str()), handler))
        .filter(|(similarity, _)| *similarity >= SIMILAR)
        .max_by(|one, other| one.0.total_cmp(&other.0))
        .map(|(_, handler)| handler.clone())
}

/// The coefficient of Sørensen and Dice.
fn similarity(one: &str, other: &str) -> f64 {
    let [one, other] = [one, other].map(|name| name.as_bytes().windows(2).collect::<BTreeSet<_>>());
    2.0 * one.intersection(&other).count() as f64 / (one.len() + other.len()).max(1) as f64
}
