//! Cleaning up a month of reports that brief jobs have left, on a slow store.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};

use relaybus::admin::NeedKind;
use relaybus::clock::Timestamp;
use relaybus::event::EventId;
use relaybus::memory::{Memory, MemorySession, MemoryTransaction};
use relaybus::registry::HandlerId;
use relaybus::store::operate::*;
use relaybus::store::{EventStore, forward_store};
use relaybus::{Envelope, Error, Handler, MemoryStore, RelayBus};

use crate::kit::{Note, builder, ms, pass, secs, start_time};

const ALWAYS: Range<Timestamp> = Timestamp::EPOCH..Timestamp::MAX;
/// A job has run every ten minutes for a month.
const RUNS: u64 = 4_320;

/// A store whose writes of reports take half a second.
struct Slow {
    inner: MemoryStore,
    largest_read: AtomicUsize,
    /// Further writes of reports fail.
    writes_left: AtomicUsize,
    hides_sessions: AtomicBool,
}

async fn bus() -> RelayBus<Slow> {
    let inner = MemoryStore::new();
    let runs = (1..=RUNS).map(|run| Report {
        kind: ReportKind::WorkerMinute,
        at: start_time().before(secs(600 * run)),
        name: run.to_string(),
        body: r#"{"mail":{"handled":1}}"#.into(),
    });
    inner
        .put_reports(&Vec::from_iter(runs), Existing::Keep)
        .await
        .unwrap();
    let store = Slow {
        inner,
        largest_read: 0.into(),
        writes_left: usize::MAX.into(),
        hides_sessions: false.into(),
    };
    let mail = Handler::new("mail", |_: Envelope<Note>, _| async {});
    builder(store).handler(mail).build().unwrap()
}

async fn rows(bus: &RelayBus<Slow>, kind: ReportKind) -> Vec<Report> {
    bus.store()
        .inner
        .reports(kind, ALWAYS, usize::MAX)
        .await
        .unwrap()
}

async fn assert_total_is_unchanged(bus: &RelayBus<Slow>) {
    let points = bus.admin().figures(secs(40 * 86_400)).await.unwrap().points;
    assert_eq!(
        points.iter().map(|point| point.total.handled).sum::<u64>(),
        RUNS
    );
}

#[tokio::test(start_paused = true)]
async fn a_worker_keeps_reporting_while_it_merges_in_small_batches() {
    let bus = bus().await;
    bus.start().await.unwrap();
    for _ in 0..30 {
        let before = rows(&bus, ReportKind::Worker).await;
        pass(secs(12)).await;
        assert_ne!(rows(&bus, ReportKind::Worker).await, before);
    }
    assert_eq!(rows(&bus, ReportKind::Hour).await.len(), 30 * 24 - 1);
    assert!(bus.store().largest_read.load(SeqCst) <= 36);
    assert_total_is_unchanged(&bus).await;
}

#[tokio::test(start_paused = true)]
async fn a_purge_that_cannot_write_reports_succeeds_and_the_next_one_continues() {
    let bus = bus().await;
    for writes in [0, 1, 2, 101, 200, 70, 200] {
        bus.store().writes_left.store(writes, SeqCst);
        bus.purge_expired().await.unwrap();
        assert_total_is_unchanged(&bus).await;
    }
    assert_eq!(rows(&bus, ReportKind::WorkerMinute).await.len(), 0);
    assert_eq!(rows(&bus, ReportKind::Minute).await.len(), 24 * 6);
}

#[tokio::test(start_paused = true)]
async fn a_purge_keeps_the_report_of_a_silent_worker_until_its_session_has_ended() {
    let bus = bus().await;
    let web = builder(bus.store().inner.clone()).build().unwrap();
    bus.start().await.unwrap();
    pass(secs(15)).await;
    bus.store().writes_left.store(0, SeqCst);
    pass(secs(600)).await;

    web.purge_expired().await.unwrap();
    let needs = web.admin().overview().await.unwrap().needs;
    let kinds = Vec::from_iter(needs.iter().map(|need| need.kind));
    assert_eq!(kinds, [NeedKind::Impaired]);

    // The worker closes its session, but cannot write its last report.
    bus.stop().await.unwrap();
    assert_eq!(rows(&bus, ReportKind::Worker).await.len(), 1);
    web.purge_expired().await.unwrap();
    assert_eq!(rows(&bus, ReportKind::Worker).await, []);
    assert_eq!(rows(&bus, ReportKind::EndedWorker).await.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_purge_that_cannot_read_sessions_still_merges_hours() {
    let bus = bus().await;
    bus.start().await.unwrap();
    pass(secs(15)).await;
    bus.store().writes_left.store(0, SeqCst);
    bus.stop().await.unwrap();
    pass(secs(600)).await;
    assert_eq!(rows(&bus, ReportKind::Hour).await, []);

    bus.store().writes_left.store(usize::MAX, SeqCst);
    bus.store().hides_sessions.store(true, SeqCst);
    bus.purge_expired().await.unwrap();
    assert_eq!(rows(&bus, ReportKind::Worker).await.len(), 1);
    assert_ne!(rows(&bus, ReportKind::Hour).await, []);
}

impl Slow {
    fn write<'a>(&'a self, write: impl FnOnce() -> Answer<'a, ()> + Send + 'a) -> Answer<'a, ()> {
        Box::pin(async move {
            pass(ms(500)).await;
            match self
                .writes_left
                .fetch_update(SeqCst, SeqCst, |left| left.checked_sub(1))
            {
                Ok(_) => write().await,
                Err(_) => Err(Error::store("permission denied", None)),
            }
        })
    }
}

impl EventStore for Slow {
    type Family = Memory;
    type Transaction = MemoryTransaction;
    type Session = MemorySession;

    fn operate(&self) -> Option<&dyn AdminStore> {
        Some(self)
    }

    forward_store!(inner, except operate);
}

macro_rules! forward {
    ($($method:ident($($name:ident: $type:ty),*) -> $output:ty;)*) => {$(
        fn $method<'a>(&'a self, $($name: $type),*) -> Answer<'a, $output> {
            AdminStore::$method(&self.inner, $($name),*)
        }
    )*};
}

impl AdminStore for Slow {
    fn description(&self) -> String {
        self.inner.description()
    }

    fn lists_newest_first(&self) -> bool {
        self.inner.lists_newest_first()
    }

    fn reports(
        &self,
        kind: ReportKind,
        range: Range<Timestamp>,
        limit: usize,
    ) -> Answer<'_, Vec<Report>> {
        Box::pin(async move {
            let rows = self.inner.reports(kind, range, limit).await?;
            self.largest_read.fetch_max(rows.len(), SeqCst);
            Ok(rows)
        })
    }

    fn put_reports<'a>(&'a self, reports: &'a [Report], existing: Existing) -> Answer<'a, ()> {
        self.write(move || self.inner.put_reports(reports, existing))
    }

    fn delete_reports<'a>(
        &'a self,
        kind: ReportKind,
        range: Range<Timestamp>,
        name: Option<&'a str>,
    ) -> Answer<'a, ()> {
        self.write(move || self.inner.delete_reports(kind, range, name))
    }

    fn sessions(&self, now: Timestamp, steady: Timestamp) -> Answer<'_, Vec<Session>> {
        if self.hides_sessions.load(SeqCst) {
            return Box::pin(async { Err(Error::store("permission denied", None)) });
        }
        AdminStore::sessions(&self.inner, now, steady)
    }

    forward! {
        queues(counting: Counting, now: Timestamp) -> Vec<Queue>;
        page(listing: &'a Listing, after: Option<&'a str>, limit: usize) -> Page<Delivery>;
        locate(event: &'a EventId) -> Option<Located>;
        chain(delivery: &'a Delivery) -> Option<Chain>;
        dead_groups(handler: Option<&'a HandlerId>, counted: u64, limit: usize) -> Vec<DeadGroup>;
        count_dead(range: &'a DeadRange, counting: Counting) -> Count;
        events(search: EventSearch<'a>, limit: usize) -> Page<StoredEvent>;
        parked(handler: &'a HandlerId, after: Option<&'a str>, limit: usize) -> Page<Delivery>;
        count_completed() -> u64;
        rate_limits() -> Vec<relaybus::store::RateLimit>;
        pauses() -> Vec<Pause>;
        step(step: &'a Step) -> Record;
        records(before: Option<u64>, limit: usize) -> Vec<Record>;
    }
}
