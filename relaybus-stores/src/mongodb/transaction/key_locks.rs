//! In-process locks on ordering keys. The transactions of one store that publish to the same key wait in a queue.
//!
//! MongoDB never makes one transaction wait for another: every publish updates its key's counter document, and the
//! second transaction that tries fails immediately. Publishers of a hot key that simply retried would spend their time
//! on write conflicts. The locks only avoid that wasted work. The counter guarantees the order with or without them.
//!
//! A transaction waits for a lock only before it has sent a command, and it acquires its locks in the order of the
//! keys' hashes. Transactions therefore cannot deadlock on these locks.
//!
//! A transaction that has already sent a command cannot wait, because its snapshot would be outdated afterwards. If it
//! finds a lock taken and the bus can retry the transaction, it fails immediately. The retry then waits for that lock
//! before its first command.
//!
//! On a reused driver session, a transaction can seem to have sent nothing although it has. It then waits in vain and gets
//! the write conflict afterwards. It holds no other lock while it waits, and is never restarted, so it loses no write.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use relaybus::store::Database;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::mongodb::connection::lock;

#[derive(Clone, Debug, Default)]
pub(crate) struct KeyLocks(Arc<Mutex<HashMap<u64, KeyLock>>>);

#[derive(Debug)]
struct KeyLock {
    semaphore: Arc<Semaphore>,
    guards: usize,
    /// Identifies the transaction that holds this key's lock.
    holder: Option<Database>,
}

/// A transaction's entry in the queue for a key's lock. It holds the lock if it has a `permit`. Dropping it releases
/// the lock or leaves the queue.
#[derive(Debug)]
pub(crate) struct KeyLockGuard {
    locks: KeyLocks,
    pub(crate) key: u64,
    semaphore: Arc<Semaphore>,
    permit: Option<OwnedSemaphorePermit>,
}

impl KeyLocks {
    pub(crate) async fn wait(&self, key: u64, transaction: &Database) -> Option<KeyLockGuard> {
        let guard = self.join(key);
        let permit = Arc::clone(&guard.semaphore).acquire_owned().await.ok()?;
        Some(guard.locked(permit, transaction))
    }

    /// Acquires the key's lock without waiting. Returns `None` if another transaction holds it.
    pub(crate) fn try_lock(&self, key: u64, transaction: &Database) -> Option<KeyLockGuard> {
        let guard = self.join(key);
        let permit = Arc::clone(&guard.semaphore).try_acquire_owned().ok()?;
        Some(guard.locked(permit, transaction))
    }

    pub(crate) fn holder(&self, key: u64) -> Option<Database> {
        lock(&self.0).get(&key)?.holder.clone()
    }

    fn join(&self, key: u64) -> KeyLockGuard {
        let mut locks = lock(&self.0);
        let key_lock = locks.entry(key).or_insert_with(|| KeyLock {
            semaphore: Arc::new(Semaphore::new(1)),
            guards: 0,
            holder: None,
        });
        key_lock.guards += 1;
        KeyLockGuard {
            locks: self.clone(),
            key,
            semaphore: Arc::clone(&key_lock.semaphore),
            permit: None,
        }
    }
}

impl KeyLockGuard {
    fn locked(mut self, permit: OwnedSemaphorePermit, transaction: &Database) -> Self {
        self.permit = Some(permit);
        if let Some(key_lock) = lock(&self.locks.0).get_mut(&self.key) {
            key_lock.holder = Some(transaction.clone());
        }
        self
    }
}

impl Drop for KeyLockGuard {
    fn drop(&mut self) {
        let mut locks = lock(&self.locks.0);
        let Some(key_lock) = locks.get_mut(&self.key) else {
            return;
        };
        key_lock.guards -= 1;
        if key_lock.guards == 0 {
            locks.remove(&self.key);
        } else if self.permit.is_some() {
            key_lock.holder = None;
        }
    }
}
