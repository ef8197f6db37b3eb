//! An erasure deletes unfinished work only on request, and stops its key first.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use relaybus::admin::{Action, ActionRecord, Actor, DeliveryId, HandlerId, PauseTarget, Plan};
use relaybus::store::operate::{AdminStore, Change, KEY_MATCHES, Record, Step};
use relaybus::store::{
    AnyStore, EventStore, Intercepted, Interceptor, Part, StoreSession, Turn, TurnRequest,
};
use relaybus::{DispatcherOptions, Envelope, Error, Event, EventBatch, Handler, RelayBus, Result};
use relaybus_servers::memory::capped;
use relaybus_tests::database::TestDatabase;
use relaybus_tests::deployment::start;
use rustix::process::{Signal, getpid, kill_process};
use tokio::sync::Semaphore;

use super::erasure::timeline;
use super::{
    HookDue, Reminder, act, argument, hook, key, parents_store, quick, reminder, store, try_act,
};
use crate::checks::until;

const HOOKS: HandlerId = HandlerId::from_static("hooks");

fn discarding(customer: &str) -> Action {
    Action::erase_key(key(customer)).discard_work()
}

async fn publish_many(bus: &RelayBus, customer: &str, count: usize) {
    let batch: EventBatch = (0..count)
        .map(|_| hook(customer, format!("{customer}-secret")))
        .collect();
    bus.publish_all_detached(batch).await.unwrap();
}

/// A bus whose handlers `hooks` and `reminders` succeed.
fn plain(store: impl EventStore) -> RelayBus {
    let bus = RelayBus::builder(store)
        .handler(Handler::new("hooks", |_: Envelope<HookDue>, _| async {}))
        .handler(Handler::new(
            "reminders",
            |_: Envelope<Reminder>, _| async {},
        ));
    bus.build().unwrap().any()
}

async fn pausers(bus: &RelayBus) -> Vec<String> {
    let pauses = bus.admin().pauses().await.unwrap().into_iter();
    let mut all: Vec<String> = pauses
        .map(|one| format!("{} by {}", one.target.handler, one.actor))
        .collect();
    all.sort();
    all
}

fn pause(handler: &'static str) -> Action {
    Action::Pause(PauseTarget {
        handler: HandlerId::from_static(handler),
        key: Some(key("gone")),
    })
}

/// Counts the store's calls by name, and the dispatch cycles that report a pause of `hooks`.
#[derive(Clone, Default)]
struct Counts(Arc<Mutex<BTreeMap<&'static str, usize>>>);

impl Counts {
    fn add(&self, name: &'static str) {
        *self.0.lock().unwrap().entry(name).or_default() += 1;
    }

    fn of(&self, name: &str) -> usize {
        self.0.lock().unwrap().get(name).copied().unwrap_or(0)
    }
}

impl Interceptor for Counts {
    async fn call<'a, T: Send + 'a>(
        &'a self,
        _: Part,
        name: &'static str,
        work: impl Future<Output = Result<T>> + Send + 'a,
    ) -> Result<T> {
        self.add(name);
        work.await
    }

    async fn turn<'a>(
        &'a self,
        inner: &'a mut dyn StoreSession,
        request: &'a TurnRequest<'a>,
    ) -> Result<Turn> {
        let turn: Turn = inner.turn(request).await?;
        if turn
            .paused
            .iter()
            .flatten()
            .any(|target| target.handler == HOOKS)
        {
            self.add("paused");
        }
        Ok(turn)
    }
}

pub(crate) async fn an_erasure_leaves_unfinished_work_and_other_types_alone(
    database: &TestDatabase,
) {
    let bus: RelayBus = plain(store(database).await);
    bus.publish_detached(hook("1717", "buyer-secret"))
        .await
        .unwrap();
    bus.drain().await.unwrap();
    bus.publish_detached(reminder("1717", "order"))
        .await
        .unwrap();
    bus.publish_detached(reminder("1717", "order"))
        .delay("1h")
        .timer("order/1717")
        .await
        .unwrap();
    let before = timeline(&bus, "1717").await;

    let plan: Plan = bus
        .admin()
        .plan(Action::erase_key(key("1717")))
        .await
        .unwrap();
    assert_eq!(plan.notes[..2], ["1 of hook.due.v1", "1 of reminder.v1"]);
    let error: String = bus
        .admin()
        .act(plan.clone(), &Actor::new("maria"), "")
        .await
        .unwrap_err()
        .to_string();
    for text in [&plan.warnings[0], &error] {
        let work =
            "1 unfinished delivery of `reminder.v1` for `reminders`, 1 timer of `reminder.v1`";
        assert!(
            text.contains(work) && text.contains("`--discard`"),
            "{text}"
        );
    }
    assert_eq!(timeline(&bus, "1717").await, before);
    bus.admin()
        .act(plan, &Actor::new("maria"), "")
        .await
        .unwrap_err();

    let record: ActionRecord = act(&bus, discarding("1717").of_types([HookDue::TYPE])).await;
    assert_eq!(
        record.outcome,
        "1 event erased, 0 deliveries deleted and 0 timers cancelled"
    );
    assert_eq!(
        record.action.command(),
        "relaybus erase --type hook.due.v1 --discard 1717"
    );
    assert!(!database.dump().await.contains("buyer-secret"));
    assert_eq!(timeline(&bus, "1717").await.timers.len(), 1);
    assert_eq!(bus.drain().await.unwrap(), 1);

    for (customer, words) in [("1717", "already erased"), ("7171", "misspelt")] {
        let plan = bus
            .admin()
            .plan(Action::erase_key(key(customer)).of_types([HookDue::TYPE]))
            .await
            .unwrap();
        assert!(plan.warnings[0].contains(words), "{plan:?}");
    }
}

pub(crate) async fn an_erasure_starts_no_queued_call_and_keeps_the_pauses_of_operators(
    database: &TestDatabase,
) {
    let (counts, gate) = (Counts::default(), Arc::new(Semaphore::new(0)));
    let shared = (counts.clone(), gate.clone());
    let hooks = Handler::new("hooks", move |_: Envelope<HookDue>, _| {
        let (counts, gate) = shared.clone();
        counts.add("handled");
        async move { drop(gate.acquire().await) }
    });
    let bus = RelayBus::builder(Intercepted::new(store(database).await, counts.clone()))
        .dispatcher(quick())
        .handler(hooks)
        .handler(Handler::new("earlier", |_: Envelope<HookDue>, _| async {}))
        .handler(Handler::new("later", |_: Envelope<HookDue>, _| async {
            Err::<(), _>(Error::postponed(Duration::from_hours(1)))
        }));
    let bus: RelayBus = bus.build().unwrap().any();
    act(&bus, pause("earlier")).await;
    start(&bus).await.unwrap();
    bus.until_idle().await.unwrap();
    publish_many(&bus, "gone", 60).await;
    until("the first call runs", async || counts.of("handled") == 1).await;
    let operator = async {
        until("the worker knows of the pause", async || {
            counts.of("paused") >= 2
        })
        .await;
        assert_eq!(act(&bus, pause("later")).await.count, 1);
        gate.close();
    };
    let (record, ()) = tokio::join!(act(&bus, discarding("gone")), operator);
    assert_eq!(
        record.outcome,
        "60 events erased, 179 deliveries deleted and 0 timers cancelled"
    );
    assert_eq!(counts.of("handled"), 1);
    assert_eq!(pausers(&bus).await, ["earlier by maria", "later by maria"]);
    bus.stop().await.unwrap();
}

pub(crate) async fn work_that_becomes_due_while_an_erasure_waits_is_not_handled(
    database: &TestDatabase,
) {
    let (counts, gate) = (Counts::default(), Arc::new(Semaphore::new(0)));
    let (shared, reminded) = ((counts.clone(), gate.clone()), counts.clone());
    let hooks = Handler::new("hooks", move |_: Envelope<HookDue>, _| {
        let (counts, gate) = shared.clone();
        counts.add("handled");
        async move { drop(gate.acquire().await) }
    });
    let reminders = Handler::new("reminders", move |event: Envelope<Reminder>, _| {
        let is_erased: bool = event.payload.customer == "gone";
        reminded.add(if is_erased { "leaked" } else { "reminded" });
        async {}
    });
    let bus = RelayBus::builder(Intercepted::new(store(database).await, counts.clone()));
    let bus = bus.dispatcher(quick()).handler(hooks).handler(reminders);
    let bus: RelayBus = bus.build().unwrap().any();
    start(&bus).await.unwrap();
    bus.until_idle().await.unwrap();
    publish_many(&bus, "gone", 1).await;
    let remind = |customer: &str| bus.publish_detached(reminder(customer, "gone-secret"));
    remind("gone").delay("1h").timer("gone").await.unwrap();
    until("the call runs", async || counts.of("handled") == 1).await;
    let timers = async {
        until("the worker knows of the pause", async || {
            counts.of("paused") >= 2
        })
        .await;
        remind("gone").timer("gone").await.unwrap();
        remind("other").timer("other").await.unwrap();
        until("the later timer is handled", async || {
            counts.of("reminded") == 1
        })
        .await;
        gate.close();
    };
    let (record, ()) = tokio::join!(act(&bus, discarding("gone")), timers);
    assert_eq!(
        record.outcome,
        "2 events erased, 1 delivery deleted and 0 timers cancelled"
    );
    assert_eq!((counts.of("leaked"), pausers(&bus).await), (0, Vec::new()));
    bus.stop().await.unwrap();
}

pub(crate) async fn a_pause_releases_a_throttled_delivery_to_an_erasure_or_an_operator(
    database: &TestDatabase,
) {
    let calls: Arc<AtomicUsize> = Arc::default();
    let counter = calls.clone();
    let hooks = Handler::new("hooks", move |_: Envelope<HookDue>, _| {
        counter.fetch_add(1, SeqCst);
        async {}
    });
    let bus = RelayBus::builder(store(database).await)
        .dispatcher(quick())
        .handler(hooks.key_rate(1, Duration::from_secs(20)));
    let bus: RelayBus = bus.build().unwrap();
    start(&bus).await.unwrap();
    for (customer, id) in [
        ("kept", "k1"),
        ("erased", "e1"),
        ("gone", "g1"),
        ("kept", "k2"),
        ("erased", "e2"),
        ("gone", "g2"),
    ] {
        bus.publish_detached(hook(customer, id))
            .id(id)
            .await
            .unwrap();
    }
    let delivery = |id: &str| DeliveryId::new(HOOKS, relaybus::event::EventId::new(id).unwrap());
    let is_claimed = async |id: &str| {
        bus.admin()
            .explain(&delivery(id))
            .await
            .unwrap()
            .delivery
            .unwrap()
            .session
            .is_some()
    };
    until("both keys wait for their rate", async || {
        is_claimed("e2").await && is_claimed("g2").await
    })
    .await;
    act(&bus, pause("hooks")).await;
    assert_eq!(act(&bus, discarding("erased")).await.count, 3);
    until("the other delivery is released", async || {
        !is_claimed("g2").await
    })
    .await;
    let action: Action = Action::give_up(delivery("g2"));
    assert_eq!(act(&bus, action).await.count, 1);
    // Without a release, the deliveries would stay claimed until after the second call of the key `kept`.
    assert_eq!(calls.load(SeqCst), 3);
    bus.stop().await.unwrap();
}

/// Lets a worker make one round of calls just before the scan with this number.
struct RunsBeforeScan(RelayBus, AtomicUsize);

impl Interceptor for RunsBeforeScan {
    async fn call<'a, T: Send + 'a>(
        &'a self,
        _: Part,
        name: &'static str,
        work: impl Future<Output = Result<T>> + Send + 'a,
    ) -> Result<T> {
        if name == "ids_of_key" && self.1.fetch_sub(1, SeqCst) == 1 {
            let resume = Action::Resume(PauseTarget {
                handler: HOOKS,
                key: Some(key("gone")),
            });
            act(&self.0, resume).await;
            self.0.run_once().await?;
        }
        work.await
    }
}

/// The worker ignores the pause, as it does until its next poll. The scans are those of the plan, the count and the deletion.
pub(crate) async fn an_erasure_covers_what_a_late_call_publishes(database: &TestDatabase) {
    let api: RelayBus = RelayBus::builder(store(database).await).build().unwrap();
    let publisher: RelayBus = api.clone();
    let hooks = Handler::new("hooks", move |event: Envelope<HookDue>, _| {
        let bus: RelayBus = publisher.clone();
        async move {
            let next = bus.publish_detached(reminder("gone", &event.payload.text));
            match event.payload.text.ends_with("timer") {
                true => next.delay("1h").timer("again").await.map(drop),
                false => next.await.map(drop),
            }
        }
    });
    let worker: RelayBus = RelayBus::builder(store(database).await)
        .handler(hooks)
        .build()
        .unwrap();
    for (scan, kind, action) in [
        (2, "event", Action::erase_key(key("gone"))),
        (2, "timer", discarding("gone")),
        (3, "event", discarding("gone")),
        (3, "timer", discarding("gone")),
    ] {
        worker
            .publish_detached(hook("gone", format!("gone-secret {kind}")))
            .await
            .unwrap();
        let late = RunsBeforeScan(worker.clone(), AtomicUsize::new(scan));
        let eraser = RelayBus::builder(Intercepted::new(api.store().clone(), late))
            .build()
            .unwrap();
        let record: ActionRecord = act(&eraser.any(), action).await;
        assert!(record.outcome.contains(" 0 deliveries"), "{record:?}");
        assert!(
            !database.dump().await.contains("gone-secret"),
            "{scan} {kind}"
        );
        assert_eq!(timeline(&api, "gone").await.timers, []);
    }
}

pub(crate) async fn the_claim_of_a_killed_worker_does_not_block_an_erasure(
    database: &TestDatabase,
) {
    if let Some((store, lease)) = parents_store().await {
        let hooks = Handler::new("hooks", |_: Envelope<HookDue>, _| async {
            kill_process(getpid(), Signal::KILL).unwrap()
        });
        let bus = RelayBus::builder(store)
            .dispatcher(DispatcherOptions::default().lease(lease.as_str()))
            .handler(hooks);
        let bus: RelayBus = bus.build().unwrap();
        start(&bus).await.unwrap();
        return std::future::pending().await;
    }
    let bus: RelayBus = plain(store(database).await);
    bus.drain().await.unwrap();
    publish_many(&bus, "gone", 3).await;
    // SQLite sees that the process has died, so it need not wait for the lease.
    let lease: &str = if database.address().ends_with(".db") {
        "1h"
    } else {
        "3s"
    };
    assert!(
        !capped(2_048, &argument(database, lease))
            .unwrap()
            .output()
            .unwrap()
            .status
            .success()
    );
    let record: ActionRecord = act(&bus, discarding("gone")).await;
    assert_eq!(
        record.outcome,
        "3 events erased, 3 deliveries deleted and 0 timers cancelled"
    );
}

pub(crate) async fn an_erasure_finds_timers_without_the_stores_option(database: &TestDatabase) {
    let bus: RelayBus = plain(store(database).await);
    bus.publish_detached(reminder("gone", "gone-secret"))
        .delay("1h")
        .timer("t")
        .await
        .unwrap();
    let without: RelayBus = plain(database.open().await);
    assert_eq!(timeline(&without, "gone").await.timers.len(), 1);
    try_act(&without, Action::erase_key(key("gone")))
        .await
        .unwrap_err();
    assert_eq!(act(&without, discarding("gone")).await.count, 1);
    assert_eq!(timeline(&bus, "gone").await.timers, []);
    assert!(!database.dump().await.contains("gone-secret"));
}

/// Makes the first scan outlast the time for which a plan without `discard` counts.
struct SlowOnce(AtomicUsize);

impl Interceptor for SlowOnce {
    async fn call<'a, T: Send + 'a>(
        &'a self,
        _: Part,
        name: &'static str,
        work: impl Future<Output = Result<T>> + Send + 'a,
    ) -> Result<T> {
        if name == "ids_of_key" && self.0.fetch_add(1, SeqCst) == 0 {
            // sleep: a plan counts for two seconds.
            tokio::time::sleep(Duration::from_secs(2)).await;
        }
        work.await
    }
}

pub(crate) async fn a_slow_plan_counts_all_work_and_an_outgrown_one_needs_a_new_confirmation(
    database: &TestDatabase,
) {
    let bus: RelayBus = plain(Intercepted::new(
        store(database).await,
        SlowOnce(AtomicUsize::new(0)),
    ));
    let (admin, actor) = (bus.admin(), Actor::new("maria"));
    for (customer, before, shown) in [("slow", 163, 163), ("outgrown", 1, 1)] {
        publish_many(&bus, customer, before).await;
        let plan: Plan = admin.plan(discarding(customer)).await.unwrap();
        assert_eq!(plan.deletes, shown);
        assert_eq!(plan.number_to_type().is_some(), shown > 100);
        publish_many(&bus, customer, 164 - before).await;
        // Submitting the plan again confirms nothing.
        for _ in 0..2 {
            let error: String = admin
                .act(plan.clone(), &actor, "")
                .await
                .unwrap_err()
                .to_string();
            assert!(
                error.contains("164 unfinished deliveries") && error.contains("actions continue"),
                "{error}"
            );
        }
        let record: ActionRecord = timeline(&bus, customer).await.erasure.unwrap();
        assert_eq!((record.count, record.number_to_type()), (0, Some(164)));
        bus.publish_detached(hook(customer, "later")).await.unwrap();
        assert_eq!(
            admin
                .continue_action(record.number, &actor)
                .await
                .unwrap()
                .count,
            2 * 164
        );
    }
    assert_eq!(bus.drain().await.unwrap(), 2);
}

/// Fails after each step that deletes deliveries.
struct FailsHalfway;

impl Interceptor for FailsHalfway {
    async fn step<'a>(&'a self, inner: &'a dyn AdminStore, step: &'a Step) -> Result<Record> {
        let record: Record = inner.step(step).await?;
        match step.changes.first() {
            Some((Change::DiscardPending(_), _)) => Err(Error::store("killed", None)),
            _ => Ok(record),
        }
    }
}

pub(crate) async fn an_interrupted_erasure_is_shown_until_it_is_abandoned_or_repeated(
    database: &TestDatabase,
) {
    let store: AnyStore = store(database).await;
    let (bus, failing) = (
        plain(store.clone()),
        plain(Intercepted::new(store, FailsHalfway)),
    );
    publish_many(&bus, "gone", 250).await;
    for is_abandoned in [true, false] {
        try_act(&failing, discarding("gone")).await.unwrap_err();
        let record: ActionRecord = timeline(&bus, "gone").await.erasure.unwrap();
        assert_eq!(
            (record.count, pausers(&bus).await),
            (100, vec!["hooks by an erasure".to_owned()])
        );
        let needs: String = format!("{:?}", bus.admin().needs().await.unwrap());
        assert!(!needs.contains("Resume"), "{needs}");
        if is_abandoned {
            assert_eq!(
                bus.admin()
                    .abandon_action(record.number, &Actor::new("jo"))
                    .await
                    .unwrap()
                    .count,
                100
            );
        } else {
            assert_eq!(act(&bus, discarding("gone")).await.count, 300);
        }
        assert!(bus.admin().action(record.number).await.unwrap().is_finished);
        assert_eq!(
            (timeline(&bus, "gone").await.erasure, pausers(&bus).await),
            (None, Vec::new())
        );
    }
}

pub(crate) async fn a_timeline_is_in_order_of_time_whoever_chose_the_ids(database: &TestDatabase) {
    let bus: RelayBus = plain(store(database).await);
    for (number, id) in [None, Some("m"), None, Some("a"), Some("z")]
        .into_iter()
        .enumerate()
    {
        let publish = bus.publish_detached(hook("c", number));
        match id {
            Some(id) => publish.id(id).await.unwrap(),
            None => publish.await.unwrap(),
        };
    }
    let events = timeline(&bus, "c").await.events.into_iter();
    let texts = events.map(|one| {
        serde_json::from_str::<HookDue>(&one.event.payload.unwrap())
            .unwrap()
            .text
    });
    assert_eq!(Vec::from_iter(texts), ["4", "3", "2", "1", "0"]);
}

/// Every call that is counted here returns a bounded number of rows.
pub(crate) async fn a_timeline_and_an_erasure_read_in_proportion_to_the_keys_events(
    database: &TestDatabase,
) {
    let counts = Counts::default();
    let bus: RelayBus = plain(Intercepted::new(store(database).await, counts.clone()));
    let mut costs: Vec<[usize; 3]> = Vec::new();
    for (customer, events) in [("small", 250), ("large", 2_500)] {
        publish_many(&bus, customer, events).await;
        let (mut ids, mut after): (usize, Option<String>) = (0, None);
        loop {
            let page = bus
                .store()
                .parts()
                .admin
                .ids_of_key(&key(customer), after.as_deref())
                .await
                .unwrap();
            assert!(page.items.len() <= KEY_MATCHES);
            (ids, after) = (ids + page.items.len(), page.next);
            if after.is_none() {
                break;
            }
        }
        assert_eq!(ids, events);
        let first = bus.admin().timeline(&key(customer), None).await.unwrap();
        assert_eq!(first.scanned, first.events.len() as u64);
        let mut plan: Plan = bus.admin().plan(discarding(customer)).await.unwrap();
        // A busy machine may not count them all in time.
        plan.deletes = events as u64;
        counts.0.lock().unwrap().clear();
        assert_eq!(
            bus.admin()
                .act(plan, &Actor::new("maria"), "")
                .await
                .unwrap()
                .count,
            2 * events as u64
        );
        costs.push(["page", "ids_of_key", "locate_deliveries"].map(|name| counts.of(name)));
    }
    assert_eq!(costs[0][0], costs[1][0], "{costs:?}");
    assert!(
        (1..3).all(|kind| costs[1][kind] <= 10 * costs[0][kind]),
        "{costs:?}"
    );
}
