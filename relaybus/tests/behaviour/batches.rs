//! How timeouts, panics, middleware and observers apply to batches. `tests/tests/features/batches.rs` has the
//! cases that run on every store.

use std::sync::Arc;

use relaybus::bus::RelayBusBuilder;
use relaybus::memory::MemoryTransaction;
use relaybus::observe::{FailureCaught, HandlerFinished, HandlerOverdue, Interest, Observer};
use relaybus::registry::HandlerCall;
use relaybus::store::DeliveryStatus;
use relaybus::{Error, EventBatch, MemoryStore, RelayBus, State, consumer, handlers};
use tower::util::MapRequestLayer;

use crate::kit::{
    Fault, Logged, Placed, Probe, Seen, builder, deliveries, memory, ms, pass, placed, secs,
};

const HANGS: u32 = 100;
const PANICS: u32 = 101;

/// Takes 300 ms for an ordinary event.
async fn work(event: &Placed) {
    match event.number {
        HANGS => std::future::pending().await,
        PANICS => panic!("on purpose"),
        _ => pass(ms(300)).await,
    }
}

#[consumer(
    Placed,
    id = "shared",
    transactional,
    batch = 10,
    timeout = "400ms",
    retry(attempts = 1)
)]
async fn shared(event: &Placed, _tx: &mut MemoryTransaction) {
    work(event).await;
}

#[consumer(Placed, id = "bulk", batch = 10, timeout = "1s", retry(attempts = 1))]
async fn bulk(events: &[Placed], handled: State<Seen<u32>>) {
    for event in events {
        work(event).await;
    }
    events.iter().for_each(|event| handled.push(event.number));
}

/// Records whether each attempt succeeded.
struct Attempts(Seen<bool>);

impl Observer for Attempts {
    fn interest(&self) -> Interest {
        Interest::ALL
    }

    fn handler_finished(&self, report: &HandlerFinished<'_>) {
        self.0.push(report.error.is_none());
    }
}

/// Handles events with these numbers, each under its own key. Returns the keys of the dead letters.
async fn dead_keys(builder: RelayBusBuilder<MemoryStore>, numbers: &[u32]) -> Vec<String> {
    let attempts: Seen<bool> = Seen::default();
    let builder = builder.observer(Arc::new(Attempts(attempts.clone())));
    let bus: RelayBus<MemoryStore> = builder.build().unwrap();
    bus.start().await.unwrap();
    let events: EventBatch = numbers.iter().map(|n| placed(&n.to_string(), *n)).collect();
    bus.publish_all_detached(events).await.unwrap();
    pass(secs(60)).await;
    let mut dead: Vec<String> = Vec::new();
    for delivery in deliveries(&bus).await {
        if delivery.status != DeliveryStatus::Completed {
            assert_eq!(
                (delivery.status, delivery.attempts),
                (DeliveryStatus::Dead, 1)
            );
            dead.extend(delivery.key.map(|key| key.to_string()));
        }
    }
    // Observers see one attempt per event, however often a batch was repeated.
    let failed: usize = attempts.all().iter().filter(|ok| !**ok).count();
    assert_eq!((attempts.count(), failed), (numbers.len(), dead.len()));
    bus.stop().await.unwrap();
    dead.sort();
    dead
}

#[tokio::test(start_paused = true)]
async fn a_shared_transaction_applies_the_timeout_to_each_event() {
    let builder = memory().handlers(handlers![shared]);
    let dead: Vec<String> = dead_keys(builder, &[1, 2, HANGS, 3, 4, PANICS, 5]).await;
    assert_eq!(dead, ["100", "101"]);
}

#[tokio::test(start_paused = true)]
async fn a_batch_that_times_out_or_panics_is_split() {
    let handled: Seen<u32> = Seen::default();
    let builder = memory().handlers(handlers![bulk]).provide(handled.clone());
    let dead: Vec<String> = dead_keys(builder, &[1, 2, 3, 4, 5, HANGS, 6, PANICS, 7]).await;
    assert_eq!(dead, ["100", "101"]);
    let mut handled: Vec<u32> = handled.all();
    handled.sort_unstable();
    assert_eq!(handled, [1, 2, 3, 4, 5, 6, 7]);
}

#[tokio::test(start_paused = true)]
async fn middleware_wraps_each_call_of_the_handler() {
    for (is_bulk, expected) in [(true, vec![3]), (false, vec![1, 1, 1])] {
        let sizes: Seen<usize> = Seen::default();
        let seen: Seen<usize> = sizes.clone();
        let builder = memory().layer(MapRequestLayer::new(move |call: HandlerCall| {
            seen.push(call.events().count());
            call
        }));
        let builder = match is_bulk {
            true => builder
                .handlers(handlers![bulk])
                .provide(Seen::<u32>::default()),
            false => builder.handlers(handlers![shared]),
        };
        assert!(dead_keys(builder, &[1, 2, 3]).await.is_empty());
        assert_eq!(sizes.all(), expected);
    }
}

#[consumer(Placed, id = "limited", batch = 10, concurrency = 1)]
async fn limited(events: &[Placed], calls: State<Seen<usize>>) -> relaybus::Result {
    calls.push(events.len());
    Err(Error::rate_limited(secs(3_600)))
}

#[tokio::test(start_paused = true)]
async fn no_further_batch_starts_after_a_handler_reports_a_rate_limit() {
    let calls: Seen<usize> = Seen::default();
    let builder = memory().handlers(handlers![limited]).provide(calls.clone());
    let bus: RelayBus<MemoryStore> = builder.build().unwrap();
    bus.start().await.unwrap();
    let events: EventBatch = (0..200).map(|n| placed(&(n % 10).to_string(), n)).collect();
    bus.publish_all_detached(events).await.unwrap();
    pass(secs(60)).await;
    assert_eq!(calls.all(), [10]);
    bus.stop().await.unwrap();
}

#[consumer(Placed, id = "quota", batch = 10, concurrency = 1)]
async fn quota(events: &[Placed], calls: State<Seen<usize>>) -> relaybus::Result {
    calls.push(events.len());
    Err(Error::tenant_rate_limited(secs(3_600)))
}

#[tokio::test(start_paused = true)]
async fn a_single_tenant_batch_is_not_split_when_the_tenant_is_rate_limited() {
    let calls: Seen<usize> = Seen::default();
    let builder = memory().handlers(handlers![quota]).provide(calls.clone());
    let bus: RelayBus<MemoryStore> = builder.build().unwrap();
    bus.start().await.unwrap();
    let events: EventBatch = (0..10).map(|n| placed(&n.to_string(), n)).collect();
    bus.publish_all_detached(events)
        .header(relaybus::event::TENANT_HEADER, "acme")
        .await
        .unwrap();
    pass(secs(60)).await;
    assert_eq!(calls.all(), [10]);
    bus.stop().await.unwrap();
}

#[consumer(Placed, id = "slow", transactional, batch = 100, concurrency = 1)]
async fn slow(event: &Placed, _tx: &mut MemoryTransaction) {
    pass(secs(if event.number == 70 { 45 } else { 1 })).await;
}

/// Records the keys of the events that are reported as overdue.
struct Overdue(Seen);

impl Observer for Overdue {
    fn interest(&self) -> Interest {
        Interest::ALL
    }

    fn handler_overdue(&self, report: &HandlerOverdue<'_>) {
        self.0
            .push(report.attempt.event.key.as_ref().unwrap().to_string());
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_running_event_of_a_batch_is_reported_as_overdue() {
    let overdue: Seen = Seen::default();
    let builder = memory().observer(Arc::new(Overdue(overdue.clone())));
    let bus: RelayBus<MemoryStore> = builder.handlers(handlers![slow]).build().unwrap();
    bus.start().await.unwrap();
    let events: EventBatch = (0..100).map(|n| placed(&n.to_string(), n)).collect();
    bus.publish_all_detached(events).await.unwrap();
    pass(secs(200)).await;
    assert_eq!(overdue.all(), ["70"]);
    bus.stop().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_batch_is_released_without_counting_an_attempt() {
    let builder = memory().handlers(handlers![slow]);
    let bus: RelayBus<MemoryStore> = builder.build().unwrap();
    bus.start().await.unwrap();
    let events: EventBatch = (70..75).map(|n| placed(&n.to_string(), n)).collect();
    bus.publish_all_detached(events).await.unwrap();
    pass(secs(1)).await;
    assert_eq!(
        bus.stop_within(secs(5)).await.unwrap().abandoned_deliveries,
        0
    );
    let left: Vec<(DeliveryStatus, u32)> = deliveries(&bus)
        .await
        .iter()
        .map(|one| (one.status, one.attempts))
        .collect();
    assert_eq!(left, [(DeliveryStatus::Pending, 0); 5]);
}

#[consumer(Placed, id = "counted", transactional, batch = 8, retry(attempts = 1))]
async fn counted(events: &[Placed], _tx: &mut MemoryTransaction, calls: State<Seen<usize>>) {
    calls.push(events.len());
}

/// Records the errors that the bus reports through the observer's `failure` hook.
struct Failures(Seen);

impl Observer for Failures {
    fn interest(&self) -> Interest {
        Interest::ALL
    }

    fn failure(&self, report: &FailureCaught<'_>) {
        self.0.push(report.error.to_string());
    }
}

#[tokio::test(start_paused = true)]
async fn a_retryable_commit_error_halves_the_batch_and_is_reported() {
    let (store, log): (Probe, Logged) = (Probe::new(MemoryStore::new()), Logged::capture());
    let (calls, failures): (Seen<usize>, Seen) = Default::default();
    let builder = builder(store.clone())
        .handlers(handlers![counted])
        .provide(calls.clone());
    let bus: RelayBus<Probe> = builder
        .observer(Arc::new(Failures(failures.clone())))
        .build()
        .unwrap();
    bus.start().await.unwrap();
    store.once("complete_in", Fault::Fail);
    let events: EventBatch = (0..8).map(|n| placed("k", n)).collect();
    bus.publish_all_detached(events).await.unwrap();
    pass(secs(10)).await;
    assert_eq!((calls.all(), failures.count()), (vec![8, 4, 4], 1));
    let lines: Vec<String> = log.with("a batch failed");
    assert!(
        matches!(&lines[..], [line] if line.contains("size=8") && line.contains(&failures.all()[0])),
        "{lines:?}"
    );
    assert!(deliveries(&bus).await.is_empty());
    bus.stop().await.unwrap();
}

#[consumer(Placed, id = "limited", batch = 10)]
async fn limited_once(events: &[Placed], calls: State<Seen<usize>>) -> anyhow::Result<()> {
    calls.push(events.len());
    if calls.count() == 1 {
        return Err(Error::tenant_rate_limited(secs(1)).into());
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_batch_that_a_tenants_rate_limit_splits_is_not_reported_as_failed() {
    let log: Logged = Logged::capture();
    let (calls, failures): (Seen<usize>, Seen) = Default::default();
    let bus: RelayBus<MemoryStore> = memory()
        .handlers(handlers![limited_once])
        .provide(calls.clone())
        .observer(Arc::new(Failures(failures.clone())))
        .build()
        .unwrap();
    for tenant in ["acme", "globex"] {
        let publish = bus.publish_detached(placed("k", 1));
        publish
            .header(relaybus::event::TENANT_HEADER, tenant)
            .await
            .unwrap();
    }
    bus.start().await.unwrap();
    pass(secs(10)).await;
    assert_eq!((calls.all(), failures.count()), (vec![2, 1, 1], 0));
    assert_eq!(log.with("a batch failed"), [""; 0]);
    bus.stop().await.unwrap();
}

#[consumer(Placed, id = "waits", batch = 20)]
async fn waits(events: &[Placed], calls: State<Seen<usize>>) -> relaybus::Result {
    calls.push(events.len());
    Err(Error::postponed(secs(10)))
}

#[tokio::test(start_paused = true)]
async fn a_batch_that_is_postponed_throughout_an_outage_is_split_ever_more_rarely() {
    let calls = Seen::<usize>::default();
    let builder = memory().handlers(handlers![waits]).provide(calls.clone());
    let bus = builder.build().unwrap();
    let events: EventBatch = (0..20).map(|n| placed(&n.to_string(), n)).collect();
    bus.publish_all_detached(events).await.unwrap();
    for _ in 0..100 {
        bus.drain().await.unwrap();
        pass(secs(11)).await;
    }
    assert!((120..500).contains(&calls.count()), "{}", calls.count());
}

/// The number of a call's events is its size. The first event's number is its duration in milliseconds.
#[consumer(Placed, id = "fills", transactional, batch = 50)]
async fn fills(events: &[Placed], _tx: &mut MemoryTransaction, calls: State<Seen<usize>>) {
    calls.push(events.len());
    pass(ms(events[0].number.into())).await;
}

/// A bus with the handler `fills`, which is in a call of `millis` with one event.
async fn in_a_call(millis: u32) -> (RelayBus<MemoryStore>, Seen<usize>) {
    let calls: Seen<usize> = Seen::default();
    let builder = memory().handlers(handlers![fills]).provide(calls.clone());
    let bus: RelayBus<MemoryStore> = builder.build().unwrap();
    bus.start().await.unwrap();
    pass(ms(100)).await;
    bus.publish_detached(placed("first", millis)).await.unwrap();
    pass(ms(1)).await;
    assert_eq!(calls.all(), [1], "an idle handler does not wait");
    (bus, calls)
}

#[tokio::test(start_paused = true)]
async fn events_gather_until_the_running_transaction_ends_or_for_25_ms() {
    for (call, wait) in [(12, 12), (60_000, 25)] {
        let (bus, calls) = in_a_call(call).await;
        for key in 0..5 {
            bus.publish_detached(placed(&key.to_string(), 0))
                .await
                .unwrap();
            pass(ms(2)).await;
        }
        pass(ms(wait - 12)).await;
        assert_eq!(calls.all(), [1], "beside a call of {call} ms");
        pass(ms(2)).await;
        assert_eq!(calls.all(), [1, 5], "beside a call of {call} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn a_backlog_opens_further_transactions_without_waiting_for_each() {
    let (bus, calls) = in_a_call(60_000).await;
    let backlog: EventBatch = (0..400).map(|n| placed(&n.to_string(), 60_000)).collect();
    bus.publish_all_detached(backlog).await.unwrap();
    pass(ms(26)).await;
    assert_eq!(calls.all(), [[1].as_slice(), &[50; 8]].concat());
}

#[tokio::test(start_paused = true)]
async fn events_do_not_gather_while_a_caller_waits_for_their_handler() {
    let (bus, calls) = in_a_call(0).await;
    pass(ms(100)).await;
    let late = bus.publish_detached(placed("late", 0)).delay(secs(60));
    let receipt = late.await.unwrap();
    let publish = async {
        pass(ms(1)).await;
        for key in ["a", "b"] {
            bus.publish_detached(placed(key, 60_000)).await.unwrap();
            pass(ms(7)).await;
        }
        assert_eq!(calls.all(), [1, 1, 1]);
    };
    let (waited, ()) = tokio::join!(bus.wait_for(&receipt, "fills", secs(1)), publish);
    assert_eq!(waited.unwrap(), relaybus::DeliveryOutcome::Pending);
}

#[tokio::test(start_paused = true)]
async fn the_events_of_a_slow_handler_do_not_gather() {
    for (first_call, expected) in [(4, [1, 1].as_slice()), (10, &[1, 1, 1])] {
        let (bus, calls) = in_a_call(first_call).await;
        pass(ms(100)).await;
        for key in ["a", "b"] {
            bus.publish_detached(placed(key, 60_000)).await.unwrap();
            pass(ms(7)).await;
        }
        assert_eq!(calls.all(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_transaction_is_not_judged_by_the_size_of_a_later_one() {
    let (bus, calls) = in_a_call(40).await;
    let later: EventBatch = (0..20).map(|n| placed(&n.to_string(), 60_000)).collect();
    bus.publish_all_detached(later).await.unwrap();
    pass(ms(100)).await;
    for key in ["a", "b"] {
        bus.publish_detached(placed(key, 60_000)).await.unwrap();
        pass(ms(7)).await;
    }
    assert_eq!(calls.all(), [1, 20, 1, 1]);
}

#[derive(relaybus::Event, serde::Serialize, serde::Deserialize)]
#[event("document.sent.v1")]
struct Document(String);

#[consumer(Document, id = "files", transactional, batch = 50)]
async fn files(events: &[Document], _tx: &mut MemoryTransaction, calls: State<Seen<usize>>) {
    calls.push(events.len());
    pass(ms(4)).await;
}

#[tokio::test(start_paused = true)]
async fn an_event_that_gathers_at_the_byte_limit_does_not_wait_for_a_poll() {
    let calls: Seen<usize> = Seen::default();
    let options = relaybus::DispatcherOptions::default().bytes_in_flight(10_000);
    let builder = memory().dispatcher(options.poll_interval("8s"));
    let builder = builder.handlers(handlers![files]).provide(calls.clone());
    let bus: RelayBus<MemoryStore> = builder.build().unwrap();
    bus.start().await.unwrap();
    for round in 1..=5 {
        pass(ms(100)).await;
        for _ in 0..2 {
            bus.publish_detached(Document("x".repeat(12_000)))
                .await
                .unwrap();
            pass(ms(2)).await;
        }
        pass(ms(30)).await;
        assert_eq!(calls.count(), 2 * round);
    }
}

#[tokio::test(start_paused = true)]
async fn a_transaction_can_wait_for_an_event_that_another_has_committed() {
    let (bus, _) = in_a_call(0).await;
    let waited = bus.transaction(async |_| {
        let mut other = bus.begin().await?;
        let receipt = bus
            .publish(other.store_transaction(), placed("other", 0))
            .await?;
        other.commit().await?;
        bus.wait_for(&receipt, "fills", secs(1)).await
    });
    assert_eq!(waited.await.unwrap(), relaybus::DeliveryOutcome::Done);
}
