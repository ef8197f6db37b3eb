//! `wait_for`: its outcomes, and its store calls.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::{FutureExt, future::join_all};
use relaybus::DeliveryOutcome::{self, Dead, Done, Pending, Removed};
use relaybus::admin::{Action, DeadLetters};
use relaybus::event::{EventId, OrderingKey};
use relaybus::publish::PublishReceipt;
use relaybus::{
    AnyTransaction, Envelope, Error, Handler, RelayBus, Result, Route, State, consumer, handlers,
};
use relaybus_testing::InMemoryTransport;
use relaybus_tests::database::TestDatabase;
use relaybus_tests::deployment::{Closed, Opened, closed, number_of, numbers, opened};

use super::again::start;
use super::kit::{
    Bus, HOUR, Handled, Trap, act, api, batch, builder, built, claims, finish, id, in_time,
    publish, publisher, run, trapped, until,
};
use crate::processes::{journal, spawn};

/// The store call that checks the awaited deliveries.
const QUERY: &str = "delivery_facts";

/// Its write is an event. The deliveries of a batch share one transaction.
#[consumer(Opened, id = "shared", transactional, batch = 20)]
async fn shared(event: Envelope<Opened>, tx: &mut AnyTransaction, bus: State<RelayBus>) -> Result {
    let write = bus.publish(tx, closed(0)).id(format!("after-{}", event.id));
    write.await.map(drop)
}

#[consumer(Opened, id = "batched", batch = 20)]
async fn batched(_events: Vec<Envelope<Opened>>) {}

pub(crate) async fn done_means_that_the_writes_are_visible_in_any_process(database: &TestDatabase) {
    let broker = InMemoryTransport::new("broker");
    let builder = builder(database, None).await.source("accounts");
    let builder = builder.transport(Arc::new(broker.clone()));
    let builder = builder.route(Route::to("broker", "out").event::<Opened>());
    let worker: Bus = start(builder.handlers(handlers![shared, batched])).await;
    let route = worker.handlers().into_iter().find(|one| one.id.is_route());
    let (route, api) = (route.unwrap().id, api(database).await);
    for bus in [&worker, &api] {
        let receipts = bus.publish_all_detached(batch(0..20)).await.unwrap();
        join_all(receipts.iter().map(async |receipt| {
            assert_eq!(ended(bus, receipt, "shared").await, Done);
            let write = [EventId::new(format!("after-{receipt}")).unwrap()];
            assert_eq!(api.admin().events(&write).await.unwrap().len(), 1);
            assert_eq!(ended(bus, receipt, "batched").await, Done);
            assert_eq!(ended(bus, receipt, route.as_str()).await, Done);
            assert!(
                broker
                    .published_to("out")
                    .iter()
                    .any(|one| *receipt == one.id)
            );
        }))
        .await;
    }
    finish([worker]).await;
}

pub(crate) async fn only_a_handled_delivery_is_done(database: &TestDatabase) {
    let handler = Handler::raw("ledger", ["account.opened.v1"], |event, _| {
        std::future::ready((number_of(&event) >= 10).ok_or(Error::non_retryable("rejected")))
    });
    let worker: Bus = start(builder(database, None).await.handler(handler)).await;
    let api: Bus = api(database).await;
    let all = api
        .publish_all_detached(batch([0, 10, 1, 11, 2, 12]))
        .await
        .unwrap();
    let outcomes = async || join_all(all.iter().map(|one| current(&api, one, "ledger"))).await;
    assert_eq!(ended(&worker, &all[0], "ledger").await, Dead);
    in_time(worker.until_idle()).await.unwrap();
    assert_eq!(
        outcomes().await,
        [Dead, Pending, Dead, Pending, Dead, Pending]
    );
    // A duplicate names the stored event, although its key is another.
    let duplicate = api
        .publish_detached(opened(15))
        .id(all[1].as_str())
        .await
        .unwrap();
    assert_eq!(current(&api, &duplicate, "ledger").await, Pending);

    let mut selection = DeadLetters::of(id("ledger"));
    selection.key = Some(key("0"));
    let discard = act(&api, Action::Discard { selection });
    assert_eq!(
        tokio::join!(ended(&api, &all[1], "ledger"), discard),
        (Done, 1)
    );
    act(&api, Action::erase_key(key("1")).discard_work()).await;
    finish([worker]).await;
    let (from, to) = (id("ledger"), id("new"));
    assert_eq!(
        outcomes().await,
        [Removed, Done, Removed, Removed, Dead, Pending]
    );
    let handed_over = act(&api, Action::HandOver { from, to });
    assert_eq!(
        tokio::join!(ended(&api, &all[5], "ledger"), handed_over),
        (Removed, 2)
    );
}

pub(crate) async fn an_uncommitted_rolled_back_or_purged_event_is_not_done(
    database: &TestDatabase,
) {
    let ledger = Handled::default();
    let worker: Bus = start(
        builder(database, None)
            .await
            .handler(ledger.handler("ledger")),
    )
    .await;
    let api: Bus = publisher(database, 30 * 24 * HOUR).await;
    let mut receipts: Vec<PublishReceipt> = Vec::new();
    for commits in [false, true] {
        let mut transaction = api.begin().await.unwrap();
        let receipt = api
            .publish(transaction.store_transaction(), opened(0))
            .await
            .unwrap();
        assert_eq!(current(&api, &receipt, "ledger").await, Pending);
        if commits {
            let both = tokio::join!(ended(&api, &receipt, "ledger"), transaction.commit());
            assert!(matches!(both, (Done, Ok(()))));
        } else {
            transaction.rollback().await.unwrap();
        }
        receipts.push(receipt);
    }
    assert_eq!(current(&api, &receipts[0], "ledger").await, Pending);
    // SQLite keeps its newest event.
    publish(&worker, batch([1])).await;
    let (completed, dead) = (Some(Duration::ZERO), None);
    let is_purged = async || act(&api, Action::Purge { completed, dead }).await > 0;
    until("the event is purged", is_purged).await;
    assert_eq!(current(&api, &receipts[1], "ledger").await, Pending);
    finish([worker]).await;
}

pub(crate) async fn a_handler_must_take_the_event_and_is_not_done_while_it_catches_up(
    database: &TestDatabase,
) {
    let api: Bus = api(database).await;
    let receipt = api.publish_detached(opened(0)).await.unwrap();
    let error = async |receipt: &PublishReceipt| {
        let error: Error = in_time(api.wait_for(receipt, "ledger", HOUR))
            .await
            .unwrap_err();
        assert_eq!(error.code(), "RELAYBUS_CONFIGURATION");
        error.to_string()
    };
    assert!(error(&receipt).await.contains("`ledger`"));
    let ledger = Handled::default();
    let worker: Bus = trapped(database, Trap::BEFORE_CATCH_UP, [ledger.handler("ledger")]).await;
    for bus in [&api, &worker] {
        assert_eq!(current(bus, &receipt, "ledger").await, Pending);
    }
    let other = api.publish_detached(closed(0)).await.unwrap();
    assert!(error(&other).await.contains("of type `account.closed.v1`"));
    assert!(api.wait_for(&receipt, "ledger", "soon").await.is_err());
    assert_eq!(
        tokio::join!(ended(&api, &receipt, "ledger"), finish([worker])).0,
        Done
    );
    ledger.assert([0]);
}

pub(crate) async fn a_thousand_waiters_share_one_query_per_poll(database: &TestDatabase) {
    let handler = || Handled::default().handler("ledger");
    run(database, [handler()]).await;
    // The fourth query waits until every delivery is done.
    let trap = Trap {
        skipped: 3,
        ..Trap::before(QUERY)
    };
    let api: Bus = built(database, Some(trap), []).await;
    let receipts = api.publish_all_detached(batch(0..1_000)).await.unwrap();
    let waiters = join_all(receipts.iter().map(|one| ended(&api, one, "ledger")));
    let worker = async {
        api.store().sprung().await;
        run(database, [handler()]).await;
        api.store().release();
    };
    let (outcomes, ()) = tokio::join!(waiters, worker);
    assert!(outcomes.iter().all(|one| *one == Done));
    // The stopped query may have been one for new waiters only.
    assert!((4..=5).contains(&api.store().count(QUERY)));
}

pub(crate) async fn a_bus_queries_only_for_waiters_and_reports_its_own_results_directly(
    database: &TestDatabase,
) {
    let trap = Trap {
        skipped: 1,
        ..Trap::before(QUERY)
    };
    let bus: Bus = trapped(database, trap, [Handled::default().handler("ledger")]).await;
    let receipt = bus.publish_detached(opened(0)).await.unwrap();
    in_time(bus.until_idle()).await.unwrap();
    bus.purge_expired().await.unwrap();
    // Neither feature has cost a call: `events` and `records` are those that check for purges.
    let calls = [QUERY, "events", "records"].map(|name| bus.store().count(name));
    assert_eq!(calls, [0; 3]);
    assert_eq!(ended(&bus, &receipt, "ledger").await, Done);
    claims(&bus).await;
    assert_eq!(bus.store().count(QUERY), 1);

    // From here on, the store answers no query.
    let mut transaction = bus.begin().await.unwrap();
    let receipt = bus
        .publish(transaction.store_transaction(), opened(1))
        .await
        .unwrap();
    let commit = async {
        bus.store().sprung().await;
        transaction.commit().await.unwrap();
    };
    assert_eq!(
        tokio::join!(ended(&bus, &receipt, "ledger"), commit).0,
        Done
    );
    // A dropped waiter causes no further query.
    let dropped = bus.wait_for(&receipt, "ledger", HOUR).now_or_never();
    assert!(dropped.is_none());
    bus.store().release();
    claims(&bus).await;
    assert_eq!(bus.store().count(QUERY), 2);
    finish([bus]).await;
}

pub(crate) async fn a_wait_outlasts_a_failed_query_and_a_killed_worker(database: &TestDatabase) {
    let ledger = Handled::default();
    run(database, [ledger.handler("ledger")]).await;
    let trap = Trap {
        fails: true,
        ..Trap::before(QUERY)
    };
    let api: Bus = built(database, Some(trap), []).await;
    let receipt = api.publish_detached(opened(0)).await.unwrap();
    let workers = async {
        api.store().sprung().await;
        if !database.is_memory() {
            let _killed = spawn(database, "stuck", 0);
            let has_begun = async || !numbers(&journal(database), "began").is_empty();
            until("the worker is in a call", has_begun).await;
        }
        assert_eq!(current(&api, &receipt, "ledger").await, Pending);
        start(
            builder(database, None)
                .await
                .handler(ledger.handler("ledger")),
        )
        .await
    };
    let (outcome, worker) = tokio::join!(ended(&api, &receipt, "ledger"), workers);
    assert_eq!((outcome, ledger.numbers()), (Done, vec![0]));
    finish([worker]).await;
}

#[consumer(Closed, id = "impatient", transactional)]
async fn impatient(_: Closed, tx: &mut AnyTransaction, bus: State<RelayBus>) -> Result {
    let receipt: PublishReceipt = bus.publish(tx, opened(1)).await?;
    let waited = bus.wait_for(&receipt, "ledger", HOUR).await.map(drop);
    let errors = [waited, bus.stop().await.map(drop)].map(|one| one.unwrap_err().code());
    assert_eq!(errors, ["RELAYBUS_LIFECYCLE"; 2]);
    Ok(())
}

pub(crate) async fn waiting_for_ones_own_transaction_or_handler_is_an_error(
    database: &TestDatabase,
) {
    let ledger = Handled::default();
    let builder = builder(database, None)
        .await
        .handler(ledger.handler("ledger"));
    let bus: Bus = start(builder.handlers(handlers![impatient])).await;
    let published = bus.transaction(async |tx| {
        let receipt: PublishReceipt = bus.publish(tx, opened(0)).await?;
        let error: Error = bus.wait_for(&receipt, "ledger", "5s").await.unwrap_err();
        assert!(
            error.to_string().contains("wait after the commit"),
            "{error}"
        );
        Result::<_>::Ok(receipt)
    });
    assert_eq!(ended(&bus, &published.await.unwrap(), "ledger").await, Done);
    let receipt = bus.publish_detached(closed(0)).await.unwrap();
    assert_eq!(ended(&bus, &receipt, "impatient").await, Done);
    finish([bus]).await;
    ledger.assert(0..2);
}

/// The first runtime stays idle after its wait, with whatever task it has left.
pub(crate) async fn a_wait_does_not_depend_on_the_runtime_of_another(database: &TestDatabase) {
    let handler = || Handled::default().handler("ledger");
    run(database, [handler()]).await;
    let api: Bus = api(database).await;
    let receipt = api.publish_detached(opened(0)).await.unwrap();
    run(database, [handler()]).await;
    // This fills the cache of the subscriptions, so that the next wait begins at once.
    assert_eq!(ended(&api, &receipt, "ledger").await, Done);
    let bus: Bus = api.clone();
    let in_turn = tokio::task::spawn_blocking(move || {
        let idle = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        // sleep: lets the task of the first wait end.
        std::thread::sleep(Duration::from_millis(500));
        assert!(
            idle.block_on(async { bus.wait_for(&receipt, "ledger", HOUR).now_or_never() })
                .is_none()
        );
        let waited = bus.wait_for(&receipt, "ledger", "30s");
        tokio::runtime::Handle::current().block_on(waited).unwrap()
    });
    assert_eq!(in_turn.await.unwrap(), Done);
}

pub(crate) async fn a_wait_outlasts_an_outage_before_it_knows_the_handler(database: &TestDatabase) {
    let handler = || Handled::default().handler("ledger");
    let receipt = api(database)
        .await
        .publish_detached(opened(0))
        .await
        .unwrap();
    run(database, [handler()]).await;
    let trap = Trap {
        fails: true,
        ..Trap::before("version")
    };
    let api: Bus = built(database, Some(trap), []).await;
    assert_eq!(ended(&api, &receipt, "ledger").await, Done);
    assert!(api.store().has_sprung());
}

async fn ended(bus: &Bus, receipt: &PublishReceipt, handler: &str) -> DeliveryOutcome {
    in_time(bus.wait_for(receipt, handler, HOUR)).await.unwrap()
}

/// The outcome that a query has found. A store that takes longer than a second would read as `Pending`.
async fn current(bus: &Bus, receipt: &PublishReceipt, handler: &str) -> DeliveryOutcome {
    loop {
        let began = Instant::now();
        let outcome: DeliveryOutcome = bus.wait_for(receipt, handler, "0s").await.unwrap();
        if outcome != Pending || began.elapsed() < Duration::from_secs(1) {
            return outcome;
        }
    }
}

fn key(text: &str) -> OrderingKey {
    OrderingKey::new(text).unwrap()
}
