//! Erases keys beside publishers, running and throttled calls, timers, announcements and kills.
//!
//! `RELAYBUS_ERASURE_SEEDS` runs more seeds.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use relaybus::admin::Action;
use relaybus::store::AnyStore;
use relaybus::{DeadLettered, Envelope, Error, Handler, RelayBus};
use relaybus_servers::ChildProcess;
use relaybus_servers::memory::capped;
use relaybus_tests::crash::{Journal, lines};
use relaybus_tests::database::TestDatabase;
use relaybus_tests::deployment::start;
use tokio::sync::Mutex;

use super::erasure::timeline;
use super::{
    HookDue, Reminder, argument, hook, key, parents_store, quick, reminder, store, try_act,
};
use crate::checks::until;
use crate::processes::journal;

const KEYS: usize = 4;

async fn nap(millis: u64) {
    // sleep: the seed chooses when things happen.
    tokio::time::sleep(Duration::from_millis(millis)).await;
}

/// An event's text ends with what its handlers do. Each reminder sets the next one's timer.
fn worker(store: AnyStore, path: &Path) -> RelayBus {
    let journal: Arc<Journal> = Arc::new(Journal::open(path).unwrap());
    let api: RelayBus = RelayBus::builder(store.clone()).build().unwrap();
    let (calls, publisher) = (journal.clone(), api.clone());
    let hooks = Handler::new("hooks", move |event: Envelope<HookDue>, _| {
        let (journal, bus, HookDue { customer, text }) =
            (calls.clone(), publisher.clone(), event.payload);
        async move {
            nap(if text.ends_with("slow") { 300 } else { 5 }).await;
            journal.write(&format_args!("hooks {customer} {text}"));
            match text.rsplit(' ').next() {
                Some("dead") => Err(Error::non_retryable(text)),
                Some("slow" | "follow") => bus
                    .publish_detached(reminder(&customer, &text))
                    .await
                    .map(drop),
                _ => Ok(()),
            }
        }
    });
    let reminders = Handler::new("reminders", move |event: Envelope<Reminder>, _| {
        let (bus, name) = (api.clone(), event.payload.customer.clone());
        async move {
            bus.publish_detached(event.payload)
                .delay("200ms")
                .timer(name)
                .await
                .map(drop)
        }
    });
    let calls: Arc<Journal> = journal.clone();
    let throttled = Handler::new("throttled", move |event: Envelope<HookDue>, _| {
        calls.write(&format_args!(
            "throttled {} {}",
            event.payload.customer, event.payload.text
        ));
        async {}
    });
    let alerts = Handler::new("alerts", move |event: Envelope<DeadLettered>, _| {
        journal.write(&format_args!("alerts {}", event.payload.key.unwrap()));
        async {}
    });
    let bus = RelayBus::builder(store)
        .dispatcher(quick().lease("3s"))
        .handler(hooks)
        .handler(reminders)
        .handler(throttled.key_rate(10, Duration::from_secs(1)))
        .handler(alerts);
    bus.build().unwrap()
}

pub(crate) async fn erasures_leave_no_trace_and_cost_other_keys_nothing(database: &TestDatabase) {
    if let Some((store, path)) = parents_store().await {
        let bus: RelayBus = worker(store, path.as_ref());
        start(&bus).await.unwrap();
        // The input ends if the test is killed.
        return drop(
            tokio::task::spawn_blocking(|| std::io::read_to_string(std::io::stdin())).await,
        );
    }
    let bus: RelayBus = worker(store(database).await, &journal(database));
    bus.drain().await.unwrap();
    for seed in 0..std::env::var("RELAYBUS_ERASURE_SEEDS").map_or(1, |count| count.parse().unwrap())
    {
        println!("seed {seed}");
        run(database, &bus, seed).await;
    }
}

async fn run(database: &TestDatabase, bus: &RelayBus, seed: u64) {
    let (mut random, path) = (fastrand::Rng::with_seed(seed), journal(database));
    let spawn = || {
        let mut command = capped(2_048, &argument(database, path.display())).unwrap();
        ChildProcess::spawn(&mut command).unwrap()
    };
    let (mut process, begun): (ChildProcess, Mutex<usize>) = (spawn(), Mutex::new(0));
    let (kept, dead) = (format!("kept{seed}"), format!("dead{seed}"));
    bus.publish_detached(reminder(&kept, "kept"))
        .delay("1h")
        .timer(&kept)
        .await
        .unwrap();
    bus.publish_detached(hook(&dead, "dead")).await.unwrap();
    until("the worker runs", async || {
        lines(&path).contains(&format!("hooks {dead} dead"))
    })
    .await;

    let publisher = publish(bus, seed, random.fork(), &begun);
    let eraser = async {
        for index in 0..KEYS {
            nap(random.u64(200..900)).await;
            *begun.lock().await = index + 1;
            if random.bool() {
                drop(std::mem::replace(&mut process, spawn()));
            }
            erase(bus, &format!("gone{seed}-{index}"), &mut random).await;
            let marker: String = format!("gone-secret{seed}-{index}");
            assert!(!database.dump().await.contains(&marker), "{marker}");
        }
    };
    let (mut expected, ()) = tokio::join!(publisher, eraser);
    expected.insert(format!("alerts {dead}"));

    until("the other keys are handled", async || {
        expected.is_subset(&lines(&path).into_iter().collect())
    })
    .await;
    assert!(!database.dump().await.contains("gone-secret"));
    let (kept, dead) = (timeline(bus, &kept).await, timeline(bus, &dead).await);
    let mut events = kept.events.iter().chain(&dead.events);
    assert!(events.all(|one| !one.is_erased && one.event.removed.is_empty()));
    assert_eq!((kept.timers.len(), dead.events.len()), (1, 2));
    assert_eq!(bus.admin().pauses().await.unwrap(), []);
    let records = bus.admin().actions(None, 100).await.unwrap();
    assert!(records.iter().all(|record| record.is_finished));
}

/// Publishes the marker for the next key to be erased, and other events for the key that is being erased and for one that is
/// kept. Returns the journal's lines that the kept key must get.
async fn publish(
    bus: &RelayBus,
    seed: u64,
    mut random: fastrand::Rng,
    begun: &Mutex<usize>,
) -> BTreeSet<String> {
    let mut expected: BTreeSet<String> = BTreeSet::new();
    let send = async |customer: String, text: String| {
        bus.publish_detached(hook(&customer, text)).await.unwrap()
    };
    for number in 0..u32::MAX {
        let next = begun.lock().await;
        if *next == KEYS {
            break;
        }
        let kind: &str = random
            .choice([
                "plain", "plain", "plain", "follow", "follow", "slow", "dead",
            ])
            .unwrap();
        send(
            format!("gone{seed}-{next}"),
            format!("gone-secret{seed}-{next} {kind}"),
        )
        .await;
        if number < 60 && *next > 0 && random.bool() {
            send(format!("gone{seed}-{}", *next - 1), "later".to_owned()).await;
        }
        if number % 4 == 0 {
            send(format!("kept{seed}"), number.to_string()).await;
            expected.extend(
                ["hooks", "throttled"].map(|handler| format!("{handler} kept{seed} {number}")),
            );
        }
        drop(next);
        nap(random.u64(20..100)).await;
    }
    expected
}

/// The first two calls are cancelled at a random moment.
async fn erase(bus: &RelayBus, customer: &str, random: &mut fastrand::Rng) {
    let mut limits: Vec<u64> = vec![random.u64(5..500), random.u64(5..100)];
    loop {
        let limit: Duration = Duration::from_millis(limits.pop().unwrap_or(600_000));
        let action: Action = Action::erase_key(key(customer)).discard_work();
        match tokio::time::timeout(limit, try_act(bus, action)).await {
            Ok(Ok(_)) => return,
            Ok(Err(error)) => assert!(
                error.to_string().contains("than its plan showed"),
                "{error}"
            ),
            Err(_) => {}
        }
    }
}
