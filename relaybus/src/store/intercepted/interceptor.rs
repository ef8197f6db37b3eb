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

    /// Replaces [`Outbox::open_session`]. The calls of the returned session are intercepted too.
    fn open_session<'a>(
        &'a self,
        inner: &'a dyn Outbox,
        request: &'a SessionRequest,
    ) -> impl Future<Output = Result<Box<dyn StoreSession>>> + Send + 'a {
        self.call(Part::Outbox, "open_session", async move {
            inner.open_session(request).await
        })
    }

    /// Replaces [`Outbox::list_timers`].
    fn list_timers<'a>(
        &'a self,
        inner: &'a dyn Outbox,
        query: &'a TimerQuery,
    ) -> impl Future<Output = Result<Vec<StoredTimer>>> + Send + 'a {
        self.call(Part::Outbox, "list_timers", async move {
            inner.list_timers(query).await
        })
    }

    /// Replaces [`Outbox::server_time`].
    fn server_time<'a>(
        &'a self,
        inner: &'a dyn Outbox,
    ) -> impl Future<Output = Result<Option<Timestamp>>> + Send + 'a {
        self.call(Part::Outbox, "server_time", async move {
            inner.server_time().await
        })
    }

    /// Replaces [`Outbox::watch`].
    fn watch<'a>(
        &'a self,
        inner: &'a dyn Outbox,
        wake: WakeUp,
    ) -> impl Future<Output = Result<Option<WatchGuard>>> + Send + 'a {
        self.call(
            Part::Outbox,
            "watch",
            async move { inner.watch(wake).await },
        )
    }

    /// Replaces [`StoreSession::turn`].
    fn turn<'a>(
        &'a self,
        inner: &'a mut dyn StoreSession,
        request: &'a TurnRequest<'a>,
    ) -> impl Future<Output = Result<Turn>> + Send + 'a {
        self.call(
            Part::Session,
            "turn",
            async move { inner.turn(request).await },
        )
    }

    /// Replaces [`StoreSession::settle`].
    fn settle<'a>(
        &'a self,
        inner: &'a mut dyn StoreSession,
        settlements: &'a [Settlement],
        now: Timestamp,
    ) -> impl Future<Output = Result<Vec<Settled>>> + Send + 'a {
        self.call(Part::Session, "settle", async move {
            inner.settle(settlements, now).await
        })
    }

    /// Replaces [`RetentionStore::purge`].
    fn purge<'a>(
        &'a self,
        inner: &'a dyn RetentionStore,
        request: &'a PurgeRequest,
    ) -> impl Future<Output = Result<Purged>> + Send + 'a {
        self.call(Part::Retention, "purge", async move {
            inner.purge(request).await
        })
    }

    /// Replaces [`AdminStore::requeue`].
    fn requeue<'a>(
        &'a self,
        inner: &'a dyn AdminStore,
        ids: &'a [DeliveryId],
        now: Timestamp,
    ) -> impl Future<Output = Result<Vec<Requeued>>> + Send + 'a {
        self.call(Part::Admin, "requeue", async move {
            inner.requeue(ids, now).await
        })
    }

    /// Replaces [`AdminStore::step`].
    fn step<'a>(
        &'a self,
        inner: &'a dyn AdminStore,
        step: &'a Step,
    ) -> impl Future<Output = Result<Record>> + Send + 'a {
        self.call(Part::Admin, "step", async move { inner.step(step).await })
    }

    /// Replaces [`AdminStore::reports`].
    fn reports<'a>(
        &'a self,
        inner: &'a dyn AdminStore,
        kind: ReportKind,
        range: Range<Timestamp>,
        limit: usize,
    ) -> impl Future<Output = Result<Vec<Report>>> + Send + 'a {
        self.call(Part::Admin, "reports", async move {
            inner.reports(kind, range, limit).await
        })
    }
}
