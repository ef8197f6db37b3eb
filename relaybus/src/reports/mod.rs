//! What workers write down for operators: who they are, and what their handlers have done.
//!
//! ```text
//! attempts -> meter -> every 10 s: the worker's row of this minute -> a row a minute -> a row an hour
//! ```
//!
//! A worker writes only its own rows, whole and again and again: a repeated statement does no harm, and
//! nobody waits for anybody. A crash loses ten seconds of figures. Nothing about deliveries depends on any
//! of it.

mod figure;
mod merge;
mod meter;
mod stored;
mod worker;

pub(crate) use figure::ByHandler;
pub use figure::{Figure, Histogram};
pub(crate) use merge::{by_step, merge_hours, merge_minutes, retire};
pub(crate) use meter::Meter;
pub(crate) use stored::{ALWAYS, HOUR, INTERVAL, KEPT, MINUTE, figures, floor, read, report};
pub use worker::{HandlerPolicy, HandlerReport, LongRun, VersionMark, WorkerReport};
pub(crate) use worker::{Reading, session_owner, worker_of};
