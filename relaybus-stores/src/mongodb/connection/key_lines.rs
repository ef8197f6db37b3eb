//! The transactions of this process stand in line for a key.
//!
//! MongoDB lets no transaction wait for another: the second writer of a key's counter fails at
//! once. Publishers of a hot key that merely try again spend their time on aborting each other.
//! The line only saves that work; the counter keeps the order, with or without it.
//!
//! Only a transaction that has sent nothing waits, and it takes its keys in the order of their
//! hashes. So nobody waits in a circle.
//!
//! A transaction that has already sent a command cannot wait, because its snapshot would be outdated. If the bus can rerun it, it
//! fails as soon as it finds the line taken, and its next run waits in that line before it begins.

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
    /// The name of the transaction at the front.
    holder: Option<Database>,
}

/// A place in the line of a key, until it is dropped.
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

    /// The front of the line, if nobody is there.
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
