//! Tracks the keys and ids that this process's transactions have locked, to prevent self-deadlocks.
//!
//! A publish locks its key, and any caller-supplied event id, until its transaction ends. A publish on another
//! connection that needs the same key or id has to wait. If that second publish is called from inside the
//! transaction, it waits for its own caller forever. The server cannot detect this deadlock, because it sees only
//! one of the two waits. The store therefore rejects such a publish before sending anything.
//!
//! Detection covers the transactions that the bus runs (`bus.transaction` and transactional handlers). It recognizes a
//! publish that runs while such a transaction's future is being polled. It does not cover transactions that the
//! application opened itself, or tasks spawned inside a transaction.

use std::collections::HashSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use relaybus::store::{AppendBatch, Database, NewEvent};
use relaybus::{Error, Result, event::EventId};

use crate::background::lock;
use crate::postgres::encoding::args::{key_hash, key_lock_id};

/// An exclusive lock that a publish holds until its transaction ends: on an ordering key, identified by its advisory
/// lock number, or on an event id.
#[derive(Debug, PartialEq, Eq, Hash)]
enum Lock {
    Key(i32),
    Id(EventId),
    /// The row of a timer that the transaction has set or cancelled.
    Timer(String),
}

fn locks(event: &NewEvent) -> impl Iterator<Item = Lock> {
    let key = event
        .order_key()
        .map(|key| Lock::Key(key_lock_id(key_hash(key.as_str()))));
    // Only a caller-supplied id is a lock that another publish could wait for. No other publish can use an id that the
    // bus has just generated.
    let id = (!event.fresh_id).then(|| Lock::Id(event.envelope.id.clone()));
    key.into_iter().chain(id)
}

/// The ordering keys and event ids that each of the store's open transactions in this process has locked by publishing.
/// A publish that is called inside such a transaction, but uses another connection, would wait for them forever, so the
/// store rejects it.
#[derive(Debug, Default)]
pub(crate) struct OwnLocks(Mutex<Vec<(Database, HashSet<Lock>)>>);

impl OwnLocks {
    /// Rejects a batch that needs a lock held by a transaction inside which the caller is running. `own` is the
    /// transaction that stores the batch, whose locks are no obstacle.
    pub(crate) fn reject_self_deadlock(
        &self,
        own: Option<&Database>,
        batch: &AppendBatch,
    ) -> Result<()> {
        let all = lock(&self.0);
        for (_, held) in all
            .iter()
            .filter(|(one, _)| Some(one) != own && one.is_around())
        {
            if let Some(event) = batch
                .events
                .iter()
                .find(|event| locks(event).any(|lock| held.contains(&lock)))
            {
                return Err(Error::TransactionRequired {
                    message: format!(
                        "could not store `{}`, because the call runs inside a transaction that has locked the same key or event id, and would deadlock: publish through that transaction, as in `bus.publish(tx, ..)`, or after it has ended",
                        event.envelope.event_type
                    ),
                });
            }
        }
        Ok(())
    }
}

/// One transaction's entry in [`OwnLocks`], the registry of locked ordering keys and event ids with which the store
/// detects self-deadlocks. Dropping it removes the entry.
#[derive(Debug)]
pub(crate) struct TransactionLocks {
    /// Identifies the transaction, and reports whether the calling code runs inside it.
    pub(crate) transaction: Database,
    pub(crate) locks: Arc<OwnLocks>,
    /// The number of ordering keys, event ids and timers that this transaction has locked.
    count: usize,
    /// How many of the locks in `count` are on timers. [`Self::count`] leaves them out, because a timer's row lock
    /// takes no entry in the server's lock table.
    timers: usize,
}

impl TransactionLocks {
    pub(crate) fn new(locks: &Arc<OwnLocks>) -> Self {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let number = COUNT.fetch_add(1, Ordering::Relaxed);
        let transaction = Database::new(format!("PostgreSQL transaction {number}"));
        Self {
            transaction,
            locks: Arc::clone(locks),
            count: 0,
            timers: 0,
        }
    }

    /// Records the ordering keys and event ids of a batch that the transaction is about to lock, so that a nested
    /// publish on another connection is rejected instead of waiting for them forever.
    pub(crate) fn record(&mut self, batch: &AppendBatch) {
        self.add(batch.events.iter().flat_map(locks));
    }

    /// Records a timer that the transaction is about to write. Rejects the write if the caller runs inside another
    /// transaction that has written the same timer.
    pub(crate) fn lock_timer(&mut self, name: &str) -> Result<()> {
        let wanted = Lock::Timer(name.to_owned());
        let blocks = |(one, held): &(Database, HashSet<Lock>)| {
            *one != self.transaction && one.is_around() && held.contains(&wanted)
        };
        if lock(&self.locks.0).iter().any(blocks) {
            return Err(Error::TransactionRequired {
                message: "could not set or cancel the timer, because the call runs inside a transaction that has written the same timer, and would deadlock: use that transaction, or wait until it has ended".to_owned(),
            });
        }
        let before: usize = self.count;
        self.add(std::iter::once(wanted));
        self.timers += self.count - before;
        Ok(())
    }

    fn add(&mut self, taken: impl Iterator<Item = Lock>) {
        let mut taken = taken.peekable();
        if taken.peek().is_none() {
            return;
        }
        let mut all = lock(&self.locks.0);
        if self.count == 0 {
            all.push((self.transaction.clone(), HashSet::new()));
        }
        if let Some((_, held)) = all.iter_mut().find(|(one, _)| *one == self.transaction) {
            held.extend(taken);
            self.count = held.len();
        }
    }

    /// The number of keys and ids that the transaction has locked.
    pub(crate) fn count(&self) -> usize {
        self.count - self.timers
    }
}

impl Drop for TransactionLocks {
    fn drop(&mut self) {
        if self.count > 0 {
            lock(&self.locks.0).retain(|(one, _)| *one != self.transaction);
        }
    }
}
