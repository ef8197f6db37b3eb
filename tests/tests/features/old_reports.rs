//! Purges merge and remove the reports that brief jobs have left.

use std::ops::Range;
use std::time::Duration;

use relaybus::RelayBus;
use relaybus::admin::{Action, Actor, Admin};
use relaybus::clock::Timestamp;
use relaybus::store::EventStore;
use relaybus::store::operate::{Existing, Report, ReportKind};
use relaybus_tests::database::TestDatabase;

const DAY: Duration = Duration::from_secs(86_400);
const ALWAYS: Range<Timestamp> = Timestamp::EPOCH..Timestamp::MAX;
/// A job has run every four minutes, this many times.
const RUNS: u32 = 1_500;

pub(crate) async fn every_purge_removes_old_reports_and_keeps_the_totals(database: &TestDatabase) {
    let bus = RelayBus::builder(database.open().await).build().unwrap();
    bus.store().setup().await.unwrap();
    let (admin, store) = (bus.admin(), &*bus.store().parts().admin);
    let now = admin.figures(Duration::ZERO).await.unwrap().points[0].at;
    let count = async |kind| store.reports(kind, ALWAYS, 10_000).await.unwrap().len();
    let by_bus = async || _ = bus.purge_expired().await.unwrap();
    let by_operator = async || {
        let plan = admin
            .plan(Action::Purge {
                completed: Some(DAY),
                dead: None,
            })
            .await
            .unwrap();
        admin.act(plan, &Actor::new("operator"), "").await.unwrap();
    };
    // The first runs are past the retention of 90 days.
    for (round, days) in [100, 30, 20, 10].into_iter().enumerate() {
        store
            .put_reports(&runs(now.before(DAY * days)), Existing::Keep)
            .await
            .unwrap();
        let before = handled(&admin).await;
        assert_eq!(
            before.iter().map(|one| one.1).sum::<u64>(),
            round as u64 * u64::from(RUNS)
        );
        match round {
            0 | 1 => by_bus().await,
            2 => by_operator().await,
            _ => ((), ()) = tokio::join!(by_bus(), by_operator()),
        }
        assert_eq!(handled(&admin).await, before);
        assert_eq!(
            count(ReportKind::WorkerMinute).await + count(ReportKind::Minute).await,
            0
        );
        assert_eq!(count(ReportKind::Hour).await, before.len());
        assert_eq!(count(ReportKind::EndedWorker).await, round.min(1) * 1_000);
    }
    bus.stop().await.unwrap();
}

fn runs(from: Timestamp) -> Vec<Report> {
    let bodies = [
        (ReportKind::WorkerMinute, r#"{"mail":{"handled":1}}"#),
        (ReportKind::EndedWorker, "{}"),
    ];
    let of_run = |run: u32| {
        bodies.map(|(kind, body)| Report {
            kind,
            at: from.after(Duration::from_secs(240) * run),
            name: run.to_string(),
            body: body.into(),
        })
    };
    (0..RUNS).flat_map(of_run).collect()
}

/// The dashboard's total for each hour that has one.
async fn handled(admin: &Admin) -> Vec<(Timestamp, u64)> {
    let points = admin.figures(90 * DAY).await.unwrap().points.into_iter();
    points
        .map(|point| (point.at, point.total.handled))
        .filter(|one| one.1 > 0)
        .collect()
}
