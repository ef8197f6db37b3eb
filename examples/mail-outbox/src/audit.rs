//! The audit trail: one entry for each step in the life of a job. Entries outlive the job and its data.

use relaybus::clock::Timestamp;
use relaybus::event::Priority;
use serde::{Deserialize, Serialize};

use crate::failure::Failure;
use crate::job::{JobRef, rfc3339};
use crate::smtp::Receipt;

/// What happened to a job. Entries with the same time and attempt are listed in the order of these variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Kind {
    /// The job was enqueued.
    Queued,
    /// An operator ran `retry`.
    Retried,
    /// A worker reserved the job's key and is about to contact the SMTP server.
    Sending,
    /// A worker found the key reserved by an earlier attempt.
    Postponed,
    /// The provider reported a rate limit.
    RateLimited,
    /// The attempt failed, and the job will be retried.
    Deferred,
    /// The job failed, and the mail was not sent.
    Failed,
    /// The job failed, and the mail may have been sent.
    UnknownDelivery,
    /// The SMTP server accepted the mail.
    Sent,
    /// A worker found that an earlier attempt had sent the mail.
    AlreadySent,
}

/// One audit entry.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Entry {
    /// When it happened, by the store's clock.
    #[serde(with = "rfc3339")]
    pub at: Timestamp,
    /// What happened.
    pub kind: Kind,
    /// The job.
    pub job: JobRef,
    /// The job's correlation id.
    pub correlation_id: String,
    /// The number of the attempt, or 0 outside an attempt.
    pub attempt: u32,
    /// How often the delivery has been claimed. Unlike `attempt`, this number never repeats after a rate
    /// limit or a `retry`.
    pub claim: i64,
    /// Whether a worker had claimed the job before this attempt.
    pub redelivered: bool,
    /// The job's tenant, in a `queued` entry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// The job's priority, in a `queued` entry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub priority: Option<Priority>,
    /// The SHA-256 hash of the job's data, in a `queued` entry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data_hash: Option<String>,
    /// Why the attempt failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<Failure>,
    /// The provider's receipt for a sent mail.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub result: Option<Receipt>,
}

impl Entry {
    /// Creates an entry that does not belong to an attempt.
    #[must_use]
    pub fn new(at: Timestamp, kind: Kind, job: &JobRef, correlation_id: &str) -> Self {
        Self {
            at,
            kind,
            job: job.clone(),
            correlation_id: correlation_id.to_owned(),
            attempt: 0,
            claim: 0,
            redelivered: false,
            tenant: None,
            priority: None,
            data_hash: None,
            failure: None,
            result: None,
        }
    }

    /// Derives the entry's id from its job, attempt and kind, so that a repeated write adds nothing.
    #[must_use]
    pub fn id(&self) -> String {
        let job: String = self.job.unique_id();
        format!("{job}/{}.{}/{:?}", self.claim, self.attempt, self.kind)
    }
}

/// Sorts entries by time, attempt and kind.
pub(crate) fn sorted(mut entries: Vec<Entry>) -> Vec<Entry> {
    entries.sort_by_key(|entry| (entry.at, entry.attempt, entry.kind));
    entries
}
