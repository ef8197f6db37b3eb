//! Deployments of real processes under traffic.

use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::Command;
use std::time::Instant;

use relaybus::clock::Timestamp;
use relaybus::store::EventStore;
use relaybus::{EventBatch, RelayBus};
use relaybus_servers::ChildProcess;
use relaybus_testing::published;
use relaybus_tests::database::TestDatabase;
use relaybus_tests::deployment::{Opened, numbers, opened};
use relaybus_tests::limited::owners;

use crate::checks::{by_key, until};

pub(crate) fn spawn(database: &TestDatabase, role: &str, number: u32) -> ChildProcess {
    let mut command = Command::new(std::env::var("CARGO_BIN_EXE_deployment-member").unwrap());
    command
        .args([database.address(), database.name()])
        .arg(journal(database))
        .args([role, &number.to_string()]);
    ChildProcess::spawn(&mut command).unwrap()
}

async fn start_worker(database: &TestDatabase, version: &str) -> ChildProcess {
    let mut worker = spawn(database, version, 0);
    until("the worker has started", async || {
        assert_eq!(worker.try_wait().unwrap(), None);
        numbers(&journal(database), "started").contains(&worker.id())
    })
    .await;
    worker
}

pub(crate) fn journal(database: &TestDatabase) -> PathBuf {
    database.folder().join("journal")
}

async fn traffic(database: &TestDatabase, events: usize) {
    let published = || numbers(&journal(database), "published").len();
    let wanted = published() + events;
    until("the API has published", async || published() >= wanted).await;
}

/// Stops the API, waits until the workers have nothing left, and returns the number of events.
async fn finish(database: &TestDatabase, api: ChildProcess, bus: &RelayBus) -> u32 {
    api.stop().await;
    until("the workers have nothing left", async || {
        let left = bus.statistics().await.unwrap();
        left.pending + left.processing == 0 && bus.admin().pauses().await.unwrap().is_empty()
    })
    .await;
    numbers(&journal(database), "published").last().unwrap() + 1
}

async fn observer(database: &TestDatabase) -> RelayBus {
    let store = database.open().await;
    store.setup().await.unwrap();
    RelayBus::builder(store).build().unwrap()
}

pub(crate) async fn a_rolling_deployment_loses_no_event_when_a_worker_is_killed(
    database: &TestDatabase,
) {
    let bus = observer(database).await;
    let (killed, stopped) = (
        start_worker(database, "v1").await,
        start_worker(database, "v1").await,
    );
    let api = spawn(database, "api", 0);
    traffic(database, 30).await;
    let first = start_worker(database, "v2").await;
    std::fs::write(journal(database).with_extension("closing"), "").unwrap();
    traffic(database, 40).await;
    drop(killed);
    let second = start_worker(database, "v2").await;
    traffic(database, 40).await;
    stopped.stop().await;
    traffic(database, 20).await;

    let events = finish(database, api, &bus).await;
    for handler in ["ledger", "audit"] {
        let mut handled = by_key(numbers(&journal(database), handler));
        // The killed worker may have run an event whose completion it did not record.
        handled.iter_mut().for_each(Vec::dedup);
        assert_eq!(handled, by_key(0..events), "{handler}");
    }
    first.stop().await;
    second.stop().await;
}

pub(crate) async fn a_backfill_that_is_killed_twice_delivers_each_event_once(
    database: &TestDatabase,
) {
    let past: u32 =
        std::env::var("RELAYBUS_BACKFILL_EVENTS").map_or(1_100, |text| text.parse().unwrap());
    let bus = observer(database).await;
    // Subscribe `ledger` first, so that only the backfill adds deliveries.
    start_worker(database, "v1").await.stop().await;
    for first in (0..past).step_by(1_000) {
        let events: EventBatch = (first..past.min(first + 1_000)).map(opened).collect();
        bus.publish_all_detached(events).await.unwrap();
    }
    let api = spawn(database, "api", past);
    traffic(database, 1).await;
    // Kill the worker one third and two thirds into the backfill, which takes two setup steps and then one step per 500
    // events.
    for thirds in [1, 2] {
        let mut doomed = spawn(database, "v2", 2 + thirds * past.div_ceil(500) / 3);
        until("the worker has killed itself", async || doomed.has_exited()).await;
        assert_eq!(doomed.wait().unwrap().signal(), Some(9));
        let backfill = bus.admin().actions(None, 1).await.unwrap().remove(0);
        assert!(!backfill.is_finished && backfill.count > 0, "{backfill:?}");
        assert_eq!(numbers(&journal(database), "audit"), [0; 0]);
    }
    let worker = start_worker(database, "v2").await;
    until("the backfill has finished", async || {
        bus.admin().pauses().await.unwrap().is_empty()
    })
    .await;

    let events = finish(database, api, &bus).await;
    assert_eq!(
        by_key(numbers(&journal(database), "audit")),
        by_key(0..events)
    );
    worker.stop().await;
}

pub(crate) async fn global_concurrency_and_global_rate_hold_when_workers_are_killed_or_stopped(
    database: &TestDatabase,
) {
    const EVENTS: u32 = 120;
    let (bus, journal): (RelayBus, PathBuf) = (observer(database).await, journal(database));
    let mut workers: Vec<ChildProcess> = Vec::new();
    for _ in 0..3 {
        workers.push(start_worker(database, "limited").await);
    }
    for first in [0, 40, 80] {
        let (before, mut since): (usize, Instant) =
            (numbers(&journal, "began").len(), Instant::now());
        bus.publish_all_detached((first..first + 40).map(opened).collect::<EventBatch>())
            .await
            .unwrap();
        until("the owner is in the middle of these events", async || {
            let read_at: Instant = Instant::now();
            let calls: usize = numbers(&journal, "began").len() - before;
            if calls == 0 {
                // Measure from the first call, so that the idle time before it cannot hide a burst above `global_rate`.
                since = read_at;
            }
            // Check `global_rate`: one call per 50 ms, plus three that may have started before they appeared in the
            // journal. A busy machine only lowers the count.
            assert!(calls as u128 <= 3 + since.elapsed().as_millis() / 50);
            calls >= 25
        })
        .await;
        let owner: u32 = owners(&journal).last().unwrap().0;
        let owner: usize = workers.iter().position(|one| one.id() == owner).unwrap();
        match first {
            0 => drop(workers.remove(owner)),
            40 => workers.remove(owner).stop().await,
            _ => {}
        }
    }
    until("every event is handled", async || {
        let left = bus.statistics().await.unwrap();
        left.pending + left.processing == 0
    })
    .await;
    let mut handled: Vec<Vec<u32>> = by_key(numbers(&journal, "ended"));
    handled.iter_mut().for_each(Vec::dedup);
    assert_eq!(handled, by_key(0..EVENTS));
    let owners: Vec<(u32, i32)> = owners(&journal);
    assert!(
        owners.len() == 3 && owners.iter().all(|(_, most)| *most <= 3),
        "{owners:?}"
    );
}

pub(crate) async fn a_recurring_event_is_published_once_per_scheduled_time_although_processes_are_killed(
    database: &TestDatabase,
) {
    let bus: RelayBus = RelayBus::builder(database.open().await).build().unwrap();
    let now = async || -> Timestamp { bus.admin().now().await.unwrap() };
    let next_tick = async || {
        let since: Timestamp = now().await;
        until("a tick is published", async || {
            published::<Opened>(&bus)
                .await
                .iter()
                .any(|event| event.occurred_at > since)
        })
        .await;
    };
    let mut processes: Vec<ChildProcess> = Vec::new();
    for _ in 0..4 {
        processes.push(start_worker(database, "cron").await);
    }
    for process in &mut processes {
        next_tick().await;
        *process = start_worker(database, "cron").await;
    }
    processes.clear();
    let killed_at: Timestamp = now().await;
    until("three ticks are missed", async || {
        now().await.since(killed_at).as_secs() >= 3
    })
    .await;
    processes.extend((0..4).map(|_| spawn(database, "cron", 0)));
    next_tick().await;
    processes.clear();

    let events = published::<Opened>(&bus).await;
    let mut ticks: Vec<i64> = events
        .iter()
        .map(|event| event.occurred_at.as_millis())
        .collect();
    ticks.sort_unstable();
    assert!(
        ticks.len() >= 8 && ticks.windows(2).all(|pair| pair[1] - pair[0] == 1_000),
        "{ticks:?}"
    );
    assert_eq!(bus.admin().recurring().await.unwrap().len(), 1);
}
