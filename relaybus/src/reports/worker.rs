//! What a worker says of itself, and the names by which its sessions are known as its own.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::clock::Timestamp;
use crate::duration::seconds;
use crate::event::EventType;
use crate::handler_id::HandlerId;
use crate::store::DeliveryId;
use crate::store::operate::Queue;

/// Digits that the owner of a session has behind the id of its worker.
const SESSION_DIGITS: usize = 24;

/// What a worker says of itself every ten seconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct WorkerReport {
    /// Its service and eight random digits.
    pub id: String,
    /// The `source` of its bus.
    pub service: String,
    /// The `version` of its bus.
    pub version: Option<String>,
    /// The name of its machine.
    pub host: String,
    /// The id of its process.
    pub process: u32,
    /// When it started.
    pub started_at: Timestamp,
    /// When it said this.
    pub seen_at: Timestamp,
    /// Whether it said this as it stopped.
    pub has_stopped: bool,
    /// Its slots for handlers. Routes have their own.
    pub slots: u64,
    /// Those that were taken.
    pub running: u64,
    /// How often it looks for work without being woken.
    #[serde(with = "seconds")]
    pub poll_interval: Duration,
    /// Its handlers and routes.
    pub handlers: BTreeMap<HandlerId, HandlerReport>,
    /// Up to ten attempts that have run for a lease's time or more, the longest first.
    pub long_runs: Vec<LongRun>,
}

impl WorkerReport {
    /// The name of its reports in a store.
    pub(crate) fn name(&self) -> &str {
        self.id.rsplit('-').next().unwrap_or_default()
    }
}

/// A handler in one worker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct HandlerReport {
    /// Its events and options.
    pub policy: HandlerPolicy,
    /// Slots that it may take.
    pub slots: u64,
    /// Slots that it had taken.
    pub running: u64,
    /// Slots that were left for it beside the others.
    pub free: u64,
}

/// The events and options of a handler.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct HandlerPolicy {
    /// The types that it takes, former names too.
    pub events: Vec<EventType>,
    /// Whether it sends to a broker.
    pub is_route: bool,
    /// Whether it runs in the transaction that completes its delivery.
    pub is_transactional: bool,
    /// Whether the next of a key may start before the completion of the last is durable.
    pub replays: bool,
    /// Its attempts; `None` is no limit.
    pub attempts: Option<u32>,
    /// The longest wait before its first retry.
    #[serde(with = "seconds")]
    pub initial_delay: Duration,
    /// The longest wait before any.
    #[serde(with = "seconds")]
    pub max_delay: Duration,
    /// The time limit of an attempt.
    #[serde(with = "seconds::optional")]
    pub timeout: Option<Duration>,
}

/// An attempt that runs for long.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LongRun {
    /// Its delivery.
    pub delivery: DeliveryId,
    /// When it began.
    pub since: Timestamp,
}

/// The start of a version of a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct VersionMark {
    /// When its first worker started.
    pub at: Timestamp,
    /// The service.
    pub service: String,
    /// The version.
    pub version: String,
}

/// The queues, as one worker has read them for all.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Reading {
    pub(crate) worker: String,
    pub(crate) at: Timestamp,
    /// When that worker reads again.
    pub(crate) next_at: Timestamp,
    pub(crate) queues: Vec<Queue>,
    /// Then `queues` is empty, and says nothing.
    pub(crate) has_failed: bool,
}

/// A fresh name for a session of a worker.
pub(crate) fn session_owner(worker: &str, random: u128) -> String {
    format!(
        "{worker}{:0SESSION_DIGITS$x}",
        random >> (128 - 4 * SESSION_DIGITS)
    )
}

/// The worker that has given a session this name. A name of another form is a worker by itself.
pub(crate) fn worker_of(owner: &str) -> &str {
    match owner.rsplit_once('-') {
        Some((_, digits)) if digits.len() == 32 && digits.is_ascii() => {
            &owner[..owner.len() - SESSION_DIGITS]
        }
        _ => owner,
    }
}
