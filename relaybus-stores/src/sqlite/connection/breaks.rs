//! Makes a busy worker pause regularly, so that connections which no store has opened, such as the application's own
//! pool, can get SQLite's write lock. Such a pause is called a *break*.
//!
//! SQLite's busy handler makes those connections poll for the write lock every 100 ms, and fail after five seconds. A
//! worker with a backlog passes the lock from one transaction to the next within microseconds, so every poll could
//! miss.
//!
//! For each second that it holds the lock, the worker therefore owes a break of 200 ms. It takes the break once it owes
//! 110 ms, so that a poll falls into it. If another connection wrote during a break, more may be waiting, so the worker
//! then owes 500 ms per second instead.
//!
//! Each second in which the lock is free anyway reduces the break by 500 ms, so a worker that leaves the lock free for
//! 30% of the time takes no breaks. On Linux, a worker also takes none if only stores have the file open.
//!
//! A worker takes these breaks only while the file has a connection that relaybus did not open, or while a process is
//! running that has published through one. If the application's pool is in another container, the worker learns of it
//! only in the second way.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use super::neighbours::Neighbours;
use crate::background::{elapsed_since, instant, lock, sleep};

const MIN_BREAK: Duration = Duration::from_millis(110);
const MAX_BREAK: Duration = Duration::from_millis(330);
/// After a transaction this long, the worker waits for a new search for the application's own connections before it
/// decides whether to take a break for them. Normally it uses the previous search's result, which misses a connection
/// that was opened since. That connection could time out if the worker ran another long transaction without a break.
const LONG_HOLD: Duration = Duration::from_millis(1_500);

#[derive(Debug)]
pub(crate) struct Breaks {
    neighbours: Arc<Neighbours>,
    account: Mutex<Account>,
}

#[derive(Debug)]
struct Account {
    /// How long the worker must pause so that other connections can write.
    owed: Duration,
    /// Whether a transaction has lasted [`LONG_HOLD`] since a break was last due.
    was_long: bool,
    /// How many breaks have ended so far.
    taken: u64,
    /// Whether another connection wrote to the database during the last break. More writers may then be waiting, so the
    /// worker owes 500 ms of break for each second that it holds the write lock, instead of 200 ms.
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

    /// Starts a search for other connections, so that its result is known when the next break is due.
    pub(crate) fn prepare(&self) {
        self.neighbours.search();
    }

    /// Records that a writer of this process wants the write lock, which ends a period in which the lock was free.
    /// Other connections could write during that period, so half of its length is deducted from `owed`.
    pub(crate) fn wanted(&self) {
        let mut account = lock(&self.account);
        let since: Instant = std::mem::replace(&mut account.free_since, instant());
        account.owed = account.owed.saturating_sub(elapsed_since(since) / 2);
    }

    /// Records that the write lock is free again after a worker held it for `held`, and adds a share of that to `owed`.
    pub(crate) fn released(&self, held: Duration) {
        let mut account = lock(&self.account);
        let share: Duration = held / if account.was_used { 2 } else { 5 };
        account.owed = MAX_BREAK.min(account.owed + share);
        account.was_long |= held >= LONG_HOLD;
        account.free_since = instant();
    }

    /// Takes a break if `owed` has reached [`MIN_BREAK`] and the file has a connection that no store has opened. Calls
    /// `before` when the break begins.
    pub(crate) async fn take(&self, before: impl FnOnce()) {
        let owed: Duration = lock(&self.account).owed;
        if owed >= MIN_BREAK {
            let was_long: bool = std::mem::take(&mut lock(&self.account).was_long);
            if let Some(search) = self.neighbours.search().filter(|_| was_long) {
                drop(search.await);
            }
            if self.neighbours.has_others() {
                before();
                let (number, written_at) =
                    (lock(&self.account).taken, self.neighbours.written_at());
                sleep(owed).await;
                let mut account = lock(&self.account);
                // Several writers can sleep through the same break. Only the first to wake counts the break and resets
                // `owed`.
                if account.taken == number {
                    account.taken += 1;
                    account.owed = Duration::ZERO;
                    account.was_used = self.neighbours.written_at() != written_at;
                }
            }
        }
    }
}
