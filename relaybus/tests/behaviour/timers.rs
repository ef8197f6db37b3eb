//! Timers on the in-memory store, in virtual time.

use std::any::{Any, TypeId};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use relaybus::admin::{Action, Actor, NeedKind};
use relaybus::bus::{RelayBusBuilder, UnroutedEvents};
use relaybus::clock::{Clock, Timestamp, VirtualClock};
use relaybus::event::RawPayload;
use relaybus::memory::MemoryTransaction;
use relaybus::publish::Publish;
use relaybus::store::timers::{TimerQuery, TimerWrite};
use relaybus::store::{
    AppendBatch, Appended, CommitError, Completed, EventStore, Family, HandleOf, Intercepted,
    Interceptor, Parts, Settled, StoreTransaction, TransactionOptions,
};
use relaybus::{Envelope, Event, Handler, MemoryStore, RelayBus, Result};

use crate::kit::{Logged, Seen, ms, pass, secs, start_time};

#[derive(Event, serde::Serialize, serde::Deserialize)]
#[event("reminder.v1")]
struct Reminder {
    text: String,
}

fn reminder(text: &str) -> Reminder {
    Reminder {
        text: text.to_owned(),
    }
}

struct Service {
    store: MemoryStore,
    clock: VirtualClock,
    seen: Seen<Envelope>,
}

impl Service {
    fn new() -> Self {
        Self {
            store: MemoryStore::new().timers(true),
            clock: VirtualClock::starting_at(start_time()),
            seen: Seen::default(),
        }
    }

    /// A bus without handlers.
    fn plain(&self) -> RelayBusBuilder<MemoryStore> {
        RelayBus::builder(self.store.clone()).clock(self.clock)
    }

    fn worker(&self) -> RelayBusBuilder<MemoryStore> {
        let seen: Seen<Envelope> = self.seen.clone();
        self.plain()
            .handler(Handler::raw("remind", ["reminder.v1"], move |event, _| {
                seen.handled(event)
            }))
    }

    fn texts(&self) -> Vec<String> {
        let text = |event: Envelope| {
            serde_json::from_str::<Reminder>(event.payload.as_str())
                .unwrap()
                .text
        };
        self.seen.all().into_iter().map(text).collect()
    }

    async fn rows(&self) -> usize {
        let query: TimerQuery = TimerQuery::new(Timestamp::MAX, 1_000);
        self.store
            .parts()
            .outbox
            .list_timers(&query)
            .await
            .unwrap()
            .len()
    }
}

async fn started(builder: RelayBusBuilder<MemoryStore>) -> RelayBus<MemoryStore> {
    let bus: RelayBus<MemoryStore> = builder.build().unwrap();
    bus.start().await.unwrap();
    bus
}

async fn cancel(bus: &RelayBus<MemoryStore>, name: &str) -> bool {
    bus.transaction(async |tx| bus.cancel_timer(tx, name).await)
        .await
        .unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_timer_fires_once_unless_it_is_moved_or_cancelled() {
    let service = Service::new();
    let bus = started(service.worker()).await;
    for name in ["fires", "moved", "cancelled", "rolled back"] {
        let receipt = bus
            .publish_detached(reminder(name))
            .delay("10s")
            .timer(name);
        assert!(!receipt.await.unwrap().replaced_timer());
    }
    let later: Timestamp = service.clock.now().after(secs(20));
    let moved = bus
        .publish_detached(reminder("later"))
        .at(later)
        .timer("moved");
    assert!(moved.await.unwrap().replaced_timer());
    assert_eq!(
        [
            cancel(&bus, "cancelled").await,
            cancel(&bus, "cancelled").await
        ],
        [true, false]
    );
    let mut undone = bus.begin().await.unwrap();
    assert!(
        bus.cancel_timer(undone.store_transaction(), "rolled back")
            .await
            .unwrap()
    );
    undone.rollback().await.unwrap();
    for (seconds, texts) in [
        (9, &[][..]),
        (3, &["fires", "rolled back"]),
        (10, &["fires", "rolled back", "later"]),
    ] {
        pass(secs(seconds)).await;
        assert_eq!(service.texts(), texts);
    }
    assert!(!cancel(&bus, "fires").await);
    pass(secs(2)).await;
    assert_eq!((service.rows().await, service.seen.count()), (0, 3));
}

#[tokio::test(start_paused = true)]
async fn a_timer_publishes_its_stored_event_with_the_firing_time_as_the_timestamp() {
    let service = Service::new();
    let bus = service.worker().source("shop").build().unwrap();
    let set = bus
        .publish_detached(reminder("é \"\u{1F600}"))
        .key("k")
        .header("h", "v");
    let receipt = set
        .correlation_id("c")
        .causation_id("d")
        .delay("1h")
        .timer("t")
        .await
        .unwrap();
    bus.publish_detached(reminder("first"))
        .key("k")
        .await
        .unwrap();
    pass(secs(3_700)).await;
    // Fire the timer from a bus that does not know the handler. The handler must still get the event.
    service
        .plain()
        .source("other")
        .build()
        .unwrap()
        .drain()
        .await
        .unwrap();
    assert_eq!(bus.drain().await.unwrap(), 2);
    let event: Envelope = service.seen.all().remove(1);
    assert_eq!(
        event.payload,
        RawPayload::stored("{\"text\":\"é \\\"\u{1F600}\"}")
    );
    assert_eq!(
        (&event.id, event.occurred_at),
        (&receipt.id, service.clock.now())
    );
    let texts = [
        &*event.source,
        event.key.as_ref().unwrap().as_str(),
        event.headers.get("h").unwrap(),
        &event.correlation_id,
        event.causation_id.as_deref().unwrap(),
    ];
    assert_eq!(texts, ["shop", "k", "v", "c", "d"]);
}

#[tokio::test(start_paused = true)]
async fn a_debounced_timer_publishes_the_latest_event_after_the_maximum_wait() {
    let service = Service::new();
    // No bus is started, so no background scan fires the timer.
    let bus = service.worker().build().unwrap();
    for edit in 0..25 {
        let set = bus
            .publish_detached(reminder(&edit.to_string()))
            .delay("2s")
            .max_wait("10s");
        set.timer("reindex").await.unwrap();
        pass(secs(1)).await;
    }
    assert_eq!(bus.statistics().await.unwrap().pending, 2);
    pass(secs(1)).await;
    bus.drain().await.unwrap();
    assert_eq!(service.texts(), ["10", "21", "24"]);
}

#[tokio::test(start_paused = true)]
async fn a_locked_or_unreadable_timer_does_not_block_other_timers() {
    let (service, logged) = (Service::new(), Logged::capture());
    let bus = service.worker().build().unwrap();
    let mut damaging = service
        .store
        .begin(&TransactionOptions::default())
        .await
        .unwrap();
    let damaged = TimerWrite::new("damaged", Some("{\"version\":2}"), service.clock.now());
    service
        .store
        .put_timer(&mut damaging, &damaged)
        .await
        .unwrap();
    damaging.commit().await.unwrap();
    let mut open = bus.begin().await.unwrap();
    for number in 0..250 {
        let name: String = format!("t{number:03}");
        // relaybus-lint: allow(publish_detached): the test sets a timer outside the open transaction
        bus.publish_detached(reminder(&name))
            .timer(&name)
            .await
            .unwrap();
        // The open transaction locks more than one page of timers.
        if number < 220 {
            bus.cancel_timer(open.store_transaction(), name)
                .await
                .unwrap();
        }
    }
    bus.start().await.unwrap();
    pass(secs(70)).await;
    assert_eq!(service.seen.count(), 30);
    open.commit().await.unwrap();
    pass(secs(3)).await;
    assert_eq!(
        (
            service.seen.count(),
            logged.with("a timer cannot fire").len()
        ),
        (30, 1)
    );

    let (admin, actor) = (bus.admin(), Actor::new("maria"));
    let [problem] = admin.needs().await.unwrap().try_into().unwrap();
    assert_eq!(
        (problem.kind, &*problem.command),
        (NeedKind::Timer, "relaybus timers")
    );
    assert!(
        problem.detail.contains("`relaybus timers cancel damaged`"),
        "{problem:?}"
    );
    for count in [1, 0] {
        let plan = admin.plan(Action::cancel_timer("damaged")).await.unwrap();
        assert_eq!(admin.act(plan, &actor, "").await.unwrap().count, count);
    }
    assert_eq!(
        (
            admin.needs().await.unwrap(),
            admin.actions(None, 9).await.unwrap().len()
        ),
        (Vec::new(), 2)
    );
}

#[tokio::test(start_paused = true)]
async fn retrying_an_admin_cancellation_does_not_cancel_a_newer_timer_of_the_same_name() {
    let service = Service::new();
    let bus = service.worker().build().unwrap();
    let (admin, actor) = (bus.admin(), Actor::new("maria"));
    let plan = admin.plan(Action::cancel_timer("t")).await.unwrap();
    let mut open = bus.begin().await.unwrap();
    let set = bus.publish(open.store_transaction(), reminder("newer"));
    set.delay("1h").timer("t").await.unwrap();
    tokio::select! {
        _ = admin.act(plan.clone(), &actor, "") => unreachable!("the cancel waits for the set"),
        () = pass(secs(1)) => {}
    }
    open.commit().await.unwrap();
    assert_eq!(admin.act(plan, &actor, "").await.unwrap().count, 0);
    assert!(cancel(&bus, "t").await);
}

#[tokio::test(start_paused = true)]
async fn operators_can_list_timers_and_are_warned_about_overdue_ones() {
    let service = Service::new();
    let bus = service.worker().build().unwrap();
    for number in 0..130 {
        cancel(&bus, &format!("empty {number}")).await;
    }
    for name in ["c", "a:1", "b"] {
        bus.publish_detached(reminder(name))
            .key("k")
            .delay("5s")
            .timer(name)
            .await
            .unwrap();
    }
    let first = bus.admin().timers(None, 1).await.unwrap();
    let rest = bus.admin().timers(first.next.as_deref(), 2).await.unwrap();
    let names: Vec<&str> = first
        .items
        .iter()
        .chain(&rest.items)
        .map(|one| &*one.name)
        .collect();
    assert_eq!((names, rest.next.as_deref()), (vec!["a:1", "b", "c"], None));
    assert!(bus.admin().timers(Some("a:1"), 1).await.is_err());
    pass(secs(64)).await;
    assert_eq!(bus.admin().needs().await.unwrap(), []);
    pass(secs(2)).await;
    let problem = bus.admin().needs().await.unwrap().remove(0);
    assert!(
        problem.headline.contains("a:1") && problem.detail.contains("`timers(true)`"),
        "{problem:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_timer_reaches_a_handler_that_subscribed_after_the_timer_was_set() {
    let (service, logged) = (Service::new(), Logged::capture());
    let strict = service
        .plain()
        .unrouted_events(UnroutedEvents::Reject)
        .build()
        .unwrap();
    assert!(
        strict
            .publish_detached(reminder("rejected"))
            .timer("t")
            .await
            .is_err()
    );
    let api = service.plain().build().unwrap();
    for (text, delay) in [("to no handler", "1s"), ("to the subscriber", "60s")] {
        api.publish_detached(reminder(text))
            .delay(delay)
            .timer(text)
            .await
            .unwrap();
    }
    strict.start().await.unwrap();
    pass(secs(10)).await;
    assert_eq!(
        logged.with("has no handler and no route").len(),
        2,
        "at the set and at the firing"
    );
    started(service.worker().durable_subscriptions(true))
        .await
        .stop()
        .await
        .unwrap();
    pass(secs(60)).await;
    service.worker().build().unwrap().drain().await.unwrap();
    // The new handler has taken the event that fired before it.
    assert_eq!(service.texts(), ["to no handler", "to the subscriber"]);
}

#[tokio::test(start_paused = true)]
async fn an_event_scheduled_for_a_given_time_is_due_once_that_time_has_passed() {
    let service = Service::new();
    let bus = started(service.worker()).await;
    let soon: Timestamp = service.clock.now().after(secs(5));
    bus.publish_all_detached([reminder("soon")])
        .at(soon)
        .await
        .unwrap();
    bus.publish_detached(reminder("now"))
        .at(Timestamp::EPOCH)
        .await
        .unwrap();
    pass(ms(4_900)).await;
    assert_eq!(service.texts(), ["now"]);
    pass(secs(2)).await;
    assert_eq!((service.seen.count(), service.rows().await), (2, 0));
}

#[tokio::test(start_paused = true)]
async fn an_invalid_timer_is_rejected_without_aborting_the_transaction() {
    type Setting = for<'a> fn(Publish<'a, MemoryStore>) -> Publish<'a, MemoryStore>;
    let rejected: [(Setting, &str); 10] = [
        (|set| set.timer(""), "1 to 1024 bytes"),
        (|set| set.timer("a\0"), "no NUL"),
        (|set| set.timer("a".repeat(1_025)), "has 1025 bytes"),
        (|set| set.timer("t").id("id"), "its own `id`"),
        (|set| set.timer("t").in_order(), "`in_order`"),
        (|set| set.at(Timestamp::EPOCH).delay("1s"), "keep one"),
        (
            |set| set.timer("t").at(Timestamp::EPOCH).max_wait("1s"),
            "does not apply to `at`",
        ),
        (|set| set.max_wait("1s"), "only to a timer"),
        (
            |set| set.timer("t").delay("2s").max_wait("1s"),
            "shorter than `delay`",
        ),
        (|set| set.timer("t").max_wait("soon"), "soon"),
    ];
    let service = Service::new();
    let bus = service.worker().build().unwrap();
    let mut open = bus.begin().await.unwrap();
    let tx: &mut MemoryTransaction = open.store_transaction();
    for (setting, words) in rejected {
        let error = setting(bus.publish(tx, reminder(""))).await.unwrap_err();
        assert!(
            error.code() == "RELAYBUS_CONFIGURATION" && error.to_string().contains(words),
            "{error}"
        );
    }
    let large = bus
        .publish(tx, reminder(&"a".repeat(256 << 10)))
        .timer("t")
        .await;
    assert_eq!(large.unwrap_err().code(), "RELAYBUS_EVENT_VALIDATION");
    assert!(bus.cancel_timer(tx, "").await.is_err());
    bus.publish(tx, reminder("fine")).timer("t").await.unwrap();
    open.commit().await.unwrap();
    assert_eq!((service.rows().await, bus.drain().await.unwrap()), (1, 1));

    let without = RelayBus::builder(MemoryStore::new()).build().unwrap();
    let error = without
        .publish_detached(reminder(""))
        .timer("t")
        .await
        .unwrap_err();
    assert!(error.to_string().contains("`timers(true)`"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn setting_a_timer_in_a_second_transaction_fails_if_the_caller_already_locks_that_timer() {
    let bus = Service::new().worker().build().unwrap();
    let inside = bus.transaction(async |tx| {
        bus.cancel_timer(tx, "t").await?;
        // relaybus-lint: allow(publish_detached): the test sets a timer outside the open transaction
        bus.publish_detached(reminder("")).timer("t").await
    });
    assert_eq!(
        inside.await.unwrap_err().code(),
        "RELAYBUS_TRANSACTION_REQUIRED"
    );
}

/// Simulates lock timeouts for keys that start with `busy`. The two counters hold the remaining
/// failures and the total number of `append` calls.
struct BusyKeys(Arc<AtomicUsize>, Arc<AtomicUsize>);

impl Interceptor for BusyKeys {
    async fn append<'c, S: EventStore>(
        &'c self,
        inner: &'c S,
        handle: <S::Family as Family>::Handle<'c>,
        batch: &AppendBatch,
    ) -> Result<Appended> {
        self.1.fetch_add(1, SeqCst);
        let mut keys = batch.events.iter().filter_map(|event| event.order_key());
        let fails = self.0.load(SeqCst) > 0 && keys.any(|key| key.as_str().starts_with("busy"));
        self.0.fetch_sub(fails.into(), SeqCst);
        match fails {
            true => Err(relaybus::Error::store_retryable("lock timeout", "55P03")),
            false => inner.append(handle, batch).await,
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_timer_with_a_locked_key_is_retried_about_once_per_scan() {
    let (service, failures, appends) = (
        Service::new(),
        Arc::new(AtomicUsize::new(usize::MAX)),
        Arc::<AtomicUsize>::default(),
    );
    let store = Intercepted::new(
        service.store.clone(),
        BusyKeys(failures.clone(), appends.clone()),
    );
    let (api, firing) = (
        service.worker().build().unwrap(),
        RelayBus::builder(store)
            .clock(service.clock)
            .build()
            .unwrap(),
    );
    for key in (0..300)
        .map(|number| format!("busy {number:03}"))
        .chain(["free".to_owned()])
    {
        api.publish_detached(reminder(""))
            .key(&key)
            .timer(key)
            .await
            .unwrap();
    }
    for _ in 0..3 {
        firing.run_once().await.unwrap();
        assert!(appends.swap(0, SeqCst) <= 3 + 300 + 1 + 1);
        assert_eq!(service.rows().await, 300);
    }
    failures.store(0, SeqCst);
    for _ in 0..2 {
        firing.run_once().await.unwrap();
    }
    assert_eq!(api.drain().await.unwrap(), 301);
}

/// Sets `count` due timers on one key, and returns their names in firing order. Each event's text is its
/// timer's name.
async fn set_on(bus: &RelayBus<MemoryStore>, key: &str, count: usize) -> Vec<String> {
    let names = Vec::from_iter((0..count).map(|number| format!("{number:03}")));
    for name in &names {
        bus.publish_detached(reminder(name))
            .key(key)
            .timer(name)
            .await
            .unwrap();
    }
    names
}

#[tokio::test(start_paused = true)]
async fn timers_of_one_key_fire_oldest_first_despite_lock_timeouts() {
    for failures in 1..12 {
        let service = Service::new();
        let api = service.worker().build().unwrap();
        let names = set_on(&api, "busy", 120).await;
        let store = Intercepted::new(
            service.store.clone(),
            BusyKeys(Arc::new(failures.into()), Arc::default()),
        );
        let firing = RelayBus::builder(store)
            .clock(service.clock)
            .build()
            .unwrap();
        for _ in 0..6 {
            firing.run_once().await.unwrap();
        }
        assert_eq!(service.rows().await, 0);
        api.drain().await.unwrap();
        assert_eq!(service.texts(), names, "after {failures} failures");
    }
}

#[tokio::test(start_paused = true)]
async fn a_locked_timer_does_not_block_an_earlier_timer_of_the_same_key() {
    let service = Service::new();
    let api = service.worker().build().unwrap();
    let names = set_on(&api, "busy", 3).await;
    let mut open = api.begin().await.unwrap();
    api.cancel_timer(open.store_transaction(), &names[1])
        .await
        .unwrap();
    // The first append on the key fails, so the timer scan must wait for the key's lock.
    let store = Intercepted::new(
        service.store.clone(),
        BusyKeys(Arc::new(1.into()), Arc::default()),
    );
    let firing = RelayBus::builder(store).clock(service.clock);
    firing.build().unwrap().run_once().await.unwrap();
    open.rollback().await.unwrap();
    assert_eq!(service.rows().await, 2);
}

/// The open transaction simulates another bus that has locked a timer but has not fired it yet.
#[tokio::test(start_paused = true)]
async fn a_locked_timer_is_not_overtaken_by_later_timers_of_its_key() {
    for held in [0, 1, 99] {
        let service = Service::new();
        let bus = service.worker().build().unwrap();
        let names = set_on(&bus, "k", 120).await;
        let mut open = bus.begin().await.unwrap();
        bus.cancel_timer(open.store_transaction(), &names[held])
            .await
            .unwrap();
        assert_eq!(bus.drain().await.unwrap(), held);
        open.rollback().await.unwrap();
        bus.drain().await.unwrap();
        assert_eq!(service.texts(), names);
    }
}

/// A store wrapper that has a custom transaction type and implements none of the timer methods.
struct Rewrapped(MemoryStore);

struct Own(MemoryTransaction);

impl Family for Rewrapped {
    type Handle<'c> = &'c mut Own;
    const NAME: &'static str = "own";
}

impl HandleOf<Rewrapped> for Own {
    fn handle(&mut self) -> &mut Self {
        self
    }
}

impl StoreTransaction for Own {
    async fn commit(self) -> Result<(), CommitError> {
        self.0.commit().await
    }

    async fn rollback(self) -> Result {
        self.0.rollback().await
    }

    fn lend(&mut self, wanted: TypeId) -> Option<&mut (dyn Any + Send)> {
        self.0.lend(wanted)
    }
}

impl EventStore for Rewrapped {
    type Family = Self;
    type Transaction = Own;

    fn parts(&self) -> &Parts {
        self.0.parts()
    }

    async fn begin(&self, options: &TransactionOptions) -> Result<Own> {
        self.0.begin(options).await.map(Own)
    }

    async fn append<'c>(&'c self, handle: &'c mut Own, batch: &AppendBatch) -> Result<Appended> {
        self.0.append(&mut handle.0, batch).await
    }

    async fn complete_in(
        &self,
        open: &mut Own,
        done: &Completed,
        now: Timestamp,
    ) -> Result<Settled> {
        self.0.complete_in(&mut open.0, done, now).await
    }
}

#[tokio::test(start_paused = true)]
async fn a_store_wrapper_without_timer_methods_compiles_and_rejects_timers() {
    let bus = RelayBus::builder(Rewrapped(Service::new().store))
        .build()
        .unwrap();
    bus.publish_detached(reminder("")).await.unwrap();
    let error = bus
        .publish_detached(reminder(""))
        .timer("t")
        .await
        .unwrap_err();
    assert!(
        error.to_string().contains("implement the timer methods"),
        "{error}"
    );
}
