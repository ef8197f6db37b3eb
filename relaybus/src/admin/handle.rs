//! The [`Admin`] handle: a store, a clock, an access level and redaction settings.

use std::fmt;
use std::sync::{Arc, Weak};

use futures_util::{StreamExt, TryStreamExt, stream};

use super::access::Level;
use crate::clock::{Clock, SystemClock, Timestamp};
use crate::engine::Engine;
use crate::error::Result;
use crate::event::redaction::Redaction;
use crate::store::operate::{AdminStore, Counting};
use crate::store::subscriptions::SubscriptionStore;
use crate::store::{AnyStore, EventStore};

/// The maximum number of concurrent queries in one call. A store may allow fewer.
const AT_ONCE: usize = 4;

/// A handle for inspecting a store and running admin actions on it. See [the module documentation](crate::admin)
/// for an example. Cloning is cheap.
#[derive(Clone)]
pub struct Admin {
    pub(crate) store: AnyStore,
    pub(crate) clock: Arc<dyn Clock>,
    /// The bus that this handle came from, which knows its own handlers even if no worker has reported them.
    pub(crate) engine: Weak<Engine>,
    pub(super) level: Level,
    pub(super) redaction: Redaction,
    pub(super) counting: Counting,
    pub(super) allows_unknown_handlers: bool,
}

impl Admin {
    /// Creates a handle for `store`, for use in a program that has no bus. If you have a bus, call
    /// [`RelayBus::admin`](crate::RelayBus::admin) instead.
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
            engine: Weak::new(),
            level: Level::Act,
            redaction: Redaction::usual(),
            counting: Counting::Bounded,
            allows_unknown_handlers: false,
        }
    }

    /// Sets the clock to use if the store does not provide a server time. Defaults to the system clock.
    #[must_use]
    pub fn clock(mut self, clock: impl Clock) -> Self {
        self.clock = Arc::new(clock);
        self
    }

    /// Restricts this `Admin` to the access level `level`. The default is [`Level::Act`]. Once lowered, the level
    /// cannot be raised again.
    #[must_use]
    pub fn at_most(mut self, level: Level) -> Self {
        self.level = self.level.min(level);
        self
    }

    /// Redacts these payload and header fields at any nesting depth, in addition to the usual names of passwords, keys,
    /// tokens, cookies and card data. A name in `fields` also matches any field name that contains it as a whole
    /// word, so `card` matches `cardNumber`. A name of five or more letters also matches the end of a word, so `token`
    /// matches `accesstoken`.
    ///
    /// The redacted values are also removed from the event's error messages, and searches do not find them. Ids
    /// and ordering keys are never redacted.
    ///
    /// A URL loses its password, its parameters with redacted names, and the parameters `code`, `key`, `otp`, `sig` and any that
    /// ends in `signature`.
    #[doc(alias("redact", "mask"))]
    #[must_use]
    pub fn hide(mut self, fields: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        self.redaction = self.redaction.and(fields);
        self
    }

    /// Disables all redaction, including the default fields. Use this to export events unchanged.
    ///
    /// It cannot restore the values that a worker removed from an error before storing it. Observers and tracers get the causes of
    /// such an error as text.
    #[must_use]
    pub fn hide_nothing(mut self) -> Self {
        self.redaction = Redaction::default();
        self
    }

    /// Makes this `Admin` count waiting deliveries and dead letters exactly, which can be slow on a large backlog. By
    /// default, counting stops at 10,000.
    #[must_use]
    pub fn count_exactly(mut self) -> Self {
        self.counting = Counting::Exact;
        self
    }

    /// Makes [`Admin::require_known`] accept every handler id, for example to pause a handler before its first
    /// deployment.
    #[must_use]
    pub fn allow_unknown_handlers(mut self) -> Self {
        self.allows_unknown_handlers = true;
        self
    }

    /// Returns the access level of this `Admin`, which limits the data that it shows and whether it can run actions.
    #[must_use]
    pub fn level(&self) -> Level {
        self.level
    }

    /// Checks that the store is reachable and that its tables exist.
    ///
    /// # Errors
    /// Returns the store's error. If tables are missing, the message explains how to create them.
    ///
    /// # Cancel safety
    /// This method only reads from the store, so it is safe to cancel.
    pub async fn verify(&self) -> Result {
        self.store.backend().verify().await
    }

    /// Returns the current time on the clock that determines when deliveries are due: the store's server time if it
    /// has one, and otherwise the clock of this `Admin`.
    ///
    /// # Errors
    /// Returns the store's error if a query fails.
    ///
    /// # Cancel safety
    /// This method only reads from the store, so it is safe to cancel.
    pub async fn now(&self) -> Result<Timestamp> {
        let told = self.store.outbox().server_time().await?;
        Ok(told.unwrap_or_else(|| self.clock.now()))
    }

    pub(crate) fn store(&self) -> &dyn AdminStore {
        self.store.admin()
    }

    pub(super) fn subscription_store(&self) -> &dyn SubscriptionStore {
        self.store.subscriptions()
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

/// Runs independent queries concurrently, and returns their results in the original order.
pub(super) async fn answers<T>(questions: Vec<impl Future<Output = Result<T>>>) -> Result<Vec<T>> {
    stream::iter(questions)
        .buffered(AT_ONCE)
        .try_collect()
        .await
}
