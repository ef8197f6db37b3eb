//! How a store keeps timers: named events that have not been published yet.
//!
//! A timer is one row with a name, a due time and a *body*, which is opaque text to the store. Every rule about timers is in
//! the bus, so a store only writes, deletes and lists these rows.
//!
//! **Invariant:** the writes and the deletion of one name take effect in commit order. A transaction that has written or taken a
//! name excludes all others from it until it ends.
//!
//! | Interleaving | Rule |
//! | --- | --- |
//! | A write while another transaction has written or taken the name | It waits, or fails with a serialization failure. |
//! | A cancel while the first set of the name is uncommitted | The same. That is why a cancel writes an *empty* timer instead of deleting. |
//! | A take while another transaction has written or taken the name | It skips the name, or fails with a serialization failure. It never waits for the row. |
//! | A take after the timer was moved | It skips the name, unless the timer is still due. |
//! | A rollback or a crash | The row is as before. |

use std::time::Duration;

use super::{EventStore, IsolationLevel, NewEvent, TransactionOptions};
use crate::clock::Timestamp;
use crate::error::{Error, Result};

/// PostgreSQL ends the transaction of a frozen bus after this long, which releases its timers and keys. On MongoDB, a takeover
/// or the server's own limit ends it. SQLite has no limit.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(10);

/// How many timers a store reads for a query with [`TimerQuery::containing`].
pub const SEARCHED: usize = 10_000;

/// A timer as a store keeps it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredTimer {
    /// The timer's name. Names are compared and ordered by their bytes.
    pub name: String,
    /// When the timer is due.
    pub due_at: Timestamp,
    /// The text that was last written, or `None` if the timer was cancelled.
    pub body: Option<String>,
}

impl StoredTimer {
    /// Creates the value for one row.
    #[must_use]
    pub fn new(name: String, due_at: Timestamp, body: Option<String>) -> Self {
        Self { name, due_at, body }
    }
}

/// The input of [`put_timer`](super::EventStore::put_timer).
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct TimerWrite<'a> {
    /// The timer's name: 1 to 1,024 bytes without a NUL character.
    pub name: &'a str,
    /// The text to store, which contains only ASCII characters, or `None` to cancel the timer.
    pub body: Option<&'a str>,
    /// The event in `body`. The store must reject the write if `append` would reject this event.
    pub event: Option<&'a NewEvent>,
    /// When the timer becomes due, unless `max_wait` ends earlier.
    pub due_at: Timestamp,
    /// If the write replaces a pending timer, the timer is due at most this long after the first write since it was last empty.
    pub max_wait: Option<Duration>,
    /// The current time according to the caller.
    pub now: Timestamp,
    /// Whether the store should use its own clock, as for [`AppendBatch::by_store_clock`](super::AppendBatch::by_store_clock).
    pub by_store_clock: bool,
}

impl<'a> TimerWrite<'a> {
    /// Creates a write that is due at `now`, and does not use the store's clock. Set the other fields on the returned value.
    #[must_use]
    pub fn new(name: &'a str, body: Option<&'a str>, now: Timestamp) -> Self {
        Self {
            name,
            body,
            event: None,
            due_at: now,
            max_wait: None,
            now,
            by_store_clock: false,
        }
    }
}

/// What a write found under its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TimerFound {
    /// No timer, or an empty one.
    Nothing,
    /// A pending timer.
    Pending,
    /// A pending timer, and the write's `max_wait` has passed since that timer's first write.
    Overdue,
}

/// The input of [`list_timers`](super::Outbox::list_timers). It selects timers in the order of their due times and names.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TimerQuery {
    /// Only timers that are due at or before this time. It may be [`Timestamp::MAX`].
    pub due_by: Timestamp,
    /// Only timers after this due time and name.
    pub after: Option<(Timestamp, String)>,
    /// The maximum number of timers.
    pub limit: usize,
    /// Lets the store leave out the timers whose body lacks this text. It then reads at most [`SEARCHED`] timers. If it stops
    /// there, the last one must count as a match, so that the next page can begin after it.
    pub containing: Option<String>,
}

impl TimerQuery {
    /// Creates a query for the first page.
    #[must_use]
    pub fn new(due_by: Timestamp, limit: usize) -> Self {
        Self {
            due_by,
            after: None,
            limit,
            containing: None,
        }
    }

    /// Moves the query behind `page`, and returns whether more timers may follow.
    pub(crate) fn advance(&mut self, page: &[StoredTimer]) -> bool {
        self.after = page.last().map(|last| (last.due_at, last.name.clone()));
        page.len() >= self.limit || self.containing.is_some() && !page.is_empty()
    }
}

/// Begins a transaction of the bus's own that sets, cancels or fires timers. It must see other transactions' commits,
/// whatever the database's default level is.
pub(crate) async fn begin_for_timers<S: EventStore>(
    store: &S,
    lock_timeout: Option<Duration>,
) -> Result<S::Transaction> {
    let strictest = store.parts().backend.capabilities().strictest_isolation;
    let options = TransactionOptions {
        isolation: strictest.map(|_| IsolationLevel::ReadCommitted),
        budget: Some(TRANSACTION_TIMEOUT),
        lock_timeout,
        is_for_timers: true,
        erases: true,
        ..TransactionOptions::default()
    };
    store.begin(&options).await
}

pub(crate) fn unsupported(store: &str) -> Error {
    Error::configuration(format!(
        "the {store} store has no timers: enable them with `timers(true)` on the store's builder, or implement the timer methods of `EventStore` and `Outbox` for a custom store"
    ))
}
