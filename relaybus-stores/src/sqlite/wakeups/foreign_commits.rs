//! Distinguishes the commits of other writers from those of this store, to avoid needless wake-ups.
//!
//! File system notifications report every commit on the file. That includes this store's commits, for which it has
//! already woken its dispatchers, and commits that only touch the application's own tables. A wake-up costs a claim, so
//! it should follow only *foreign* commits: those of other writers that stored events or released deliveries. The store
//! detects them by watching two numbers:
//! - The number of foreign events, which is the highest event sequence number minus the events that this store has
//!   stored.
//! - The counter `handed_back` in the table `meta`, which a writer increments when it releases deliveries.
//!
//! Invariant: this store counts its own events before it commits them. During a commit, the computed number of foreign
//! events can therefore be too low for a moment, but never too high. While no commit is in progress, the numbers are
//! exact.
//!
//! Races:
//! - *A foreign commit happens while this store waits to write.* The next check notices it, or the claim that follows
//!   this store's own commit does.
//! - *The future of a commit is dropped.* It is unknown what was stored, and no dispatcher was woken. The next check
//!   treats it as a foreign commit.
//! - *The application publishes in a transaction that it began itself.* The store does not see that commit, so its
//!   events count as foreign.
//! - *Events are rolled back to a savepoint.* They still count as this store's, so the number of foreign events is too
//!   low. The next check with no commit in progress corrects it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use relaybus::store::{AppendBatch, AppendOutcome, Appended};
use sqlx::{Row, SqlitePool};

use crate::sqlite::connection::call::{Call, rows, run};
use crate::sqlite::encoding::args::Binds;
use crate::statements::Statement;

/// Counts the events that this store has committed, so that the file watcher can tell them apart from those of other
/// writers. Only the latter need a wake-up, because the store wakes its dispatchers itself when it commits.
#[derive(Debug, Default)]
pub(crate) struct OwnCommits {
    events: AtomicI64,
    /// The number of events written in the open transaction. One counter suffices, because only one transaction can
    /// write.
    open: AtomicI64,
    open_is_due: AtomicBool,
    /// Set when a commit failed or was dropped, so that it is unknown whether its events were stored.
    is_lost: AtomicBool,
    /// The number of commits that have begun, and the number that have ended. They are equal while none is in progress.
    commits: [AtomicI64; 2],
}

impl OwnCommits {
    /// Resets the per-transaction counters, after a transaction of this store has taken the write lock.
    pub(crate) fn began(&self) {
        self.open.store(0, Ordering::Release);
        self.open_is_due.store(false, Ordering::Release);
    }

    /// Counts the events that were just written in the open transaction, and notes whether any is due immediately.
    /// [`Self::committing`] uses both when the transaction commits.
    pub(crate) fn wrote(&self, batch: &AppendBatch, appended: &Appended) {
        self.open.fetch_add(stored(appended), Ordering::AcqRel);
        self.open_is_due
            .fetch_or(is_due(batch, appended), Ordering::AcqRel);
    }

    /// Adds the open transaction's events to this store's own count just before it commits, so that the file watcher
    /// never mistakes them for another writer's. Also returns whether any of them is due immediately.
    pub(crate) fn committing(self: &Arc<Self>) -> (Commit, bool) {
        (
            self.storing(self.open.swap(0, Ordering::AcqRel)),
            self.open_is_due.swap(false, Ordering::AcqRel),
        )
    }

    /// Adds `events` to this store's own count just before a commit that stores at most that many. Counting first
    /// ensures that the file watcher never mistakes them for another writer's and causes a needless wake-up.
    pub(crate) fn storing(self: &Arc<Self>, events: i64) -> Commit {
        self.commits[0].fetch_add(1, Ordering::AcqRel);
        self.events.fetch_add(events, Ordering::AcqRel);
        Commit {
            own: Arc::clone(self),
            events: Some(events),
        }
    }
}

/// A guard for a commit in progress. If it is dropped without `done` or `stored`, the outcome is unknown, so the file
/// watcher's next check wakes the dispatchers in case events were stored.
pub(crate) struct Commit {
    own: Arc<OwnCommits>,
    events: Option<i64>,
}

impl Commit {
    /// Records that the commit succeeded. The store's own event count needs no correction, because the commit stored
    /// exactly the events that were counted in advance.
    pub(crate) fn done(mut self) {
        self.events = None;
    }

    /// Records that the commit succeeded. All of its events were counted as stored beforehand, so this subtracts those
    /// that turned out to be duplicates.
    pub(crate) fn stored(mut self, appended: &Appended) {
        if let Some(events) = self.events.take() {
            self.own
                .events
                .fetch_sub(events - stored(appended), Ordering::AcqRel);
        }
    }
}

impl Drop for Commit {
    fn drop(&mut self) {
        if self.events.is_some_and(|events| events > 0) {
            self.own.is_lost.store(true, Ordering::Release);
        }
        self.own.commits[1].fetch_add(1, Ordering::AcqRel);
    }
}

fn stored(appended: &Appended) -> i64 {
    let new = appended
        .outcomes
        .iter()
        .filter(|outcome| matches!(outcome, AppendOutcome::Stored { .. }));
    i64::try_from(new.count()).unwrap_or(i64::MAX)
}

/// Whether the append added a delivery that is due immediately.
pub(crate) fn is_due(batch: &AppendBatch, appended: &Appended) -> bool {
    let mut events = batch.events.iter().zip(&appended.outcomes);
    events.any(|(event, outcome)| event.due_at <= batch.now && outcome.deliveries() > 0)
}

/// Detects that other writers have stored events or released deliveries since the previous check.
pub(crate) struct ForeignCommits {
    readers: SqlitePool,
    query: Statement,
    own: Arc<OwnCommits>,
    seen: Option<CommitCounters>,
}

#[derive(Clone, Copy)]
struct CommitCounters {
    greatest: i64,
    /// The number of events that other writers have stored: the highest event sequence number (`greatest`) minus the
    /// number that this store has stored.
    others: i64,
    handed_back: i64,
    /// Whether no commit of this store was in progress during the read. The store counts its own events before it
    /// commits them, so during a commit the number attributed to other writers (`others`) may be too low.
    is_exact: bool,
}

impl ForeignCommits {
    /// Creates the detector. It reads the file's highest event sequence number and its counter of released deliveries,
    /// against which the first check for other writers' commits compares.
    pub(crate) async fn new(readers: SqlitePool, query: Statement, own: Arc<OwnCommits>) -> Self {
        let mut others = Self {
            readers,
            query,
            own,
            seen: None,
        };
        others.seen = others.read().await;
        others
    }

    async fn read(&self) -> Option<CommitCounters> {
        let commits = || [0, 1].map(|which| self.own.commits[which].load(Ordering::Acquire));
        let before = commits();
        let mut connection = self.readers.acquire().await.ok()?;
        let outcomes = run(&mut connection, Call::new(&self.query, Binds::default()))
            .await
            .ok()?;
        let row = rows(&outcomes).first()?;
        let greatest: i64 = row.try_get_unchecked(0).ok()?;
        let handed_back: i64 = row.try_get_unchecked(1).ok()?;
        // Load this store's own event count after reading the file, so that it includes every own event that the read
        // saw. Otherwise such an event would be attributed to another writer.
        let others = greatest - self.own.events.load(Ordering::Acquire);
        Some(CommitCounters {
            greatest,
            others,
            handed_back,
            is_exact: before[0] == before[1] && before == commits(),
        })
    }

    /// Whether another writer may have stored events or released deliveries since the last check. Returns `true` if the
    /// file cannot be read.
    pub(crate) async fn has_foreign_commit(&mut self) -> bool {
        let is_lost = self.own.is_lost.swap(false, Ordering::AcqRel);
        let now = self.read().await;
        let (Some(seen), Some(now)) = (self.seen, now) else {
            self.seen = now;
            return true;
        };
        let others = if now.is_exact {
            now.others
        } else {
            now.others.max(seen.others)
        };
        self.seen = Some(CommitCounters { others, ..now });
        // If the highest sequence number has decreased, the database was replaced, for example by a restore.
        is_lost
            || now.greatest < seen.greatest
            || now.others > seen.others
            || now.handed_back != seen.handed_back
    }
}
