//! Applies the retention: purges expired events and dead letters, and erases the payloads of finished events.

mod records;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use crate::admin::Admin;
use crate::clock::{Clock, Timestamp};
use crate::engine::{
    DEFAULT_PURGE_BATCH, Engine, FinishedEvents, Records, Retention, RetentionOptions, StoreClock,
};
use crate::error::Result;
use crate::event::EventId;
use crate::observe::{Observers, Stage};
use crate::store::{AnyStore, EraseRequest, PurgeRequest, Purged};
use crate::subscriptions::announce::TIMEOUT;
use crate::subscriptions::catch_up::catch_up;

/// How often the payloads of finished events are erased.
const ERASE_INTERVAL: Duration = Duration::from_secs(60);
/// The number of events in one store call.
const EVENTS_PER_CALL: usize = 2_000;

pub(super) struct Purger {
    store: AnyStore,
    clock: Arc<dyn Clock>,
    time: Arc<StoreClock>,
    observers: Observers,
    options: RetentionOptions,
    /// The bus's source, which its retention records name.
    service: String,
    finished: Arc<FinishedEvents>,
    /// Whether the store has a record of this bus's retention settings.
    has_recorded: AtomicBool,
}

impl Purger {
    pub(super) fn new(engine: &Engine) -> Arc<Self> {
        Arc::new(Self {
            store: engine.store.clone(),
            clock: engine.clock.clone(),
            time: engine.time.clone(),
            observers: engine.observers.clone(),
            options: engine.options.retention.clone(),
            service: engine.options.source.to_string(),
            finished: engine.finished_events.clone(),
            has_recorded: AtomicBool::new(false),
        })
    }

    /// `first` is the monotonic time of the first purge.
    pub(super) async fn purge_regularly(self: Arc<Self>, first: Duration) {
        let mut wait = first.saturating_sub(self.clock.monotonic());
        loop {
            self.clock.sleep(wait).await;
            wait = self.options.interval;
            let purged: Result<Purged> = self.purge(true).await;
            self.observers.report(Stage::Purge, purged.map(drop));
        }
    }

    pub(super) async fn erase_regularly(self: Arc<Self>) {
        loop {
            let full = self.finished.full();
            self.clock.timeout(ERASE_INTERVAL, full).await;
            self.erase_finished().await;
        }
    }

    /// Whether [`Self::erase_finished`] may find work.
    pub(super) fn has_erasures(&self) -> bool {
        self.options.erases_payloads() || self.finished.erasers.load(Relaxed) > 0
    }

    /// After an error, the next purge erases the events.
    pub(super) async fn erase_finished(&self) {
        self.finish_own_erasures().await;
        let erased: Result = self.erase_collected().await;
        self.observers.report(Stage::Purge, erased);
    }

    /// Erases the events of this bus's handlers that have erased their own keys and have completed since.
    pub(super) async fn finish_own_erasures(&self) {
        // The count falls only afterwards, because a shutdown can abort this call and must then repeat it.
        let erasers = &self.finished.erasers;
        if let count @ 1.. = erasers.load(Relaxed) {
            self.finish_erasures().await;
            let _ = erasers.compare_exchange(count, 0, Relaxed, Relaxed);
        }
    }

    async fn finish_erasures(&self) {
        let admin = Admin::new(self.store.clone(), self.clock.clone());
        let finished: Result = Box::pin(admin.finish_erasures()).await;
        self.observers.report(Stage::Purge, finished);
    }

    /// Deletes what is past its retention, in small store calls. A regular purge is skipped if the retention keeps everything.
    pub(super) async fn purge(&self, is_regular: bool) -> Result<Purged> {
        self.finish_erasures().await;
        let now: Timestamp = self.time.asked_now().await?;
        let retention: Retention = self.retention_of_purge().await?;
        if is_regular && retention.keeps_everything() {
            return Ok(Purged::default());
        }
        let mut request = PurgeRequest::new(DEFAULT_PURGE_BATCH);
        request.completed_before = retention.completed_before(now);
        request.dead_before = retention.dead_before(now);
        // Events wait for the store's first worker, unless the application has limited their life.
        let store = &self.store;
        request.spares_waiting =
            !self.limits_events() && store.subscriptions().subscriptions().await?.is_empty();
        let mut total = Purged::default();
        loop {
            self.catch_up().await?;
            let purged = store.retention().purge(&request).await?;
            total.events += purged.events;
            total.dead += purged.dead;
            total.records += purged.records;
            if !purged.more {
                break;
            }
        }
        if retention.erases() {
            self.erase_all(retention).await?;
        }
        self.record_purge(now).await;
        crate::reports::purge(store.admin(), now).await;
        Ok(total)
    }

    /// Erases the collected events.
    async fn erase_collected(&self) -> Result {
        let events = self.finished.take();
        if events.is_empty() {
            return Ok(());
        }
        let records: Records = Records::read(self.store.state()).await?;
        let retention = records.applied_to(self.options.settings());
        if !retention.erases() {
            return Ok(());
        }
        self.erase(&events, retention).await
    }

    /// Erases every finished event in the store.
    async fn erase_all(&self, retention: Retention) -> Result {
        let mut after: Option<String> = None;
        loop {
            let store = self.store.retention();
            let page = store.unerased_events(after.as_deref()).await?;
            self.erase(&page.items, retention).await?;
            after = page.next;
            if after.is_none() {
                return Ok(());
            }
        }
    }

    /// Completes every catch-up, because a new subscription may still need events that look finished.
    async fn catch_up(&self) -> Result {
        Box::pin(catch_up(&self.store, &*self.clock, Some(TIMEOUT))).await
    }

    async fn erase(&self, events: &[EventId], retention: Retention) -> Result {
        if !events.is_empty() {
            self.catch_up().await?;
        }
        let store = self.store.retention();
        for events in events.chunks(EVENTS_PER_CALL) {
            let mut request = EraseRequest::new(events);
            request.keeps_dead = !retention.erases_dead();
            store.erase_payloads(&request).await?;
        }
        Ok(())
    }
}
