//! The shipped alerts fire while a real bus is in trouble, and stay silent while it is healthy.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use relaybus::admin::{Action, Actor, DeadLetters, HandlerId, PauseTarget};
use relaybus::bus::RelayBusBuilder;
use relaybus::clock::Clock;
use relaybus::recurring::{Cron, Recurring};
use relaybus::retry::RetryOverrides;
use relaybus::store::timers::TimerWrite;
use relaybus::store::{EventStore, StoreTransaction, TransactionOptions};
use relaybus::{Backfill, Envelope, Error, Handler, RelayBus, Route};
use relaybus_testing::InMemoryBroker;
use relaybus_testing::fault::{Fault, FaultPlan, Op};

use crate::bad_day::{Placed, pass};
use crate::scraped::{Service, Store};

const DEAD: &str = "RelayBusDeadLetters";
const IMPAIRED: &str = "RelayBusWorkerImpaired";
const STALE: &str = "RelayBusBacklogStale";

async fn start(builder: RelayBusBuilder<Store>, handler: Handler) -> RelayBus<Store> {
    let bus = builder.handler(handler).build().unwrap();
    bus.start().await.unwrap();
    bus
}

/// A handler whose calls succeed after `seconds`.
fn taking(id: &str, seconds: u64) -> Handler {
    Handler::new(id, move |_: Envelope<Placed>, _| pass(seconds))
}

fn rejecting(id: &str) -> Handler {
    Handler::new(id, |_: Envelope<Placed>, _| async {
        Err::<(), Error>(Error::non_retryable("no such account"))
    })
}

async fn act(bus: &RelayBus<Store>, action: Action) {
    let admin = bus.admin();
    let plan = admin.plan(action).await.unwrap();
    admin.act(plan, &Actor::new("maria"), "test").await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_consumer_or_a_route_without_its_broker_pages() {
    for is_route in [false, true] {
        let (mut service, broker) = (Service::new(), InMemoryBroker::new());
        let transport = Arc::new(broker.transport("broker", "shop"));
        let builder = service.process().transport(transport);
        let builder = if is_route {
            // With the default delays, jitter decides whether the tenth attempt falls within the outage.
            let retry = RetryOverrides {
                max_delay: Some(Duration::from_secs(10)),
                ..RetryOverrides::NONE
            };
            let route = Route::to("broker", "orders").event::<Placed>();
            builder.source("shop").route(route.retry(retry))
        } else {
            builder.receive_from("broker", ["orders"])
        };
        let route = "relaybus.transport:broker:orders";
        let lasting = Vec::from_iter(is_route.then_some(("RelayBusDeliveryKeepsFailing", route)));
        let bus = start(builder, taking("ship", 1)).await;
        broker.set_away(true);
        bus.publish_detached(Placed {}).await.unwrap();
        service.pass_minutes(7).await;
        service.expect_alerts(&[&lasting[..], &[(IMPAIRED, "transport")]].concat());
        service.expect_series(r#"ALERTS{alertstate="firing", severity="page"}"#);
        broker.set_away(false);
        service.pass_minutes(2).await;
        service.expect_alerts(&lasting);
        service.exit(bus).await;
        service.verify();
    }
}

#[tokio::test(start_paused = true)]
async fn a_schedule_alerts_while_its_closure_panics() {
    static IS_BROKEN: AtomicBool = AtomicBool::new(true);
    let mut service = Service::new();
    let schedule = Recurring::new("report", Cron::new("* * * * *", "UTC").unwrap(), |_| {
        if IS_BROKEN.load(Relaxed) {
            // Unlike `panic!`, this prints nothing.
            std::panic::resume_unwind(Box::new("no template"));
        }
        Placed {}
    });
    let _bus = start(service.process().recurring(schedule), taking("ship", 1)).await;
    service.pass_minutes(20).await;
    service.expect_alerts(&[(IMPAIRED, "recurring")]);
    IS_BROKEN.store(false, Relaxed);
    service.pass_minutes(2).await;
    service.expect_alerts(&[]);
    service.verify();
}

#[tokio::test(start_paused = true)]
async fn timers_alert_while_the_store_rejects_their_transactions() {
    let mut service = Service::new();
    let bus = start(service.process(), taking("ship", 1)).await;
    bus.publish_detached(Placed {})
        .timer("remind")
        .delay("10s")
        .await
        .unwrap();
    let fail = |plan: FaultPlan, call: u64| plan.on(Op::Begin, call, Fault::Fail);
    let faults = bus.store().faults();
    faults.replace_plan((1..1_000).fold(FaultPlan::new(), fail));
    service.pass_minutes(8).await;
    service.expect_alerts(&[(IMPAIRED, "timers")]);
    faults.replace_plan(FaultPlan::new());
    service.pass_minutes(2).await;
    service.expect_alerts(&[]);
    service.verify();
}

#[tokio::test(start_paused = true)]
async fn an_unreadable_timer_alerts_until_it_is_cancelled() {
    let mut service = Service::new();
    let bus = start(service.process(), taking("ship", 1)).await;
    let store = service.store.clone();
    let damaged = TimerWrite::new("damaged", Some("{\"version\":2}"), service.clock.now());
    let mut transaction = store.begin(&TransactionOptions::default()).await.unwrap();
    store.put_timer(&mut transaction, &damaged).await.unwrap();
    transaction.commit().await.unwrap();
    service.pass_minutes(8).await;
    service.expect_alerts(&[(IMPAIRED, "timers")]);
    act(&bus, Action::cancel_timer("damaged")).await;
    service.pass_minutes(2).await;
    service.expect_alerts(&[]);
    service.verify();
}

#[tokio::test(start_paused = true)]
async fn a_worker_without_its_store_alerts_beside_a_healthy_one() {
    let mut service = Service::new();
    let _healthy = start(service.process(), taking("ship", 1)).await;
    let bus = start(service.process(), taking("ship", 1)).await;
    bus.store()
        .faults()
        .replace_plan(FaultPlan::new().seeded(1).fail(1.0));
    service.pass_minutes(8).await;
    service.expect_series(r#"ALERTS{alertstate="firing", relaybus_problem_kind="store"}"#);
    service.verify();
}

#[tokio::test(start_paused = true)]
async fn a_hung_handler_alerts_until_it_returns() {
    let mut service = Service::new();
    let builder = service.process().handler(taking("mail", 1));
    let bus = start(builder, taking("ship", 20 * 60)).await;
    bus.publish_detached(Placed {}).await.unwrap();
    for minutes in [8, 11] {
        service.pass_minutes(minutes).await;
        service.expect_alerts(&[("RelayBusHandlerHung", "ship")]);
        service.expect_series("relaybus_deliveries_running == 1");
    }
    service.pass_minutes(3).await;
    service.expect_alerts(&[]);
    service.verify();
}

#[tokio::test(start_paused = true)]
async fn a_dead_letter_of_a_process_that_was_never_scraped_alerts_until_it_is_requeued() {
    let mut service = Service::new();
    let old = start(service.process(), rejecting("ship")).await;
    old.publish_detached(Placed {}).await.unwrap();
    pass(5).await;
    service.exit(old).await;
    let bus = start(service.process(), taking("ship", 1)).await;
    service.pass_minutes(20).await;
    service.expect_alerts(&[(DEAD, "ship")]);
    let letters = DeadLetters::of(HandlerId::from_static("ship"));
    act(&bus, Action::requeue(letters)).await;
    service.pass_minutes(2).await;
    service.expect_alerts(&[]);
    service.verify();
}

#[tokio::test(start_paused = true)]
async fn a_stopped_bus_alerts_although_its_process_lives_on() {
    let mut service = Service::new();
    let bus = start(service.process(), taking("ship", 1)).await;
    service.pass_minutes(2).await;
    bus.stop().await.unwrap();
    service.pass_minutes(7).await;
    service.expect_alerts(&[("RelayBusSilent", "")]);
    service.verify();
}

#[tokio::test(start_paused = true)]
async fn a_paused_handler_and_a_blocked_key_raise_separate_alerts() {
    let mut service = Service::new();
    let builder = service.process().handler(taking("mail", 1));
    let bus = start(builder, rejecting("ship")).await;
    bus.publish_detached(Placed {}).key("a").await.unwrap();
    service.pass_minutes(1).await;
    let handler = HandlerId::from_static("mail");
    act(&bus, Action::Pause(PauseTarget { handler, key: None })).await;
    service.pass_minutes(1).await;
    bus.publish_detached(Placed {}).key("a").await.unwrap();
    service.pass_minutes(13).await;
    service.expect_alerts(&[(STALE, "mail"), (STALE, "ship"), (DEAD, "ship")]);
    service.verify();
}

#[tokio::test(start_paused = true)]
async fn one_failing_event_among_healthy_ones_alerts() {
    let mut service = Service::new();
    let ship = Handler::new("ship", |event: Envelope<Placed>, _| {
        std::future::ready(event.key.map_or(Ok(()), |_| Err("no such address")))
    });
    let bus = start(service.process(), ship).await;
    bus.publish_detached(Placed {}).key("a").await.unwrap();
    for _ in 0..11 {
        for _ in 0..20 {
            bus.publish_detached(Placed {}).await.unwrap();
        }
        service.pass_minutes(1).await;
    }
    service.expect_alerts(&[("RelayBusDeliveryKeepsFailing", "ship")]);
    service.verify();
}

#[tokio::test(start_paused = true)]
async fn delays_and_timers_are_silent() {
    let mut service = Service::new();
    let bus = start(service.process(), taking("ship", 1)).await;
    bus.publish_detached(Placed {}).delay("15m").await.unwrap();
    bus.publish_detached(Placed {})
        .timer("remind")
        .delay("15m")
        .await
        .unwrap();
    service.pass_minutes(22).await;
    service.verify_healthy(2);
}

#[tokio::test(start_paused = true)]
async fn postponed_and_rate_limited_calls_are_silent() {
    // Every event waits once, and then succeeds.
    let waiting = |id: &str, error: fn(Duration) -> Error| {
        let has_waited = AtomicBool::new(false);
        Handler::new(id, move |_: Envelope<Placed>, _| {
            let succeeds = has_waited.fetch_xor(true, Relaxed);
            let wait = error(Duration::from_secs(20));
            std::future::ready(succeeds.then_some(()).ok_or(wait))
        })
    };
    let mut service = Service::new();
    let builder = service.process().handler(waiting("mail", Error::postponed));
    let bus = start(builder, waiting("ship", Error::rate_limited)).await;
    for _ in 0..15 {
        bus.publish_detached(Placed {}).await.unwrap();
        service.pass_minutes(1).await;
    }
    service.expect_series("sum(relaybus_deliveries_retried_total) == 30");
    service.verify_healthy(30);
}

#[tokio::test(start_paused = true)]
async fn a_backfill_of_old_events_is_silent() {
    let mut service = Service::new();
    let bus = start(service.process(), taking("ship", 1)).await;
    for _ in 0..9 {
        bus.publish_detached(Placed {}).await.unwrap();
    }
    service.pass_minutes(12).await;
    let index = taking("index", 50).concurrency(1).backfill(Backfill::All);
    let _new = start(service.process(), index).await;
    service.pass_minutes(12).await;
    service.verify_healthy(18);
}

#[tokio::test(start_paused = true)]
async fn a_rolling_deployment_is_silent() {
    let mut service = Service::new();
    let mut bus = start(service.process(), taking("ship", 1)).await;
    for _ in 0..4 {
        let next = start(service.process(), taking("ship", 1)).await;
        bus.publish_detached(Placed {}).await.unwrap();
        service.pass_minutes(2).await;
        service.exit(std::mem::replace(&mut bus, next)).await;
    }
    service.pass_minutes(8).await;
    service.verify_healthy(4);
}

#[tokio::test(start_paused = true)]
async fn a_long_call_within_its_timeout_is_silent() {
    let mut service = Service::new();
    let export = taking("export", 15 * 60).timeout(Duration::from_secs(20 * 60));
    let bus = start(service.process(), export).await;
    bus.publish_detached(Placed {}).await.unwrap();
    service.pass_minutes(14).await;
    service.expect_series("relaybus_worker_longest_attempt_seconds > 600");
    service.pass_minutes(3).await;
    service.verify_healthy(1);
}
