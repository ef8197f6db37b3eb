//! What `until_idle` waits for, and what it does not. `tests/tests/features/jobs.rs` runs jobs on real databases.

use std::future::{pending, ready};
use std::time::Duration;

use futures_util::future::BoxFuture;
use relaybus::admin::{Action, Actor, HandlerId, PauseTarget};
use relaybus::bus::RelayBusBuilder;
use relaybus::clock::{Clock, Timestamp, VirtualClock};
use relaybus::event::{OrderingKey, Priority};
use relaybus::store::timers::TimerWrite;
use relaybus::store::{EventStore, StoreTransaction};
use relaybus::{
    AnyTransaction, Backfill, DispatcherOptions, Envelope, Error, Event, EventBatch, Handler,
    HandlerContext, MemoryStore, OnDead, RelayBus, Result, RetryPolicy, Route, State, consumer,
    handlers,
};
use serde::{Deserialize, Serialize};

use crate::kit::{
    Broker, Fault, Note, Placed, Probe, Seen, crash_with_everything, deliveries, ms, note, pass,
    placed, secs, soon_or_fail, start_time,
};

const HOUR: Duration = secs(3_600);

type Bus = RelayBus<Probe>;
type Builder = RelayBusBuilder<Probe>;

/// One store and one clock for several buses, and the numbers of the events that they have handled.
struct Service {
    store: MemoryStore,
    clock: VirtualClock,
    handled: Seen<u32>,
}

impl Service {
    fn new() -> Self {
        Self {
            store: MemoryStore::new().timers(true),
            clock: VirtualClock::starting_at(start_time()),
            handled: Seen::default(),
        }
    }

    /// Buses that run together need different seeds.
    fn builder(&self, seed: u64) -> Builder {
        let builder = RelayBus::builder(Probe::new(self.store.clone())).source("shop");
        builder
            .clock(self.clock)
            .seed(seed)
            .provide(self.handled.clone())
    }

    /// The handler `work`, whose call for an event number lasts `duration(number)`.
    fn work(&self, duration: fn(u32) -> Duration) -> Handler {
        let handled = self.handled.clone();
        Handler::new("work", move |event: Envelope<Placed>, _| {
            let (handled, number) = (handled.clone(), event.payload.number);
            async move {
                pass(duration(number)).await;
                handled.push(number);
            }
        })
    }

    fn slow(&self) -> Handler {
        self.work(|_| ms(300))
    }

    async fn start(&self, handler: Handler) -> Bus {
        started(self.builder(1).handler(handler)).await
    }

    /// Waits until the bus is idle, and returns the number of handled events.
    async fn finish(&self, bus: &Bus) -> usize {
        soon_or_fail(bus.until_idle()).await.unwrap();
        self.handled.count()
    }
}

fn options() -> DispatcherOptions {
    DispatcherOptions::default()
}

async fn started(builder: Builder) -> Bus {
    let bus = builder.build().unwrap();
    bus.start().await.unwrap();
    bus
}

/// Publishes the numbers below `events`. They have no key if `keys` is 0.
async fn publish(bus: &Bus, events: u32, keys: u32) {
    let event = |number: u32| placed(&format!("k{}", number % keys.max(1)), number);
    let all = bus.publish_all_detached(EventBatch::from_iter((0..events).map(event)));
    let all = if keys == 0 { all.without_key() } else { all };
    all.await.unwrap();
}

/// Cancels the wait after `timeout` of virtual time.
async fn is_idle_within(bus: &Bus, timeout: Duration) -> bool {
    tokio::select! {
        biased;
        result = bus.until_idle() => result.map(|()| true).unwrap(),
        () = pass(timeout) => false,
    }
}

async fn pause(bus: &Bus, key: Option<&str>) {
    let target = PauseTarget {
        handler: HandlerId::new("work").unwrap(),
        key: key.map(|key| OrderingKey::new(key).unwrap()),
    };
    let admin = bus.admin();
    let plan = admin.plan(Action::Pause(target)).await.unwrap();
    admin.act(plan, &Actor::new("maria"), "").await.unwrap();
}

async fn lifecycle_error(wait: BoxFuture<'_, Result>) -> String {
    let error = soon_or_fail(wait).await.unwrap_err();
    assert_eq!(error.code(), "RELAYBUS_LIFECYCLE", "{error}");
    error.to_string()
}

#[consumer(Placed, id = "bulk", batch = 10)]
async fn bulk(events: &[Placed], handled: State<Seen<u32>>) {
    pass(ms(300)).await;
    events.iter().for_each(|event| handled.push(event.number));
}

#[consumer(Placed, id = "ledger", transactional)]
async fn ledger(event: &Placed, _tx: &mut AnyTransaction, handled: State<Seen<u32>>) {
    pass(ms(5)).await;
    handled.push(event.number);
}

/// With `pong`, which has its own dispatcher, counts an event's number down to 0.
#[consumer(Placed, id = "ping")]
async fn ping(event: &Placed, bus: State<RelayBus>, handled: State<Seen<u32>>) -> Result {
    pass(ms(u64::from(event.number % 3) * 40)).await;
    if let Some(next) = event.number.checked_sub(1) {
        bus.publish_detached(note(&next.to_string())).await?;
    }
    handled.push(event.number);
    Ok(())
}

#[consumer(Note, id = "pong", global_concurrency = 2)]
async fn pong(event: &Note, bus: State<RelayBus>) -> Result {
    let number: u32 = event.text.parse().unwrap();
    pass(ms(u64::from(number % 2) * 70)).await;
    bus.publish_detached(placed(&event.text, number)).await?;
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_job_handles_all_its_events_without_waiting_for_a_poll() {
    for (sessions, keys) in [(1, 0), (1, 7), (3, 0), (3, 200)] {
        let service = Service::new();
        let options = options().sessions(sessions).poll_interval(HOUR).lease(HOUR);
        let bus = started(
            service
                .builder(1)
                .dispatcher(options)
                .handler(service.slow()),
        )
        .await;
        assert!(is_idle_within(&bus, ms(100)).await);
        publish(&bus, 200, keys).await;
        assert!(is_idle_within(&bus, secs(30)).await);
        assert_eq!(
            service.handled.count(),
            200,
            "{sessions} sessions, {keys} keys"
        );
        assert!(deliveries(&bus).await.is_empty());
        assert!(bus.stop().await.unwrap().graceful);
    }
}

#[tokio::test(start_paused = true)]
async fn uneven_calls_finish_much_sooner_than_with_drain() {
    let service = Service::new();
    let uneven = service.work(|number| ms(if number.is_multiple_of(10) { 2_000 } else { 20 }));
    let bus = service.builder(1).handler(uneven).build().unwrap();
    publish(&bus, 300, 0).await;
    assert_eq!(bus.drain().await.unwrap(), 300);
    assert!(service.clock.now() > start_time().after(secs(40)));
    bus.start().await.unwrap();
    publish(&bus, 300, 0).await;
    assert!(is_idle_within(&bus, secs(10)).await);
    assert_eq!(service.handled.count(), 600);
}

#[tokio::test(start_paused = true)]
async fn a_job_is_not_limited_to_ten_thousand_claims() {
    let service = Service::new();
    let bus = started(service.builder(1).handlers(handlers![ping, pong])).await;
    // A chain needs one claim per event, and no large backlog.
    bus.publish_detached(placed("k", 5_050)).await.unwrap();
    assert_eq!(service.finish(&bus).await, 5_051);
}

#[tokio::test(start_paused = true)]
async fn batch_transactional_and_globally_limited_handlers_are_awaited() {
    let kinds: [fn(&Service, Builder) -> Builder; 4] = [
        |_, builder| builder.handlers(handlers![bulk]),
        |_, builder| builder.handlers(handlers![ledger]),
        |service, builder| builder.handler(service.slow().global_concurrency(2)),
        |service, builder| builder.handler(service.slow().global_rate(1, secs(5))),
    ];
    for (kind, register) in kinds.iter().enumerate() {
        for keys in [0, 3] {
            let service = Service::new();
            let bus = started(register(&service, service.builder(1))).await;
            publish(&bus, 45, keys).await;
            assert_eq!(service.finish(&bus).await, 45, "kind {kind}, {keys} keys");
            assert!(deliveries(&bus).await.is_empty());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn every_priority_and_tenant_is_awaited() {
    #[derive(Event, Serialize, Deserialize)]
    #[event("newsletter.v1", priority = priority, tenant = tenant)]
    struct Newsletter {
        priority: Priority,
        tenant: String,
    }

    let service = Service::new();
    let send = Handler::new("send", |_: Envelope<Newsletter>, _| pass(ms(300)));
    let bus = service.start(send).await;
    let events = EventBatch::from_iter((0..200_usize).map(|number| Newsletter {
        priority: [Priority::High, Priority::Low][number % 2],
        tenant: format!("t{}", number % 67),
    }));
    bus.publish_all_detached(events).await.unwrap();
    assert!(is_idle_within(&bus, secs(60)).await);
    assert!(deliveries(&bus).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn random_chains_of_events_between_dispatchers_and_routes_are_followed_to_their_ends() {
    for seed in 0..25 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let (service, broker) = (Service::new(), Broker::new("kafka"));
        let builder = service
            .builder(seed)
            .dispatcher(
                options()
                    .sessions(rng.usize(1..4))
                    .concurrency(rng.usize(3..12)),
            )
            .transport(broker.shared())
            .route(Route::to("kafka", "orders").event::<Placed>());
        let bus = started(builder.handlers(handlers![ping, pong])).await;
        bus.store().always("turn", Fault::Delay(ms(rng.u64(..30))));
        let mut expected = 0;
        for _ in 0..rng.u8(1..6) {
            pass(ms(rng.u64(..200))).await;
            let length = rng.u32(..12);
            bus.publish_detached(placed("k", length)).await.unwrap();
            expected += length as usize + 1;
        }
        assert_eq!(service.finish(&bus).await, expected, "seed {seed}");
        assert_eq!(broker.sent().count(), expected, "seed {seed}");
        assert!(deliveries(&bus).await.is_empty(), "seed {seed}");
    }
}

#[consumer(Note, id = "remind")]
async fn remind(_event: &Note, bus: State<RelayBus>) -> Result {
    pass(ms(300)).await;
    for (name, delay) in [("soon", ms(1)), ("later", HOUR)] {
        bus.publish_detached(placed(name, 0))
            .timer(name)
            .delay(delay)
            .await?;
    }
    pass(ms(1)).await;
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_timer_that_the_last_handler_sets_is_awaited_only_if_it_is_due() {
    let service = Service::new();
    let bus = started(
        service
            .builder(1)
            .handler(service.slow())
            .handlers(handlers![remind]),
    )
    .await;
    bus.publish_detached(note("n")).await.unwrap();
    assert_eq!(service.finish(&bus).await, 1);
}

#[cfg(feature = "cron")]
#[tokio::test(start_paused = true)]
async fn a_job_handles_the_tick_that_became_due_since_the_previous_job() {
    use relaybus::recurring::{Recurring, cron};

    let service = Service::new();
    pass(secs(10)).await;
    for job in 0..3 {
        let hourly = Recurring::new("hourly", cron!("0 * * * *", "UTC"), |_| placed("k", 0));
        let bus = started(
            service
                .builder(job)
                .recurring(hourly)
                .handler(service.slow()),
        )
        .await;
        assert_eq!(service.finish(&bus).await as u64, job);
        bus.stop().await.unwrap();
        pass(HOUR).await;
    }
}

#[cfg(feature = "cron")]
#[tokio::test(start_paused = true)]
async fn a_failing_schedule_is_reported_after_the_due_deliveries_have_run() {
    use relaybus::recurring::{Recurring, cron};

    let service = Service::new();
    let invalid = Recurring::new("invalid", cron!("* * * * *", "UTC"), |_| placed("", 0));
    let bus = started(
        service
            .builder(1)
            .recurring(invalid)
            .handler(service.slow()),
    )
    .await;
    pass(secs(61)).await;
    assert_fails_after_the_work(&service, &bus, "key").await;
}

#[tokio::test(start_paused = true)]
async fn a_failing_timer_is_reported_after_the_due_deliveries_have_run() {
    let service = Service::new();
    let mut transaction = service.store.begin(&Default::default()).await.unwrap();
    let damaged = TimerWrite::new("damaged", Some("{}"), start_time());
    service
        .store
        .put_timer(&mut transaction, &damaged)
        .await
        .unwrap();
    transaction.commit().await.unwrap();
    let bus = service.start(service.slow()).await;
    assert_fails_after_the_work(&service, &bus, "`damaged`").await;
}

async fn assert_fails_after_the_work(service: &Service, bus: &Bus, cause: &str) {
    publish(bus, 30, 0).await;
    let error = soon_or_fail(bus.until_idle()).await.unwrap_err();
    assert!(error.to_string().contains(cause), "{error}");
    assert_eq!(service.handled.count(), 30);
}

#[tokio::test(start_paused = true)]
async fn a_backfill_is_awaited() {
    let service = Service::new();
    publish(&service.builder(2).build().unwrap(), 50, 5).await;
    pass(secs(1)).await;
    let builder = service.builder(1).durable_subscriptions(true);
    let bus = started(builder.handler(service.slow().backfill(Backfill::All))).await;
    assert_eq!(service.finish(&bus).await, 50);
}

#[tokio::test(start_paused = true)]
async fn a_global_rate_does_not_prolong_the_wait_after_the_last_call() {
    let service = Service::new();
    let bus = service.start(service.slow().global_rate(1, secs(60))).await;
    assert!(is_idle_within(&bus, secs(3)).await);
    publish(&bus, 3, 0).await;
    service.handled.until(3).await;
    assert!(is_idle_within(&bus, secs(3)).await);
}

#[tokio::test(start_paused = true)]
async fn delayed_and_paused_deliveries_are_not_awaited() {
    for key in [None, Some("k0")] {
        for has_rate in [false, true] {
            let service = Service::new();
            let work = service.slow();
            let bus = service
                .start(if has_rate {
                    work.global_rate(1, secs(60))
                } else {
                    work
                })
                .await;
            bus.publish_detached(placed("later", 0))
                .delay(HOUR)
                .await
                .unwrap();
            pause(&bus, key).await;
            pass(secs(3)).await;
            publish(&bus, 5, 1).await;
            assert!(is_idle_within(&bus, secs(3)).await, "{key:?}, {has_rate}");
            assert_eq!(deliveries(&bus).await.len(), 6);
        }
    }
}

/// Blocks a key that has `events` events with a future retry, a postponement or a parked dead letter.
async fn assert_idle_with_a_blocked_key(events: u32, limit: fn(Handler) -> Handler) {
    let errors: [fn() -> Error; 3] = [
        || Error::store_retryable("the bank is unavailable", "timed out"),
        || Error::postponed(HOUR),
        || Error::non_retryable("the account is closed"),
    ];
    for error in errors {
        let service = Service::new();
        let calls = service.handled.clone();
        let failing = Handler::new("work", move |event: Envelope<Placed>, _| {
            calls.push(event.payload.number);
            ready(Err::<(), _>(error()))
        });
        let builder = service.builder(1).retry(RetryPolicy {
            initial_delay: HOUR,
            max_delay: HOUR,
            ..RetryPolicy::default()
        });
        let bus = started(builder.handler(limit(failing.on_dead(OnDead::Park)))).await;
        publish(&bus, events, 1).await;
        service.handled.until(1).await;
        let bound = secs(if events > 1_000 { 63 } else { 3 });
        assert!(is_idle_within(&bus, bound).await, "{}", error());
        assert_eq!(service.handled.all(), [0]);
    }
}

#[tokio::test(start_paused = true)]
async fn future_retries_postponements_and_parked_keys_are_not_awaited() {
    assert_idle_with_a_blocked_key(100, |handler| handler).await;
    assert_idle_with_a_blocked_key(5, |handler| handler.global_rate(1, secs(60))).await;
}

#[tokio::test(start_paused = true)]
async fn a_long_blocked_backlog_under_a_global_rate_is_not_awaited() {
    for events in [100, 1_001] {
        assert_idle_with_a_blocked_key(events, |handler| handler.global_rate(1, secs(60))).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_deliveries_of_a_live_worker_or_owner_are_not_awaited() {
    let limits: [fn(Handler) -> Handler; 2] = [|work| work, |work| work.global_concurrency(1)];
    for limit in limits {
        let service = Service::new();
        let worker = service
            .start(limit(service.work(|_| HOUR).without_timeout()))
            .await;
        publish(&worker, 3, 1).await;
        pass(secs(1)).await;
        let job = started(service.builder(2).handler(limit(service.slow()))).await;
        assert!(is_idle_within(&job, secs(15)).await);
        assert_eq!(deliveries(&job).await.len(), 3);
    }
}

async fn assert_job_takes_over(limit: fn(Handler) -> Handler) {
    let service = Service::new();
    let job = service
        .builder(1)
        .handler(limit(service.slow()))
        .build()
        .unwrap();
    publish(&job, 50, 2).await;
    assert!(crash_with_everything(&service.store, start_time(), "work").await > 0);
    job.start().await.unwrap();
    assert_eq!(service.finish(&job).await, 50);
}

#[tokio::test(start_paused = true)]
async fn a_standby_waits_to_take_over_from_a_dead_owner() {
    assert_job_takes_over(|work| work.global_concurrency(2)).await;
}

#[tokio::test(start_paused = true)]
async fn a_job_waits_to_take_over_the_claims_of_a_dead_worker() {
    assert_job_takes_over(|work| work).await;
}

/// The job's own session renews its lease while the job waits for a takeover, and is then lost with claimed deliveries.
#[tokio::test(start_paused = true)]
async fn the_session_of_a_dispatcher_that_panicked_is_not_a_live_worker() {
    let service = Service::new();
    let job = service.builder(1).handler(service.slow()).build().unwrap();
    publish(&job, 50, 2).await;
    crash_with_everything(&service.store, start_time(), "work").await;
    job.start().await.unwrap();
    let panic = async {
        service.handled.until(10).await;
        job.store().once("turn", Fault::Panic);
    };
    let (is_idle, ()) = tokio::join!(is_idle_within(&job, HOUR), panic);
    assert!(is_idle);
    assert_eq!(deliveries(&job).await.len(), 0);
}

/// Behaves like a `FakeClock` that the test never advances.
struct FrozenClock;

impl Clock for FrozenClock {
    fn now(&self) -> Timestamp {
        start_time()
    }

    fn monotonic(&self) -> Duration {
        Duration::ZERO
    }

    // sleep: this clock's timers never expire.
    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            if !duration.is_zero() {
                pending::<()>().await;
            }
        })
    }
}

#[tokio::test(start_paused = true)]
async fn the_wait_ends_on_a_clock_that_never_advances() {
    for keys in [3, 0] {
        let service = Service::new();
        let bus = started(
            service
                .builder(1)
                .clock(FrozenClock)
                .handler(service.slow()),
        )
        .await;
        for (events, total) in [(1, 1), (1, 2), (1, 3), (45, 48)] {
            publish(&bus, events, keys).await;
            assert_eq!(service.finish(&bus).await, total, "{keys} keys");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn cancelled_waits_disturb_neither_the_handlers_nor_concurrent_callers() {
    let service = Service::new();
    let bus = service.start(service.slow()).await;
    publish(&bus, 200, 0).await;
    let impatient = async {
        for timeout in 0..50 {
            assert!(!is_idle_within(&bus, ms(timeout)).await);
        }
        service.finish(&bus).await
    };
    assert_eq!(tokio::join!(service.finish(&bus), impatient), (200, 200));
}

#[tokio::test(start_paused = true)]
async fn a_bus_that_is_not_running_returns_an_error() {
    let service = Service::new();
    let bus = service.builder(1).handler(service.slow()).build().unwrap();
    assert!(
        lifecycle_error(bus.until_idle())
            .await
            .contains("has not started")
    );
    bus.start().await.unwrap();
    publish(&bus, 200, 0).await;
    let (interrupted, _) = tokio::join!(lifecycle_error(bus.until_idle()), async {
        pass(secs(1)).await;
        bus.stop().await.unwrap()
    });
    assert!(interrupted.contains("stopped"), "{interrupted}");
    assert!(
        lifecycle_error(bus.until_idle())
            .await
            .contains("has stopped")
    );
}

#[tokio::test(start_paused = true)]
async fn a_bus_without_a_dispatcher_returns_an_error() {
    let service = Service::new();
    let disabled = service.builder(1).dispatcher(options().enabled(false));
    for builder in [disabled.handler(service.slow()), service.builder(2)] {
        let bus = started(builder).await;
        assert!(
            lifecycle_error(bus.until_idle())
                .await
                .contains("no dispatcher")
        );
    }
}

#[consumer(Placed, id = "waits")]
async fn waits(_event: &Placed, bus: State<RelayBus>, errors: State<Seen>) {
    errors.push(lifecycle_error(bus.until_idle()).await);
}

#[consumer(Placed, id = "waits-in-batch", batch = 10)]
async fn waits_in_batch(_events: &[Placed], bus: State<RelayBus>, errors: State<Seen>) {
    errors.push(lifecycle_error(bus.until_idle()).await);
}

#[tokio::test(start_paused = true)]
async fn a_handler_that_waits_for_its_own_bus_gets_an_error() {
    let errors: Seen = Seen::default();
    let builder = Service::new().builder(1).provide(errors.clone());
    let bus = started(builder.handlers(handlers![waits, waits_in_batch])).await;
    publish(&bus, 1, 0).await;
    errors.until(2).await;
    assert!(
        errors
            .all()
            .iter()
            .all(|error| error.contains("inside a handler"))
    );
}

#[tokio::test(start_paused = true)]
async fn a_handler_can_wait_for_another_bus() {
    let service = Service::new();
    let other = service.start(service.slow()).await;
    publish(&other, 30, 0).await;
    let waiting = Handler::new("waiting", move |_: Envelope<Placed>, _| {
        let other = other.clone();
        async move { other.until_idle().await }
    });
    let bus = Service::new().start(waiting).await;
    publish(&bus, 1, 0).await;
    assert_eq!(service.finish(&bus).await, 30);
}

#[tokio::test(start_paused = true)]
async fn a_failing_store_is_not_idle_until_it_recovers() {
    for (call, events) in [
        ("open_session", 0),
        ("turn", 0),
        ("turn", 3),
        ("complete", 3),
        ("begin", 3),
    ] {
        let service = Service::new();
        let builder = service.builder(1).handler(service.slow());
        let bus = builder.handlers(handlers![ledger]).build().unwrap();
        if events > 0 {
            publish(&bus, events, 0).await;
        }
        bus.store().always(call, Fault::Fail);
        bus.start().await.unwrap();
        let mut wait = bus.until_idle();
        tokio::select! {
            result = &mut wait => panic!("{result:?} while `{call}` fails"),
            () = pass(secs(10)) => bus.store().heal(call),
        }
        assert!(store_calls(&bus) < 500, "{call}: {}", store_calls(&bus));
        soon_or_fail(wait).await.unwrap();
        assert_eq!(service.handled.count(), 2 * events as usize, "{call}");
        assert!(deliveries(&bus).await.is_empty(), "{call}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_delivery_is_awaited_through_serialization_conflicts() {
    let service = Service::new();
    let clock = service.clock;
    let conflicting = Handler::transactional::<Placed, _>(
        "work",
        move |_: Envelope<Placed>, _: &mut AnyTransaction, _: &HandlerContext| {
            Box::pin(ready(match clock.now() < start_time().after(secs(20)) {
                true => Err(Error::SerializationFailure { source: None }),
                false => Ok(()),
            }))
        },
    );
    let bus = service.start(conflicting).await;
    publish(&bus, 1, 0).await;
    assert!(is_idle_within(&bus, secs(120)).await);
    assert!(deliveries(&bus).await.is_empty());
}

fn store_calls(bus: &Bus) -> usize {
    let store = bus.store();
    store.takes().count() + store.calls().count() + store.admin_uses()
}

#[tokio::test(start_paused = true)]
async fn waiting_makes_few_store_calls_and_none_after_cancellation() {
    let limits: [fn(Handler) -> Handler; 2] = [|work| work, |work| work.global_rate(1, secs(60))];
    for (limit, allowed) in limits.into_iter().zip([10, 10 * 100]) {
        let start = async || {
            let service = Service::new();
            let bus = service
                .start(limit(service.work(|_| HOUR).without_timeout()))
                .await;
            publish(&bus, 1, 0).await;
            bus
        };
        let (bus, control) = (start().await, start().await);
        let extra = || store_calls(&bus).saturating_sub(store_calls(&control));
        assert!(!is_idle_within(&bus, secs(100)).await);
        let while_waiting = extra();
        assert!(while_waiting <= allowed, "{while_waiting}");
        pass(secs(300)).await;
        // The polls of the two buses may be out of phase.
        assert!(
            extra() <= while_waiting + 5,
            "{} after {while_waiting}",
            extra()
        );
    }
}

#[tokio::test(start_paused = true)]
async fn drain_on_a_started_bus_waits_for_its_dispatcher() {
    let done = Seen::<()>::default();
    let handled = done.clone();
    let slow = Handler::new("slow", move |_: Envelope<Note>, _| {
        let handled = handled.clone();
        async move {
            pass(secs(5)).await;
            handled.handled(()).await
        }
    });
    let bus = crate::kit::memory().handler(slow).build().unwrap();
    bus.start().await.unwrap();
    for _ in 0..10 {
        bus.publish_detached(note("a")).await.unwrap();
    }
    pass(secs(1)).await;
    bus.drain().await.unwrap();
    assert_eq!(done.count(), 10);
}
