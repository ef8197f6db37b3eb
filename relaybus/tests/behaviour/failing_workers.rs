//! How workers tell a broken worker from a bad event, and what the default log shows of both.

use std::time::Duration;

use relaybus::admin::NeedKind;
use relaybus::store::EventStore;
use relaybus::{
    AnyTransaction, Envelope, Handler, HandlerContext, MemoryStore, RelayBus, RetryPolicy,
    consumer, handlers,
};
use tracing::Level;

use crate::kit::{
    Fault, Logged, Note, Placed, Probe, Seen, builder, deliveries, limited, memory, ms, note, pass,
    placed, secs,
};

const FAILING: &str = "deliveries are failing";
const PASSED: &str = "leaves the retry to another worker";

/// A handler that fails as many times as its event's number says, and records its successes.
fn flaky(handled: &Seen) -> Handler {
    let handled = handled.clone();
    Handler::new(
        "orders",
        move |event: Envelope<Placed>, context: HandlerContext| {
            if context.attempt() <= event.payload.number {
                return std::future::ready(Err("the provider is down"));
            }
            handled.push(event.payload.order_id);
            std::future::ready(Ok(()))
        },
    )
}

fn workers(orders: impl Fn() -> Handler) -> [RelayBus<Probe>; 2] {
    let store = MemoryStore::new();
    [1, 2].map(|seed| {
        let slow = Handler::new("slow", |_: Envelope<Note>, _| pass(ms(500)));
        let options = relaybus::DispatcherOptions::default().lease("1h");
        builder(Probe::new(store.clone()))
            .seed(seed)
            .dispatcher(options)
            .handler(orders())
            .handler(slow)
            .build()
            .unwrap()
    })
}

/// Starts two workers. The second looks healthy but claims nothing, as if it owned other lanes.
async fn pair(orders: impl Fn() -> Handler) -> [RelayBus<Probe>; 2] {
    let workers = workers(orders);
    workers[1].start().await.unwrap();
    for number in 0..20 {
        workers[1]
            .publish_detached(placed(&format!("k{number}"), 0))
            .await
            .unwrap();
    }
    pass(ms(100)).await;
    workers[1].store().always("turn", Fault::Hang);
    workers[0].start().await.unwrap();
    workers
}

async fn kinds(bus: &RelayBus<impl EventStore>) -> Vec<NeedKind> {
    let needs = bus.admin().overview().await.unwrap().needs;
    needs.iter().map(|need| need.kind).collect()
}

#[tokio::test(start_paused = true)]
async fn occasional_retries_run_on_time_on_busy_workers() {
    for (attempts, failures, keys, within) in [(3, 2, 1, 8), (3, 2, 2, 8), (10, 6, 1, 70)] {
        let handled = Seen::default();
        let [bus, other] = workers(|| flaky(&handled).retry(limited(attempts)));
        for _ in 0..within * 40 {
            bus.publish_detached(note("a")).await.unwrap();
        }
        bus.start().await.unwrap();
        other.start().await.unwrap();
        for key in 0..keys {
            bus.publish_detached(placed(&key.to_string(), failures))
                .await
                .unwrap();
        }
        pass(secs(within)).await;
        assert_eq!(handled.count(), keys);
    }
}

/// Starts a worker whose slots are full for five minutes, and an idle one whose calls fail until `outage` has passed.
/// Publishes `events` for the handler that fails.
#[allow(
    clippy::disallowed_methods,
    reason = "the outage is measured in virtual time"
)]
async fn beside_a_full_worker(
    outage: Duration,
    attempts: u32,
    events: usize,
) -> ([RelayBus<MemoryStore>; 2], Seen) {
    let (store, handled, began) = (
        MemoryStore::new(),
        Seen::default(),
        tokio::time::Instant::now(),
    );
    let [full, idle] = [(1, Duration::ZERO), (2, outage)].map(|(seed, outage)| {
        let handled = handled.clone();
        let webhook = Handler::new("webhook", move |event: Envelope<Placed>, _| {
            let result = (began.elapsed() >= outage).then(|| handled.push(event.payload.order_id));
            std::future::ready(result.ok_or("the provider is down"))
        });
        builder(store.clone())
            .seed(seed)
            .handler(webhook.retry(limited(attempts)))
            .handler(Handler::new("export", |_: Envelope<Note>, _| {
                pass(secs(300))
            }))
            .build()
            .unwrap()
    });
    for _ in 0..10 {
        full.publish_detached(note("a")).await.unwrap();
    }
    full.start().await.unwrap();
    pass(ms(100)).await;
    idle.start().await.unwrap();
    for key in 0..events {
        idle.publish_detached(placed(&key.to_string(), 0))
            .await
            .unwrap();
    }
    ([full, idle], handled)
}

#[tokio::test(start_paused = true)]
async fn an_idle_worker_retries_soon_after_an_outage_while_the_other_worker_is_full() {
    let (_workers, handled) = beside_a_full_worker(secs(12), 10, 3).await;
    pass(secs(30)).await;
    assert_eq!(handled.count(), 3);
}

#[tokio::test(start_paused = true)]
async fn frequent_probes_of_a_broken_worker_cause_no_further_dead_letters() {
    // The limits are the dead letters of release 0.8.0, which probes once per minute.
    for (attempts, limits) in [
        (3, [1, 3, 4]),
        (5, [1, 2, 1]),
        (6, [1, 1, 0]),
        (8, [1, 0, 0]),
    ] {
        for (events, limit) in [1, 3, 10].into_iter().zip(limits) {
            let (workers, handled) = beside_a_full_worker(Duration::MAX, attempts, events).await;
            pass(secs(400)).await;
            let dead = events - handled.count();
            assert!(
                dead <= limit,
                "{dead} of {events}, with {attempts} attempts"
            );
            for worker in workers {
                worker.stop().await.unwrap();
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_worker_waits_before_reclaiming_a_retry_that_it_left_to_another_worker() {
    let (log, handled) = (Logged::up_to(Level::DEBUG), Seen::default());
    let [bus, _other] = pair(|| flaky(&handled).retry(limited(3))).await;
    bus.publish_detached(placed("a", 2)).await.unwrap();
    for _ in 0..400 {
        bus.publish_detached(note("a")).await.unwrap();
        pass(ms(100)).await;
    }
    assert!(
        (5..=10).contains(&log.with(PASSED).len()),
        "once in four polls"
    );
}

#[tokio::test(start_paused = true)]
async fn a_worker_with_some_successes_does_not_leave_retries_to_other_workers() {
    let (log, handled) = (Logged::up_to(Level::DEBUG), Seen::default());
    let [bus, _other] = pair(|| flaky(&handled)).await;
    for number in 0..400 {
        let failures = if number % 80 == 0 { 0 } else { u32::MAX };
        let event = placed(&number.to_string(), failures);
        bus.publish_detached(event).await.unwrap();
        pass(ms(25)).await;
    }
    assert_eq!((handled.count(), log.with(PASSED).len()), (25, 0));
}

#[tokio::test(start_paused = true)]
async fn a_worker_leaves_retries_to_other_workers_after_five_seconds_of_constant_failure() {
    let (log, handled) = (Logged::up_to(Level::DEBUG), Seen::default());
    let [bus, _other] = pair(|| flaky(&handled)).await;
    for key in 0..30 {
        let event = placed(&key.to_string(), u32::MAX);
        bus.publish_detached(event).await.unwrap();
    }
    let attempts = async || -> u32 { deliveries(&bus).await.iter().map(|one| one.attempts).sum() };
    pass(ms(4_900)).await;
    assert_eq!(log.with(PASSED).len(), 0);
    let before = attempts().await;
    pass(secs(30)).await;
    assert!(attempts().await <= before + 4 && log.with(PASSED).len() > 30);
}

#[tokio::test(start_paused = true)]
async fn leaving_a_retry_to_another_worker_does_not_count_as_a_failure() {
    let (log, handled) = (Logged::up_to(Level::DEBUG), Seen::default());
    let [bus, _other] = pair(|| flaky(&handled).retry(limited(3))).await;
    bus.publish_detached(placed("a", 2)).await.unwrap();
    pass(secs(45)).await;
    assert!(log.with(PASSED).len() > 5);
    let record = deliveries(&bus).await.remove(0);
    assert_eq!(record.attempts, 2);
    assert!(
        format!("{record:?}").contains("the provider is down"),
        "{record:?}"
    );
    let views = bus.admin().overview().await.unwrap().handlers;
    assert_eq!(views.iter().map(|view| view.recent.failed).sum::<u64>(), 2);
    pass(secs(25)).await;
    assert_eq!(handled.count(), 21, "no other worker took it for a minute");
}

#[tokio::test(start_paused = true)]
async fn a_worker_is_reported_as_impaired_only_if_it_fails_on_many_keys() {
    for (keys, is_blamed) in [(1, false), (2, false), (30, true)] {
        let handled = Seen::default();
        let [bus, _other] = pair(|| flaky(&handled).retry(limited(1))).await;
        for number in 0..30 {
            bus.publish_detached(placed(&(number % keys).to_string(), 1))
                .await
                .unwrap();
        }
        pass(secs(21)).await;
        let kinds = kinds(&bus).await;
        assert!(kinds.contains(&NeedKind::Dead), "{kinds:?}");
        assert_eq!(kinds.contains(&NeedKind::Impaired), is_blamed, "{keys}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_leaves_every_retry_to_other_workers_warns_with_the_error() {
    let (log, handled) = (Logged::capture(), Seen::default());
    let [bus, _other] = pair(|| flaky(&handled).retry(limited(2))).await;
    for key in 0..10 {
        bus.publish_detached(placed(&key.to_string(), 9))
            .await
            .unwrap();
    }
    pass(secs(30)).await;
    assert_one_warning(&log);
}

#[track_caller]
fn assert_one_warning(log: &Logged) {
    let lines = log.with(FAILING);
    assert!(
        matches!(&lines[..], [line] if line.contains("the provider is down")),
        "{lines:?}"
    );
}

fn every(delay: Duration) -> RetryPolicy {
    RetryPolicy {
        attempts: Some(1_000),
        initial_delay: delay,
        max_delay: delay,
        ..RetryPolicy::default()
    }
}

#[tokio::test(start_paused = true)]
async fn a_repeatedly_failing_key_causes_one_warning_per_minute() {
    for (delay, warnings) in [(secs(1), 3), (secs(86_400), 1)] {
        let log = Logged::up_to(Level::INFO);
        let bus = memory()
            .retry(every(delay))
            .handler(flaky(&Seen::default()))
            .build()
            .unwrap();
        bus.start().await.unwrap();
        bus.publish_detached(placed("bad", u32::MAX)).await.unwrap();
        for second in 1..=150 {
            bus.publish_detached(placed("good", 0)).await.unwrap();
            pass(secs(1)).await;
            if second == 30 {
                assert_one_warning(&log);
            }
        }
        assert_eq!(log.with(FAILING).len(), warnings);
        assert_eq!(log.with("succeed again"), [""; 0]);
        bus.stop().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_failing_handler_causes_a_warning_even_before_any_retry_runs() {
    let log = Logged::capture();
    let handler = Handler::new("notes", async |_: Envelope<Note>, _| {
        pass(secs(1)).await;
        Err::<(), _>("the provider is down")
    });
    let bus = memory().handler(handler.concurrency(1)).build().unwrap();
    for _ in 0..100 {
        bus.publish_detached(note("a")).await.unwrap();
    }
    bus.start().await.unwrap();
    pass(secs(30)).await;
    assert_one_warning(&log);
}

#[tokio::test(start_paused = true)]
async fn successful_retries_add_nothing_to_the_default_log() {
    let (log, handled) = (Logged::up_to(Level::INFO), Seen::default());
    let bus = memory()
        .source("shop")
        .handler(flaky(&handled))
        .build()
        .unwrap();
    bus.start().await.unwrap();
    for _ in 0..2 {
        for key in 0..30 {
            bus.publish_detached(placed(&key.to_string(), 1))
                .await
                .unwrap();
        }
        pass(secs(60)).await;
    }
    bus.stop().await.unwrap();
    bus.stop().await.unwrap();
    let mut lines = log.with("");
    // Ignore the warnings about other tests' handlers.
    lines.retain(|line| !line.starts_with("a handler is not registered"));
    assert_eq!((handled.count(), lines.len()), (60, 2), "{lines:?}");
    assert!(
        lines[0].starts_with("bus started service=shop worker=shop-"),
        "{lines:?}"
    );
    assert!(
        lines[1].starts_with("bus stopped service=shop"),
        "{lines:?}"
    );
}

#[consumer(Placed, id = "ledger", transactional)]
async fn ledger(_: &Placed, _: &mut AnyTransaction) {}

#[tokio::test(start_paused = true)]
async fn a_failure_to_begin_transactions_does_not_delay_non_transactional_handlers() {
    let (log, store, notes) = (
        Logged::capture(),
        Probe::new(MemoryStore::new()),
        Seen::<String>::default(),
    );
    let seen = notes.clone();
    let plain = Handler::new("notes", move |_: Envelope<Note>, _| seen.handled("a"));
    let bus = builder(store.clone())
        .handlers(handlers![ledger])
        .handler(plain)
        .build()
        .unwrap();
    bus.start().await.unwrap();
    store.always("begin", Fault::Fail);
    for key in 0..100 {
        bus.publish_detached(placed(&key.to_string(), 0))
            .await
            .unwrap();
    }
    for number in 1..=200 {
        bus.publish_detached(note("a")).await.unwrap();
        pass(ms(200)).await;
        assert_eq!(notes.count(), number);
    }
    assert!(bus.is_ready(), "the error is temporary");
    assert_eq!(kinds(&bus).await, [NeedKind::Impaired]);
    assert_eq!(log.with("relaybus failure").len(), 1);
    let tries = store
        .calls()
        .all()
        .iter()
        .filter(|call| *call == "begin")
        .count();
    assert!(tries < 1_000, "about two per slot and poll: {tries}");
    store.heal("begin");
    pass(secs(5)).await;
    assert!(deliveries(&bus).await.is_empty());
    assert_eq!(kinds(&bus).await, []);
}
