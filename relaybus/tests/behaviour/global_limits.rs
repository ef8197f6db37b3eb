//! `global_concurrency` and `global_rate` over several buses on one store, in virtual time.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use relaybus::admin::Actor;
use relaybus::bus::RelayBusBuilder;
use relaybus::clock::{Clock, VirtualClock};
use relaybus::store::{DeliveryId, DeliveryStatus};
use relaybus::{
    AnyTransaction, Envelope, Error, EventBatch, Handler, MemoryStore, RelayBus, State, consumer,
    handlers,
};
use tokio::sync::Semaphore;

use crate::kit::{
    Fault, Logged, Note, Placed, Probe, Seen, deliveries, memory, ms, note, pass, placed, refusal,
    secs, soon, start_time,
};

#[derive(Clone, Debug)]
struct Call {
    worker: u64,
    at: Duration,
    events: usize,
}

/// One store and one clock for several workers, and the calls of their handler.
#[derive(Clone)]
struct Cluster {
    store: MemoryStore,
    clock: Arc<VirtualClock>,
    calls: Seen<Call>,
}

impl Cluster {
    async fn with_backlog(events: u32, keys: u32) -> Self {
        let cluster: Self = Self {
            store: MemoryStore::new(),
            clock: Arc::new(VirtualClock::starting_at(start_time())),
            calls: Seen::default(),
        };
        cluster.publish(events, keys).await;
        cluster
    }

    async fn publish(&self, events: u32, keys: u32) {
        let bus: RelayBus<Probe> = self
            .builder(100 + u64::from(events))
            .handler(self.handler(0, ms(0)))
            .build()
            .unwrap();
        let batch: EventBatch = (0..events)
            .map(|n| placed(&format!("k{}", n % keys), n))
            .collect();
        bus.publish_all_detached(batch).await.unwrap();
    }

    fn builder(&self, worker: u64) -> RelayBusBuilder<Probe> {
        RelayBus::builder(Probe::new(self.store.clone()))
            .shared_clock(self.clock.clone())
            .seed(worker)
            .provide(self.clone())
    }

    fn called(&self, worker: u64, events: usize) {
        self.calls.push(Call {
            worker,
            at: self.clock.monotonic(),
            events,
        });
    }

    fn handler(&self, worker: u64, takes: Duration) -> Handler {
        let cluster: Self = self.clone();
        Handler::new("sync", move |_: Envelope<Placed>, _| {
            cluster.called(worker, 1);
            async move {
                if !takes.is_zero() {
                    pass(takes).await;
                }
            }
        })
    }

    async fn worker(
        &self,
        worker: u64,
        takes: Duration,
        limit: impl Fn(Handler) -> Handler,
    ) -> RelayBus<Probe> {
        started(
            self.builder(worker)
                .handler(limit(self.handler(worker, takes))),
        )
        .await
    }

    /// The calls that start in the next `time`.
    async fn during(&self, time: Duration) -> Vec<Call> {
        let before: usize = self.calls.count();
        pass(time).await;
        self.calls.all().split_off(before)
    }
}

async fn started(builder: RelayBusBuilder<Probe>) -> RelayBus<Probe> {
    let bus: RelayBus<Probe> = builder.build().unwrap();
    bus.start().await.unwrap();
    pass(ms(1)).await;
    bus
}

/// The highest number of calls that start within any `period`. If each call lasts `period`, this is the peak
/// concurrency.
fn most_in(period: Duration, calls: &[Call]) -> usize {
    let from =
        |first: usize| calls[first..].partition_point(|call| call.at < calls[first].at + period);
    (0..calls.len()).map(from).max().unwrap_or(0)
}

fn workers(calls: &[Call]) -> Vec<u64> {
    let all: BTreeSet<u64> = calls.iter().map(|call| call.worker).collect();
    all.into_iter().collect()
}

#[tokio::test(start_paused = true)]
async fn a_handler_with_global_concurrency_runs_on_only_one_of_six_workers() {
    let cluster: Cluster = Cluster::with_backlog(400, 50).await;
    // Hold the six workers until each has seen that no other worker runs the handler.
    let gate: Arc<Semaphore> = Arc::new(Semaphore::new(0));
    let mut buses: Vec<RelayBus<Probe>> = Vec::new();
    for worker in 1..=6 {
        let handler: Handler = cluster.handler(worker, ms(100)).global_concurrency(3);
        let bus: RelayBus<Probe> = cluster.builder(worker).handler(handler).build().unwrap();
        bus.store()
            .always("open_session", Fault::Wait(gate.clone()));
        bus.start().await.unwrap();
        buses.push(bus);
    }
    pass(ms(1)).await;
    gate.add_permits(100);
    let calls: Vec<Call> = cluster.during(secs(10)).await;
    assert_eq!((workers(&calls).len(), most_in(ms(100), &calls)), (1, 3));
    assert!(calls.len() >= 285, "{}", calls.len());
    assert!(buses.iter().all(RelayBus::is_ready));
}

#[tokio::test(start_paused = true)]
async fn the_global_rate_is_maintained_when_another_worker_takes_over() {
    for (rate, period) in [
        (1, secs(60)),
        (5, secs(10)),
        (20, secs(1)),
        (300, secs(1)),
        (200, ms(100)),
    ] {
        for keys in [1, 1_000] {
            let cluster: Cluster = Cluster::with_backlog(rate * 9, keys).await;
            let limit = |handler: Handler| handler.global_rate(rate, period);
            let owner: RelayBus<Probe> = cluster.worker(1, ms(0), limit).await;
            let _standby: RelayBus<Probe> = cluster.worker(2, ms(0), limit).await;
            pass(period + ms(1)).await;
            let (calls, rate): (usize, usize) =
                (cluster.during(period * 4).await.len(), rate as usize);
            assert!(
                calls * 100 >= rate * 4 * 95,
                "{calls} calls at {rate} with {keys} keys"
            );
            owner.stop().await.unwrap();
            cluster.calls.until(rate * 9).await;
            assert!(
                most_in(period, &cluster.calls.all()) <= rate,
                "{rate} with {keys} keys"
            );
            assert_eq!(workers(&cluster.calls.all()), [1, 2]);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn waiting_for_a_global_rate_limit_delays_neither_other_handlers_nor_shutdown() {
    let (cluster, notes): (Cluster, Seen) = (Cluster::with_backlog(1, 1).await, Seen::default());
    let seen: Seen = notes.clone();
    let other: Handler = Handler::new("other", move |event: Envelope<Note>, _| {
        seen.handled(event.payload.text)
    });
    let limited: Handler = cluster
        .handler(1, ms(0))
        .global_rate(1, secs(60))
        .timeout(ms(5));
    let bus: RelayBus<Probe> = started(cluster.builder(1).handler(limited).handler(other)).await;
    pass(secs(600)).await;
    cluster.publish(30, 3).await;
    bus.publish_detached(note("n")).await.unwrap();
    assert_eq!((cluster.during(ms(50)).await.len(), notes.count()), (1, 1));
    assert_eq!(cluster.during(secs(90)).await.len(), 1);
    let waiting = deliveries(&bus).await;
    assert_eq!(waiting.len(), 28);
    assert!(
        waiting
            .iter()
            .all(|one| one.status == DeliveryStatus::Pending && one.attempts == 0)
    );
    let before: Duration = cluster.clock.monotonic();
    assert!(bus.stop().await.unwrap().graceful);
    assert_eq!(cluster.clock.monotonic(), before);
}

#[consumer(
    Placed,
    id = "sync",
    batch = 10,
    global_rate = "2/s",
    on_dead = "release"
)]
async fn in_batches(events: &[Placed], cluster: State<Cluster>) -> relaybus::Result {
    cluster.called(1, events.len());
    match events.iter().any(|event| event.number == 150) {
        true => Err(Error::lifecycle("poison")),
        false => Ok(()),
    }
}

#[tokio::test(start_paused = true)]
async fn each_call_of_a_batch_handler_counts_once_toward_the_global_rate() {
    for keys in [1, 7, 1_000] {
        let cluster: Cluster = Cluster::with_backlog(200, keys).await;
        let bus: RelayBus<Probe> = started(
            cluster
                .builder(1)
                .retry(soon(3))
                .handlers(handlers![in_batches]),
        )
        .await;
        pass(ms(2_250)).await;
        assert_eq!(bus.statistics().await.unwrap().processing, 0, "{keys} keys");
        for _ in 0..60 {
            pass(ms(500)).await;
            let claimed: u64 = bus.statistics().await.unwrap().processing;
            assert!(claimed <= 20, "{claimed} wait in slots with {keys} keys");
        }
        assert_eq!(deliveries(&bus).await.len(), 1, "{keys} keys");
        assert_eq!(most_in(ms(500), &cluster.calls.all()), 1);
        assert!(cluster.calls.all().iter().any(|call| call.events > 5));
    }
}

#[consumer(
    Placed,
    id = "sync",
    transactional,
    global_concurrency = 3,
    global_rate = "5 / 10s"
)]
async fn in_transaction(_: &Placed, _: &mut AnyTransaction, cluster: State<Cluster>) {
    cluster.called(1, 1);
}

#[tokio::test(start_paused = true)]
async fn the_global_rate_is_not_exceeded_when_transactions_begin_late() {
    let cluster: Cluster = Cluster::with_backlog(10, 10).await;
    let bus: RelayBus<Probe> =
        started(cluster.builder(1).handlers(handlers![in_transaction])).await;
    let gate: Arc<Semaphore> = Arc::new(Semaphore::new(0));
    bus.store().always("begin", Fault::Wait(gate.clone()));
    assert_eq!(cluster.during(secs(9)).await.len(), 0);
    gate.add_permits(100);
    assert_eq!(cluster.during(secs(1)).await.len(), 1);
    assert_eq!(
        bus.store().begun().count(),
        1,
        "no transaction waits for the rate"
    );
    cluster.calls.until(10).await;
    assert_eq!(most_in(secs(2), &cluster.calls.all()), 1);
}

#[consumer(Placed, id = "sync", transactional, global_rate = "20/s")]
async fn often_in_transaction(_: &Placed, _: &mut AnyTransaction, cluster: State<Cluster>) {
    cluster.called(1, 1);
}

#[tokio::test(start_paused = true)]
async fn the_time_to_begin_a_transaction_does_not_lower_the_rate() {
    let cluster: Cluster = Cluster::with_backlog(300, 50).await;
    let bus: RelayBus<Probe> =
        started(cluster.builder(1).handlers(handlers![often_in_transaction])).await;
    bus.store().always("begin", Fault::Delay(ms(8)));
    let calls: Vec<Call> = cluster.during(secs(10)).await;
    assert!(calls.len() >= 190, "{}", calls.len());
    assert_eq!(most_in(secs(1), &calls), 20);
}

#[tokio::test(start_paused = true)]
async fn a_global_limit_adds_no_store_calls_besides_dispatch_cycles() {
    // Handles a backlog, and counts the dispatch cycles, other store calls and admin operations.
    let cost = async |limit: fn(Handler) -> Handler| -> [usize; 3] {
        let cluster: Cluster = Cluster::with_backlog(300, 300).await;
        let handler: Handler = limit(cluster.handler(1, ms(10)));
        let bus: RelayBus<Probe> =
            started(cluster.builder(1).reports(false).handler(handler)).await;
        let store: &Probe = bus.store();
        let counts = || {
            [
                store.takes().count(),
                store.calls().count(),
                store.admin_uses(),
            ]
        };
        let before: [usize; 3] = counts();
        cluster.calls.until(300).await;
        std::array::from_fn(|index| counts()[index] - before[index])
    };
    let local: [usize; 3] = cost(|handler| handler.concurrency(3)).await;
    let global: [usize; 3] = cost(|handler| handler.global_concurrency(3)).await;
    let rate: [usize; 3] = cost(|handler| handler.global_rate(300, secs(1))).await;
    assert!(global[0] <= local[0], "{global:?} against {local:?}");
    // Under `global_rate`, each delivery takes one dispatch cycle, which also completes the previous
    // delivery.
    assert!(rate[0] <= 315, "{rate:?}");
    for [_, calls, admin_uses] in [local, global, rate] {
        assert_eq!((calls, admin_uses), (0, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn a_globally_limited_handler_leaves_a_frozen_worker_when_the_lease_expires() {
    let cluster: Cluster = Cluster::with_backlog(600, 5).await;
    let limit = |handler: Handler| handler.global_concurrency(2).global_rate(10, secs(1));
    let frozen: RelayBus<Probe> = cluster.worker(1, ms(150), limit).await;
    let next: RelayBus<Probe> = cluster.worker(2, ms(150), limit).await;
    let gate: Arc<Semaphore> = Arc::new(Semaphore::new(0));
    pass(secs(1)).await;
    frozen.store().always("turn", Fault::Wait(gate.clone()));
    assert!(!workers(&cluster.during(secs(25)).await).contains(&2));
    assert_eq!(workers(&cluster.during(secs(10)).await), [2]);
    frozen.store().heal("turn");
    gate.add_permits(100);
    assert_eq!(workers(&cluster.during(secs(10)).await), [2]);
    assert!(frozen.is_ready());
    next.stop().await.unwrap();
    assert_eq!(workers(&cluster.during(secs(2)).await), [1]);
    let calls: Vec<Call> = cluster.calls.all();
    assert_eq!(
        (most_in(ms(150), &calls), most_in(secs(1), &calls)),
        (2, 10)
    );
}

#[tokio::test(start_paused = true)]
async fn a_rolling_deployment_adds_changes_and_removes_a_limit() {
    let cluster: Cluster = Cluster::with_backlog(500, 100).await;
    let mut old: RelayBus<Probe> = cluster.worker(1, secs(1), |handler| handler).await;
    for (worker, limit) in [(2, Some(3)), (3, Some(12)), (4, None)] {
        let limited =
            |handler: Handler| limit.into_iter().fold(handler, Handler::global_concurrency);
        let new: RelayBus<Probe> = cluster.worker(worker, secs(1), limited).await;
        assert_eq!(
            workers(&cluster.during(secs(3)).await).contains(&worker),
            limit.is_none()
        );
        old.stop().await.unwrap();
        assert_eq!(
            most_in(secs(1), &cluster.during(secs(4)).await),
            limit.unwrap_or(10)
        );
        old = new;
    }
}

/// Also checks that `drain` ignores global limits.
#[tokio::test(start_paused = true)]
async fn the_admin_overview_shows_which_worker_enforces_a_global_limit() {
    let cluster: Cluster = Cluster::with_backlog(20, 20).await;
    let limit = |handler: Handler| handler.global_concurrency(3).global_rate(1, secs(60));
    let owner: RelayBus<Probe> = cluster.worker(1, ms(0), limit).await;
    let name: String = owner.admin().workers().await.unwrap().remove(0).id;
    let standby: RelayBus<Probe> = cluster.worker(2, ms(0), limit).await;
    let view = standby.admin().overview().await.unwrap().handlers.remove(0);
    let json: serde_json::Value = serde_json::to_value(&view).unwrap();
    assert_eq!((view.workers.len(), view.slots), (2, 3));
    assert!(
        json["globalConcurrency"] == 3 && json["globalRate"] == "1/m" && json["owner"] == name,
        "{json}"
    );
    let id: DeliveryId = deliveries(&standby).await.remove(0).id;
    assert_eq!(
        standby.admin().explain(&id).await.unwrap().sentence,
        format!(
            "The delivery waits for the handler's global limit (global_rate = \"1/m\"), which worker {name} enforces"
        )
    );
    assert_eq!(standby.drain().await.unwrap(), 20);
    assert_eq!(most_in(secs(1), &cluster.calls.all()), 20);
}

#[tokio::test(start_paused = true)]
async fn the_global_rate_is_not_exceeded_when_middleware_delays_calls() {
    let cluster: Cluster = Cluster::with_backlog(10, 10).await;
    let gate: Arc<Semaphore> = Arc::new(Semaphore::new(0));
    let layer = tower::limit::GlobalConcurrencyLimitLayer::with_semaphore(gate.clone());
    let limited: Handler = cluster.handler(1, ms(0)).global_rate(1, secs(1));
    let _bus: RelayBus<Probe> = started(cluster.builder(1).layer(layer).handler(limited)).await;
    assert_eq!(cluster.during(secs(5)).await.len(), 0);
    gate.add_permits(100);
    cluster.calls.until(10).await;
    assert_eq!(most_in(secs(1), &cluster.calls.all()), 1);
}

#[tokio::test(start_paused = true)]
async fn a_worker_is_not_ready_while_it_fails_to_take_over_a_limited_handler() {
    for call in ["open_session", "sessions"] {
        let cluster: Cluster = Cluster::with_backlog(1, 1).await;
        let limit = |handler: Handler| handler.global_concurrency(1);
        let owner: RelayBus<Probe> = cluster.worker(1, ms(0), limit).await;
        let standby: RelayBus<Probe> = cluster.worker(2, ms(0), limit).await;
        standby.store().always(call, Fault::Fail);
        owner.stop().await.unwrap();
        pass(secs(1)).await;
        for _ in 0..30 {
            pass(ms(100)).await;
            assert!(!standby.is_ready(), "{call}");
        }
        standby.store().heal(call);
        pass(secs(2)).await;
        assert!(standby.is_ready(), "{call}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_handler_with_global_rate_can_exceed_the_dispatchers_concurrency() {
    let cluster = Cluster::with_backlog(600, 600).await;
    let limit = |handler: Handler| handler.global_rate(50, secs(1)).concurrency(100);
    let _owner = cluster.worker(1, secs(2), limit).await;
    let calls = cluster.during(secs(10)).await.len();
    assert!((475..=500).contains(&calls), "{calls}");
}

async fn why_pending(bus: &RelayBus<Probe>) -> String {
    let all = deliveries(bus).await;
    let pending = all.iter().find(|one| one.status == DeliveryStatus::Pending);
    bus.admin()
        .explain(&pending.unwrap().id)
        .await
        .unwrap()
        .sentence
}

#[tokio::test(start_paused = true)]
async fn the_explanation_of_a_waiting_delivery_names_the_limit_that_was_reached() {
    let local: fn(Handler, usize) -> Handler = Handler::concurrency;
    for (slots, takes, reason) in [
        (local, secs(25), "are taken (1)"),
        (
            Handler::global_concurrency,
            secs(25),
            "(global_concurrency = 1)",
        ),
        // The only slot is occupied, but the real cause of the wait is the rate limit.
        (local, ms(0), "(global_rate = \"60/s\")"),
    ] {
        let cluster = Cluster::with_backlog(800, 800).await;
        let limit = |handler| slots(handler, 1).global_rate(60, secs(1));
        let bus = cluster.worker(1, takes, limit).await;
        pass(secs(12)).await;
        let sentence = why_pending(&bus).await;
        assert!(sentence.contains(reason), "{sentence}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_unresponsive_worker_of_a_limited_handler_is_reported_until_it_is_replaced() {
    let cluster = Cluster::with_backlog(100, 100).await;
    let limit = |handler: Handler| handler.global_rate(1, secs(1));
    let owner = cluster.worker(1, ms(0), limit).await;
    let standby = cluster.worker(2, ms(0), limit).await;
    let admin = standby.admin();
    for _ in 0..31 {
        pass(secs(1)).await;
        assert_eq!(admin.needs().await.unwrap(), []);
    }
    owner.store().always("turn", Fault::Hang);
    pass(secs(16)).await;
    let need = admin.needs().await.unwrap().remove(0);
    assert_eq!(need.headline, "The owner of sync has stopped responding");
    assert!(
        why_pending(&standby)
            .await
            .ends_with("has stopped responding")
    );
    let plan = admin.plan(need.remedy.unwrap()).await.unwrap();
    admin.act(plan, &Actor::new("maria"), "").await.unwrap();
    assert_eq!(workers(&cluster.during(secs(3)).await), [2]);
    // The unresponsive worker has a second session, so it is reported until that lease expires.
    let left = admin.needs().await.unwrap();
    assert!(
        matches!(&left[..], [need] if need.headline.starts_with("Worker ") && need.headline.ends_with(" stopped responding")),
        "{left:?}"
    );
    pass(secs(15)).await;
    assert_eq!(admin.needs().await.unwrap(), []);
}

#[tokio::test(start_paused = true)]
async fn a_worker_warns_once_if_its_slow_shutdown_blocks_a_limited_handler() {
    for (takes, warnings) in [(ms(500), 0), (secs(8), 1)] {
        let logged = Logged::capture();
        let cluster = Cluster::with_backlog(1, 1).await;
        let owner = cluster
            .worker(1, takes, |handler| handler.global_rate(50, secs(1)))
            .await;
        cluster.calls.until(1).await;
        owner.stop().await.unwrap();
        let lines = logged.with("owns the handler's global limit");
        assert_eq!(lines.len(), warnings);
        assert!(lines.iter().all(|line| line.contains("50/s")), "{lines:?}");
    }
}

mod fleet {
    use super::*;

    /// A worker with `count` limited handlers, whose calls take an hour.
    fn limited(cluster: &Cluster, worker: u64, count: usize) -> RelayBusBuilder<Probe> {
        let builder = cluster.builder(worker).reports(false);
        (0..count).fold(builder, |builder, number| {
            let cluster = cluster.clone();
            let handler = Handler::new(format!("h{number}"), move |_: Envelope<Note>, _| {
                cluster.called(worker, 1);
                pass(secs(3_600))
            });
            builder.handler(handler.without_timeout().global_concurrency(100))
        })
    }

    #[tokio::test(start_paused = true)]
    async fn a_standby_worker_monitors_all_globally_limited_handlers_with_one_query() {
        let cluster = Cluster::with_backlog(1, 1).await;
        let owner = started(limited(&cluster, 1, 10)).await;
        let standby = started(limited(&cluster, 2, 10)).await;
        let before = standby.store().admin_uses();
        pass(secs(20)).await;
        let reads = standby.store().admin_uses() - before;
        assert!((20..=40).contains(&reads), "{reads}");
        owner.stop().await.unwrap();
        standby.publish_detached(note("n")).await.unwrap();
        let calls = cluster.during(ms(1_010)).await;
        assert_eq!((calls.len(), workers(&calls)), (10, vec![2]));
    }

    #[tokio::test(start_paused = true)]
    async fn globally_limited_handlers_share_the_bytes_in_flight_limit() {
        for count in [1, 10] {
            let cluster = Cluster::with_backlog(1, 1).await;
            let options = relaybus::DispatcherOptions::default().bytes_in_flight(200_000);
            let bus = started(limited(&cluster, 1, count).dispatcher(options)).await;
            let text = "x".repeat(10_000);
            let notes: EventBatch = (0..50).map(|_| note(&text)).collect();
            bus.publish_all_detached(notes).await.unwrap();
            assert_eq!(cluster.during(secs(5)).await.len(), 20, "{count} handlers");
        }
    }
}

#[test]
fn building_a_bus_fails_if_a_global_limit_is_invalid() {
    let handler = || Handler::new("h", async |_: Envelope<Note>, _| {});
    for (bad, message) in [
        (handler().global_concurrency(0), "is 0"),
        (handler().global_concurrency(usize::MAX), "at most 100000"),
        (
            handler().global_concurrency(2).concurrency(1),
            "remove `concurrency`",
        ),
        (handler().global_rate(0, secs(1)), "`0/s`"),
        (handler().global_rate(1, secs(0)), "a period above zero"),
        (handler().global_rate(1, secs(120)), "`1/2m`"),
        (
            handler().global_rate(u32::MAX, Duration::MAX),
            "one call per minute",
        ),
    ] {
        let refused: String = refusal(memory().handler(bad));
        assert!(refused.contains(message), "{refused}");
    }
}
