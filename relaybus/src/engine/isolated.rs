//! Tracks transactions that were opened with an explicit isolation level, and defers their notifications until they
//! commit.
//!
//! A transaction's isolation level cannot be read from its handle, which may be the database client's own connection.
//! The task that runs the transaction therefore carries a record of the level and the addresses of all handles that
//! the transaction lends out. The transaction does not move in memory while its closure runs, so a matching address
//! identifies it.
//!
//! Such a transaction may be retried. The notifications for its publishes (the observers' `publish_finished` hook and
//! the dispatcher's wake-up) are deferred until it commits, and are discarded if it rolls back.

use std::future::Future;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use smallvec::SmallVec;

use super::Engine;
use crate::event::EventType;
use crate::panics::lock;
use crate::store::{IsolationLevel, StoreTransaction, TypeRef};

tokio::task_local! {
    static RUNNING: Option<Arc<Isolated>>;
}

/// A transaction at an isolation level.
pub(crate) struct Isolated {
    level: IsolationLevel,
    addresses: SmallVec<usize, 4>,
    held: Mutex<Vec<Announcement>>,
    /// The transaction around this one, which is another.
    outer: Option<Arc<Self>>,
}

/// What is said about a publish once its transaction has committed.
pub(crate) struct Announcement {
    pub(crate) engine: Arc<Engine>,
    pub(crate) event_types: Vec<EventType>,
    /// How long the store took; none when no observer wants to know.
    pub(crate) duration: Option<Duration>,
}

impl Isolated {
    /// Describes a transaction that was just opened and stays where it is.
    pub(crate) fn of<T: StoreTransaction>(
        level: IsolationLevel,
        transaction: &mut T,
        handles: &[TypeRef],
    ) -> Arc<Self> {
        let mut addresses = SmallVec::new();
        addresses.push(std::ptr::from_mut(transaction).addr());
        for handle in handles {
            addresses.extend(
                transaction
                    .lend(handle.id())
                    .map(|lent| std::ptr::from_mut(lent).addr()),
            );
        }
        Arc::new(Self {
            level,
            addresses,
            held: Mutex::default(),
            outer: running(),
        })
    }

    /// The transaction at a level, among those that run around the caller, that lends what
    /// is at `address`.
    pub(crate) fn at(address: usize) -> Option<Arc<Self>> {
        std::iter::successors(running(), |one| one.outer.clone())
            .find(|one| one.addresses.contains(&address))
    }

    pub(crate) fn level(&self) -> IsolationLevel {
        self.level
    }

    /// Keeps an announcement for the commit.
    pub(crate) fn hold(&self, announcement: Announcement) {
        lock(&self.held).push(announcement);
    }

    /// Makes the announcements, after the commit.
    pub(crate) fn committed(&self) {
        let held = std::mem::take(&mut *lock(&self.held));
        for one in held {
            one.engine
                .report_publish(&one.event_types, one.duration, None);
        }
    }
}

fn running() -> Option<Arc<Isolated>> {
    RUNNING.try_with(Clone::clone).ok().flatten()
}

/// Runs `work` as part of the `isolated` transaction, or else of those that are around.
pub(crate) async fn within<R>(isolated: Option<Arc<Isolated>>, work: impl Future<Output = R>) -> R {
    RUNNING.scope(isolated.or_else(running), work).await
}
