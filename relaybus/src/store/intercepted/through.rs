//! Passes the calls of a store's parts through an interceptor.

// A method that kept its default here would bypass the inner store's implementation.
#![deny(clippy::missing_trait_methods)]

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use super::{Interceptor, Part};
use crate::clock::Timestamp;
use crate::event::{EventId, OrderingKey};
use crate::handler_id::HandlerId;
use crate::store::operate::{
    AdminStore, Answer, Chain, Count, Counting, DatabaseProblem, DeadGroup, DeadRange, Delivery,
    EventSearch, Existing, Listing, Located, Page, Pause, Queue, Record, Report, ReportKind,
    Session, Step, StoredEvent, Waiters,
};
use crate::store::subscriptions::{Decide, EventSummary, Scan, Subscription, SubscriptionStore};
use crate::store::timers::{StoredTimer, TimerQuery};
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

    fn setup(&self) -> Answer<'_, ()> {
        self.call(Part::Backend, "setup", move |inner| inner.backend.setup())
    }

    fn verify(&self) -> Answer<'_, ()> {
        self.call(Part::Backend, "verify", move |inner| inner.backend.verify())
    }

    fn close(&self) -> Answer<'_, ()> {
        self.call(Part::Backend, "close", move |inner| inner.backend.close())
    }

    fn force_close(&self) {
        self.interceptor.force_close(&*self.inner.backend)
    }
}

impl<I: Interceptor> Outbox for Through<I> {
    fn append_alone<'a>(&'a self, batch: &'a AppendBatch) -> Answer<'a, Appended> {
        self.call(Part::Outbox, "append_alone", move |inner| {
            inner.outbox.append_alone(batch)
        })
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

    fn inspect<'a>(&'a self, lease: &'a Lease) -> Answer<'a, LeaseState> {
        self.call(Part::Outbox, "inspect", move |inner| {
            inner.outbox.inspect(lease)
        })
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

    fn erase_payloads<'a>(&'a self, request: &'a EraseRequest<'a>) -> Answer<'a, u64> {
        self.call(Part::Retention, "erase_payloads", move |inner| {
            inner.retention.erase_payloads(request)
        })
    }

    fn unerased_events<'a>(&'a self, after: Option<&'a str>) -> Answer<'a, Page<EventId>> {
        self.call(Part::Retention, "unerased_events", move |inner| {
            inner.retention.unerased_events(after)
        })
    }
}

impl<I: Interceptor> SubscriptionStore for Through<I> {
    fn version(&self) -> Answer<'_, i64> {
        self.call(Part::Subscriptions, "version", move |inner| {
            inner.subscriptions.version()
        })
    }

    fn subscriptions(&self) -> Answer<'_, Vec<Subscription>> {
        self.call(Part::Subscriptions, "subscriptions", move |inner| {
            inner.subscriptions.subscriptions()
        })
    }

    fn change_subscriptions<'a>(&'a self, decide: Decide<'a>) -> Answer<'a, ()> {
        self.call(Part::Subscriptions, "change_subscriptions", move |inner| {
            inner.subscriptions.change_subscriptions(decide)
        })
    }

    fn renew_subscriptions<'a>(&'a self, subscriptions: &'a [Subscription]) -> Answer<'a, ()> {
        self.call(Part::Subscriptions, "renew_subscriptions", move |inner| {
            inner.subscriptions.renew_subscriptions(subscriptions)
        })
    }

    fn remove_subscriptions<'a>(&'a self, subscriptions: &'a [Subscription]) -> Answer<'a, ()> {
        self.call(Part::Subscriptions, "remove_subscriptions", move |inner| {
            inner.subscriptions.remove_subscriptions(subscriptions)
        })
    }

    fn advance_version(&self) -> Answer<'_, ()> {
        self.call(Part::Subscriptions, "advance_version", move |inner| {
            inner.subscriptions.advance_version()
        })
    }

    fn open_transactions(&self) -> Answer<'_, Vec<String>> {
        self.call(Part::Subscriptions, "open_transactions", move |inner| {
            inner.subscriptions.open_transactions()
        })
    }

    fn prepared_transactions(&self) -> Answer<'_, Vec<String>> {
        self.call(Part::Subscriptions, "prepared_transactions", move |inner| {
            inner.subscriptions.prepared_transactions()
        })
    }

    fn prepare_handlers<'a>(&'a self, handlers: &'a [HandlerId]) -> Answer<'a, ()> {
        self.call(Part::Subscriptions, "prepare_handlers", move |inner| {
            inner.subscriptions.prepare_handlers(handlers)
        })
    }

    fn scan_events<'a>(
        &'a self,
        scan: Scan<'a>,
        after: Option<&'a str>,
        limit: usize,
    ) -> Answer<'a, Page<EventSummary>> {
        self.call(Part::Subscriptions, "scan_events", move |inner| {
            inner.subscriptions.scan_events(scan, after, limit)
        })
    }
}

impl<I: Interceptor> StateStore for Through<I> {
    fn read_state(&self, kind: StateKind) -> Answer<'_, Vec<(String, String)>> {
        self.call(Part::State, "read_state", move |inner| {
            inner.state.read_state(kind)
        })
    }

    fn write_state<'a>(
        &'a self,
        kind: StateKind,
        name: &'a str,
        body: Option<&'a str>,
        existing: Existing,
    ) -> Answer<'a, ()> {
        self.call(Part::State, "write_state", move |inner| {
            inner.state.write_state(kind, name, body, existing)
        })
    }
}

impl<I: Interceptor> AdminStore for Through<I> {
    fn description(&self) -> String {
        self.inner.admin.description()
    }

    fn queues(&self, counting: Counting, now: Timestamp) -> Answer<'_, Vec<Queue>> {
        self.call(Part::Admin, "queues", move |inner| {
            inner.admin.queues(counting, now)
        })
    }

    fn count_retries<'a>(
        &'a self,
        handler: &'a HandlerId,
        after: Timestamp,
        counting: Counting,
    ) -> Answer<'a, Count> {
        self.call(Part::Admin, "count_retries", move |inner| {
            inner.admin.count_retries(handler, after, counting)
        })
    }

    fn list_deliveries<'a>(
        &'a self,
        query: &'a DeliveryQuery,
        now: Timestamp,
    ) -> Answer<'a, DeliveryPage> {
        self.call(Part::Admin, "list_deliveries", move |inner| {
            inner.admin.list_deliveries(query, now)
        })
    }

    fn list_events<'a>(&'a self, query: &'a EventQuery) -> Answer<'a, EventPage> {
        self.call(Part::Admin, "list_events", move |inner| {
            inner.admin.list_events(query)
        })
    }

    fn statistics(&self, now: Timestamp) -> Answer<'_, Statistics> {
        self.call(Part::Admin, "statistics", move |inner| {
            inner.admin.statistics(now)
        })
    }

    fn backlog(&self) -> Answer<'_, Vec<HandlerBacklog>> {
        self.call(Part::Admin, "backlog", move |inner| inner.admin.backlog())
    }

    fn page<'a>(
        &'a self,
        listing: &'a Listing,
        after: Option<&'a str>,
        limit: usize,
    ) -> Answer<'a, Page<Delivery>> {
        self.call(Part::Admin, "page", move |inner| {
            inner.admin.page(listing, after, limit)
        })
    }

    fn parked<'a>(
        &'a self,
        handler: &'a HandlerId,
        after: Option<&'a str>,
        limit: usize,
    ) -> Answer<'a, Page<Delivery>> {
        self.call(Part::Admin, "parked", move |inner| {
            inner.admin.parked(handler, after, limit)
        })
    }

    fn locate<'a>(&'a self, event: &'a EventId) -> Answer<'a, Option<Located>> {
        self.call(Part::Admin, "locate", move |inner| {
            inner.admin.locate(event)
        })
    }

    fn locate_deliveries<'a>(&'a self, ids: &'a [DeliveryId]) -> Answer<'a, Vec<Delivery>> {
        self.call(Part::Admin, "locate_deliveries", move |inner| {
            inner.admin.locate_deliveries(ids)
        })
    }

    fn chain<'a>(&'a self, delivery: &'a Delivery) -> Answer<'a, Option<Chain>> {
        self.call(Part::Admin, "chain", move |inner| {
            inner.admin.chain(delivery)
        })
    }

    fn dead_groups<'a>(
        &'a self,
        handler: Option<&'a HandlerId>,
        counted: u64,
        limit: usize,
    ) -> Answer<'a, Vec<DeadGroup>> {
        self.call(Part::Admin, "dead_groups", move |inner| {
            inner.admin.dead_groups(handler, counted, limit)
        })
    }

    fn count_dead<'a>(&'a self, range: &'a DeadRange, counting: Counting) -> Answer<'a, Count> {
        self.call(Part::Admin, "count_dead", move |inner| {
            inner.admin.count_dead(range, counting)
        })
    }

    fn count_completed(&self) -> Answer<'_, u64> {
        self.call(Part::Admin, "count_completed", move |inner| {
            inner.admin.count_completed()
        })
    }

    fn events<'a>(
        &'a self,
        search: EventSearch<'a>,
        limit: usize,
    ) -> Answer<'a, Page<StoredEvent>> {
        self.call(Part::Admin, "events", move |inner| {
            inner.admin.events(search, limit)
        })
    }

    fn ids_of_key<'a>(
        &'a self,
        key: &'a OrderingKey,
        after: Option<&'a str>,
    ) -> Answer<'a, Page<EventId>> {
        self.call(Part::Admin, "ids_of_key", move |inner| {
            inner.admin.ids_of_key(key, after)
        })
    }

    fn lists_newest_first(&self) -> bool {
        self.inner.admin.lists_newest_first()
    }

    fn sessions(&self, now: Timestamp, steady: Timestamp) -> Answer<'_, Vec<Session>> {
        self.call(Part::Admin, "sessions", move |inner| {
            inner.admin.sessions(now, steady)
        })
    }

    fn pauses(&self) -> Answer<'_, Vec<Pause>> {
        self.call(Part::Admin, "pauses", move |inner| inner.admin.pauses())
    }

    fn rate_limits(&self) -> Answer<'_, Vec<RateLimit>> {
        self.call(Part::Admin, "rate_limits", move |inner| {
            inner.admin.rate_limits()
        })
    }

    fn database_problems(&self, now: Timestamp) -> Answer<'_, Vec<DatabaseProblem>> {
        self.call(Part::Admin, "database_problems", move |inner| {
            inner.admin.database_problems(now)
        })
    }

    fn held_locks(&self, now: Timestamp) -> Answer<'_, Vec<(Waiters, DatabaseProblem)>> {
        self.call(Part::Admin, "held_locks", move |inner| {
            inner.admin.held_locks(now)
        })
    }

    fn step<'a>(&'a self, step: &'a Step) -> Answer<'a, Record> {
        Box::pin(self.interceptor.step(&*self.inner.admin, step))
    }

    fn requeue<'a>(&'a self, ids: &'a [DeliveryId], now: Timestamp) -> Answer<'a, Vec<Requeued>> {
        Box::pin(self.interceptor.requeue(&*self.inner.admin, ids, now))
    }

    fn purge_slack(&self) -> Duration {
        self.inner.admin.purge_slack()
    }

    fn records(&self, before: Option<u64>, limit: usize) -> Answer<'_, Vec<Record>> {
        self.call(Part::Admin, "records", move |inner| {
            inner.admin.records(before, limit)
        })
    }

    fn put_reports<'a>(&'a self, reports: &'a [Report], existing: Existing) -> Answer<'a, ()> {
        self.call(Part::Admin, "put_reports", move |inner| {
            inner.admin.put_reports(reports, existing)
        })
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

    fn report_time(&self, kind: ReportKind, newer: usize) -> Answer<'_, Option<Timestamp>> {
        self.call(Part::Admin, "report_time", move |inner| {
            inner.admin.report_time(kind, newer)
        })
    }

    fn delete_reports<'a>(
        &'a self,
        kind: ReportKind,
        range: Range<Timestamp>,
        name: Option<&'a str>,
    ) -> Answer<'a, ()> {
        self.call(Part::Admin, "delete_reports", move |inner| {
            inner.admin.delete_reports(kind, range, name)
        })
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
