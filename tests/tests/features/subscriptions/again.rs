//! Repeating handled deliveries, one at a time and with a backfill.

use std::os::unix::process::ExitStatusExt;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex};

use relaybus::admin::{Action, ActionRecord, Actor, Count, DeadLetters, PauseTarget, Plan};
use relaybus::bus::{RelayBusBuilder, RetentionOptions};
use relaybus::event::{EventId, OrderingKey};
use relaybus::store::DeliveryId;
use relaybus::{DeadLettered, Envelope, Error, Handler, Route, State, consumer, handlers};
use relaybus_testing::{InMemoryTransport, published};
use relaybus_tests::database::TestDatabase;
use relaybus_tests::deployment::{Opened, number_of, opened};
use tokio::sync::watch;

use super::kit::{
    Bus, HOUR, Handled, Store, Trap, act, api, backfill, batch, builder, built, claims, finish, id,
    in_time, publish, publisher, run, started, until,
};
use crate::checks::by_key;
use crate::processes::spawn;

/// A read model whose content depends on the order and the number of its handler's calls.
#[derive(Default)]
struct Model(Mutex<Vec<u32>>);

#[consumer(Opened, id = "model", batch = 20)]
async fn project(events: Vec<Envelope<Opened>>, model: State<Model>) {
    let number = |event: &Envelope<Opened>| event.id.as_str().parse::<u32>().unwrap();
    model.0.0.lock().unwrap().extend(events.iter().map(number));
}

pub(crate) async fn a_repeated_delivery_keeps_its_idempotency_key_and_waits_for_its_key(
    database: &TestDatabase,
) {
    let calls: Arc<Mutex<Vec<(u32, String)>>> = Arc::default();
    let (open, gate) = watch::channel(false);
    let seen = calls.clone();
    let handler = Handler::raw("hook", ["account.opened.v1"], move |event, context| {
        let (number, mut gate) = (number_of(&event), gate.clone());
        (seen.lock().unwrap()).push((number, context.idempotency_key()));
        async move { drop(gate.wait_for(|is_open| *is_open || number == 0).await) }
    });
    let other = Handled::default();
    let bus: Bus = started(database, [handler, other.handler("other")]).await;
    publish_numbered(&bus, [0]).await;
    in_time(bus.until_idle()).await.unwrap();
    publish_numbered(&bus, [10]).await;
    let count = || calls.lock().unwrap().len();
    until("the second event runs", async || count() == 2).await;
    publish_numbered(&bus, [20]).await;

    let (plan, twin) = (
        plan(&bus, again("hook", 0)).await,
        plan(&bus, again("hook", 0)).await,
    );
    let warnings: String = plan.warnings.concat();
    assert!(warnings.contains("repeats its writes") && warnings.contains("may drop"));
    assert_eq!(execute(&bus, &plan).await.count, 1);
    assert_eq!(execute(&bus, &twin).await.count, 0);
    for unfinished in [0, 10, 20] {
        assert_eq!(act(&bus, again("hook", unfinished)).await, 0);
    }
    claims(&bus).await;
    assert_eq!(count(), 2);
    open.send(true).unwrap();
    in_time(bus.until_idle()).await.unwrap();
    // A plan that is submitted again repeats nothing.
    execute(&bus, &plan).await;
    finish([bus]).await;
    let (numbers, keys): (Vec<u32>, Vec<String>) = calls.lock().unwrap().iter().cloned().unzip();
    assert_eq!(numbers, [0, 10, 0, 20]);
    assert!(keys[0] == keys[2] && keys[0] != keys[1]);
    other.assert([0, 10, 20]);
}

pub(crate) async fn a_batch_handlers_read_model_is_rebuilt_under_traffic(database: &TestDatabase) {
    let model: Arc<Model> = Arc::default();
    let builder = keeping(database).await.handlers(handlers![project]);
    let bus: Bus = start(builder.provide_shared(model.clone())).await;
    publish_numbered(&bus, 0..40).await;
    let is_over = AtomicBool::new(false);
    let traffic = async {
        let mut next: u32 = 40;
        until("the rebuild is over", async || {
            publish_numbered(&bus, [next]).await;
            next += 1;
            is_over.load(SeqCst)
        })
        .await;
        next
    };
    let recipe = async {
        until("the model is filled", async || {
            model.0.lock().unwrap().len() > 40
        })
        .await;
        plan(&bus, rebuild("model")).await;
        act(&bus, Action::Pause(whole("model"))).await;
        claims(&bus).await;
        until("nothing runs", async || {
            bus.statistics().await.unwrap().processing == 0
        })
        .await;
        let earlier: Vec<u32> = std::mem::take(&mut model.0.lock().unwrap());
        assert_eq!(act(&bus, rebuild("model")).await, earlier.len() as u64);
        claims(&bus).await;
        assert_eq!(
            *model.0.lock().unwrap(),
            [0; 0],
            "the operator's pause lasts"
        );
        act(&bus, Action::Resume(whole("model"))).await;
        is_over.store(true, SeqCst);
    };
    let (events, ()) = tokio::join!(traffic, recipe);
    finish([bus]).await;
    assert_eq!(by_key(model.0.lock().unwrap().clone()), by_key(0..events));
}

pub(crate) async fn a_rebuild_skips_dead_discarded_and_erased_events_and_keeps_a_key_parked(
    database: &TestDatabase,
) {
    let calls: Arc<Mutex<Vec<u32>>> = Arc::default();
    let seen = calls.clone();
    let handler = Handler::raw("ledger", ["account.opened.v1"], move |event, _| {
        let number: u32 = number_of(&event);
        seen.lock().unwrap().push(number);
        std::future::ready(match number {
            10 | 11 => Err(Error::non_retryable("rejected")),
            _ => Ok(()),
        })
    });
    let bus: Bus = start(keeping(database).await.handler(handler)).await;
    publish_numbered(&bus, [0, 10, 20, 1, 11, 21, 2, 12]).await;
    in_time(bus.until_idle()).await.unwrap();
    let selection = DeadLetters::one(&delivery("ledger", 11));
    assert_eq!(act(&bus, Action::Discard { selection }).await, 1);
    in_time(bus.until_idle()).await.unwrap();
    let stale: Plan = plan(&bus, again("ledger", 2)).await;
    act(&bus, Action::erase_key(OrderingKey::new("2").unwrap())).await;
    assert_eq!(execute(&bus, &stale).await.count, 0);
    for number in [10, 20, 11, 2, 99] {
        assert_eq!(
            plan(&bus, again("ledger", number)).await.count,
            Some(Count::Exact(0))
        );
    }

    calls.lock().unwrap().clear();
    let done: ActionRecord = execute(&bus, &plan(&bus, rebuild("ledger")).await).await;
    assert_eq!((done.count, done.skipped), (3, 2), "{}", done.outcome);
    until("the events have run", async || {
        calls.lock().unwrap().len() >= 3
    })
    .await;
    in_time(bus.until_idle()).await.unwrap();
    let left = bus.statistics().await.unwrap();
    assert_eq!((left.dead, left.pending), (1, 1));
    finish([bus]).await;
    assert_eq!(by_key(calls.lock().unwrap().clone()), by_key([0, 1, 21]));
}

pub(crate) async fn a_route_sends_its_events_again(database: &TestDatabase) {
    let broker = InMemoryTransport::new("broker");
    let builder = keeping(database).await.source("accounts");
    let builder = builder.transport(Arc::new(broker.clone()));
    let bus: Bus = start(builder.route(Route::to("broker", "out").event::<Opened>())).await;
    let route: String = bus.handlers()[0].id.to_string();
    publish_numbered(&bus, [0, 10]).await;
    in_time(bus.until_idle()).await.unwrap();
    assert_eq!(act(&bus, again(&route, 10)).await, 1);
    in_time(bus.until_idle()).await.unwrap();
    assert_eq!(act(&bus, rebuild(&route)).await, 2);
    until("all are sent", async || {
        broker.published_to("out").len() >= 5
    })
    .await;
    finish([bus]).await;
    let sent: Vec<Envelope> = broker.published_to("out");
    let ids = Vec::from_iter(sent.iter().map(|one| one.id.as_str()));
    assert_eq!(ids, ["0", "10", "10", "0", "10"]);
}

pub(crate) async fn the_death_of_a_repeated_delivery_is_announced_too(database: &TestDatabase) {
    let works = Arc::new(AtomicBool::new(false));
    let switch = works.clone();
    let handler = Handler::new("hook", move |_: Envelope<Opened>, _| {
        std::future::ready(switch.load(SeqCst).ok_or(Error::non_retryable("rejected")))
    });
    let alerts = Handler::new("alerts", |_: Envelope<DeadLettered>, _| async {});
    api(database).await;
    let bus: Bus = built(database, None, [handler, alerts]).await;
    publish_numbered(&bus, [0]).await;
    bus.drain().await.unwrap();
    let requeue = Action::requeue(DeadLetters::of(id("hook")));
    for action in [requeue, again("hook", 0)] {
        works.fetch_not(SeqCst);
        assert_eq!(act(&bus, action).await, 1);
        bus.drain().await.unwrap();
    }
    assert_eq!(published::<DeadLettered>(&bus).await.len(), 2);
}

pub(crate) async fn a_backfill_says_where_history_begins_and_repeats_only_since_a_time(
    database: &TestDatabase,
) {
    let bus: Bus = started(database, [Handled::default().handler("ledger")]).await;
    in_time(bus.until_idle()).await.unwrap();
    let notes = async || plan(&bus, backfill("ledger")).await.notes.join("\n");
    assert!(notes().await.contains("the store has no events"));
    publish(&publisher(database, 100 * 24 * HOUR).await, batch([0])).await;
    publish_numbered(&bus, [1]).await;
    let day: String = bus
        .admin()
        .now()
        .await
        .unwrap()
        .before(100 * 24 * HOUR)
        .to_string();
    let notes: String = notes().await;
    assert!(
        notes.contains(&format!("oldest event is from {}", &day[..10])),
        "{notes}"
    );

    let (handler, since) = (id("ledger"), None);
    let whole = Action::BackfillAgain { handler, since };
    let mut forged: Plan = plan(&bus, rebuild("ledger")).await;
    forged.action = whole.clone();
    let (admin, actor) = (bus.admin(), Actor::new("test"));
    for error in [
        admin.plan(whole).await.unwrap_err(),
        admin.act(forged, &actor, "").await.unwrap_err(),
    ] {
        assert!(
            error.to_string().contains("Rebuilding a read model"),
            "{error}"
        );
    }
    assert_eq!(admin.pauses().await.unwrap(), []);
    finish([bus]).await;
}

pub(crate) async fn a_rebuild_that_is_interrupted_and_killed_repeats_each_event_once(
    database: &TestDatabase,
) {
    const EVENTS: u32 = 520;
    let ledger = Handled::default();
    let first: Bus = start(keeping(database).await.handler(ledger.handler("ledger"))).await;
    publish(&first, batch(0..EVENTS)).await;
    finish([first]).await;
    // The first two steps pause the handler and prepare the scan, and each later one scans 500 events.
    let skipped: usize = if database.is_memory() { 2 } else { 0 };
    let trap = Trap {
        skipped,
        fails: true,
        ..Trap::after("step")
    };
    let operator: Bus = built(database, Some(trap), []).await;
    let (admin, actor) = (operator.admin(), Actor::new("test"));
    let lost = admin
        .act(plan(&operator, rebuild("ledger")).await, &actor, "")
        .await;
    assert!(lost.is_err() && operator.store().has_sprung());
    if !database.is_memory() {
        let mut doomed = spawn(database, "v1", 3);
        until("the worker has killed itself", async || doomed.has_exited()).await;
        assert_eq!(doomed.wait().unwrap().signal(), Some(9));
    }
    let begun: ActionRecord = admin.actions(None, 1).await.unwrap().remove(0);
    assert!(
        !begun.is_finished && (1..EVENTS.into()).contains(&begun.count),
        "{begun:?}"
    );
    assert!(admin.plan(Action::Resume(whole("ledger"))).await.is_err());

    let done: ActionRecord = admin.continue_action(begun.number, &actor).await.unwrap();
    assert_eq!(done.count, u64::from(EVENTS));
    let rebuilt = Handled::default();
    run(database, [rebuilt.handler("ledger")]).await;
    rebuilt.assert(0..EVENTS);
}

async fn keeping(database: &TestDatabase) -> RelayBusBuilder<Store> {
    let retention = RetentionOptions::default().keep_completed();
    builder(database, None).await.retention(retention)
}

/// Starts the bus, and waits for the catch-up of its handlers.
pub(super) async fn start(builder: RelayBusBuilder<Store>) -> Bus {
    let bus: Bus = builder.build().unwrap();
    in_time(bus.start()).await.unwrap();
    if !bus.handlers().is_empty() {
        in_time(bus.until_idle()).await.unwrap();
    }
    bus
}

/// Each event's id is its number.
pub(super) async fn publish_numbered(bus: &Bus, numbers: impl IntoIterator<Item = u32>) {
    for number in numbers {
        let publish = bus.publish_detached(opened(number));
        publish.id(number.to_string()).await.unwrap();
    }
}

async fn plan(bus: &Bus, action: Action) -> Plan {
    bus.admin().plan(action).await.unwrap()
}

async fn execute(bus: &Bus, plan: &Plan) -> ActionRecord {
    let (admin, actor) = (bus.admin(), Actor::new("test"));
    admin.act(plan.clone(), &actor, "").await.unwrap()
}

pub(super) fn again(handler: &str, number: u32) -> Action {
    Action::DeliverAgain {
        delivery: delivery(handler, number),
    }
}

fn rebuild(handler: &str) -> Action {
    Action::BackfillAgain {
        handler: id(handler),
        since: Some(relaybus::clock::Timestamp::EPOCH),
    }
}

pub(super) fn delivery(handler: &str, number: u32) -> DeliveryId {
    DeliveryId::new(id(handler), EventId::new(number.to_string()).unwrap())
}

fn whole(handler: &str) -> PauseTarget {
    PauseTarget {
        handler: id(handler),
        key: None,
    }
}
