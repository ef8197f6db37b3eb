//! Passes the calls of a store's parts through an interceptor.

// A method that kept its default here would bypass the inner store's implementation.
#![deny(clippy::missing_trait_methods)]

use std::ops::Range;
use std::sync::Arc;

use super::{Interceptor, Part};
use crate::clock::Timestamp;
use crate::event::{EventId, HandlerId, OrderingKey};
use crate::store::operate::{
    AdminStore, Answer, Chain, Count, Counting, DatabaseProblem, DeadGroup, DeadRange, Delivery,
    DeliveryFacts, EventSearch, Existing, Listing, Located, Page, Pause, Queue, Record, Report,
    ReportKind, Session, Sought, Step, StoredEvent, Waiters,
};
use crate::store::subscriptions::{Decide, EventSummary, Scan, Subscription, SubscriptionStore};
use crate::store::timers::{StoredTimer, TimerFound, TimerQuery, TimerWrite};
use crate::store::{
    AppendBatch, Appended, Backend, Capabilities, Database, DeliveryId, DeliveryPage,
    DeliveryQuery, EraseRequest, EventPage, EventQuery, HandlerBacklog, Lease, LeaseState, Outbox,
    Parts, PurgeRequest, Purged, RateLimit, Requeued, RetentionStore, SessionRequest, Settled,
    Settlement, StateKind, StateStore, Statistics, StoreFault, StoreSession, Turn, TurnRequest,
    TypeRef, WakeUp, WatchGuard,
};

impl Parts {
    /// Returns parts that pass every call of these parts through `interceptor`. A wrapper with its own transaction type
    /// uses this method instead of [`Intercepted`](super::Intercepted).
    #[must_use]
    pub fn intercepted<I: Interceptor>(&self, interceptor: Arc<I>) -> Self {
        let through = Arc::new(Through {
            inner: self.clone(),
            interceptor,
        });
        Self {
            backend: through.clone(),
            outbox: through.clone(),
            retention: through.clone(),
            subscriptions: through.clone(),
            state: through.clone(),
            admin: through,
            share: self.share.clone(),
        }
    }
}

struct Through<I> {
    inner: Parts,
    interceptor: Arc<I>,
}

impl<I: Interceptor> Through<I> {
    /// Starts the inner call only when the interceptor awaits it.
    fn call<'a, T: Send + 'a>(
        &'a self,
        part: Part,
        name: &'static str,
        start: impl FnOnce(&'a Parts) -> Answer<'a, T> + Send + 'a,
    ) -> Answer<'a, T> {
        let work = async move { start(&self.inner).await };
        Box::pin(self.interceptor.call(part, name, work))
    }
}

/// Implements the methods that have no hook of their own in [`Interceptor`]. Each one calls the method of the same name
/// on the inner part `$field`, through [`Interceptor::call`]. Arguments may borrow for `'a`.
macro_rules! forward {
    ($part:expr => $field:ident; $(fn $name:ident($($arg:ident: $type:ty),*) -> $output:ty;)+) => {
        $(fn $name<'a>(&'a self, $($arg: $type),*) -> Answer<'a, $output> {
            self.call($part, stringify!($name), move |inner| inner.$field.$name($($arg),*))
        })+
    };
}

impl<I: Interceptor> Backend for Through<I> {
    fn name(&self) -> &'static str {
        self.interceptor.name(&*self.inner.backend)
    }

    fn capabilities(&self) -> Capabilities {
        self.interceptor.capabilities(&*self.inner.backend)
    }

    fn handles(&self) -> &'static [TypeRef] {
        self.interceptor.handles(&*self.inner.backend)
    }

    fn database(&self) -> Option<&Database> {
        self.inner.backend.database()
    }

    fn is_serialization_failure(&self, error: &(dyn std::error::Error + 'static)) -> bool {
        self.inner.backend.is_serialization_failure(error)
    }

    fn fault_in(&self, error: &(dyn std::error::Error + 'static)) -> Option<StoreFault> {
        self.inner.backend.fault_in(error)
    }

    forward! {
        Part::Backend => backend;
        fn setup() -> ();
        fn verify() -> ();
        fn close() -> ();
    }

    fn force_close(&self) {
        self.interceptor.force_close(&*self.inner.backend)
    }
}

impl<I: Interceptor> Outbox for Through<I> {
    forward! {
        Part::Outbox => outbox;
        fn append_alone(batch: &'a AppendBatch) -> Appended;
        fn inspect(lease: &'a Lease) -> LeaseState;
    }

    fn open_session<'a>(
        &'a self,
        request: &'a SessionRequest,
    ) -> Answer<'a, Box<dyn StoreSession>> {
        Box::pin(async move {
            let inner = self
                .interceptor
                .open_session(&*self.inner.outbox, request)
                .await?;
            let interceptor = Arc::clone(&self.interceptor);
            Ok(Box::new(InterceptedSession { inner, interceptor }) as Box<dyn StoreSession>)
        })
    }

    /// Declines, so that the wrapper sees the timer's transaction on every store.
    fn put_timer_alone<'a>(&'a self, _: &'a TimerWrite<'a>) -> Answer<'a, Option<TimerFound>> {
        Box::pin(std::future::ready(Ok(None)))
    }

    fn list_timers<'a>(&'a self, query: &'a TimerQuery) -> Answer<'a, Vec<StoredTimer>> {
        Box::pin(self.interceptor.list_timers(&*self.inner.outbox, query))
    }

    fn server_time(&self) -> Answer<'_, Option<Timestamp>> {
        Box::pin(self.interceptor.server_time(&*self.inner.outbox))
    }

    fn watch(&self, wake: WakeUp) -> Answer<'_, Option<WatchGuard>> {
        Box::pin(self.interceptor.watch(&*self.inner.outbox, wake))
    }
}

impl<I: Interceptor> RetentionStore for Through<I> {
    fn purge<'a>(&'a self, request: &'a PurgeRequest) -> Answer<'a, Purged> {
        Box::pin(self.interceptor.purge(&*self.inner.retention, request))
    }

    forward! {
        Part::Retention => retention;
        fn erase_payloads(request: &'a EraseRequest<'a>) -> u64;
        fn unerased_events(after: Option<&'a str>) -> Page<EventId>;
    }
}

impl<I: Interceptor> SubscriptionStore for Through<I> {
    forward! {
        Part::Subscriptions => subscriptions;
        fn version() -> i64;
        fn subscriptions() -> Vec<Subscription>;
        fn change_subscriptions(decide: Decide<'a>) -> ();
        fn renew_subscriptions(subscriptions: &'a [Subscription]) -> ();
        fn remove_subscriptions(subscriptions: &'a [Subscription]) -> ();
        fn advance_version() -> ();
        fn open_transactions() -> Vec<String>;
        fn prepared_transactions() -> Vec<String>;
        fn oldest_event_at() -> Option<Timestamp>;
        fn prepare_handlers(handlers: &'a [HandlerId]) -> ();
        fn scan_events(scan: Scan<'a>, after: Option<&'a str>, limit: usize) -> Page<EventSummary>;
    }
}

impl<I: Interceptor> StateStore for Through<I> {
    forward! {
        Part::State => state;
        fn read_state(kind: StateKind, prefix: &'a str) -> Vec<(String, String)>;
        fn write_state(kind: StateKind, records: &'a [(&'a str, &'a str)], existing: Existing) -> ();
        fn delete_state(kind: StateKind, name: &'a str) -> ();
    }
}

impl<I: Interceptor> AdminStore for Through<I> {
    fn description(&self) -> String {
        self.inner.admin.description()
    }

    forward! {
        Part::Admin => admin;
        fn queues(counting: Counting, now: Timestamp) -> Vec<Queue>;
        fn count_retries(handler: &'a HandlerId, after: Timestamp, counting: Counting) -> Count;
        fn list_deliveries(query: &'a DeliveryQuery, now: Timestamp) -> DeliveryPage;
        fn list_events(query: &'a EventQuery) -> EventPage;
        fn statistics(now: Timestamp) -> Statistics;
        fn backlog() -> Vec<HandlerBacklog>;
        fn page(listing: &'a Listing, after: Option<&'a str>, limit: usize) -> Page<Delivery>;
        fn locate(event: &'a EventId) -> Option<Located>;
        fn locate_deliveries(ids: &'a [DeliveryId]) -> Vec<Delivery>;
        fn delivery_facts(sought: &'a [Sought]) -> Vec<DeliveryFacts>;
        fn chain(delivery: &'a Delivery) -> Option<Chain>;
        fn chains(deliveries: &'a [Delivery]) -> Vec<Option<Chain>>;
        fn dead_groups(handler: Option<&'a HandlerId>, counted: u64, limit: usize)
            -> Vec<DeadGroup>;
        fn count_dead(range: &'a DeadRange, counting: Counting) -> Count;
        fn count_completed() -> u64;
        fn events(search: EventSearch<'a>, limit: usize) -> Page<StoredEvent>;
        fn has_timers() -> bool;
        fn ids_of_key(key: &'a OrderingKey, after: Option<&'a str>) -> Page<EventId>;
        fn sessions(now: Timestamp, monotonic: Timestamp) -> Vec<Session>;
        fn pauses() -> Vec<Pause>;
        fn rate_limits() -> Vec<RateLimit>;
        fn database_problems(now: Timestamp) -> Vec<DatabaseProblem>;
        fn held_locks(now: Timestamp) -> Vec<(Waiters, DatabaseProblem)>;
        fn records(before: Option<u64>, limit: usize) -> Vec<Record>;
        fn unfinished_records() -> Vec<Record>;
        fn put_reports(reports: &'a [Report], existing: Existing) -> ();
        fn report_time(kind: ReportKind, newer: usize) -> Option<Timestamp>;
        fn delete_reports(kind: ReportKind, range: Range<Timestamp>, name: Option<&'a str>) -> ();
    }

    fn step<'a>(&'a self, step: &'a Step) -> Answer<'a, Record> {
        Box::pin(self.interceptor.step(&*self.inner.admin, step))
    }

    fn requeue<'a>(&'a self, ids: &'a [DeliveryId], now: Timestamp) -> Answer<'a, Vec<Requeued>> {
        Box::pin(self.interceptor.requeue(&*self.inner.admin, ids, now))
    }

    fn reports(
        &self,
        kind: ReportKind,
        range: Range<Timestamp>,
        limit: usize,
    ) -> Answer<'_, Vec<Report>> {
        Box::pin(
            self.interceptor
                .reports(&*self.inner.admin, kind, range, limit),
        )
    }
}

struct InterceptedSession<I> {
    inner: Box<dyn StoreSession>,
    interceptor: Arc<I>,
}

impl<I: Interceptor> StoreSession for InterceptedSession<I> {
    fn turn<'a>(&'a mut self, request: &'a TurnRequest<'a>) -> Answer<'a, Turn> {
        Box::pin(self.interceptor.turn(&mut *self.inner, request))
    }

    fn settle<'a>(
        &'a mut self,
        settlements: &'a [Settlement],
        now: Timestamp,
    ) -> Answer<'a, Vec<Settled>> {
        Box::pin(self.interceptor.settle(&mut *self.inner, settlements, now))
    }

    fn close(self: Box<Self>, now: Timestamp) -> Answer<'static, ()> {
        let Self { inner, interceptor } = *self;
        let work = async move { inner.close(now).await };
        Box::pin(async move { interceptor.call(Part::Session, "close_session", work).await })
    }
}
