//! The hooks through which an intercepted store passes its calls.

use std::ops::Range;

use crate::clock::Timestamp;
use crate::error::Result;
use crate::store::operate::{AdminStore, Record, Report, ReportKind, Step};
use crate::store::timers::{StoredTimer, TimerQuery};
use crate::store::{
    AppendBatch, Appended, Backend, Capabilities, DeliveryId, EventStore, Family, Outbox,
    PurgeRequest, Purged, Requeued, RetentionStore, SessionRequest, Settled, Settlement,
    StoreSession, Turn, TurnRequest, TypeRef, WakeUp, WatchGuard,
};

/// The part of a store that a call belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Part {
    /// [`EventStore`], whose calls open or use a transaction.
    Transaction,
    /// [`Backend`].
    Backend,
    /// [`Outbox`].
    Outbox,
    /// [`StoreSession`]. Its method `close` has the name `close_session`.
    Session,
    /// [`RetentionStore`].
    Retention,
    /// [`SubscriptionStore`](crate::store::subscriptions::SubscriptionStore).
    Subscriptions,
    /// [`StateStore`](crate::store::StateStore).
    State,
    /// [`AdminStore`].
    Admin,
}

/// Declares hooks, whose default passes the inner part's method of the same name through [`Interceptor::call`].
macro_rules! hooks {
    ($($(#[$doc:meta])* fn $name:ident(inner: $inner:ty $(, $arg:ident: $type:ty)*) -> $output:ty, in $part:path;)+) => {
        $($(#[$doc])*
        fn $name<'a>(&'a self, inner: $inner $(, $arg: $type)*)
            -> impl Future<Output = Result<$output>> + Send + 'a {
            self.call($part, stringify!($name), async move { inner.$name($($arg),*).await })
        })+
    };
}

/// Observes or changes the calls of an [`Intercepted`](super::Intercepted) store. Any release may change this trait.
///
/// Every async call passes through [`call`](Self::call), unless you replace its own hook. To change a call that has no
/// hook, replace its part in [`Parts`](crate::store::Parts).
pub trait Interceptor: Send + Sync + 'static {
    /// Whether publishers may read the inner store's clock in their own transaction, which bypasses
    /// [`server_time`](Self::server_time).
    const KEEPS_CLOCK: bool = false;

    /// Runs `work`, which is the inner store's method `name`. The call reaches the store only if you await it.
    fn call<'a, T: Send + 'a>(
        &'a self,
        part: Part,
        name: &'static str,
        work: impl Future<Output = Result<T>> + Send + 'a,
    ) -> impl Future<Output = Result<T>> + Send + 'a {
        let _ = (part, name);
        work
    }

    /// Replaces [`Backend::name`].
    fn name(&self, inner: &dyn Backend) -> &'static str {
        inner.name()
    }

    /// Replaces [`Backend::capabilities`].
    fn capabilities(&self, inner: &dyn Backend) -> Capabilities {
        inner.capabilities()
    }

    /// Replaces [`Backend::handles`].
    fn handles(&self, inner: &dyn Backend) -> &'static [TypeRef] {
        inner.handles()
    }

    /// Replaces [`Backend::force_close`].
    fn force_close(&self, inner: &dyn Backend) {
        inner.force_close();
    }

    /// Replaces [`EventStore::append`].
    fn append<'c, S: EventStore>(
        &'c self,
        inner: &'c S,
        handle: <S::Family as Family>::Handle<'c>,
        batch: &AppendBatch,
    ) -> impl Future<Output = Result<Appended>> + Send {
        async move {
            let work = inner.append(handle, batch);
            self.call(Part::Transaction, "append", work).await
        }
    }

    hooks! {
        /// Replaces [`Outbox::open_session`]. The calls of the returned session are intercepted too.
        fn open_session(inner: &'a dyn Outbox, request: &'a SessionRequest)
            -> Box<dyn StoreSession>, in Part::Outbox;

        /// Replaces [`Outbox::list_timers`].
        fn list_timers(inner: &'a dyn Outbox, query: &'a TimerQuery)
            -> Vec<StoredTimer>, in Part::Outbox;

        /// Replaces [`Outbox::server_time`].
        fn server_time(inner: &'a dyn Outbox) -> Option<Timestamp>, in Part::Outbox;

        /// Replaces [`Outbox::watch`].
        fn watch(inner: &'a dyn Outbox, wake: WakeUp) -> Option<WatchGuard>, in Part::Outbox;

        /// Replaces [`StoreSession::turn`].
        fn turn(inner: &'a mut dyn StoreSession, request: &'a TurnRequest<'a>)
            -> Turn, in Part::Session;

        /// Replaces [`StoreSession::settle`].
        fn settle(inner: &'a mut dyn StoreSession, settlements: &'a [Settlement], now: Timestamp)
            -> Vec<Settled>, in Part::Session;

        /// Replaces [`RetentionStore::purge`].
        fn purge(inner: &'a dyn RetentionStore, request: &'a PurgeRequest)
            -> Purged, in Part::Retention;

        /// Replaces [`AdminStore::requeue`].
        fn requeue(inner: &'a dyn AdminStore, ids: &'a [DeliveryId], now: Timestamp)
            -> Vec<Requeued>, in Part::Admin;

        /// Replaces [`AdminStore::step`].
        fn step(inner: &'a dyn AdminStore, step: &'a Step) -> Record, in Part::Admin;

        /// Replaces [`AdminStore::reports`].
        fn reports(inner: &'a dyn AdminStore, kind: ReportKind, range: Range<Timestamp>, limit: usize)
            -> Vec<Report>, in Part::Admin;
    }
}
