//! Reports: what workers write down about themselves. A store keeps them as text, by kind, time and
//! name.

use crate::clock::Timestamp;

/// What a report is about. Stores keep the number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[non_exhaustive]
pub enum ReportKind {
    /// A worker, at the time of its start.
    Worker = 1,
    /// A worker, at the time of its end.
    EndedWorker = 2,
    /// A version of a service that started.
    Version = 3,
    /// The queues, as one worker has read them for all.
    Reading = 4,
    /// The figures of one worker in one minute.
    WorkerMinute = 5,
    /// The figures of all workers in one minute.
    Minute = 6,
    /// The figures of all workers in one hour.
    Hour = 7,
}

/// A report. There is one at most of each kind, time and name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// What it is about.
    pub kind: ReportKind,
    /// Its time.
    pub at: Timestamp,
    /// Its name: short, ASCII, and maybe empty.
    pub name: String,
    /// JSON in ASCII.
    pub body: String,
}

/// What becomes of a report that is there already.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Existing {
    /// The new one takes its place.
    Replace,
    /// It stays.
    Keep,
}
