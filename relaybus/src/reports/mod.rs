//! The reports that workers write to the store for operators: each worker's status and its handlers' built-in
//! metrics.
//!
//! ```text
//! attempts -> meter -> every 10 s: the worker's row of this minute -> a row a minute -> a row an hour
//! ```
//!
//! A worker writes only its own rows, and overwrites each row completely every time. The writes are therefore
//! idempotent, and workers do not block each other. A crash loses up to ten seconds of metrics. Event delivery
//! does not depend on the reports.
//!
//! Of the workers that have ended, only the newest 1,000 are kept. A silent worker stays listed while it has a session.

mod figure;
mod merge;
mod meter;
mod recurring;
mod stored;
mod worker;

pub(crate) use figure::ByHandler;
pub use figure::{Figure, Histogram};
pub(crate) use merge::{by_step, compact, purge, retire};
pub(crate) use meter::Meter;
pub use recurring::RecurringSchedule;
pub(crate) use stored::{ALWAYS, HOUR, INTERVAL, KEPT, MINUTE, figures, floor, read, report};
pub use worker::{HandlerPolicy, HandlerReport, LongRun, VersionMark, WorkerReport};
pub(crate) use worker::{LONG_RUNS, Reading, session_owner, worker_of};
