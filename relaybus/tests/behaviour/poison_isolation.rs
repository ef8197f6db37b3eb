//! Deliveries whose workers crashed: which are dead-lettered, which get one last attempt, and what may run during
//! that attempt.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use relaybus::bus::RelayBusBuilder;
use relaybus::observe::{HandlerFinished, HandlerStarted};
use relaybus::store::DeliveryStatus;
use relaybus::{
    DispatcherOptions, Envelope, Handler, HandlerContext, MemoryStore, RelayBus,
    clock::{Clock, VirtualClock},
    observe::{Interest, Observer},
};

use super::kit::*;

/// An observer that records which attempts ran concurrently.
#[derive(Default)]
struct Beside {
    running: AtomicUsize,
    /// One line per attempt, with the number of other attempts that were running when it started.
    ended: Seen,
}

impl Observer for Beside {
    fn interest(&self) -> Interest {
        Interest::HANDLER
    }

    fn handler_started(&self, report: &HandlerStarted<'_>) {
        let beside = self.running.fetch_add(1, Ordering::SeqCst);
        self.ended.push(format!(
            "{} {} beside {beside}",
            report.attempt.handler, report.attempt.number
        ));
    }

    fn handler_finished(&self, _: &HandlerFinished<'_>) {
        self.running.fetch_sub(1, Ordering::SeqCst);
    }
}

fn bus(
    store: &MemoryStore,
    clock: VirtualClock,
    beside: &Arc<Beside>,
) -> RelayBusBuilder<MemoryStore> {
    RelayBus::builder(store.clone())
        .clock(clock)
        .seed(7)
        .observer(beside.clone())
        .retry(soon(3))
}

async fn crash(store: &MemoryStore, clock: &VirtualClock, handler: &str, times: usize) -> usize {
    let mut least = usize::MAX;
    for _ in 0..times {
        least = least.min(crash_with_everything(store, clock.now(), handler).await);
        pass(secs(31)).await;
    }
    least
}

#[tokio::test(start_paused = true)]
async fn a_delivery_whose_attempts_were_used_up_by_crashes_gets_one_last_attempt() {
    for (crashes, runs, status) in [
        (2, vec![3], None),
        (3, vec![4], None),
        (4, vec![], Some(DeliveryStatus::Dead)),
    ] {
        let (store, clock) = (MemoryStore::new(), VirtualClock::starting_at(start_time()));
        let seen = Seen::<u32>::default();
        let keep = seen.clone();
        let handler = Handler::new("h", move |_: Envelope<Note>, context: HandlerContext| {
            assert_eq!(context.max_attempts(), Some(3));
            keep.handled(context.attempt())
        });
        let bus = bus(&store, clock, &Arc::default())
            .handler(handler)
            .build()
            .unwrap();
        bus.publish_detached(note("a")).await.unwrap();
        assert_eq!(crash(&store, &clock, "h", crashes).await, 1);
        bus.start().await.unwrap();
        pass(secs(2)).await;
        assert_eq!(seen.all(), runs, "after {crashes} crashes");
        let record = deliveries(&bus).await.pop();
        assert_eq!(record.as_ref().map(|record| record.status), status);
        if let Some(record) = record {
            let error = record.last_error.unwrap();
            assert!(
                error.contains("RELAYBUS_ATTEMPTS_EXHAUSTED")
                    && error.contains("AttemptsExhaustedError"),
                "{error}"
            );
            assert!(
                error.contains("ended 4 times without an answer, which uses up its 3 attempts"),
                "{error}"
            );
            let problem = bus.admin().needs().await.unwrap().remove(0);
            assert!(problem.detail.contains("can crash another"), "{problem:?}");
            let plan = bus.admin().plan(problem.remedy.unwrap()).await.unwrap();
            assert!(
                plan.warnings.concat().contains("crash a worker again"),
                "{plan:?}"
            );
            bus.requeue(&[record.id]).await.unwrap();
            seen.until(1).await;
            assert_eq!(seen.all(), [1], "requeued, it has all its attempts again");
        }
        bus.stop().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn an_attempt_limit_of_one_starts_the_handler_only_once() {
    let (store, clock, beside) = (
        MemoryStore::new(),
        VirtualClock::starting_at(start_time()),
        Arc::default(),
    );
    let once = Handler::new("once", async |_: Envelope<Note>, _| ()).retry(limited(1));
    let bus = bus(&store, clock, &beside).handler(once).build().unwrap();
    bus.publish_detached(note("a")).await.unwrap();
    crash(&store, &clock, "once", 1).await;
    bus.start().await.unwrap();
    pass(secs(5)).await;
    bus.stop().await.unwrap();
    let record = deliveries(&bus).await.remove(0);
    assert_eq!(
        (record.status, record.attempts, beside.ended.count()),
        (DeliveryStatus::Dead, 1, 0)
    );
}

/// Five suspected poison messages compete with six ordinary deliveries. All eleven must complete.
#[tokio::test(start_paused = true)]
async fn the_last_attempt_of_a_suspected_poison_message_runs_alone() {
    let (store, clock, beside) = (
        MemoryStore::new(),
        VirtualClock::starting_at(start_time()),
        Arc::default(),
    );
    let slow =
        |name: &'static str| Handler::new(name, async |_: Envelope<Note>, _| pass(ms(300)).await);
    let long = Handler::new("long", async |_: Envelope<Placed>, _| pass(secs(3)).await);
    let bus = bus(&store, clock, &beside)
        .handler(slow("h"))
        .handler(slow("fresh"))
        .handler(long);
    let bus = bus.build().unwrap();
    for number in 0..5 {
        bus.publish_detached(note(&number.to_string()))
            .await
            .unwrap();
    }
    assert_eq!(crash(&store, &clock, "h", 3).await, 5);
    bus.publish_detached(placed("k", 1)).await.unwrap();
    bus.start().await.unwrap();
    pass(secs(20)).await;
    bus.stop().await.unwrap();
    assert!(deliveries(&bus).await.is_empty(), "everybody lives");
    let all = beside.ended.all();
    let last: Vec<_> = all.iter().filter(|start| start.starts_with("h ")).collect();
    assert_eq!(last, ["h 4 beside 0"; 5], "{all:?}");
    assert_eq!(all.len(), 11, "{all:?}");
}

#[tokio::test(start_paused = true)]
async fn a_hung_handler_delays_a_suspected_poison_message_by_at_most_one_lease() {
    let (store, clock, beside) = (
        MemoryStore::new(),
        VirtualClock::starting_at(start_time()),
        Arc::default(),
    );
    let bus = bus(&store, clock, &beside)
        .dispatcher(DispatcherOptions::default().lease("10s"))
        .handler(Handler::new("h", async |_: Envelope<Note>, _| {
            pass(secs(15)).await
        }))
        .handler(Handler::new("endless", async |_: Envelope<Placed>, _| {
            pass(secs(3600)).await
        }))
        .handler(Handler::new("fresh", async |_: Envelope<Shipped>, _| ()))
        .build()
        .unwrap();
    bus.publish_detached(note("a")).await.unwrap();
    crash(&store, &clock, "h", 2).await;
    bus.publish_detached(placed("k", 1)).await.unwrap();
    assert_eq!(crash(&store, &clock, "h", 1).await, 1);
    bus.start().await.unwrap();
    pass(secs(9)).await;
    assert_eq!(beside.ended.all(), ["endless 1 beside 0"]);
    bus.publish_detached(shipped("k")).await.unwrap();
    pass(secs(3)).await;
    assert_eq!(
        beside.ended.all()[1..],
        ["h 4 beside 1"],
        "it has waited for a lease's time"
    );
    pass(secs(10)).await;
    assert_eq!(
        beside.ended.all()[2..],
        ["fresh 1 beside 2"],
        "and so has what came meanwhile"
    );
    drop(bus.stop_within(secs(1)).await);
}

#[tokio::test(start_paused = true)]
async fn a_drain_also_runs_suspected_poison_messages_alone() {
    let (store, clock, beside) = (
        MemoryStore::new(),
        VirtualClock::starting_at(start_time()),
        Arc::default(),
    );
    let slow =
        |name: &'static str| Handler::new(name, async |_: Envelope<Note>, _| pass(ms(300)).await);
    let bus = bus(&store, clock, &beside)
        .handler(slow("h"))
        .handler(slow("other"))
        .build()
        .unwrap();
    for number in 0..4 {
        bus.publish_detached(note(&number.to_string()))
            .await
            .unwrap();
    }
    crash(&store, &clock, "h", 3).await;
    assert_eq!(bus.drain().await.unwrap(), 8);
    let all = beside.ended.all();
    let last: Vec<_> = all.iter().filter(|start| start.starts_with("h ")).collect();
    assert_eq!(last, ["h 4 beside 0"; 4], "{all:?}");
    assert!(deliveries(&bus).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn suspected_poison_messages_block_other_deliveries_only_about_half_of_the_time() {
    let (store, clock, beside) = (
        MemoryStore::new(),
        VirtualClock::starting_at(start_time()),
        Arc::default(),
    );
    let (prompt, long) = (Seen::<String>::default(), Seen::<u32>::default());
    let (keep, keep_long) = (prompt.clone(), long.clone());
    let bus = bus(&store, clock, &beside)
        .dispatcher(DispatcherOptions::default().lease("10s"))
        .handler(Handler::new(
            "h",
            move |_: Envelope<Note>, context: HandlerContext| {
                keep_long.push(context.attempt());
                pass(secs(15))
            },
        ))
        .handler(Handler::new("fresh", move |event: Envelope<Shipped>, _| {
            keep.handled(event.payload.order_id)
        }))
        .build()
        .unwrap();
    for number in 0..6 {
        bus.publish_detached(note(&number.to_string()))
            .await
            .unwrap();
    }
    assert_eq!(crash(&store, &clock, "h", 3).await, 6);
    bus.start().await.unwrap();
    let mut at_once = 0;
    for second in 1..=120 {
        bus.publish_detached(shipped(&second.to_string()))
            .await
            .unwrap();
        pass(ms(500)).await;
        at_once += usize::from(prompt.count() == second);
        pass(ms(500)).await;
    }
    assert!(at_once >= 50, "{at_once} of 120");
    long.until(6).await;
    pass(secs(60)).await;
    assert!(deliveries(&bus).await.is_empty(), "everybody has run");
    assert_eq!(long.all(), [4; 6]);
    bus.stop().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_claimed_delivery_does_not_start_after_its_session_is_lost() {
    let (memory, clock) = (MemoryStore::new(), VirtualClock::starting_at(start_time()));
    let (store, seen): (Probe, Seen) = (Probe::new(memory.clone()), Seen::default());
    let keep: Seen = seen.clone();
    let handler = Handler::new(
        "h",
        move |event: Envelope<Note>, context: HandlerContext| {
            keep.handled(format!("{} {}", event.payload.text, context.attempt()))
        },
    );
    let builder = RelayBus::builder(store.clone()).clock(clock).retry(soon(3));
    let bus: RelayBus<Probe> = builder.handler(handler).build().unwrap();
    bus.publish_detached(note("suspect")).await.unwrap();
    crash(&memory, &clock, "h", 3).await;
    crash(&memory, &clock, "other", 1).await;
    bus.publish_detached(note("held")).await.unwrap();
    // The worker releases its claim on `suspect` before it starts `held`. Make that release report a lost
    // session.
    store.once("settle", Fault::SessionLost);
    bus.start().await.unwrap();
    pass(secs(120)).await;
    let mut started: Vec<String> = seen.all();
    started.sort();
    assert_eq!(started, ["held 2", "suspect 4"]);
    bus.stop().await.unwrap();
}
