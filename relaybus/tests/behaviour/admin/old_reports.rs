//! Cleaning up a month of reports that brief jobs have left, on a slow store.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};

use relaybus::admin::NeedKind;
use relaybus::clock::Timestamp;
use relaybus::store::operate::{AdminStore, Existing, Report, ReportKind};
use relaybus::store::{EventStore, Intercepted, Interceptor, Part};
use relaybus::{Envelope, Error, Handler, MemoryStore, RelayBus};

use crate::kit::{Note, builder, ms, pass, secs, start_time};

const ALWAYS: Range<Timestamp> = Timestamp::EPOCH..Timestamp::MAX;
/// A job has run every ten minutes for a month.
const RUNS: u64 = 4_320;

/// Makes writes of reports take half a second.
struct Slow {
    inner: MemoryStore,
    largest_read: AtomicUsize,
    /// Further writes of reports fail.
    writes_left: AtomicUsize,
    hides_sessions: AtomicBool,
}

async fn bus() -> RelayBus<Intercepted<MemoryStore, Slow>> {
    let inner = MemoryStore::new();
    let runs = (1..=RUNS).map(|run| Report {
        kind: ReportKind::WorkerMinute,
        at: start_time().before(secs(600 * run)),
        name: run.to_string(),
        body: r#"{"mail":{"handled":1}}"#.into(),
    });
    inner
        .parts()
        .admin
        .put_reports(&Vec::from_iter(runs), Existing::Keep)
        .await
        .unwrap();
    let slow = Slow {
        inner: inner.clone(),
        largest_read: 0.into(),
        writes_left: usize::MAX.into(),
        hides_sessions: false.into(),
    };
    let mail = Handler::new("mail", |_: Envelope<Note>, _| async {});
    builder(Intercepted::new(inner, slow))
        .handler(mail)
        .build()
        .unwrap()
}

async fn rows(bus: &RelayBus<Intercepted<MemoryStore, Slow>>, kind: ReportKind) -> Vec<Report> {
    bus.store()
        .inner
        .parts()
        .admin
        .reports(kind, ALWAYS, usize::MAX)
        .await
        .unwrap()
}

async fn assert_total_is_unchanged(bus: &RelayBus<Intercepted<MemoryStore, Slow>>) {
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

impl Interceptor for Slow {
    async fn call<'a, T: Send + 'a>(
        &'a self,
        _: Part,
        name: &'static str,
        work: impl Future<Output = relaybus::Result<T>> + Send + 'a,
    ) -> relaybus::Result<T> {
        let is_denied = match name {
            "put_reports" | "delete_reports" => {
                pass(ms(500)).await;
                let counted = |left: usize| left.checked_sub(1);
                self.writes_left
                    .try_update(SeqCst, SeqCst, counted)
                    .is_err()
            }
            "sessions" => self.hides_sessions.load(SeqCst),
            _ => false,
        };
        if is_denied {
            return Err(Error::store("permission denied", None));
        }
        work.await
    }

    async fn reports(
        &self,
        inner: &dyn AdminStore,
        kind: ReportKind,
        range: Range<Timestamp>,
        limit: usize,
    ) -> relaybus::Result<Vec<Report>> {
        let rows = inner.reports(kind, range, limit).await?;
        self.largest_read.fetch_max(rows.len(), SeqCst);
        Ok(rows)
    }
}
