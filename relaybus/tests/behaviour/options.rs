//! Every bus option: its default, its validation and its effect.

use std::sync::Arc;
use std::time::Duration;

use relaybus::bus::{
    DEFAULT_COMPLETION_BATCH, DEFAULT_COMPLETION_WINDOW, DEFAULT_CONCURRENCY, DEFAULT_LEASE,
    DEFAULT_POLL_INTERVAL, DEFAULT_RETENTION, DEFAULT_RETENTION_INTERVAL, DEFAULT_SHUTDOWN_TIMEOUT,
    DEFAULT_SOURCE, DEFAULT_TRANSACTION_TIMEOUT, RelayBusBuilder,
};
use relaybus::transport::DEFAULT_ROUTE_TIMEOUT;
use relaybus::{
    DispatcherOptions, Envelope, Handler, MemoryStore, RetryPolicy, Route, bus::RetentionOptions,
    clock::parse_duration,
};
use tokio::sync::Semaphore;

use crate::kit::{
    Broker, Fault, Note, Placed, Probe, Seen, builder, memory, ms, note, pass, refusal, secs,
    start_time,
};

type Build = fn(RelayBusBuilder<MemoryStore>) -> RelayBusBuilder<MemoryStore>;

fn ignore() -> Handler {
    Handler::new("ignore", |_: Envelope<Note>, _| async {})
}

#[test]
fn the_defaults_match_the_specification() {
    assert_eq!(DEFAULT_SOURCE, "relaybus");
    assert_eq!(DEFAULT_TRANSACTION_TIMEOUT, secs(5));
    assert_eq!(DEFAULT_CONCURRENCY, 10);
    assert_eq!(DEFAULT_POLL_INTERVAL, secs(1));
    assert_eq!(DEFAULT_LEASE, secs(30));
    assert_eq!(DEFAULT_SHUTDOWN_TIMEOUT, secs(30));
    assert_eq!(DEFAULT_COMPLETION_WINDOW, ms(2));
    assert_eq!(DEFAULT_COMPLETION_BATCH, 200);
    assert_eq!(DEFAULT_RETENTION, secs(7 * 24 * 3600));
    assert_eq!(DEFAULT_RETENTION_INTERVAL, secs(3600));
    assert_eq!(DEFAULT_ROUTE_TIMEOUT, secs(30));
    let retry = RetryPolicy::default();
    assert_eq!(
        (
            retry.attempts,
            retry.initial_delay,
            retry.factor,
            retry.max_delay
        ),
        (Some(80), secs(1), 2.0, secs(3_600))
    );
    let route = RetryPolicy::route_default();
    assert_eq!(
        (
            route.attempts,
            route.initial_delay,
            route.factor,
            route.max_delay
        ),
        (None, secs(1), 2.0, secs(300))
    );
}

#[tokio::test(start_paused = true)]
async fn handlers_and_routes_get_the_defaults() {
    let broker = Broker::new("kafka");
    let bus = memory()
        .handler(ignore())
        .transport(broker.shared())
        .route(Route::to("kafka", "orders").event::<Placed>())
        .build()
        .unwrap();
    let listed = bus.handlers();
    assert_eq!(listed[0].id.as_str(), "ignore");
    assert_eq!(
        (listed[0].retry, listed[0].timeout, listed[0].concurrency),
        (RetryPolicy::default(), None, None)
    );
    assert!(!listed[0].route && !listed[0].transactional);
    assert_eq!(listed[1].id.as_str(), "relaybus.transport:kafka:orders");
    assert_eq!(
        (listed[1].retry, listed[1].timeout),
        (RetryPolicy::route_default(), Some(secs(30)))
    );
    assert!(listed[1].route);
}

const NOT_A_DURATION: &str = "`soon` is not a duration: write a whole number and one of `ms`, `s`, `m`, `h`, `d`, such as `250ms` or `7d`";

#[test]
fn invalid_dispatcher_and_retention_options_are_rejected_by_name() {
    let dispatcher = |options: DispatcherOptions| memory_outside().dispatcher(options);
    let retention = |options: RetentionOptions| memory_outside().retention(options);
    let default = DispatcherOptions::default;
    let cases = [
        (
            dispatcher(default().concurrency(0)),
            "dispatcher option `concurrency` is 0, expected at least 1".to_owned(),
        ),
        (
            dispatcher(default().concurrency(usize::MAX)),
            format!(
                "dispatcher option `concurrency` is {}, expected at most 100000",
                usize::MAX
            ),
        ),
        (
            dispatcher(default().batch_size(0)),
            "dispatcher option `batch_size` is 0, expected at least 1".to_owned(),
        ),
        (
            dispatcher(default().completion_batch(0)),
            "dispatcher option `completion_batch` is 0, expected at least 1".to_owned(),
        ),
        (
            dispatcher(default().run_length(0)),
            "dispatcher option `run_length` is 0, expected at least 1".to_owned(),
        ),
        (
            dispatcher(default().bytes_in_flight(0)),
            "dispatcher option `bytes_in_flight` is 0, expected at least 1".to_owned(),
        ),
        (
            dispatcher(default().poll_interval("0ms")),
            "dispatcher option `poll_interval` is 0ns, expected at least 1ms".to_owned(),
        ),
        (
            dispatcher(default().lease(Duration::ZERO)),
            "dispatcher option `lease` is 0ns, expected at least 1ms".to_owned(),
        ),
        (
            dispatcher(default().shutdown_timeout("0s")),
            "dispatcher option `shutdown_timeout` is 0ns, expected at least 1ms".to_owned(),
        ),
        (
            dispatcher(default().lease("soon")),
            format!("dispatcher option `lease`: {NOT_A_DURATION}"),
        ),
        (
            dispatcher(default().completion_window("soon")),
            format!("dispatcher option `completion_window`: {NOT_A_DURATION}"),
        ),
        (
            retention(RetentionOptions::default().completed("soon")),
            format!("retention option `completed`: {NOT_A_DURATION}"),
        ),
        (
            retention(RetentionOptions::default().dead("soon")),
            format!("retention option `dead`: {NOT_A_DURATION}"),
        ),
        (
            retention(RetentionOptions::default().interval("0s")),
            "retention option `interval` is 0, expected at least 1ms".to_owned(),
        ),
    ];
    for (builder, expected) in cases {
        assert_eq!(refusal(builder), expected);
    }
}

#[test]
fn all_invalid_options_are_reported_together() {
    let message = refusal(
        memory_outside()
            .source("")
            .handler_timeout("soon")
            .dispatcher(
                DispatcherOptions::default()
                    .concurrency(0)
                    .lease("soon")
                    .run_length(0),
            )
            .retention(RetentionOptions::default().dead("never").interval("0s"))
            .retry(RetryPolicy {
                attempts: Some(0),
                ..RetryPolicy::default()
            })
            .receive_from("kafka", ["orders"])
            .receive_from("kafka", [""; 0])
            .handler(ignore())
            .handler(ignore()),
    );
    let expected = [
        "`source` has 0 bytes",
        "option `handler_timeout`: `soon` is not a duration",
        "dispatcher option `lease`: `soon` is not a duration",
        "dispatcher option `concurrency` is 0",
        "dispatcher option `run_length` is 0",
        "retention option `dead`: `never` is not a duration",
        "retention option `interval` is 0",
        "a subscription needs the transport `kafka`",
        "a subscription needs the transport `kafka`",
        "a subscription to `kafka` has no destinations",
        "retry of the bus: `attempts` is 0",
        "handler id `ignore` is used twice",
    ];
    let lines: Vec<&str> = message.lines().collect();
    assert_eq!(lines.first(), Some(&"this bus cannot start:"), "{message}");
    for expected in expected {
        assert!(
            lines
                .iter()
                .any(|line| line.starts_with(&format!("  - {expected}"))),
            "no `{expected}` in {message}"
        );
    }
    let retries_of_handlers = lines
        .iter()
        .filter(|line| line.contains("retry of handler"))
        .count();
    assert!(
        lines.len() <= 1 + expected.len() + retries_of_handlers,
        "{message}"
    );
}

#[test]
fn invalid_bus_options_are_rejected_by_name() {
    let cases = [
        (memory_outside().transaction_timeout("soon"), format!("option `transaction_timeout`: {NOT_A_DURATION}")),
        (memory_outside().handler_timeout("soon"), format!("option `handler_timeout`: {NOT_A_DURATION}")),
        (
            memory_outside().handler_timeout("0s"),
            "`handler_timeout` is 0: set it to at least 1ms, or leave it unset if handlers should have no timeout".to_owned(),
        ),
        (memory_outside().backlog_interval("soon"), format!("option `backlog_interval`: {NOT_A_DURATION}")),
        (
            memory_outside().backlog_interval("0s"),
            "`backlog_interval` is 0: set it to at least 1ms, or leave it unset to disable backlog statistics".to_owned(),
        ),
        (memory_outside().source(""), "`source` has 0 bytes: set a service name of 1 to 255 bytes with no NUL character".to_owned()),
        (memory_outside().source("s".repeat(256)), "`source` has 256 bytes: set a service name of 1 to 255 bytes with no NUL character".to_owned()),
        (memory_outside().source("a\0b"), "`source` has 3 bytes: set a service name of 1 to 255 bytes with no NUL character".to_owned()),
        (
            memory_outside().retry(RetryPolicy { attempts: Some(0), ..RetryPolicy::default() }),
            "retry of the bus: `attempts` is 0, expected at least 1".to_owned(),
        ),
        (
            memory_outside().retry(RetryPolicy { factor: f64::NAN, ..RetryPolicy::default() }),
            "retry of the bus: `factor` is NaN, expected a finite number of at least 1".to_owned(),
        ),
        (
            memory_outside().retry(RetryPolicy { max_delay: ms(1), ..RetryPolicy::default() }),
            "retry of the bus: `max_delay` (1ms) is below `initial_delay` (1s): increase `max_delay` or decrease `initial_delay`".to_owned(),
        ),
        (
            memory_outside().receive_from("kafka", ["orders"]),
            "a subscription needs the transport `kafka`, which the bus does not have: add it with `.transport(..)`"
                .to_owned(),
        ),
        (
            memory_outside().transport(Broker::new("kafka").shared()).receive_from("kafka", [""; 0]),
            "a subscription to `kafka` has no destinations: name at least one".to_owned(),
        ),
        (
            memory_outside().transport(Broker::new("kafka").shared()).transport(Broker::new("kafka").shared()),
            "two transports are called `kafka`: give one of them a different name".to_owned(),
        ),
        (memory_outside().provide(1_u8).provide(2_u8), "a value of type `u8` was provided twice: keep one".to_owned()),
    ];
    for (builder, expected) in cases {
        assert_eq!(refusal(builder), expected);
    }
}

/// A bus builder for tests that run without a tokio runtime.
fn memory_outside() -> RelayBusBuilder<MemoryStore> {
    relaybus::RelayBus::builder(MemoryStore::new())
}

#[test]
fn durations_that_could_overflow_are_rejected() {
    let long: [(&str, Build); 4] = [
        ("poll_interval", |b| {
            b.dispatcher(DispatcherOptions::default().poll_interval(Duration::MAX))
        }),
        ("lease", |b| {
            b.dispatcher(DispatcherOptions::default().lease(Duration::MAX))
        }),
        ("shutdown_timeout", |b| {
            b.dispatcher(DispatcherOptions::default().shutdown_timeout(Duration::MAX))
        }),
        ("completion_window", |b| {
            b.dispatcher(DispatcherOptions::default().completion_window(Duration::MAX))
        }),
    ];
    for (option, build) in long {
        let message = refusal(build(memory_outside()));
        assert!(
            message.starts_with(&format!("dispatcher option `{option}` is ")),
            "{message}"
        );
        assert!(message.ends_with("expected at most 365d"), "{message}");
    }
}

#[test]
fn durations_are_read_from_text() {
    for (text, expected) in [
        ("250ms", ms(250)),
        ("30s", secs(30)),
        ("5m", secs(300)),
        ("1h", secs(3600)),
        ("7d", secs(604_800)),
    ] {
        assert_eq!(parse_duration(text).unwrap(), expected);
    }
    for text in ["", "5", "1.5s", "-1s", "1 s", "1w", "99999999999999999999d"] {
        let error = parse_duration(text).unwrap_err();
        assert_eq!(error.code(), "RELAYBUS_CONFIGURATION");
        assert!(
            error
                .to_string()
                .starts_with(&format!("`{text}` is not a duration")),
            "{error}"
        );
    }
}

/// Returns the limit of the first claim of a bus with these options.
async fn first_claim(options: DispatcherOptions) -> Option<usize> {
    let store = Probe::new(MemoryStore::new());
    let bus = builder(store.clone())
        .handler(ignore())
        .dispatcher(options)
        .build()
        .unwrap();
    bus.start().await.unwrap();
    bus.until_idle().await.unwrap();
    bus.stop().await.unwrap();
    store.takes().all().iter().find_map(|take| take.claim)
}

#[tokio::test(start_paused = true)]
async fn the_claim_size_is_limited_by_the_free_slots_and_the_batch_size() {
    assert_eq!(first_claim(DispatcherOptions::default()).await, Some(10));
    assert_eq!(
        first_claim(DispatcherOptions::default().concurrency(4)).await,
        Some(4)
    );
    assert_eq!(
        first_claim(DispatcherOptions::default().batch_size(3)).await,
        Some(3)
    );
    assert_eq!(
        first_claim(DispatcherOptions::default().concurrency(50).batch_size(200)).await,
        Some(50)
    );
}

#[tokio::test(start_paused = true)]
async fn an_idle_bus_polls_once_per_poll_interval() {
    let store = Probe::new(MemoryStore::new());
    let options = DispatcherOptions::default().poll_interval("2s");
    let bus = builder(store.clone())
        .handler(ignore())
        .dispatcher(options)
        .build()
        .unwrap();
    bus.start().await.unwrap();
    pass(ms(60_500)).await;
    let takes = store.takes().count();
    assert!(
        (31..=38).contains(&takes),
        "31 claims, and a renewal each 10 s at most: {takes}"
    );
    bus.stop().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_idle_poll_makes_no_call_beside_its_claim() {
    let mut counts: Vec<[usize; 3]> = Vec::new();
    for interval in ["1s", "50ms"] {
        let store = Probe::new(MemoryStore::new());
        let options = DispatcherOptions::default().poll_interval(interval);
        let bus = builder(store.clone()).handler(ignore()).dispatcher(options);
        let bus = bus.build().unwrap();
        bus.start().await.unwrap();
        pass(ms(60_500)).await;
        let calls = store.calls().count();
        counts.push([calls, store.admin_uses(), store.subscription_uses()]);
        bus.stop().await.unwrap();
    }
    assert_eq!(counts[0], counts[1]);
}

#[tokio::test(start_paused = true)]
async fn a_bus_without_a_dispatcher_claims_nothing() {
    let store = Probe::new(MemoryStore::new());
    let options = DispatcherOptions::default().enabled(false);
    let bus = builder(store.clone())
        .handler(ignore())
        .dispatcher(options)
        .build()
        .unwrap();
    bus.start().await.unwrap();
    bus.publish_detached(note("a")).await.unwrap();
    bus.wake();
    pass(secs(60)).await;
    let calls = store.calls().all();
    assert!(
        !calls
            .iter()
            .any(|call| call == "open_session" || call == "watch"),
        "{calls:?}"
    );
    assert_eq!(store.takes().count(), 0);
    assert_eq!(bus.statistics().await.unwrap().pending, 1);
    bus.stop().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn startup_only_verifies_the_store_if_store_setup_is_disabled() {
    for (setup, expected) in [(true, "setup"), (false, "verify")] {
        let store = Probe::new(MemoryStore::new());
        let bus = builder(store.clone()).setup_store(setup).build().unwrap();
        assert_eq!(store.calls().count(), 0, "building does no I/O");
        bus.start().await.unwrap();
        assert_eq!(store.calls().all()[0], expected);
        bus.stop().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_lease_is_renewed_after_each_third_of_its_duration_while_a_handler_runs() {
    let store = Probe::new(MemoryStore::new());
    let (done, ran) = (Seen::<String>::default(), Seen::<String>::default());
    let (gate, finished) = (Arc::new(Semaphore::new(0)), done.clone());
    let (held, begun) = (gate.clone(), ran.clone());
    let slow = Handler::new("slow", move |_: Envelope<Note>, _| {
        let (held, begun, finished) = (held.clone(), begun.clone(), finished.clone());
        async move {
            begun.push("began");
            held.acquire().await.unwrap().forget();
            finished.push("ended");
        }
    });
    let options = DispatcherOptions::default().lease("9s");
    let bus = builder(store.clone())
        .handler(slow)
        .dispatcher(options)
        .build()
        .unwrap();
    bus.start().await.unwrap();
    bus.publish_detached(note("a")).await.unwrap();
    ran.until(1).await;
    pass(secs(100)).await;
    let renewals: Vec<u128> = store
        .takes()
        .all()
        .iter()
        .filter(|take| take.renew)
        .map(|take| take.at.as_millis())
        .collect();
    assert!(renewals.len() >= 30, "{renewals:?}");
    assert!(
        renewals.windows(2).all(|pair| pair[1] - pair[0] <= 3100),
        "{renewals:?}"
    );
    gate.add_permits(1);
    done.until(1).await;
    bus.stop().await.unwrap();
    assert_eq!(
        (ran.count(), bus.statistics().await.unwrap().pending),
        (1, 0),
        "it ran once and is completed"
    );
}

/// Handles 12 notes concurrently, and returns the size of each completion batch.
async fn completions(options: DispatcherOptions) -> Vec<usize> {
    let store = Probe::new(MemoryStore::new());
    let bus = builder(store.clone())
        .handler(ignore())
        .dispatcher(options.concurrency(12))
        .build()
        .unwrap();
    let notes: Vec<Note> = (0..12).map(|number| note(&number.to_string())).collect();
    bus.publish_all_detached(notes).await.unwrap();
    assert_eq!(bus.drain().await.unwrap(), 12);
    store
        .takes()
        .all()
        .iter()
        .map(|take| take.completed)
        .filter(|&completed| completed > 0)
        .collect()
}

#[tokio::test(start_paused = true)]
async fn completions_are_batched_within_the_configured_time_window_and_batch_size() {
    assert_eq!(completions(DispatcherOptions::default()).await, [12]);
    assert_eq!(
        completions(DispatcherOptions::default().completion_batch(5)).await,
        [5, 5, 2]
    );
    assert_eq!(
        completions(DispatcherOptions::default().completion_window("0ms")).await,
        [1; 12]
    );
}

#[tokio::test(start_paused = true)]
async fn the_store_is_cleaned_up_on_schedule() {
    let store = Probe::new(MemoryStore::new());
    let bus = builder(store.clone()).build().unwrap();
    bus.start().await.unwrap();
    pass(secs(3599)).await;
    assert_eq!(store.purges().count(), 0);
    pass(secs(2 * 3600)).await;
    let purges = store.purges().all();
    assert_eq!(purges.len(), 2, "once an hour");
    assert_eq!(
        purges[0].completed_before,
        Some(start_time().after(secs(3600)).before(secs(604_800)))
    );
    assert_eq!(
        purges[0].dead_before, None,
        "dead letters are kept by default"
    );
    bus.stop().await.unwrap();
    pass(secs(7200)).await;
    assert_eq!(store.purges().count(), 2, "a stopped bus cleans up nothing");
}

#[tokio::test(start_paused = true)]
async fn purges_use_the_configured_retention_and_can_be_disabled() {
    let store = Probe::new(MemoryStore::new());
    let retention = RetentionOptions::default()
        .completed("1d")
        .dead("2d")
        .interval("10m");
    let bus = builder(store.clone()).retention(retention).build().unwrap();
    bus.start().await.unwrap();
    store.purges().until(1).await;
    let at = start_time().after(secs(600));
    let purge = store.purges().all()[0];
    assert_eq!(
        (purge.completed_before, purge.dead_before),
        (
            Some(at.before(secs(86_400))),
            Some(at.before(secs(172_800)))
        )
    );
    bus.stop().await.unwrap();

    let store = Probe::new(MemoryStore::new());
    let bus = builder(store.clone())
        .retention(RetentionOptions::default().keep_completed())
        .build()
        .unwrap();
    bus.start().await.unwrap();
    pass(secs(100 * 86_400)).await;
    assert_eq!(store.purges().count(), 0, "nothing is ever deleted");
    bus.stop().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn restarts_neither_postpone_nor_repeat_a_purge() {
    let store = Probe::new(MemoryStore::new());
    let clock = relaybus::clock::VirtualClock::starting_at(start_time());
    let mut purges = Vec::new();
    for _ in 0..6 {
        let bus = builder(store.clone()).clock(clock).build().unwrap();
        bus.start().await.unwrap();
        pass(secs(25 * 60)).await;
        bus.stop().await.unwrap();
        purges.push(store.purges().count());
    }
    assert_eq!(purges, [0, 0, 1, 1, 2, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_bus_keeps_the_default_beside_a_running_bus_with_a_shorter_retention() {
    let store = Probe::new(MemoryStore::new());
    let retention = RetentionOptions::default().completed("1d").interval("30d");
    let setter = builder(store.clone()).retention(retention).build().unwrap();
    let other = builder(store.clone()).build().unwrap();
    setter.start().await.unwrap();
    other.start().await.unwrap();
    store.purges().until(1).await;
    pass(secs(9 * 3600 + 1)).await;
    assert_eq!(
        store.purges().all()[9].completed_before,
        Some(start_time().after(secs(10 * 3600)).before(secs(7 * 86_400)))
    );
}

#[tokio::test(start_paused = true)]
async fn a_failed_cleanup_is_retried_at_the_next_scheduled_time() {
    let store = Probe::new(MemoryStore::new());
    store.once("purge", Fault::Fail);
    let bus = builder(store.clone()).build().unwrap();
    bus.start().await.unwrap();
    pass(secs(2 * 3600 + 1)).await;
    assert_eq!(store.purges().count(), 2);
    bus.stop().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn statistics_are_read_only_when_an_interval_is_set() {
    for (interval, expected) in [(None, 0), (Some("30s"), 3)] {
        let store = Probe::new(MemoryStore::new());
        let mut builder = builder(store.clone());
        if let Some(interval) = interval {
            builder = builder.backlog_interval(interval);
        }
        let bus = builder.build().unwrap();
        bus.start().await.unwrap();
        pass(secs(100)).await;
        let readings = store
            .calls()
            .all()
            .iter()
            .filter(|call| *call == "statistics")
            .count();
        assert_eq!(readings, expected);
        bus.stop().await.unwrap();
    }
}
