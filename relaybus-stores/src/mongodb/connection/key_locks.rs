//! In-process locks on ordering keys. The transactions of one store that publish to the same key wait in a queue (a
//! *line*).
//!
//! MongoDB never makes one transaction wait for another: the second writer of a key's counter fails immediately.
//! Publishers of a hot key that simply retried would spend their time on write conflicts. The locks only avoid that
//! wasted work. The counter guarantees the order with or without them.
//!
//! A transaction waits for a lock only before it has sent a command, and it acquires its locks in the order of the
//! keys' hashes. Transactions therefore cannot deadlock on these locks.
//!
//! A transaction that has already sent a command cannot wait, because its snapshot would be outdated afterwards. If the
//! bus can retry it, it fails as soon as it finds a lock taken, and the retry waits for that lock before its first
//! command.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use relaybus::store::Database;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::lock;

#[derive(Clone, Debug, Default)]
pub(crate) struct KeyLines(Arc<Mutex<HashMap<u64, Line>>>);

#[derive(Debug)]
struct Line {
    front: Arc<Semaphore>,
    length: usize,
    /// Identifies the transaction that holds this key's lock.
    holder: Option<Database>,
}

/// A transaction's entry in the queue for a key's lock. It holds the lock if it has a `permit`. Dropping it releases
/// the lock or leaves the queue.
#[derive(Debug)]
pub(crate) struct Place {
    lines: KeyLines,
    pub(crate) key: u64,
    front: Arc<Semaphore>,
    permit: Option<OwnedSemaphorePermit>,
}

impl KeyLines {
    pub(crate) async fn wait(&self, key: u64, transaction: &Database) -> Option<Place> {
        let place = self.join(key);
        let permit = Arc::clone(&place.front).acquire_owned().await.ok()?;
        Some(place.at_the_front(permit, transaction))
    }

    /// Acquires the key's lock without waiting. Returns `None` if another transaction holds it.
    pub(crate) fn take(&self, key: u64, transaction: &Database) -> Option<Place> {
        let place = self.join(key);
        let permit = Arc::clone(&place.front).try_acquire_owned().ok()?;
        Some(place.at_the_front(permit, transaction))
    }

    pub(crate) fn holder(&self, key: u64) -> Option<Database> {
        lock(&self.0).get(&key)?.holder.clone()
    }

    fn join(&self, key: u64) -> Place {
        let mut lines = lock(&self.0);
        let line = lines.entry(key).or_insert_with(|| Line {
            front: Arc::new(Semaphore::new(1)),
            length: 0,
            holder: None,
        });
        line.length += 1;
        Place {
            lines: self.clone(),
            key,
            front: Arc::clone(&line.front),
            permit: None,
        }
    }
}

impl Place {
    fn at_the_front(mut self, permit: OwnedSemaphorePermit, transaction: &Database) -> Self {
        self.permit = Some(permit);
        if let Some(line) = lock(&self.lines.0).get_mut(&self.key) {
            line.holder = Some(transaction.clone());
        }
        self
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut lines = lock(&self.lines.0);
        let Some(line) = lines.get_mut(&self.key) else {
            return;
        };
        line.length -= 1;
        if line.length == 0 {
            lines.remove(&self.key);
        } else if self.permit.is_some() {
            line.holder = None;
        }
    }
}
