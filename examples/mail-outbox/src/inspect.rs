//! The read-only commands: `get`, `stats`, `failed` and `audit`.

use relaybus::admin::{
    Admin, Deliveries, Delivery, DeliveryId, DeliveryStatus, Explanation, Queue,
};
use relaybus::clock::Timestamp;
use relaybus::event::{EventId, Priority};
use serde::Serialize;

use crate::Result;
use crate::audit::{Entry, Kind, sorted};
use crate::failure::Failure;
use crate::job::{HANDLER, JobRef};
use crate::outbox::Outbox;
use crate::smtp::Receipt;

/// The state of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum JobState {
    /// The job is due, and waits for a worker or for the end of a pause.
    Ready,
    /// The job waits for its delay or for a retry.
    Delayed,
    /// A worker is running the job.
    Active,
    /// The mail was sent.
    Completed,
    /// The job will not run again unless an operator retries it.
    Failed,
}

/// One job. Times are in RFC 3339 format.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Job {
    /// The job's id.
    pub id: String,
    /// The job's state.
    pub state: JobState,
    /// The reason for that state, in words.
    pub explanation: String,
    /// The job's tenant.
    pub tenant: Option<String>,
    /// The job's priority.
    pub priority: Option<Priority>,
    /// The id under which `audit` lists the job.
    pub correlation_id: String,
    /// The number of attempts that have ended and count toward the limit.
    pub attempts: u32,
    /// When the job was enqueued.
    pub enqueued_at: String,
    /// When an unfinished job is or was due.
    pub due_at: Option<String>,
    /// When the job completed or failed.
    pub finished_at: Option<String>,
    /// The SHA-256 hash of the job's data.
    pub data_hash: Option<String>,
    /// The last failure.
    pub failure: Option<Failure>,
    /// The provider's receipt.
    pub result: Option<Receipt>,
}

/// The numbers of jobs in each state, and the pauses.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Stats {
    /// The number of due jobs, including paused ones.
    pub ready: u64,
    /// The number of jobs that are not due yet.
    pub delayed: u64,
    /// The number of running jobs.
    pub active: u64,
    /// The number of completed jobs that have not expired.
    pub completed: u64,
    /// The number of failed jobs that have not expired.
    pub failed: u64,
    /// How long the oldest ready job has waited.
    pub oldest_ready_seconds: Option<f64>,
    /// The pauses that are in effect.
    pub pauses: Vec<Pause>,
}

/// A rate limit, or an operator's pause from the `relaybus` CLI.
#[derive(Clone, Debug, Serialize)]
pub struct Pause {
    /// The paused tenant, or `None` for the whole queue.
    pub tenant: Option<String>,
    /// When the pause ends, or `None` if only `resume` ends it.
    pub until: Option<String>,
}

/// A page of failed jobs.
#[derive(Clone, Debug, Serialize)]
pub struct FailedPage {
    /// The jobs, grouped by error.
    pub jobs: Vec<FailedJob>,
    /// The cursor of the next page, if there is one.
    pub next: Option<String>,
}

/// One entry in the list of failed jobs.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct FailedJob {
    /// The job's id.
    pub id: String,
    /// The number of attempts that were made.
    pub attempts: u32,
    /// When the job failed.
    pub failed_at: Option<String>,
    /// The last error.
    pub error: Option<String>,
}

/// The audit trail of one correlation id.
#[derive(Clone, Debug, Serialize)]
pub struct History {
    /// The jobs that have entries, oldest first.
    pub jobs: Vec<JobSummary>,
    /// The entries, by time, attempt and kind.
    pub entries: Vec<Entry>,
}

/// The current state of a job in an audit trail.
#[derive(Clone, Debug, Serialize)]
pub struct JobSummary {
    /// The job.
    #[serde(flatten)]
    pub job: JobRef,
    /// The job's state in the queue, or the state after its last entry if it has left the queue.
    pub state: JobState,
}

impl Outbox {
    /// Returns one job.
    ///
    /// # Errors
    /// Fails if the job does not exist, or with the database's error.
    pub async fn get(&self, id: &str) -> Result<Job> {
        let explanation: Explanation = self.explain(id).await?;
        let event = explanation.event.as_ref().ok_or_else(|| no_such_job(id))?;
        let mut entries: Vec<Entry> = sorted(self.tables().entries_of_job(id).await?);
        entries.retain(|entry| entry.job.enqueued_at == event.occurred_at);
        let queued: Option<&Entry> = entries.iter().find(|entry| entry.kind == Kind::Queued);
        let delivery: Option<&Delivery> = explanation.delivery.as_ref();
        let (attempts, finished_at): (u32, Option<Timestamp>) = match (delivery, entries.last()) {
            (Some(delivery), _) => (delivery.attempts, delivery.died_at),
            (None, Some(last)) => (last.attempt, Some(last.at)),
            (None, None) => (0, None),
        };
        Ok(Job {
            id: id.to_owned(),
            state: state_in_queue(&explanation)
                .or(entries.last().map(state_after))
                .unwrap_or(JobState::Completed),
            explanation: sentence(&explanation, entries.last()),
            tenant: queued.and_then(|entry| entry.tenant.clone()),
            priority: queued.and_then(|entry| entry.priority),
            correlation_id: event.correlation_id.clone(),
            attempts,
            enqueued_at: event.occurred_at.to_string(),
            due_at: delivery
                .filter(|_| finished_at.is_none())
                .map(|delivery| delivery.due_at.to_string()),
            finished_at: finished_at.map(|at| at.to_string()),
            data_hash: queued.and_then(|entry| entry.data_hash.clone()),
            failure: last_failure(delivery, &entries),
            result: entries.iter().rev().find_map(|entry| entry.result.clone()),
        })
    }

    /// Counts the jobs exactly, which takes longer with a large backlog.
    ///
    /// # Errors
    /// Returns the database's error.
    pub async fn stats(&self) -> Result<Stats> {
        let admin: Admin = self.bus().admin().count_exactly();
        let mut queues = admin.handlers().await?.into_iter().map(|view| view.queue);
        let queue: Queue = queues
            .find(|queue| queue.handler == HANDLER)
            .unwrap_or_else(|| Queue::new(HANDLER));
        let now: Timestamp = admin.now().await?;
        Ok(Stats {
            ready: queue.waiting.number(),
            delayed: queue.later.number(),
            active: queue.processing,
            completed: self.bus().statistics().await?.completed.unwrap_or(0),
            failed: queue.dead.number(),
            oldest_ready_seconds: queue.oldest_due_at.map(|due| now.since(due).as_secs_f64()),
            pauses: self.pauses().await?,
        })
    }

    /// Returns up to `limit` failed jobs, starting at the cursor `after`.
    ///
    /// # Errors
    /// Fails if the cursor is invalid, or with the database's error.
    pub async fn failed(&self, limit: usize, after: Option<String>) -> Result<FailedPage> {
        let mut query = Deliveries::default();
        query.handler = Some(HANDLER);
        query.status = Some(DeliveryStatus::Dead);
        query.after = after;
        let page = self.bus().admin().deliveries(&query, limit).await?;
        let jobs = page.items.into_iter().map(|delivery| FailedJob {
            id: delivery.id.event_id().to_string(),
            attempts: delivery.attempts,
            failed_at: delivery.died_at.map(|at| at.to_string()),
            error: delivery.error.map(|error| error.message),
        });
        Ok(FailedPage {
            jobs: jobs.collect(),
            next: page.next,
        })
    }

    /// Returns the audit trail of a correlation id.
    ///
    /// # Errors
    /// Returns the database's error.
    pub async fn audit(&self, correlation_id: &str) -> Result<History> {
        let entries: Vec<Entry> =
            sorted(self.tables().entries_of_correlation(correlation_id).await?);
        let mut jobs: Vec<JobSummary> = Vec::new();
        for entry in &entries {
            let state: JobState = state_after(entry);
            match jobs.iter_mut().find(|summary| summary.job == entry.job) {
                Some(summary) => summary.state = state,
                None => jobs.push(JobSummary {
                    job: entry.job.clone(),
                    state,
                }),
            }
        }
        // After repeated worker crashes, the bus dead-letters a job without calling the handler. No audit
        // entry records that failure.
        for summary in &mut jobs {
            let explanation: Explanation = self.explain(&summary.job.id).await?;
            let enqueued_at: Option<Timestamp> =
                explanation.event.as_ref().map(|event| event.occurred_at);
            if enqueued_at == Some(summary.job.enqueued_at) {
                summary.state = state_in_queue(&explanation).unwrap_or(summary.state);
            }
        }
        Ok(History { jobs, entries })
    }

    pub(crate) async fn explain(&self, id: &str) -> Result<Explanation> {
        let delivery = DeliveryId::new(HANDLER, EventId::new(id)?);
        Ok(self.bus().admin().explain(&delivery).await?)
    }

    pub(crate) async fn pauses(&self) -> Result<Vec<Pause>> {
        let admin: Admin = self.bus().admin();
        let limits = admin.rate_limits().await?.into_iter();
        let mut pauses: Vec<Pause> = limits
            .filter(|limit| limit.handler == HANDLER)
            .map(|limit| Pause {
                tenant: limit.tenant,
                until: Some(limit.until.to_string()),
            })
            .collect();
        let by_operators = admin.pauses().await?;
        if by_operators
            .iter()
            .any(|pause| pause.target.covers(&HANDLER, None))
        {
            pauses.push(Pause {
                tenant: None,
                until: None,
            });
        }
        Ok(pauses)
    }
}

pub(crate) fn no_such_job(id: &str) -> String {
    format!("there is no job `{id}`: check the id, or use `audit` if the job has expired")
}

/// Returns the state of a job that is unfinished or dead-lettered.
fn state_in_queue(explanation: &Explanation) -> Option<JobState> {
    let delivery: &Delivery = explanation.delivery.as_ref()?;
    Some(match delivery.status {
        DeliveryStatus::Pending if delivery.due_at > explanation.read_at => JobState::Delayed,
        DeliveryStatus::Pending => JobState::Ready,
        DeliveryStatus::Processing => JobState::Active,
        DeliveryStatus::Completed => JobState::Completed,
        DeliveryStatus::Dead => JobState::Failed,
    })
}

/// Returns the bus's explanation, unless the audit knows more about the mail.
fn sentence(explanation: &Explanation, last: Option<&Entry>) -> String {
    let status: Option<DeliveryStatus> = explanation
        .delivery
        .as_ref()
        .map(|delivery| delivery.status);
    match (last.map(|entry| entry.kind), status) {
        (Some(Kind::Sent | Kind::AlreadySent), _) => "The SMTP server accepted the mail".to_owned(),
        (Some(Kind::Sending | Kind::Postponed), Some(DeliveryStatus::Pending)) => {
            "An earlier attempt has recorded no result. Unless it does, the job fails as an unknown delivery".to_owned()
        }
        _ => explanation.sentence.clone(),
    }
}

fn state_after(entry: &Entry) -> JobState {
    match entry.kind {
        Kind::Queued | Kind::Retried | Kind::RateLimited => JobState::Ready,
        Kind::Postponed | Kind::Deferred => JobState::Delayed,
        Kind::Sending => JobState::Active,
        Kind::Failed | Kind::UnknownDelivery => JobState::Failed,
        Kind::Sent | Kind::AlreadySent => JobState::Completed,
    }
}

/// Returns the handler's last failure, unless the bus has recorded one that the handler did not see, such as a crash
/// or data that cannot be unsealed.
fn last_failure(delivery: Option<&Delivery>, entries: &[Entry]) -> Option<Failure> {
    const OWN_PAUSES: [&str; 2] = ["RELAYBUS_POSTPONED", "RELAYBUS_RATE_LIMITED"];
    let recorded = || {
        entries
            .iter()
            .rev()
            .filter_map(|entry| entry.failure.as_ref())
    };
    if let Some(error) = delivery.and_then(|delivery| delivery.error.as_ref()) {
        let code: &str = error.code.as_deref().unwrap_or("ERROR");
        let was_sending: bool = entries
            .last()
            .is_some_and(|entry| entry.kind == Kind::Sending);
        if was_sending && code == "RELAYBUS_ATTEMPTS_EXHAUSTED" {
            return Some(Failure::unknown_delivery(
                "a worker stopped during the last attempt",
            ));
        }
        let is_recorded: bool = recorded().any(|failure| error.message.contains(&failure.code));
        if !is_recorded && !OWN_PAUSES.contains(&code) {
            return Some(Failure::new(code, &error.message));
        }
    }
    recorded().next().cloned()
}
