//! Makes a backlog leave the write lock free for connections that do not queue at the fair lock.
//!
//! Such a connection polls for the write lock every 100 ms, and fails after five seconds. A worker passes the lock from
//! one transaction to the next within microseconds, so every poll could miss. A worker therefore owes a break of a fifth
//! of the time for which it held the lock, and takes it once that is longer than the interval of the polls.
//! Connections that share a break can still miss it, so the worker owes a half after a break in which another connection wrote.
//!
//! Half of the time in which the lock was free anyway counts as a break, so a worker that leaves it free for 30% of the
//! time takes none. Neither does a worker on a file without other connections.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::background::{instant, passed_since, pause};
use crate::sqlite::neighbours::Neighbours;

const MIN_BREAK: Duration = Duration::from_millis(110);
const MAX_BREAK: Duration = Duration::from_millis(330);
/// After a transaction of this length, a request cannot wait for another one, so the worker awaits its search for connections.
const LONG_HOLD: Duration = Duration::from_millis(1_500);

#[derive(Debug)]
pub(crate) struct Breaks {
    neighbours: Arc<Neighbours>,
    account: Mutex<Account>,
}

#[derive(Debug)]
struct Account {
    owed: Duration,
    was_long: bool,
    /// The number of breaks so far.
    taken: u64,
    /// Whether another connection wrote during the last break.
    was_used: bool,
    free_since: Instant,
}

impl Breaks {
    pub(crate) fn new(neighbours: Arc<Neighbours>) -> Self {
        Self {
            neighbours,
            account: Mutex::new(Account {
                owed: Duration::ZERO,
                was_long: false,
                taken: 0,
                was_used: false,
                free_since: instant(),
            }),
        }
    }

    pub(crate) fn are_needed(&self) -> bool {
        self.neighbours.has_others()
    }

    /// Records that a writer of this process wants the lock, which ends its free time.
    pub(crate) fn wanted(&self) {
        let mut account = self.account();
        let since: Instant = std::mem::replace(&mut account.free_since, instant());
        account.owed = account.owed.saturating_sub(passed_since(since) / 2);
    }

    /// Records that the lock is free, after a worker held it for `held`.
    pub(crate) fn released(&self, held: Duration) {
        let mut account = self.account();
        let share: Duration = held / if account.was_used { 2 } else { 5 };
        account.owed = MAX_BREAK.min(account.owed + share);
        account.was_long |= held >= LONG_HOLD;
        account.free_since = instant();
    }

    /// Waits if a break is due.
    pub(crate) async fn take(&self) {
        let owed: Duration = self.account().owed;
        if owed >= MIN_BREAK {
            let was_long: bool = std::mem::take(&mut self.account().was_long);
            if let Some(search) = self.neighbours.search().filter(|_| was_long) {
                drop(search.await);
            }
            if self.are_needed() {
                let (number, written_at) = (self.account().taken, self.neighbours.written_at());
                pause(owed).await;
                let mut account = self.account();
                // Several writers can join one break, and the first to return ends it.
                if account.taken == number {
                    account.taken += 1;
                    account.owed = Duration::ZERO;
                    account.was_used = self.neighbours.written_at() != written_at;
                }
            }
        }
    }

    fn account(&self) -> MutexGuard<'_, Account> {
        self.account.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
