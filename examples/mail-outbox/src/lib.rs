//! A mail queue on relaybus. A job commits with the application's own writes, and a worker sends it at most once.
//!
//! Read the modules in this order: `job` (the event), `outbox` (building the bus and enqueueing), `handler` (one
//! attempt to send), `keys` and `audit` (the two tables that this example owns), then `inspect` and `operate` (the
//! operator's commands). The other modules are support code.
#![allow(
    clippy::disallowed_methods,
    reason = "a program runs in real time, with real servers"
)]

mod audit;
mod failure;
mod handler;
mod inspect;
mod job;
mod keyring;
mod keys;
mod operate;
mod options;
mod outbox;
mod smtp;
mod tables;
mod templates;

pub use audit::{Entry, Kind};
pub use failure::Failure;
pub use inspect::{FailedJob, FailedPage, History, Job, JobState, JobSummary, Pause, Stats};
pub use job::{HANDLER, JobRef, MailRequested, NewJob, job_id};
pub use keyring::Keyring;
pub use keys::Key;
pub use options::{RateLimitScope, RetainData, StoreOptions, WorkOptions};
pub use outbox::{Enqueued, Outbox};
pub use smtp::Receipt;
pub use tables::{Query, Tables};
pub use templates::Templates;

/// The result type of this example. Error messages name the cause and the fix.
pub type Result<T = (), E = relaybus::BoxError> = std::result::Result<T, E>;
