//! Prefetching: a worker claims more deliveries than it has slots for a fast transactional handler.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use relaybus::event::Priority;
use relaybus::store::{DeliveryQuery, DeliveryRecord, DeliveryStatus, EventStore};
use relaybus::{
    AnyTransaction, DispatcherOptions, Envelope, Error, Event, EventBatch, Handler, HandlerContext,
    MemoryStore, RelayBus,
};
use serde::{Deserialize, Serialize};

use crate::kit::{Probe, Seen, builder, limited, memory, ms, pass, secs};

const SLOTS: usize = 10;
const FOREVER: Duration = secs(100_000);

#[derive(Event, Serialize, Deserialize)]
#[event("job.v1", priority = priority)]
struct Job {
    priority: Priority,
    number: usize,
}

/// What the handler has done.
#[derive(Default)]
struct Record {
    started: Seen<usize>,
    running: AtomicUsize,
    most_running: AtomicUsize,
}

/// A handler that sleeps for the time that `duration` returns. If that is `None`, the handler
/// reports a rate limit.
fn worker(record: &Arc<Record>, duration: fn(usize) -> Option<Duration>) -> Handler {
    let record: Arc<Record> = record.clone();
    let handle = move |event: Envelope<Job>| {
        let record: Arc<Record> = record.clone();
        async move {
            record.started.push(event.payload.number);
            let limited = || Error::rate_limited(secs(60));
            let duration: Duration = duration(event.payload.number).ok_or_else(limited)?;
            let running: usize = record.running.fetch_add(1, SeqCst) + 1;
            record.most_running.fetch_max(running, SeqCst);
            pass(duration).await;
            record.running.fetch_sub(1, SeqCst);
            Ok(())
        }
    };
    Handler::transactional::<Job, _>(
        "work",
        move |event: Envelope<Job>, _: &mut AnyTransaction, _: &HandlerContext| {
            Box::pin(handle(event))
        },
    )
}

async fn start<S: EventStore>(bus: &RelayBus<S>, events: usize) {
    let job = |number: usize| Job {
        priority: Priority::Normal,
        number,
    };
    let backlog: EventBatch = (0..events).map(job).collect();
    bus.publish_all_detached(backlog).await.unwrap();
    bus.start().await.unwrap();
}

async fn left<S: EventStore>(bus: &RelayBus<S>) -> Vec<DeliveryRecord> {
    let query: DeliveryQuery = DeliveryQuery::all().limit(1_000);
    bus.list_deliveries(&query).await.unwrap().deliveries
}

async fn claimed<S: EventStore>(bus: &RelayBus<S>) -> usize {
    let is_claimed = |one: &&DeliveryRecord| one.status == DeliveryStatus::Processing;
    left(bus).await.iter().filter(is_claimed).count()
}

/// Handles 1,000 events, and returns the largest claim size and the peak handler concurrency.
async fn drain(handler: impl FnOnce(&Arc<Record>) -> Handler) -> (usize, usize) {
    let (record, store): (Arc<Record>, Probe) = (Arc::default(), Probe::new(MemoryStore::new()));
    let bus = builder(store.clone()).handler(handler(&record));
    let bus: RelayBus<Probe> = bus.build().unwrap();
    start(&bus, 1_000).await;
    record.started.until(1_000).await;
    bus.stop().await.unwrap();
    assert!(record.started.all().into_iter().eq(0..1_000));
    let claims = store.takes().all().into_iter().map(|take| take.claimed);
    (claims.max().unwrap(), record.most_running.load(SeqCst))
}

#[tokio::test(start_paused = true)]
async fn the_claim_size_adapts_to_handler_duration_and_respects_every_limit() {
    let (fast, running) = drain(|record| worker(record, |_| Some(ms(1)))).await;
    assert!((90..=200).contains(&fast) && running == SLOTS, "{fast}");
    let (medium, _) = drain(|record| worker(record, |_| Some(ms(12)))).await;
    assert!((15..=40).contains(&medium), "{medium}");
    let slow = drain(|record| worker(record, |_| Some(ms(30)))).await;
    assert_eq!(slow, (SLOTS, SLOTS));
    let once = drain(|record| worker(record, |_| Some(ms(1))).retry(limited(1))).await;
    assert_eq!(once, (SLOTS, SLOTS));
    let (two, running) = drain(|record| worker(record, |_| Some(ms(1))).concurrency(2)).await;
    assert!((10..=40).contains(&two) && running == 2, "{two} {running}");
}

#[tokio::test(start_paused = true)]
async fn a_hanging_handler_holds_up_no_other_event() {
    let record: Arc<Record> = Arc::default();
    let hangs_once = |number: usize| Some(if number == 500 { FOREVER } else { ms(1) });
    let bus = memory().handler(worker(&record, hangs_once));
    let bus: RelayBus<MemoryStore> = bus.build().unwrap();
    start(&bus, 1_000).await;
    record.started.until(1_000).await;
    assert!(record.started.all().into_iter().eq(0..1_000));
}

#[tokio::test(start_paused = true)]
async fn prefetched_deliveries_are_released_when_all_running_handlers_hang() {
    let record: Arc<Record> = Arc::default();
    let hangs_later = |number: usize| Some(if number >= 500 { FOREVER } else { ms(1) });
    let bus = memory().handler(worker(&record, hangs_later));
    let bus: RelayBus<MemoryStore> = bus.build().unwrap();
    start(&bus, 1_000).await;
    record.started.until(500 + SLOTS).await;
    assert!(claimed(&bus).await > 2 * SLOTS);
    pass(ms(450)).await;
    assert_eq!(claimed(&bus).await, SLOTS);
    assert!(left(&bus).await.iter().all(|one| one.attempts == 0));
}

#[tokio::test(start_paused = true)]
async fn an_urgent_event_overtakes_prefetched_events() {
    let record: Arc<Record> = Arc::default();
    let bus = memory().handler(worker(&record, |_| Some(ms(1))));
    let bus: RelayBus<MemoryStore> = bus.build().unwrap();
    start(&bus, 1_000).await;
    record.started.until(500).await;
    let (before, waiting): (usize, usize) = (record.started.count(), claimed(&bus).await);
    let urgent: Job = Job {
        priority: Priority::High,
        number: 9_999,
    };
    bus.publish_detached(urgent).await.unwrap();
    record.started.until(1_001).await;
    let place = record.started.all().iter().position(|one| *one == 9_999);
    let passed_by: usize = place.unwrap() - before;
    assert!(passed_by < waiting.min(70), "{passed_by} of {waiting}");
}

#[tokio::test(start_paused = true)]
async fn prefetched_events_do_not_start_after_a_rate_limit_or_shutdown() {
    for limits in [true, false] {
        let record: Arc<Record> = Arc::default();
        let handler: Handler = match limits {
            true => worker(&record, |number| (number != 500).then_some(ms(1))),
            false => worker(&record, |_| Some(ms(1))),
        };
        let bus: RelayBus<MemoryStore> = memory().handler(handler).build().unwrap();
        start(&bus, 1_000).await;
        record.started.until(501).await;
        if limits {
            pass(secs(1)).await;
        }
        bus.stop().await.unwrap();
        let started: usize = record.started.count();
        assert!(started <= 501 + 2 * SLOTS, "{started}");
        assert_eq!(claimed(&bus).await, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_crash_counts_no_attempt_for_prefetched_events() {
    let store: MemoryStore = MemoryStore::new();
    let doomed: Probe = Probe::new(store.clone());
    let (first, second): (Arc<Record>, Arc<Record>) = Default::default();
    let options = || DispatcherOptions::default().lease("3s");
    let hangs_later = |number: usize| Some(if number >= 500 { FOREVER } else { ms(1) });
    let bus = builder(doomed.clone()).handler(worker(&first, hangs_later).retry(limited(2)));
    let bus: RelayBus<Probe> = bus.dispatcher(options()).build().unwrap();
    let heir = builder(store).handler(worker(&second, |_| Some(FOREVER)).retry(limited(2)));
    let heir: RelayBus<MemoryStore> = heir.dispatcher(options()).build().unwrap();
    start(&bus, 1_000).await;
    first.started.until(500 + SLOTS).await;
    doomed.always("turn", crate::kit::Fault::Hang);
    doomed.always("settle", crate::kit::Fault::Hang);
    assert!(claimed(&heir).await > 2 * SLOTS);
    heir.start().await.unwrap();
    pass(secs(10)).await;
    assert_eq!(claimed(&heir).await, SLOTS, "the takeover has happened");
    assert!(left(&heir).await.iter().all(|one| one.attempts == 0));
}

#[tokio::test(start_paused = true)]
async fn released_events_are_claimed_again_without_a_poll() {
    let record: Arc<Record> = Arc::default();
    let stalls = |number: usize| Some(ms(if (950..960).contains(&number) { 500 } else { 1 }));
    let bus = memory().handler(worker(&record, stalls));
    let bus = bus.dispatcher(DispatcherOptions::default().poll_interval("10s"));
    let bus: RelayBus<MemoryStore> = bus.build().unwrap();
    start(&bus, 1_000).await;
    pass(secs(2)).await;
    assert_eq!(record.started.count(), 1_000);
}
