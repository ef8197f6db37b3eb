//! `key_rate` holds on real stores, also through a kill. `relaybus/tests/behaviour/key_rate.rs` checks the waits and the
//! share of the rate under virtual time.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use relaybus::store::{AnyStore, DeliveryQuery};
use relaybus::{DispatcherOptions, Envelope, EventBatch, Handler, RelayBus};
use relaybus_servers::ChildProcess;
use relaybus_servers::memory::capped;
use relaybus_tests::crash::{Journal, lines};
use relaybus_tests::database::TestDatabase;
use relaybus_tests::deployment::start;

use super::{HookDue, argument, hook, parents_store, store};
use crate::checks::until;
use crate::processes::journal;

fn micros() -> u128 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap()
        .as_micros()
}

async fn worker(store: AnyStore, path: &Path, per_second: u32) -> RelayBus {
    let journal: Arc<Journal> = Arc::new(Journal::open(path).unwrap());
    let hooks = Handler::new("hooks", move |event: Envelope<HookDue>, _| {
        let HookDue { customer, text } = event.payload;
        journal.write(&format_args!(
            "{customer} {text} {} {}",
            micros(),
            std::process::id()
        ));
        async {}
    });
    let bus = RelayBus::builder(store)
        .dispatcher(DispatcherOptions::default().lease("6s"))
        .handler(hooks.key_rate(per_second, Duration::from_secs(1)));
    let bus: RelayBus = bus.build().unwrap();
    start(&bus).await.unwrap();
    bus
}

/// The text, time and process of each customer's calls.
fn calls(path: &Path) -> BTreeMap<String, Vec<[u128; 3]>> {
    let mut calls: BTreeMap<String, Vec<[u128; 3]>> = BTreeMap::new();
    for line in lines(path) {
        let words: Vec<&str> = line.split(' ').collect();
        calls
            .entry(words[0].to_owned())
            .or_default()
            .push([1, 2, 3].map(|place| words[place].parse().unwrap()));
    }
    calls
}

async fn publish_backlogs(bus: &RelayBus, customers: usize, each: usize) {
    for customer in 0..customers {
        let batch: EventBatch = (0..each)
            .map(|number| hook(&format!("c{customer}"), number))
            .collect();
        bus.publish_all_detached(batch).await.unwrap();
    }
}

/// `RELAYBUS_KEY_RATE` sets the calls per second. The share of the rate and the waits are only printed.
pub(crate) async fn new_customers_overtake_two_hundred_throttled_backlogs(database: &TestDatabase) {
    let rate: usize = std::env::var("RELAYBUS_KEY_RATE").map_or(1, |rate| rate.parse().unwrap());
    let path = journal(database);
    let api: RelayBus = RelayBus::builder(store(database).await).build().unwrap();
    publish_backlogs(&api, 200, 60 * rate.min(3)).await;
    let mut workers: Vec<RelayBus> = Vec::new();
    for _ in 0..2 {
        workers.push(worker(store(database).await, &path, rate as u32).await);
    }
    until("every backlog has begun", async || {
        calls(&path).len() == 200
    })
    .await;
    for customer in 0..21 {
        api.publish_detached(hook(&format!("new{customer}"), micros()))
            .await
            .unwrap();
        // sleep: steady traffic.
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
    until("every new customer is served", async || {
        calls(&path).len() == 221
    })
    .await;
    for bus in workers {
        bus.stop().await.unwrap();
    }
    let (new, throttled): (Vec<_>, Vec<_>) = calls(&path)
        .into_iter()
        .partition(|(name, _)| name.starts_with("new"));
    assert!(
        throttled
            .iter()
            .all(|(_, calls)| calls.len() < 60 * rate.min(3))
    );
    let mut waits = Vec::from_iter(new.iter().map(|(_, calls)| calls[0][1] - calls[0][0]));
    waits.sort_unstable();
    let share = |calls: &[[u128; 3]]| {
        (calls.len() - 1) as f64 * 1e6
            / (calls[calls.len() - 1][1] - calls[0][1]) as f64
            / rate as f64
    };
    let lowest: f64 = throttled
        .iter()
        .map(|(_, calls)| share(calls))
        .fold(1.0, f64::min);
    println!(
        "median wait {} ms, lowest share {lowest:.2}",
        waits[10] / 1_000
    );
}

pub(crate) async fn the_rate_of_a_key_holds_when_its_owner_is_killed(database: &TestDatabase) {
    if let Some((store, path)) = parents_store().await {
        let _bus: RelayBus = worker(store, path.as_ref(), 2).await;
        return std::future::pending().await;
    }
    let path = journal(database);
    let api: RelayBus = RelayBus::builder(store(database).await).build().unwrap();
    publish_backlogs(&api, 30, 10).await;
    let began = micros();
    let spawn = || {
        ChildProcess::spawn(&mut capped(2_048, &argument(database, path.display())).unwrap())
            .unwrap()
    };
    let mut workers: Vec<ChildProcess> = vec![spawn()];
    until("the first owner has begun", async || {
        lines(&path).len() >= 30
    })
    .await;
    workers.push(spawn());
    until("it is in the middle", async || lines(&path).len() >= 120).await;
    let owner: u128 = calls(&path)["c0"].last().unwrap()[2];
    workers.retain(|one| u128::from(one.id()) != owner);
    until("every event is handled", async || {
        // Each key's next delivery was resting when its owner died.
        let waiting = api
            .list_deliveries(&DeliveryQuery::all().limit(1_000))
            .await
            .unwrap()
            .deliveries;
        assert!(
            waiting
                .iter()
                .all(|one| one.attempts == 0 || one.ended_at.is_some())
        );
        waiting.iter().all(|one| one.ended_at.is_some())
    })
    .await;
    for (customer, calls) in calls(&path) {
        let mut numbers = Vec::from_iter(calls.iter().map(|call| call[0]));
        numbers.dedup();
        assert_eq!(numbers, Vec::from_iter(0..10), "{customer}");
        assert_ne!(calls[0][2], calls[calls.len() - 1][2]);
        // A busy machine only makes a call later, so these bounds hold on any.
        let taken_over: usize = calls
            .iter()
            .position(|call| call[2] != calls[0][2])
            .unwrap();
        assert!(
            calls[taken_over][1] - calls[taken_over - 1][1] >= 500_000,
            "{customer}"
        );
        assert!(
            calls
                .iter()
                .zip(0..)
                .all(|(call, place)| call[1] - began >= place * 500_000),
            "{customer}"
        );
    }
}
