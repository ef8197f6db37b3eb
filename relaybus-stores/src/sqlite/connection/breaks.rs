//! Makes a busy worker pause regularly, so that connections which bypass the fair lock (`fair_lock`), such as the
//! application's own pool, can get SQLite's write lock. Such a pause is called a *break*.
//!
//! SQLite's busy handler makes those connections poll for the write lock every 100 ms, and fail after five seconds. A
//! worker with a backlog passes the lock from one transaction to the next within microseconds, so every poll could
//! miss. The worker therefore accumulates break time, a fifth of the time for which it holds the lock, and takes the
//! break once it exceeds the polling interval. Several connections that compete for one break can still miss it, so the
//! share rises to a half after a break in which another connection wrote.
//!
//! Half of the time in which the lock was free anyway is deducted, so a worker that leaves the lock free for 30% of the
//! time takes no breaks. Neither does a worker whose file has no such connections.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::neighbours::Neighbours;
use crate::background::{elapsed_since, instant, sleep};

const MIN_BREAK: Duration = Duration::from_millis(110);
const MAX_BREAK: Duration = Duration::from_millis(330);
/// After a transaction this long, a waiting connection might time out during the next one. The worker then awaits the
/// search for other connections before it decides on a break, instead of using the previous search's result.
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

    /// Records that a writer of this process wants the write lock. Half of the time for which the lock was free is
    /// deducted from the break time owed.
    pub(crate) fn wanted(&self) {
        let mut account = self.account();
        let since: Instant = std::mem::replace(&mut account.free_since, instant());
        account.owed = account.owed.saturating_sub(elapsed_since(since) / 2);
    }

    /// Records that the write lock is free again, and adds a share of `held`, the time for which a worker held it, to
    /// the break time owed.
    pub(crate) fn released(&self, held: Duration) {
        let mut account = self.account();
        let share: Duration = held / if account.was_used { 2 } else { 5 };
        account.owed = MAX_BREAK.min(account.owed + share);
        account.was_long |= held >= LONG_HOLD;
        account.free_since = instant();
    }

    /// Sleeps for the break time owed, if that has reached [`MIN_BREAK`] and the file has other connections.
    pub(crate) async fn take(&self) {
        let owed: Duration = self.account().owed;
        if owed >= MIN_BREAK {
            let was_long: bool = std::mem::take(&mut self.account().was_long);
            if let Some(search) = self.neighbours.search().filter(|_| was_long) {
                drop(search.await);
            }
            if self.are_needed() {
                let (number, written_at) = (self.account().taken, self.neighbours.written_at());
                sleep(owed).await;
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
