//! What happens to an attempt: success, failure, timeout, panic, cancellation.

use std::sync::{Arc, Mutex};

use relaybus::store::DeliveryStatus;
use relaybus::{
    BoxError, Envelope, Error, Handler, HandlerContext, MemoryStore, RelayBus,
    observe::ErrorInfo,
    retry::{Attempts, RetryOverrides},
};
use tokio_util::sync::CancellationToken;

use crate::kit::{
    Note, Placed, Seen, deliveries, limited, memory, ms, note, pass, placed, secs, soon,
};

fn last_error(record: &relaybus::store::DeliveryRecord) -> ErrorInfo {
    serde_json::from_str(record.last_error.as_deref().expect("it has failed")).unwrap()
}

/// Runs `handler` until it dead-letters a note, and returns the stored error.
async fn kept(handler: Handler) -> ErrorInfo {
    let bus = memory().handler(handler.retry(limited(1))).build().unwrap();
    bus.publish_detached(note("a")).await.unwrap();
    assert_eq!(bus.drain().await.unwrap(), 1);
    let records = deliveries(&bus).await;
    assert_eq!(
        (records[0].status, records[0].attempts),
        (DeliveryStatus::Dead, 1)
    );
    last_error(&records[0])
}

#[tokio::test(start_paused = true)]
async fn a_failed_delivery_is_retried_with_backoff_up_to_the_attempt_limit() {
    let seen = Seen::<(u32, Option<u32>, bool, bool, String)>::default();
    let times = Seen::<u128>::default();
    let (keep, at, clock) = (
        seen.clone(),
        times.clone(),
        relaybus::clock::VirtualClock::starting_at(crate::kit::start_time()),
    );
    let failing = Handler::new(
        "failing",
        move |_: Envelope<Note>, context: HandlerContext| {
            let (attempt, last) = (context.attempt(), context.is_last_attempt());
            keep.push((
                attempt,
                context.max_attempts(),
                last,
                context.redelivered(),
                context.idempotency_key(),
            ));
            at.push(relaybus::clock::Clock::monotonic(&clock).as_millis());
            async { Err::<(), _>("not today") }
        },
    );
    let bus = memory().handler(failing.retry(limited(4))).build().unwrap();
    bus.start().await.unwrap();
    let id = bus.publish_detached(note("a")).await.unwrap().id;
    seen.until(4).await;
    pass(secs(3600)).await;
    let key = format!("failing#{id}");
    let expected: Vec<_> = (1..=4)
        .map(|n| (n, Some(4), n == 4, n > 1, key.clone()))
        .collect();
    assert_eq!(seen.all(), expected);
    let times = times.all();
    // Each gap is a jittered backoff of at most 1, 2 or 4 s, plus up to one poll interval of 1 s.
    for (failures, pair) in times.windows(2).enumerate() {
        assert!(
            pair[1] - pair[0] <= (1 << failures) * 1000 + 1000,
            "{times:?}"
        );
    }
    let records = deliveries(&bus).await;
    assert_eq!(
        (records[0].status, records[0].attempts),
        (DeliveryStatus::Dead, 4)
    );
    let error = last_error(&records[0]);
    assert_eq!(
        (error.name.as_str(), error.message.as_str(), error.code),
        ("Error", "not today", None)
    );
    bus.stop().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_handler_with_unlimited_attempts_keeps_retrying() {
    let seen = Seen::<u32>::default();
    let keep = seen.clone();
    let failing = Handler::new(
        "failing",
        move |_: Envelope<Note>, context: HandlerContext| {
            assert_eq!(
                (context.max_attempts(), context.is_last_attempt()),
                (None, false)
            );
            keep.push(context.attempt());
            async { Err::<(), _>("not today") }
        },
    );
    let retry = RetryOverrides {
        attempts: Some(Attempts::Unlimited),
        ..RetryOverrides::NONE
    };
    let bus = memory()
        .retry(soon(3))
        .handler(failing.retry(retry))
        .build()
        .unwrap();
    bus.start().await.unwrap();
    bus.publish_detached(note("a")).await.unwrap();
    seen.until(500).await;
    bus.stop().await.unwrap();
    assert!(seen.all().windows(2).all(|pair| pair[1] == pair[0] + 1));
}

#[derive(Debug, thiserror::Error)]
enum AppError {
    #[error("could not charge the card")]
    Charge(#[source] Error),
    #[error("the gateway is away")]
    Gateway(#[source] std::io::Error),
}

#[tokio::test(start_paused = true)]
async fn a_non_retryable_error_dead_letters_immediately_however_it_is_wrapped() {
    let bare = Handler::new("h", |_: Envelope<Note>, _| async {
        Err::<(), _>(Error::non_retryable("no account"))
    });
    let boxed = Handler::new("h", |_: Envelope<Note>, _| async {
        Err::<(), BoxError>(Error::non_retryable("no account").into())
    });
    let wrapped = Handler::new("h", |_: Envelope<Note>, _| async {
        Err::<(), _>(AppError::Charge(Error::non_retryable("no account")))
    });
    let gateway = Handler::new("h", |_: Envelope<Note>, _| async {
        Err::<(), _>(AppError::Gateway(std::io::Error::other(
            "connection refused",
        )))
    });
    for (handler, dead, name, message, code) in [
        (
            bare,
            true,
            "NonRetryableError",
            "the handler gave up without a retry: no account",
            Some("RELAYBUS_NON_RETRYABLE"),
        ),
        (
            boxed,
            true,
            "NonRetryableError",
            "the handler gave up without a retry: no account",
            Some("RELAYBUS_NON_RETRYABLE"),
        ),
        (
            wrapped,
            true,
            "Error",
            "could not charge the card: the handler gave up without a retry: no account",
            None,
        ),
        (
            gateway,
            false,
            "Error",
            "the gateway is away: connection refused",
            None,
        ),
    ] {
        let bus = memory().handler(handler).build().unwrap();
        bus.publish_detached(note("a")).await.unwrap();
        bus.run_once().await.unwrap();
        let records = deliveries(&bus).await;
        let expected = if dead {
            DeliveryStatus::Dead
        } else {
            DeliveryStatus::Pending
        };
        assert_eq!(
            (records[0].status, records[0].attempts),
            (expected, 1),
            "{message}"
        );
        let error = last_error(&records[0]);
        assert_eq!(
            (
                error.name.as_str(),
                error.message.as_str(),
                error.code.as_deref()
            ),
            (name, message, code)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_handler_can_override_inherit_or_disable_the_default_timeout() {
    let endless = |id: &str| Handler::new(id, |_: Envelope<Note>, _| std::future::pending::<()>());
    let bus = memory()
        .handler_timeout("10s")
        .handler(endless("a.own").timeout(secs(2)))
        .handler(endless("b.default"))
        .handler(endless("c.none").without_timeout())
        .build()
        .unwrap();
    let timeouts: Vec<_> = bus
        .handlers()
        .into_iter()
        .map(|handler| handler.timeout)
        .collect();
    assert_eq!(timeouts, [Some(secs(2)), Some(secs(10)), None]);
    bus.start().await.unwrap();
    bus.publish_detached(note("a")).await.unwrap();
    pass(secs(1)).await;
    let attempts = async |bus: &RelayBus<MemoryStore>| {
        deliveries(bus)
            .await
            .iter()
            .map(|record| record.attempts)
            .collect::<Vec<_>>()
    };
    assert_eq!(attempts(&bus).await, [0, 0, 0]);
    pass(ms(1500)).await;
    assert_eq!(attempts(&bus).await, [1, 0, 0]);
    pass(ms(8500)).await;
    let records = deliveries(&bus).await;
    assert!(
        records[1].attempts == 1 && records[2].attempts == 0,
        "{records:?}"
    );
    let error = last_error(&records[1]);
    assert_eq!(error.name, "HandlerTimeoutError");
    assert_eq!(
        error.message,
        "the handler did not finish within its timeout of 10s"
    );
    assert_eq!(error.code.as_deref(), Some("RELAYBUS_HANDLER_TIMEOUT"));
    pass(secs(3600)).await;
    assert_eq!(
        deliveries(&bus)
            .await
            .iter()
            .find(|r| r.id.handler().as_str() == "c.none")
            .unwrap()
            .attempts,
        0
    );
    bus.stop_within(secs(1)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_timed_out_attempt_is_cancelled_before_the_retry_starts() {
    let (seen, tokens) = (
        Seen::<String>::default(),
        Arc::new(Mutex::new(Vec::<CancellationToken>::new())),
    );
    let (keep, kept) = (seen.clone(), tokens.clone());
    let slow = Handler::new("slow", move |_: Envelope<Note>, context: HandlerContext| {
        let (keep, attempt, token) = (keep.clone(), context.attempt(), context.cancellation());
        assert!(!token.is_cancelled());
        kept.lock().unwrap().push(token);
        async move {
            keep.push(format!("{attempt} begins"));
            let _ended = OnDrop(keep.clone(), format!("{attempt} ended"));
            std::future::pending::<()>().await;
        }
    });
    let bus = memory()
        .retry(soon(2))
        .handler_timeout("5s")
        .handler(slow)
        .build()
        .unwrap();
    bus.start().await.unwrap();
    bus.publish_detached(note("a")).await.unwrap();
    seen.until(4).await;
    bus.stop().await.unwrap();
    assert_eq!(seen.all(), ["1 begins", "1 ended", "2 begins", "2 ended"]);
    assert!(
        tokens
            .lock()
            .unwrap()
            .iter()
            .all(CancellationToken::is_cancelled)
    );
}

struct OnDrop(Seen, String);

impl Drop for OnDrop {
    fn drop(&mut self) {
        self.0.push(self.1.clone());
    }
}

#[tokio::test(start_paused = true)]
async fn a_successful_attempt_does_not_trigger_its_cancellation_token() {
    let tokens = Arc::new(Mutex::new(Vec::<CancellationToken>::new()));
    let kept = tokens.clone();
    let bus = memory()
        .handler(Handler::new(
            "h",
            move |_: Envelope<Note>, context: HandlerContext| {
                kept.lock().unwrap().push(context.cancellation());
                async {}
            },
        ))
        .build()
        .unwrap();
    bus.publish_detached(note("a")).await.unwrap();
    bus.drain().await.unwrap();
    assert!(
        !tokens.lock().unwrap()[0].is_cancelled(),
        "what a handler left running on purpose goes on"
    );
}

#[tokio::test(start_paused = true)]
async fn a_panic_fails_the_attempt_wherever_it_happens() {
    let at_once = Handler::new("h", |event: Envelope<Note>, _| {
        assert!(event.payload.text.is_empty(), "boom at the call");
        async {}
    });
    assert_eq!(
        kept(at_once).await.message,
        "the handler panicked: boom at the call"
    );
    let later = Handler::new("h", |_: Envelope<Note>, _| async {
        pass(ms(5)).await;
        let text = String::from("later");
        assert!(text.is_empty(), "boom {text}");
    });
    let error = kept(later).await;
    assert_eq!(
        (error.name.as_str(), error.message.as_str(), error.code),
        ("Panic", "the handler panicked: boom later", None)
    );
    let strange = Handler::new("h", |_: Envelope<Note>, _| async {
        if ms(1) > ms(0) {
            std::panic::panic_any(5);
        }
    });
    assert_eq!(
        kept(strange).await.message,
        "the handler panicked: a panic without a text"
    );
    #[allow(clippy::disallowed_methods, reason = "a handler may spawn")]
    let spawned = Handler::new("h", |_: Envelope<Note>, _| async {
        tokio::spawn(async { panic!("boom in a task") }).await
    });
    let error = kept(spawned).await;
    assert!(
        error.message.contains("panicked with message") && error.message.contains("boom in a task"),
        "{error:?}"
    );
}

/// A guard that panics if it is dropped unused, as the guards of some libraries do.
#[derive(Debug)]
struct Bomb;

impl Drop for Bomb {
    fn drop(&mut self) {
        panic!("dropped before it was used");
    }
}

#[tokio::test(start_paused = true)]
async fn a_panic_while_dropping_a_handler_fails_the_attempt_without_leaking_its_slot() {
    let seen = Seen::<String>::default();
    let keep = seen.clone();
    let bus = memory()
        .retry(soon(1))
        .dispatcher(relaybus::DispatcherOptions::default().concurrency(1))
        .handler(
            Handler::new("bomb", |_: Envelope<Note>, _| async {
                let _bomb = Bomb;
                std::future::pending::<()>().await;
            })
            .timeout(secs(1)),
        )
        .handler(Handler::new("fine", move |event: Envelope<Placed>, _| {
            keep.handled(event.payload.order_id)
        }))
        .build()
        .unwrap();
    bus.start().await.unwrap();
    for number in 0..3 {
        bus.publish_detached(note(&number.to_string()))
            .await
            .unwrap();
    }
    bus.publish_detached(placed("after", 1)).await.unwrap();
    seen.until(1).await;
    pass(secs(10)).await;
    let records = deliveries(&bus).await;
    assert_eq!(records.len(), 3);
    assert!(
        records
            .iter()
            .all(|record| record.status == DeliveryStatus::Dead),
        "{records:?}"
    );
    assert!(
        last_error(&records[0])
            .message
            .contains("dropped before it was used")
    );
    assert!(bus.stop().await.unwrap().graceful);
}

/// An application error type with faulty trait implementations.
#[derive(Debug)]
enum Rude {
    /// Panics when it is formatted.
    Shown,
    /// Panics when it is dropped.
    Dropped(Bomb),
    /// Returns itself as its `source`.
    Endless,
}

impl std::fmt::Display for Rude {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        assert!(!matches!(self, Self::Shown), "not to be shown");
        f.write_str("rude")
    }
}

impl std::error::Error for Rude {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        matches!(self, Self::Endless).then_some(&Self::Endless)
    }
}

#[tokio::test(start_paused = true)]
async fn a_faulty_error_type_fails_the_attempt_without_stopping_the_dispatcher() {
    let seen = Seen::<String>::default();
    let keep = seen.clone();
    let bus = memory()
        .retry(soon(2))
        .dispatcher(relaybus::DispatcherOptions::default().concurrency(1))
        .handler(Handler::new("a.shown", |_: Envelope<Note>, _| async {
            Err::<(), _>(Rude::Shown)
        }))
        .handler(Handler::new("b.dropped", |_: Envelope<Note>, _| async {
            Err::<(), _>(Rude::Dropped(Bomb))
        }))
        .handler(Handler::new("c.endless", |_: Envelope<Note>, _| async {
            Err::<(), _>(Rude::Endless)
        }))
        .handler(Handler::new("d.thrown", |_: Envelope<Note>, _| async {
            if ms(1) > ms(0) {
                std::panic::panic_any(Bomb);
            }
        }))
        .handler(Handler::new("fine", move |event: Envelope<Placed>, _| {
            keep.handled(event.payload.order_id)
        }))
        .build()
        .unwrap();
    bus.start().await.unwrap();
    bus.publish_detached(note("a")).await.unwrap();
    pass(secs(60)).await;
    let records = deliveries(&bus).await;
    let kept: Vec<_> = records
        .iter()
        .map(|record| (record.attempts, last_error(record).message))
        .collect();
    let expected = [
        "the handler panicked: not to be shown",
        "rude",
        "rude",
        "the handler panicked: a panic without a text",
    ];
    assert_eq!(kept, expected.map(|message| (2, message.to_owned())));
    assert!(
        records
            .iter()
            .all(|record| record.status == DeliveryStatus::Dead),
        "{records:?}"
    );
    bus.publish_detached(placed("after", 1)).await.unwrap();
    seen.until(1).await;
    assert!(bus.is_ready() && bus.stop().await.unwrap().graceful);
}

#[tokio::test(start_paused = true)]
async fn an_undecodable_payload_is_retried_and_its_error_quotes_no_value() {
    let seen = Seen::<u32>::default();
    let keep = seen.clone();
    let bus = memory()
        .handler(Handler::new("orders", move |event: Envelope<Placed>, _| {
            keep.handled(event.payload.number)
        }))
        .build()
        .unwrap();
    #[derive(relaybus::Event, serde::Serialize, serde::Deserialize)]
    #[event("order.placed.v1")]
    struct Older {
        order_id: String,
        number: String,
    }
    let secret = "a secret that no log may show";
    bus.publish_detached(Older {
        order_id: "a".to_owned(),
        number: secret.to_owned(),
    })
    .await
    .unwrap();
    for number in 2..=10 {
        bus.publish_detached(placed("a", number)).await.unwrap();
    }
    bus.drain().await.unwrap();
    assert_eq!(seen.count(), 9);
    let records = deliveries(&bus).await;
    assert_eq!(
        (records.len(), records[0].status, records[0].attempts),
        (1, DeliveryStatus::Pending, 0)
    );
    let error = last_error(&records[0]);
    assert_eq!(error.code.as_deref(), Some("RELAYBUS_EVENT_VALIDATION"));
    assert!(
        error.message.starts_with(
            "the payload of `order.placed.v1` is not valid: it does not decode (data error"
        ),
        "{error:?}"
    );
    assert!(
        error.message.contains("invalid type: string, expected u32"),
        "{error:?}"
    );
    assert!(!error.message.contains(secret), "{error:?}");
    assert_eq!(error.message.matches("line 1").count(), 1, "{error:?}");
}

#[tokio::test(start_paused = true)]
async fn a_decoded_payload_that_fails_validation_is_retried() {
    #[derive(relaybus::Event, serde::Serialize, serde::Deserialize)]
    #[event("note.v1", validate = never_empty)]
    struct Strict {
        text: String,
    }
    fn never_empty(event: &Strict) -> Result<(), &'static str> {
        if event.text.is_empty() {
            Err("the text is empty")
        } else {
            Ok(())
        }
    }
    for builder in [
        memory(),
        memory().layer(tower::layer::util::Identity::new()),
    ] {
        let strict = Handler::new("h", |_: Envelope<Strict>, _| async {});
        let bus = builder.handler(strict).build().unwrap();
        bus.publish_detached(note("")).await.unwrap();
        bus.drain().await.unwrap();
        let records = deliveries(&bus).await;
        assert_eq!(
            (records[0].status, records[0].attempts),
            (DeliveryStatus::Pending, 0)
        );
        assert_eq!(
            last_error(&records[0]).message,
            "the payload of `note.v1` is not valid: its validation refused it: the text is empty"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn an_invalid_event_that_a_handler_publishes_does_not_make_its_own_payload_undecodable() {
    #[derive(relaybus::Event, serde::Serialize, serde::Deserialize)]
    #[event("step.v1", validate = near)]
    struct Step(u32);
    fn near(step: &Step) -> Result<(), &'static str> {
        (step.0 < 2).ok_or("too far")
    }
    #[relaybus::consumer(Step, id = "steps", retry(attempts = 1))]
    async fn steps(
        step: &Step,
        bus: relaybus::State<relaybus::RelayBus<relaybus::MemoryStore>>,
        calls: relaybus::State<Seen<u32>>,
    ) -> relaybus::Result {
        calls.push(step.0);
        bus.publish_detached(Step(step.0 + 1)).await.map(drop)
    }
    for is_layered in [false, true] {
        let calls = Seen::<u32>::default();
        let mut builder = memory().handlers(relaybus::handlers![steps]);
        if is_layered {
            builder = builder.layer(tower::layer::util::Identity::new());
        }
        let bus = builder.provide(calls.clone()).build().unwrap();
        bus.start().await.unwrap();
        bus.publish_detached(Step(1)).await.unwrap();
        pass(secs(60)).await;
        assert_eq!(
            (calls.count(), deliveries(&bus).await[0].status),
            (1, DeliveryStatus::Dead)
        );
        bus.stop().await.unwrap();
    }
}
