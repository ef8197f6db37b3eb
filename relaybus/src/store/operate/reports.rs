//! Reports: the status and metrics that workers save in the store. A store keeps each report as text, keyed by
//! kind, time and name.

use crate::clock::Timestamp;

/// The kind of status or metrics data that a [`Report`] contains. Stores persist the numeric value of the variant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[non_exhaustive]
pub enum ReportKind {
    /// The status of a running worker. The report's time is when the worker started.
    Worker = 1,
    /// The status of a worker that has stopped. The report's time is when the worker stopped.
    EndedWorker = 2,
    /// A deployment marker, which records that a version of a service has been started.
    Version = 3,
    /// A snapshot of each handler's delivery counts, which one worker takes on behalf of all workers.
    Reading = 4,
    /// The built-in metrics of one worker for one minute.
    WorkerMinute = 5,
    /// The built-in metrics of all workers for one minute.
    Minute = 6,
    /// The built-in metrics of all workers for one hour.
    Hour = 7,
}

/// A status or metrics record that a worker saves in the store. The combination of kind, time and name is unique.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// The kind of status or metrics data that the report contains.
    pub kind: ReportKind,
    /// The time that the report refers to. Its meaning depends on `kind`. For example, a running worker's status report
    /// uses the time at which the worker started.
    pub at: Timestamp,
    /// A short ASCII name that distinguishes reports with the same kind and time. It may be empty.
    pub name: String,
    /// The content, as JSON that contains only ASCII characters.
    pub body: String,
}

/// Specifies whether a store replaces or keeps an existing report when it saves a new one with the same kind, time and
/// name. A report holds a worker's status or metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Existing {
    /// Replace the existing report with the new one.
    Replace,
    /// Keep the existing report and discard the new one.
    Keep,
}
