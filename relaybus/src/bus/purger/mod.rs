//! Applies the retention: purges expired events and dead letters, and erases the payloads of finished events.

mod records;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use crate::admin::Admin;
use crate::clock::Timestamp;
use crate::engine::{DEFAULT_PURGE_BATCH, Engine, Records, Retention};
use crate::error::Result;
use crate::event::EventId;
use crate::observe::Stage;
use crate::store::{EraseRequest, PurgeRequest, Purged};
use crate::subscriptions::announce::TIMEOUT;
use crate::subscriptions::catch_up::catch_up;

/// How often the payloads of finished events are erased.
const ERASE_INTERVAL: Duration = Duration::from_secs(60);
/// The number of events in one store call.
const EVENTS_PER_CALL: usize = 2_000;

pub(super) struct Purger {
    engine: Arc<Engine>,
    /// Whether the store has a record of this bus's retention settings.
    has_recorded: AtomicBool,
}

impl Purger {
    pub(super) fn new(engine: Arc<Engine>) -> Arc<Self> {
        let has_recorded = AtomicBool::new(false);
        Arc::new(Self {
            engine,
            has_recorded,
        })
    }

    /// `first` is the monotonic time of the first purge.
    pub(super) async fn purge_regularly(self: Arc<Self>, first: Duration) {
        let engine: &Engine = &self.engine;
        let mut wait = first.saturating_sub(engine.clock.monotonic());
        loop {
            engine.clock.sleep(wait).await;
            wait = engine.options.retention.interval;
            engine.report_error(Stage::Purge, self.purge_if_needed().await);
        }
    }

    async fn purge_if_needed(&self) -> Result {
        self.finish_erasures().await;
        let now = self.engine.asked_now().await?;
        let retention = self.retention_of_purge().await?;
        if !retention.keeps_everything() {
            self.purge(retention, now).await?;
        }
        Ok(())
    }

    pub(super) async fn erase_regularly(self: Arc<Self>) {
        loop {
            let full = self.engine.finished_events.full();
            self.engine.timeout(ERASE_INTERVAL, full).await;
            self.erase_finished().await;
        }
    }

    /// After an error, the next purge erases the events.
    pub(super) async fn erase_finished(&self) {
        self.finish_own_erasures().await;
        let erased: Result = self.erase_collected().await;
        self.engine.report_error(Stage::Purge, erased);
    }

    /// Erases the events of this bus's handlers that have erased their own keys and have completed since.
    pub(super) async fn finish_own_erasures(&self) {
        // The count falls only afterwards, because a shutdown can abort this call and must then repeat it.
        let erasers = &self.engine.finished_events.erasers;
        if let count @ 1.. = erasers.load(Relaxed) {
            self.finish_erasures().await;
            let _ = erasers.compare_exchange(count, 0, Relaxed, Relaxed);
        }
    }

    async fn finish_erasures(&self) {
        let admin = Admin::new(self.engine.store.clone(), self.engine.clock.clone());
        let finished: Result = Box::pin(admin.finish_erasures()).await;
        self.engine.report_error(Stage::Purge, finished);
    }

    /// Deletes what is past its retention, in small store calls.
    pub(super) async fn purge_expired(&self) -> Result<Purged> {
        self.finish_erasures().await;
        let now = self.engine.asked_now().await?;
        self.purge(self.retention_of_purge().await?, now).await
    }

    async fn purge(&self, retention: Retention, now: Timestamp) -> Result<Purged> {
        let mut request = PurgeRequest::new(DEFAULT_PURGE_BATCH);
        request.completed_before = retention.completed_before(now);
        request.dead_before = retention.dead_before(now);
        // Events wait for the store's first worker, unless the application has limited their life.
        let store = &self.engine.store;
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
        let events = self.engine.finished_events.take();
        if events.is_empty() {
            return Ok(());
        }
        let records: Records = Records::read(self.engine.store.state()).await?;
        let retention = records.applied_to(self.settings());
        if !retention.erases() {
            return Ok(());
        }
        self.erase(&events, retention).await
    }

    /// Erases every finished event in the store.
    async fn erase_all(&self, retention: Retention) -> Result {
        let mut after: Option<String> = None;
        loop {
            let store = self.engine.store.retention();
            let page = store.unerased_events(after.as_deref()).await?;
            self.erase(&page.items, retention).await?;
            after = page.next;
            if after.is_none() {
                return Ok(());
            }
        }
    }

    /// Completes every catch-up, because a new subscription may be owed events that look finished.
    async fn catch_up(&self) -> Result {
        let engine: &Engine = &self.engine;
        Box::pin(catch_up(
            &engine.store,
            engine.clock.as_ref(),
            Some(TIMEOUT),
        ))
        .await
    }

    async fn erase(&self, events: &[EventId], retention: Retention) -> Result {
        if !events.is_empty() {
            self.catch_up().await?;
        }
        let store = self.engine.store.retention();
        for events in events.chunks(EVENTS_PER_CALL) {
            let mut request = EraseRequest::new(events);
            request.keeps_dead = !retention.erases_dead();
            store.erase_payloads(&request).await?;
        }
        Ok(())
    }
}
