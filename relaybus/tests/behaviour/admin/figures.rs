//! The status reports that workers store: identity, version, and metrics per minute and hour.

use relaybus::DispatcherOptions;
use relaybus::admin::{Figure, WorkerState};
use relaybus::clock::Timestamp;
use relaybus::store::EventStore;
use relaybus::store::operate::{Existing, Report, ReportKind};

use super::shop::{Shop, handler, started};
use crate::kit::{ms, pass, secs};

const HOUR: u64 = 3_600;
const DAY: u64 = 24 * HOUR;

async fn total(shop: &Shop, seconds: u64) -> Figure {
    let mut sum = Figure::default();
    for point in shop.admin.figures(secs(seconds)).await.unwrap().points {
        sum.add(&point.total);
    }
    sum
}

async fn rows(shop: &Shop, kind: ReportKind) -> Vec<Report> {
    shop.store
        .parts()
        .admin
        .reports(kind, Timestamp::EPOCH..Timestamp::MAX, 1_000)
        .await
        .unwrap()
}

#[tokio::test(start_paused = true)]
async fn attempts_are_counted_and_timed() {
    let shop = Shop::new();
    shop.publish_many("h#slow", 4, "takes 3").await;
    shop.publish_many("h#fails", 2, "fails no").await;
    shop.publish_many("h#dies", 2, "dies no").await;
    shop.publish("orphan#waits", "").await;
    pass(secs(20)).await;
    let _worker = shop.worker("h").await;
    pass(secs(25)).await;
    let sum = total(&shop, HOUR).await;
    assert_eq!(
        (sum.handled, sum.failed, sum.dead, sum.failing()),
        (4, 2, 2, Some(0.5))
    );
    let kind = shop.admin.errors(None, 0..1).await.unwrap().kinds[0].id;
    assert_eq!(sum.dead_by_error, [(kind, 2)].into());
    assert!((secs(2)..secs(5)).contains(&sum.run.quantile(0.95).unwrap()));
    assert!((secs(16)..secs(33)).contains(&sum.wait.quantile(0.5).unwrap()));
    assert_eq!((sum.waiting, sum.oldest.as_secs()), (1, 30));
}

#[tokio::test(start_paused = true)]
async fn per_minute_metrics_of_workers_are_merged_without_double_counting() {
    let shop = Shop::new();
    let workers = [shop.worker("h").await, shop.worker("i").await];
    for round in 1..=60 {
        shop.publish(&format!("h#h{round}"), "").await;
        shop.publish_many(&format!("i#i{round}-"), 2, "").await;
        pass(secs(10)).await;
        assert_eq!(total(&shop, HOUR).await.handled, 3 * round);
        let rate = shop.admin.overview().await.unwrap().totals.per_minute;
        assert_eq!(rate, 3 * round.min(6), "round {round}");
    }
    assert_eq!(rows(&shop, ReportKind::Minute).await.len(), 7);
    let parts = rows(&shop, ReportKind::WorkerMinute).await;
    assert_eq!(parts.len(), 6);
    // Replace all workers. The new worker must merge the metrics rows that they left.
    for worker in workers {
        worker.stop().await.unwrap();
    }
    let _heir = shop.worker("h").await;
    pass(secs(300)).await;
    assert_eq!(rows(&shop, ReportKind::WorkerMinute).await, []);
    // Simulates a worker that crashed while deleting the rows that it had merged.
    shop.store
        .parts()
        .admin
        .put_reports(&parts[..1], Existing::Keep)
        .await
        .unwrap();
    for _ in 0..2 {
        assert_eq!(total(&shop, HOUR).await.handled, 180);
        pass(secs(90)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn hourly_metrics_are_kept_for_ninety_days() {
    let shop = Shop::new();
    let shift = async |round: u64| {
        let worker = shop.worker("h").await;
        for part in 0..3 {
            pass(secs(100)).await;
            shop.publish(&format!("h#e{round}-{part}"), "").await;
        }
        pass(secs(1)).await;
        worker.stop().await.unwrap();
    };
    // The workers start and stop before, on and after the hour.
    for (round, rest) in (1..).zip([3_100, 0, 3_200, 60, HOUR, 5 * HOUR, DAY, 1_700, 3 * DAY, 0]) {
        shift(round).await;
        pass(secs(rest)).await;
        assert_eq!(total(&shop, 30 * DAY).await.handled, 3 * round);
    }
    assert!(rows(&shop, ReportKind::Minute).await.len() <= 3);
    assert_eq!(total(&shop, DAY).await.handled, 3);
    let all = shop.admin.figures(std::time::Duration::MAX).await.unwrap();
    assert_eq!((all.step, all.points.len()), (secs(HOUR), 90 * 24 + 1));
    pass(secs(91 * DAY)).await;
    shift(0).await;
    assert_eq!(rows(&shop, ReportKind::Hour).await, []);
    assert_eq!(shop.admin.ended_workers(50).await.unwrap().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn each_deployment_or_rollback_records_the_service_version_once() {
    let shop = Shop::new();
    for (service, version) in [("a", "1"), ("b", "1"), ("a", "1"), ("a", "2"), ("a", "1")] {
        let bus = shop
            .bus()
            .source(service)
            .version(version)
            .handler(shop.handler("h"));
        started(bus).await.stop().await.unwrap();
    }
    let mut marks = rows(&shop, ReportKind::Version).await;
    assert_eq!(marks.len(), 4);
    // Simulates a second worker that started at the same time and also recorded the version.
    marks[3].at = marks[2].at.after(ms(1));
    shop.store
        .parts()
        .admin
        .put_reports(&marks, Existing::Keep)
        .await
        .unwrap();
    let marks = shop.admin.figures(secs(HOUR)).await.unwrap().versions;
    let marks: Vec<_> = marks
        .into_iter()
        .map(|mark| mark.service + &mark.version)
        .collect();
    assert_eq!(marks, ["a1", "b1", "a2", "a1"]);
}

#[tokio::test(start_paused = true)]
async fn the_overview_lists_versions_in_numerical_order() {
    let shop = Shop::new();
    let versions = ["0.9.0", "0.9.2", "0.9.10", "0.10.0", "2", "10", "v9", "v10"];
    let mut workers = Vec::new();
    for version in versions {
        let bus = shop.bus().version(version).handler(shop.handler("h"));
        workers.push(started(bus).await);
    }
    let overview = serde_json::to_value(shop.admin.overview().await.unwrap()).unwrap();
    assert_eq!(overview["versions"], serde_json::json!(versions));
}

#[tokio::test(start_paused = true)]
async fn a_worker_with_several_sessions_is_listed_once_until_it_stops() {
    let shop = Shop::new();
    shop.publish_many("h#e", 40, "takes 20").await;
    let options = DispatcherOptions::default().concurrency(6).sessions(3);
    let bus = started(
        shop.bus()
            .source("my-shöp")
            .dispatcher(options)
            .handler(shop.handler("h")),
    )
    .await;
    pass(secs(10)).await;
    let [worker] = bus.admin().workers().await.unwrap().try_into().unwrap();
    assert_eq!(
        (worker.state, worker.sessions.len()),
        (WorkerState::Alive, 3)
    );
    let report = worker.report.unwrap();
    assert_eq!(
        (&*report.service, report.running),
        ("my-shöp", report.slots)
    );
    let last_words = rows(&shop, ReportKind::Worker).await;
    shop.mend();
    bus.stop().await.unwrap();
    assert_eq!(shop.admin.workers().await.unwrap(), []);
    assert_eq!(
        shop.admin.ended_workers(5).await.unwrap()[0].state,
        WorkerState::Stopped
    );

    // Restore the worker's last report, as if it had crashed instead of stopping.
    shop.store
        .parts()
        .admin
        .put_reports(&last_words, Existing::Keep)
        .await
        .unwrap();
    let _heir = shop.worker("h").await;
    assert_eq!(
        shop.admin.workers().await.unwrap()[1].state,
        WorkerState::Gone
    );
    pass(secs(300)).await;
    assert_eq!(shop.admin.workers().await.unwrap().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_worker_without_metrics_still_writes_its_status() {
    let shop = Shop::new();
    let _worker = started(shop.bus().reports(false).handler(shop.handler("h"))).await;
    shop.publish("h#e", "").await;
    pass(secs(30)).await;
    let [worker] = shop.admin.workers().await.unwrap().try_into().unwrap();
    assert!(worker.runs(&handler("h")) && worker.report.is_some());
    assert_eq!(total(&shop, HOUR).await, Figure::default());
}
