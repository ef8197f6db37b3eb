//! [`Admin`] itself: a store, a clock, and what its holder may see.

use std::fmt;
use std::sync::Arc;

use futures_util::{StreamExt, TryStreamExt, stream};

use super::access::Level;
use super::redaction::Redaction;
use crate::clock::{Clock, SystemClock, Timestamp};
use crate::error::{Error, Result};
use crate::store::operate::{AdminStore, Counting};
use crate::store::{AnyStore, EventStore};

/// Questions of one reading that are under way at once. A store may allow fewer.
const AT_ONCE: usize = 4;

/// Looks into a store and acts on it; see [the module](crate::admin). Cloning is cheap.
#[derive(Clone)]
pub struct Admin {
    store: AnyStore,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) level: Level,
    pub(super) redaction: Redaction,
    pub(super) counting: Counting,
}

impl Admin {
    /// For a program without a bus; one with a bus has [`RelayBus::admin`](crate::RelayBus::admin).
    pub fn over(store: impl EventStore) -> Self {
        Self::new(
            AnyStore::new(Arc::new(store)),
            Arc::new(SystemClock::default()),
        )
    }

    pub(crate) fn new(store: AnyStore, clock: Arc<dyn Clock>) -> Self {
        Self {
            store,
            clock,
            level: Level::Act,
            redaction: Redaction::usual(),
            counting: Counting::Bounded,
        }
    }

    /// Goes by another clock, where the store has none of its own.
    #[must_use]
    pub fn clock(mut self, clock: impl Clock) -> Self {
        self.clock = Arc::new(clock);
        self
    }

    /// Shows and does no more than `level` allows. Defaults to [`Level::Act`], and never rises again.
    #[must_use]
    pub fn at_most(mut self, level: Level) -> Self {
        self.level = self.level.min(level);
        self
    }

    /// Hides these fields of payloads and headers at any depth, beside `password`, `secret`, `token`,
    /// `authorization` and `card`. A name also hides those that have it as a word (`cardNumber`) or,
    /// from five letters on, at the end of one (`accesstoken`).
    ///
    /// Their values are taken out of the event's errors too, and no search finds them. Ids and
    /// ordering keys are never hidden.
    #[must_use]
    pub fn hide(mut self, fields: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        self.redaction = self.redaction.and(fields);
        self
    }

    /// Hides no field: for saving events as they are.
    #[must_use]
    pub fn hide_nothing(mut self) -> Self {
        self.redaction = Redaction::default();
        self
    }

    /// Counts queues to their end, however long that takes. Defaults to ending at 10,000.
    #[must_use]
    pub fn count_exactly(mut self) -> Self {
        self.counting = Counting::Exact;
        self
    }

    /// The most that it shows and does.
    #[must_use]
    pub fn level(&self) -> Level {
        self.level
    }

    /// Checks that the store answers and has its tables.
    ///
    /// # Errors
    /// The store's, which says how to make them.
    ///
    /// # Cancel safety
    /// Reads only.
    pub async fn verify(&self) -> Result {
        self.store.verify().await
    }

    /// The time by which deliveries are due.
    ///
    /// # Errors
    /// The store's.
    ///
    /// # Cancel safety
    /// Reads only.
    pub async fn now(&self) -> Result<Timestamp> {
        let told = self.store.server_time().await?;
        Ok(told.unwrap_or_else(|| self.clock.now()))
    }

    pub(super) fn store(&self) -> Result<&dyn AdminStore> {
        self.store.operate().ok_or_else(|| {
            Error::configuration(format!(
                "nobody can look into the store `{}`: implement `EventStore::operate` for it",
                self.store.name()
            ))
        })
    }
}

impl fmt::Debug for Admin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Admin")
            .field("store", &self.store)
            .field("level", &self.level)
            .finish_non_exhaustive()
    }
}

/// The answers to questions that do not depend on each other, in their order.
pub(super) async fn answers<T>(questions: Vec<impl Future<Output = Result<T>>>) -> Result<Vec<T>> {
    stream::iter(questions)
        .buffered(AT_ONCE)
        .try_collect()
        .await
}
