//! Running deliveries manually with `wake`, `run_once` and `drain`.

use relaybus::{
    DispatcherOptions, Envelope, Error, Handler, HandlerContext, MemoryStore, RelayBus,
    store::EventStore,
};
use std::sync::{Arc, OnceLock};
use tokio::sync::Semaphore;

use crate::kit::{
    Fault, Note, Placed, Probe, Seen, builder, deliveries, memory, ms, note, pass, placed, secs,
};

fn keeping(seen: &Seen) -> Handler {
    let seen = seen.clone();
    Handler::new("notes", move |event: Envelope<Note>, _| {
        seen.handled(event.payload.text)
    })
}

#[tokio::test(start_paused = true)]
async fn run_once_runs_one_batch_and_returns_its_size() {
    let seen = Seen::default();
    let bus = memory()
        .dispatcher(DispatcherOptions::default().concurrency(4).batch_size(3))
        .handler(keeping(&seen))
        .build()
        .unwrap();
    for number in 0..7 {
        bus.publish_detached(note(&number.to_string()))
            .await
            .unwrap();
    }
    for expected in [3, 3, 1, 0] {
        assert_eq!(bus.run_once().await.unwrap(), expected);
    }
    assert_eq!(seen.count(), 7);
}

#[tokio::test(start_paused = true)]
async fn drain_runs_all_due_deliveries_and_the_events_that_they_publish() {
    let (seen, bus_of_handler) = (
        Seen::<String>::default(),
        Arc::new(OnceLock::<RelayBus>::new()),
    );
    let its_bus = bus_of_handler.clone();
    let bus = memory()
        .handler(keeping(&seen))
        .handler(Handler::new("orders", move |event: Envelope<Placed>, _| {
            let bus = its_bus.get().unwrap().clone();
            async move {
                bus.publish_detached(note(&event.payload.order_id))
                    .await
                    .map(drop)
            }
        }))
        .build()
        .unwrap();
    bus_of_handler.set(bus.any()).unwrap();
    for number in 0..50 {
        bus.publish_detached(placed(&number.to_string(), number))
            .await
            .unwrap();
    }
    bus.publish_detached(note("later"))
        .delay("1h")
        .await
        .unwrap();
    assert_eq!(bus.drain().await.unwrap(), 100, "attempts that ended");
    assert_eq!(
        (seen.count(), deliveries(&bus).await.len()),
        (50, 1),
        "what is due later stays"
    );
    assert_eq!(bus.drain().await.unwrap(), 0);
}

#[tokio::test(start_paused = true)]
async fn drain_counts_a_failed_attempt_and_does_not_retry_it_at_once() {
    let bus = memory()
        .handler(Handler::new("notes", |_: Envelope<Note>, _| async {
            Err::<(), _>("not today")
        }))
        .build()
        .unwrap();
    bus.publish_detached(note("a")).await.unwrap();
    assert_eq!(bus.drain().await.unwrap(), 1);
    assert_eq!(deliveries(&bus).await[0].attempts, 1);
}

#[tokio::test(start_paused = true)]
async fn drain_fails_if_a_handler_keeps_republishing_its_event() {
    let bus_of_handler = Arc::new(OnceLock::<RelayBus>::new());
    let its_bus = bus_of_handler.clone();
    let bus = memory()
        .handler(Handler::new("notes", move |_: Envelope<Note>, _| {
            let bus = its_bus.get().unwrap().clone();
            async move { bus.publish_detached(note("again")).await.map(drop) }
        }))
        .build()
        .unwrap();
    bus_of_handler.set(bus.any()).unwrap();
    bus.publish_detached(note("first")).await.unwrap();
    let error = bus.drain().await.unwrap_err();
    assert_eq!(error.code(), "RELAYBUS_DRAIN_INCOMPLETE");
    assert_eq!(
        error.to_string(),
        "deliveries were still due after 10010 batches: check whether a handler publishes the event type that it handles"
    );
    assert_eq!(
        bus.statistics().await.unwrap().processing,
        0,
        "what it held went back"
    );
}

#[tokio::test(start_paused = true)]
async fn drain_reports_a_store_that_fails() {
    for call in ["open_session", "turn", "complete"] {
        let store = Probe::new(MemoryStore::new());
        let seen = Seen::default();
        let bus = builder(store.clone())
            .handler(keeping(&seen))
            .build()
            .unwrap();
        bus.publish_detached(note("a")).await.unwrap();
        store.once(call, Fault::Fail);
        let error = bus.drain().await.unwrap_err();
        assert!(matches!(error, Error::Store { .. }), "{call}: {error}");
        assert_eq!(error.to_string(), "the store is away");
        let left = usize::from(call != "complete");
        assert_eq!(
            bus.drain().await.unwrap(),
            left,
            "{call}: and the next one starts afresh"
        );
        assert_eq!(
            seen.count(),
            1,
            "{call}: what had succeeded is not run again"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn after_a_store_failure_drain_cancels_its_handlers_before_closing_its_session() {
    struct Leaving(Seen);
    impl Drop for Leaving {
        fn drop(&mut self) {
            self.0.push("handler ended");
        }
    }
    let store = Probe::new(MemoryStore::new());
    let (calls, started) = (store.calls().clone(), Seen::<u32>::default());
    let keep = started.clone();
    let bus = builder(store.clone())
        .handler(Handler::new(
            "orders",
            move |event: Envelope<Placed>, context: HandlerContext| {
                let leaving = Leaving(calls.clone());
                let first = context.attempt() == 1 && !context.redelivered();
                keep.push(event.payload.number);
                async move {
                    let _leaving = leaving;
                    // The second event's handler is still running when the first event's completion
                    // fails.
                    pass(if event.payload.number == 2 && first {
                        secs(3600)
                    } else {
                        ms(1)
                    })
                    .await;
                }
            },
        ))
        .build()
        .unwrap();
    let events: Vec<Placed> = (1..=2)
        .map(|number| placed(&format!("k{number}"), number))
        .collect();
    bus.publish_all_detached(events).await.unwrap();
    store.once("complete", Fault::Fail);
    bus.drain().await.unwrap_err();
    let calls = store.calls().all();
    let ended = calls
        .iter()
        .rposition(|call| call == "handler ended")
        .unwrap();
    let closed = calls
        .iter()
        .position(|call| call == "close_session")
        .unwrap();
    assert!(ended < closed, "{calls:?}");
    let left = deliveries(&bus).await;
    assert_eq!(
        (left.len(), left[0].attempts),
        (1, 0),
        "the second goes back uncounted"
    );
}

#[tokio::test(start_paused = true)]
async fn waking_the_bus_triggers_an_immediate_poll() {
    let store = MemoryStore::new();
    let probe = Probe::new(store.clone());
    probe.set_capabilities(|capabilities| capabilities.reports_commits = false);
    let seen = Seen::default();
    let options = DispatcherOptions::default().poll_interval("1h").lease("3h");
    let bus = builder(probe)
        .dispatcher(options)
        .handler(keeping(&seen))
        .build()
        .unwrap();
    bus.wake();
    bus.start().await.unwrap();
    pass(secs(5)).await;
    // Simulates a publish by another process, which does not wake this bus.
    let elsewhere = builder(store)
        .handler(keeping(&Seen::default()))
        .build()
        .unwrap();
    elsewhere.publish_detached(note("a")).await.unwrap();
    pass(secs(60)).await;
    assert_eq!(seen.count(), 0);
    bus.wake();
    pass(secs(1)).await;
    assert_eq!(seen.count(), 1);
    bus.stop().await.unwrap();
    bus.wake();
}

/// Drops the future of a drain in the middle.
#[allow(
    clippy::disallowed_methods,
    reason = "what a timeout around a call does is what is tested"
)]
async fn drain_and_go_away<S: EventStore>(bus: &RelayBus<S>) {
    assert!(
        tokio::time::timeout(secs(1), bus.drain()).await.is_err(),
        "it had not ended"
    );
}

#[tokio::test(start_paused = true)]
async fn the_deliveries_of_a_cancelled_drain_are_due_again_at_once() {
    for during in ["open_session", "turn", "a handler", "complete"] {
        let store = MemoryStore::new();
        let probe = Probe::new(store.clone());
        let (answers, started) = (Arc::new(Semaphore::new(0)), Seen::<String>::default());
        let keep = started.clone();
        let slow = if during == "a handler" {
            secs(3600)
        } else {
            ms(1)
        };
        let bus = builder(probe.clone())
            .handler(Handler::new(
                "notes",
                move |event: Envelope<Note>, context: HandlerContext| {
                    keep.push(format!("{} {}", event.payload.text, context.attempt()));
                    pass(slow)
                },
            ))
            .build()
            .unwrap();
        bus.publish_detached(note("a")).await.unwrap();
        if during != "a handler" {
            probe.once(during, Fault::Wait(answers.clone()));
        }
        drain_and_go_away(&bus).await;
        answers.add_permits(1);
        // Another worker gets the delivery without waiting for a lease to expire.
        let seen = Seen::default();
        let other = builder(store).handler(keeping(&seen)).build().unwrap();
        other.start().await.unwrap();
        pass(secs(2)).await;
        let done = seen.count() + usize::from(during == "complete");
        assert_eq!(
            (done, deliveries(&other).await.len()),
            (1, 0),
            "{during}: {:?}",
            started.all()
        );
        other.stop().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_drain_waits_for_the_cleanup_of_the_previous_drain() {
    let seen = Seen::<String>::default();
    let keep = seen.clone();
    let bus = memory()
        .handler(Handler::new(
            "notes",
            move |event: Envelope<Note>, context: HandlerContext| {
                let first = keep.count() == 0;
                keep.push(format!("{} {}", event.payload.text, context.attempt()));
                pass(if first { secs(3600) } else { ms(1) })
            },
        ))
        .build()
        .unwrap();
    bus.publish_detached(note("a")).await.unwrap();
    drain_and_go_away(&bus).await;
    assert_eq!(bus.drain().await.unwrap(), 1);
    assert_eq!(
        seen.all(),
        ["a 1", "a 1"],
        "it is not counted for a caller that went away"
    );
}

/// A bus that handles one order at a time. Each takes two seconds, except number 9, which never
/// finishes.
fn one_after_the_other(store: &Probe, log: &Seen) -> RelayBus<Probe> {
    let log = log.clone();
    builder(store.clone())
        .dispatcher(DispatcherOptions::default().concurrency(1))
        .handler(Handler::new("orders", move |event: Envelope<Placed>, _| {
            let log = log.clone();
            async move {
                let number = event.payload.number;
                log.push(format!("{number} began"));
                pass(secs(if number == 9 { 3600 } else { 2 })).await;
                log.push(format!("{number} ended"));
            }
        }))
        .build()
        .unwrap()
}

#[tokio::test(start_paused = true)]
async fn shutdown_during_a_drain_waits_only_for_the_running_delivery() {
    for (first, ended) in [(1, true), (9, false)] {
        let (store, log) = (Probe::new(MemoryStore::new()), Seen::default());
        let bus = one_after_the_other(&store, &log);
        for (key, number) in [("a", first), ("b", 2)] {
            bus.publish_detached(placed(key, number)).await.unwrap();
        }
        let (drained, stopped) = tokio::join!(bus.drain(), async {
            log.until(1).await;
            bus.stop_within(secs(10)).await.unwrap()
        });
        assert_eq!(drained.unwrap_err().code(), "RELAYBUS_LIFECYCLE");
        assert!(stopped.graceful, "{stopped:?}");
        assert_eq!(log.count(), 1 + usize::from(ended), "{:?}", log.all());
        let calls = store.calls().all();
        let ends: Vec<&String> = calls.iter().rev().take(2).collect();
        assert_eq!(ends, ["close", "close_session"], "{calls:?}");
        let left = deliveries(&bus).await;
        assert_eq!(left.len(), 2 - usize::from(ended));
        assert!(left.iter().all(|record| record.attempts == 0), "{left:?}");
        assert_eq!(
            bus.run_once().await.unwrap_err().code(),
            "RELAYBUS_LIFECYCLE"
        );
    }
}

/// This holds even if `run_once` is called between the cancellation and the shutdown.
#[tokio::test(start_paused = true)]
async fn shutdown_waits_until_a_cancelled_drain_has_closed_its_session() {
    let (store, log) = (Probe::new(MemoryStore::new()), Seen::default());
    let bus = one_after_the_other(&store, &log);
    bus.publish_detached(placed("a", 1)).await.unwrap();
    let answers = Arc::new(Semaphore::new(0));
    store.once("close_session", Fault::Wait(answers.clone()));
    drain_and_go_away(&bus).await;
    // `run_once` waits at most one poll interval for the cancelled drain's cleanup.
    assert_eq!(bus.run_once().await.unwrap(), 1);
    let (stopped, ()) = tokio::join!(bus.stop(), async {
        pass(secs(5)).await;
        assert!(!store.calls().all().contains(&"close".to_owned()));
        answers.add_permits(1);
    });
    assert!(stopped.unwrap().graceful);
}

#[tokio::test(start_paused = true)]
#[allow(
    clippy::disallowed_methods,
    reason = "a task that panics is what is tested"
)]
async fn a_panic_in_the_task_of_a_drain_still_closes_its_session() {
    let (store, log) = (Probe::new(MemoryStore::new()), Seen::default());
    let bus = one_after_the_other(&store, &log);
    bus.publish_detached(placed("a", 9)).await.unwrap();
    let (drained, began) = (bus.clone(), log.clone());
    let both = tokio::spawn(async move {
        tokio::join!(drained.drain(), async {
            began.until(1).await;
            panic!("a neighbour in the same task");
        })
    });
    assert!(both.await.unwrap_err().is_panic());
    pass(secs(1)).await;
    assert!(store.calls().all().contains(&"close_session".to_owned()));
    bus.stop().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn drain_continues_after_a_claim_that_missed_due_deliveries() {
    for (call, fault) in [("pass over", Fault::Fail), ("turn", Fault::SessionLost)] {
        let (store, seen) = (Probe::new(MemoryStore::new()), Seen::default());
        let bus = builder(store.clone())
            .handler(keeping(&seen))
            .build()
            .unwrap();
        for text in ["a", "b"] {
            bus.publish_detached(note(text)).await.unwrap();
            for _ in 0..3 {
                store.once(call, fault.clone());
            }
            let ended = match text {
                "a" => bus.run_once().await,
                _ => bus.drain().await,
            };
            assert_eq!(ended.unwrap(), 1, "{call}");
        }
        assert_eq!(seen.all(), ["a", "b"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_publish_wakes_the_dispatcher_even_while_deliveries_are_run_manually() {
    let (memory, seen, ended) = (
        MemoryStore::new(),
        Seen::default(),
        Seen::<String>::default(),
    );
    let store = Probe::new(memory.clone());
    store.set_capabilities(|capabilities| capabilities.reports_commits = false);
    let keep = ended.clone();
    let orders = move || {
        let keep = keep.clone();
        Handler::new("orders", move |_: Envelope<Placed>, _| {
            let keep = keep.clone();
            async move {
                pass(ms(10)).await;
                keep.push("ended");
            }
        })
    };
    let bus = builder(store)
        .dispatcher(DispatcherOptions::default().poll_interval("1h").lease("3h"))
        .handler(keeping(&seen))
        .handler(orders())
        .build()
        .unwrap();
    bus.start().await.unwrap();
    pass(secs(5)).await;
    // Simulates a publish by another process, which does not wake the dispatcher.
    let elsewhere = builder(memory).handler(orders()).build().unwrap();
    elsewhere.publish_detached(placed("a", 1)).await.unwrap();
    // The publish happens while `run_once` collects its handler's result, before the dispatcher
    // runs.
    let (published, ran) = tokio::join!(
        async {
            ended.until(1).await;
            bus.publish_detached(note("a")).await
        },
        bus.run_once()
    );
    published.unwrap();
    assert_eq!(ran.unwrap(), 1);
    pass(secs(5)).await;
    assert_eq!(seen.all(), ["a"], "it does not wait for the poll");
    bus.stop().await.unwrap();
}

/// The caller keeps the future of `drain` without polling it, and then stops the bus.
#[tokio::test(start_paused = true)]
async fn shutdown_does_not_wait_for_an_unpolled_drain_future() {
    let seen = Seen::default();
    let bus = memory().handler(keeping(&seen)).build().unwrap();
    for n in 0..30 {
        bus.publish_detached(note(&format!("n-{n}"))).await.unwrap();
    }
    let mut drain = std::pin::pin!(bus.drain());
    tokio::select! {
        biased;
        _ = &mut drain => panic!("it needs longer"),
        () = std::future::ready(()) => {}
    }
    let stopped = bus.stop().await.unwrap();
    assert!(
        stopped.graceful && stopped.duration < secs(1),
        "{stopped:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn drain_finishes_a_backlog_that_takes_more_than_ten_thousand_batches() {
    let bus = memory()
        .handler(Handler::new("notes", |_: Envelope<Note>, _| async {}))
        .dispatcher(relaybus::DispatcherOptions::default().concurrency(1))
        .build()
        .unwrap();
    bus.drain().await.unwrap();
    let batch: relaybus::EventBatch = (0..12_000).map(|_| note("a")).collect();
    bus.publish_all_detached(batch).await.unwrap();
    assert_eq!(bus.drain().await.unwrap(), 12_000);
}
