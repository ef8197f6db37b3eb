//! A key's timeline lists its data, and an erasure removes that from every table.

use std::future::poll_fn;
use std::os::unix::process::ExitStatusExt;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use relaybus::admin::{Action, Actor, DeliveryStatus, Timeline, TimelineEvent};
use relaybus::retry::RetryOverrides;
use relaybus::store::operate::{AdminStore, Record, Step};
use relaybus::store::{Intercepted, Interceptor};
use relaybus::{DeadLettered, Envelope, Error, EventBatch, Handler, RelayBus};
use relaybus_servers::memory::capped;
use relaybus_tests::database::TestDatabase;
use relaybus_tests::deployment::start;
use rustix::process::{Signal, getpid, kill_process};
use tokio::sync::Notify;

use super::{HookDue, act, argument, hook, key, parents_store, store};
use crate::checks::until;

/// Gives the customers `gone` and `kept` data of every kind, each piece with the marker `<customer>-secret`.
async fn with_customers(database: &TestDatabase, followers: usize) -> RelayBus {
    let hooks = Handler::new("hooks", |event: Envelope<HookDue>, context| async move {
        let message = format!("rejected {}", event.payload.text);
        match event.payload.text.rsplit(' ').next() {
            Some("flaky") if context.attempt() == 1 => Err(Error::Handler {
                source: message.into(),
            }),
            Some("dead") => Err(Error::non_retryable(message)),
            _ => Ok(()),
        }
    });
    let quick = RetryOverrides {
        initial_delay: Some(Duration::from_millis(1)),
        ..RetryOverrides::NONE
    };
    let bus = RelayBus::builder(store(database).await)
        .handler(hooks.retry(quick))
        .handler(Handler::new("audit", |_: Envelope<HookDue>, _| async {}))
        .handler(Handler::new(
            "alerts",
            |_: Envelope<DeadLettered>, _| async {},
        ));
    let bus: RelayBus = bus.build().unwrap();
    for customer in ["gone", "kept"] {
        let event = |kind: &str| hook(customer, format!("{customer}-secret {kind}"));
        let publish = |kind: &str| {
            bus.publish_detached(event(kind))
                .header("note", format!("{customer}-secret"))
        };
        publish("done").id(format!("own-{customer}")).await.unwrap();
        publish("flaky").await.unwrap();
        publish("dead").await.unwrap();
        publish("delayed").delay("1h").await.unwrap();
        publish("timer")
            .delay("1h")
            .timer(format!("reminder/{customer}"))
            .await
            .unwrap();
        publish(&"large".repeat(10_000)).await.unwrap();
        bus.publish_all_detached(
            (0..followers)
                .map(|_| event("follower"))
                .collect::<EventBatch>(),
        )
        .await
        .unwrap();
    }
    until("both keys are parked", async || {
        bus.drain().await.unwrap();
        bus.statistics().await.unwrap().dead == 2
    })
    .await;
    bus
}

pub(super) async fn timeline(bus: &RelayBus, customer: &str) -> Timeline {
    let mut all: Timeline = bus.admin().timeline(&key(customer), None).await.unwrap();
    while let Some(after) = all.next.take() {
        let page: Timeline = bus
            .admin()
            .timeline(&key(customer), Some(&after))
            .await
            .unwrap();
        all.events.extend(page.events);
        all.timers.extend(page.timers);
        (all.scanned, all.next) = (all.scanned + page.scanned, page.next);
    }
    all
}

fn count(timeline: &Timeline, handler: &str, status: DeliveryStatus) -> usize {
    let statuses = timeline.events.iter().flat_map(TimelineEvent::statuses);
    statuses
        .filter(|(own, is)| own.as_str() == handler && *is == Some(status))
        .count()
}

async fn assert_erased(database: &TestDatabase, bus: &RelayBus, kept: &Timeline, secrets: usize) {
    let dump: String = database.dump().await;
    let left: Vec<&str> = dump
        .lines()
        .filter(|line| line.contains("gone-secret"))
        .collect();
    assert_eq!(left, [""; 0]);
    assert_eq!(dump.matches("kept-secret").count(), secrets);
    assert_eq!(timeline(bus, "kept").await, *kept);
    assert_eq!(timeline(bus, "gone").await.timers, []);
}

pub(crate) async fn an_erasure_removes_what_the_timeline_shows_and_nothing_else(
    database: &TestDatabase,
) {
    let bus: RelayBus = with_customers(database, 250).await;
    let (gone, kept) = (timeline(&bus, "gone").await, timeline(&bus, "kept").await);
    assert_eq!((gone.events.len(), gone.timers.len()), (256, 1));
    let states = [
        DeliveryStatus::Completed,
        DeliveryStatus::Dead,
        DeliveryStatus::Pending,
    ];
    assert_eq!(
        states.map(|status| count(&gone, "hooks", status)),
        [2, 1, 252]
    );
    assert_eq!(
        states.map(|status| count(&gone, "audit", status)),
        [254, 0, 1]
    );
    let secrets: usize = database.dump().await.matches("kept-secret").count();

    let plan = bus
        .admin()
        .plan(Action::erase_key(key("gone")).discard_work())
        .await
        .unwrap();
    assert!(
        plan.summary.ends_with("1 timer") && plan.number_to_type().is_some(),
        "{plan:?}"
    );
    let record = bus
        .admin()
        .act(plan, &Actor::new("maria"), "ticket 4711")
        .await
        .unwrap();
    assert_eq!(
        record.outcome,
        "256 events erased, 254 deliveries deleted and 1 timer cancelled"
    );
    assert_erased(database, &bus, &kept, secrets).await;
    assert!(
        timeline(&bus, "gone")
            .await
            .events
            .iter()
            .all(|one| one.is_erased && one.deliveries.is_empty())
    );

    // The key is free again, and its old ids are still known.
    bus.publish_detached(hook("gone", "again"))
        .id("own-gone")
        .await
        .unwrap();
    bus.publish_detached(hook("gone", "new")).await.unwrap();
    assert_eq!(bus.drain().await.unwrap(), 2);
}

/// Kills the process as soon as it has committed a step with changes, unless that was the last.
struct KilledAfterStep;

impl Interceptor for KilledAfterStep {
    async fn step<'a>(
        &'a self,
        inner: &'a dyn AdminStore,
        step: &'a Step,
    ) -> relaybus::Result<Record> {
        let record: Record = inner.step(step).await?;
        if !record.is_finished && !step.changes.is_empty() {
            kill_process(getpid(), Signal::KILL).unwrap();
        }
        Ok(record)
    }
}

pub(crate) async fn an_erasure_survives_kills_beside_a_publisher_of_its_key(
    database: &TestDatabase,
) {
    if let Some((store, polls)) = parents_store().await {
        let (admin, actor) = (
            RelayBus::builder(Intercepted::new(store, KilledAfterStep))
                .build()
                .unwrap()
                .admin(),
            Actor::new("maria"),
        );
        let (earlier, plan) = (
            admin.actions(None, 1).await.unwrap().pop(),
            admin
                .plan(Action::erase_key(key("gone")).discard_work())
                .await,
        );
        let mut erasing = pin!(async {
            match earlier {
                Some(record) => admin.continue_action(record.number, &actor).await,
                None => admin.act(plan.unwrap(), &actor, "").await,
            }
        });
        let mut left: u32 = polls.parse().unwrap();
        let killed_midway = poll_fn(|context| {
            left -= 1;
            if left == 0 {
                kill_process(getpid(), Signal::KILL).unwrap();
            }
            erasing.as_mut().poll(context)
        });
        return drop(killed_midway.await.unwrap());
    }
    let bus: RelayBus = with_customers(database, 120).await;
    let (kept, secrets) = (
        timeline(&bus, "kept").await,
        database.dump().await.matches("kept-secret").count(),
    );
    let (mut kills, mut later): (u32, usize) = (0, 0);
    loop {
        // Each process lives a little longer, so kills also fall within the steps.
        let polls: u32 = 3 + 2 * kills * kills;
        let status = capped(2_048, &argument(database, polls))
            .unwrap()
            .output()
            .unwrap();
        if status.status.success() {
            break;
        }
        assert_eq!(status.status.signal(), Some(9), "{status:?}");
        kills += 1;
        // Deliveries are deleted only once the covered events are fixed.
        let record = bus.admin().actions(None, 1).await.unwrap().pop();
        if record.is_some_and(|record| !record.outcome.contains(" 0 deliveries")) {
            bus.publish_detached(hook("gone", "later")).await.unwrap();
            later += 1;
        }
    }
    println!("{kills} kills, {later} later events");
    assert!(kills >= 4 && later > 0);
    assert_erased(database, &bus, &kept, secrets).await;
    assert_eq!(bus.drain().await.unwrap(), 2 * later);
}

pub(crate) async fn an_erasure_waits_for_a_running_attempt_and_starts_no_follower(
    database: &TestDatabase,
) {
    let (began, may_end): (Arc<Notify>, Arc<Notify>) = Default::default();
    let signals = (began.clone(), may_end.clone());
    let hooks = Handler::new("hooks", move |event: Envelope<HookDue>, _| {
        let (began, may_end) = signals.clone();
        async move {
            began.notify_one();
            may_end.notified().await;
            Err::<(), _>(Error::non_retryable(event.payload.text))
        }
    });
    let bus = RelayBus::builder(store(database).await)
        .handler(hooks)
        .handler(Handler::new(
            "alerts",
            |_: Envelope<DeadLettered>, _| async {},
        ));
    let bus: RelayBus = bus.build().unwrap();
    start(&bus).await.unwrap();
    let batch: EventBatch = (0..700).map(|_| hook("gone", "gone-secret")).collect();
    bus.publish_all_detached(batch).await.unwrap();
    began.notified().await;
    let ends_the_attempt = async {
        until("the erasure names the attempt", async || {
            let records = bus.admin().actions(None, 1).await.unwrap();
            records
                .iter()
                .any(|record| record.outcome.contains("while waiting for hooks#"))
        })
        .await;
        may_end.notify_one();
    };
    let (record, ()) = tokio::join!(
        act(&bus, Action::erase_key(key("gone")).discard_work()),
        ends_the_attempt
    );
    assert!(
        record.outcome.contains("700 deliveries") || record.outcome.contains("701 deliveries"),
        "{record:?}"
    );
    bus.until_idle().await.unwrap();
    assert!(!database.dump().await.contains("gone-secret"));
    bus.stop().await.unwrap();
}

/// `RELAYBUS_KEY_SCAN_EVENTS` enlarges the store. The times are only printed.
pub(crate) async fn a_timeline_and_an_erasure_find_a_key_in_every_window(database: &TestDatabase) {
    let events: usize =
        std::env::var("RELAYBUS_KEY_SCAN_EVENTS").map_or(25_000, |count| count.parse().unwrap());
    let bus: RelayBus = RelayBus::builder(store(database).await).build().unwrap();
    for first in (0..events).step_by(1_000) {
        // The rare key includes the events at both ends of each window.
        let customer = |number: usize| match number % 5_000 {
            0 | 4_999 => "rare".to_owned(),
            other => format!("c{}", other % 200),
        };
        let batch: EventBatch = (first..first + 1_000)
            .map(|number| hook(&customer(number), number))
            .collect();
        bus.publish_all_detached(batch).await.unwrap();
    }
    let began = Instant::now();
    let rare: Timeline = timeline(&bus, "rare").await;
    println!("{events} events: the timeline took {:?}", began.elapsed());
    let numbers = rare.events.iter().map(|one| {
        serde_json::from_str::<HookDue>(one.event.payload.as_ref().unwrap())
            .unwrap()
            .text
    });
    let expected = (0..events)
        .rev()
        .filter(|number| matches!(number % 5_000, 0 | 4_999));
    assert_eq!(
        Vec::from_iter(numbers),
        Vec::from_iter(expected.map(|number| number.to_string()))
    );
    assert!(database.is_memory() || rare.scanned as usize + 10_000 >= events);
    let (plan, began) = (
        bus.admin()
            .plan(Action::erase_key(key("rare")).discard_work())
            .await
            .unwrap(),
        Instant::now(),
    );
    let record = bus
        .admin()
        .act(plan, &Actor::new("maria"), "")
        .await
        .unwrap();
    println!("{events} events: the erasure took {:?}", began.elapsed());
    assert_eq!(record.count as usize, rare.events.len());
}
