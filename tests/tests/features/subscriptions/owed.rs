//! Which events a new subscription gets, and what subscribing costs.

use relaybus::admin::{Action, NeedKind, PauseTarget};
use relaybus::bus::{RetainPayloads, RetentionOptions};
use relaybus::store::EventStore;
use relaybus::store::subscriptions::{Decision, Subscription};
use relaybus::{Backfill, Event, EventBatch};
use relaybus_tests::database::TestDatabase;
use relaybus_tests::deployment::{Closed, closed};

use super::kit::{
    Bus, HOUR, Handled, MINUTE, Trap, act, api, batch, begin, builder, finish, id, in_time, need,
    publish, publisher, run, started, trapped,
};

pub(crate) async fn the_first_worker_gets_the_events_of_seventy_hours(database: &TestDatabase) {
    let ledger = Handled::default();
    publish(&publisher(database, 70 * HOUR).await, batch(0..20)).await;
    publish(&api(database).await, batch(20..25)).await;
    run(database, [ledger.handler("ledger")]).await;
    ledger.assert(0..25);
}

pub(crate) async fn the_first_handler_of_a_type_gets_the_last_hour_without_a_question(
    database: &TestDatabase,
) {
    let ledger = Handled::default();
    run(database, [ledger.taking("mail", &[Closed::TYPE])]).await;
    publish(&publisher(database, 55 * MINUTE).await, batch(0..20)).await;
    run(database, [ledger.handler("ledger")]).await;
    ledger.assert(0..20);
}

/// The events 0 to 9 still have no delivery, but taking them would leave a hole before 20.
pub(crate) async fn a_later_handler_takes_no_event_that_the_first_one_left(
    database: &TestDatabase,
) {
    let (api, ledger, audit) = (api(database).await, Handled::default(), Handled::default());
    publish(&api, batch(0..10)).await;
    let first: Bus = started(
        database,
        [ledger.handler("ledger").backfill(Backfill::None)],
    )
    .await;
    publish(&api, batch(10..20)).await;
    let second: Bus = started(database, [audit.handler("audit")]).await;
    publish(&api, batch(20..30)).await;
    finish([first, second]).await;
    ledger.assert(10..30);
    audit.assert(20..30);
}

pub(crate) async fn a_handler_that_gains_a_type_gets_its_recent_events(database: &TestDatabase) {
    let ledger = Handled::default();
    run(database, [ledger.handler("ledger")]).await;
    publish(&api(database).await, (0..20).map(closed).collect()).await;
    run(database, [ledger.of_both_types("ledger")]).await;
    ledger.assert(0..20);
}

/// The late event is neither on the search's first page nor among the newest 2,000.
pub(crate) async fn a_late_event_is_found_among_thousands_and_no_past_one_runs(
    database: &TestDatabase,
) {
    let (api, audit) = (api(database).await, Handled::default());
    run(database, [Handled::default().handler("ledger")]).await;
    let others = async |count: u32| {
        let events: EventBatch = (0..count).map(closed).collect();
        let published = api.publish_all_detached(events).without_key();
        published.await.unwrap();
    };
    others(5_000).await;
    let late = begin(&api, batch([0])).await;
    // These begin after the open transaction, but commit before the subscription.
    publish(&api, batch(1..10)).await;
    let worker: Bus = started(database, [audit.handler("audit")]).await;
    others(2_100).await;
    late.commit().await.unwrap();
    finish([worker]).await;
    audit.assert([0]);
}

/// The steps of `docs/changing.md`, soon after the old id has taken its waiting events.
pub(crate) async fn a_new_id_repeats_no_event_of_the_old_one(database: &TestDatabase) {
    let (api, handled) = (api(database).await, Handled::default());
    publish(&api, batch(0..5)).await;
    run(database, [handled.handler("old")]).await;
    let new = PauseTarget {
        handler: id("new"),
        key: None,
    };
    act(&api, Action::Pause(new.clone())).await;
    publish(&api, batch(5..15)).await;
    let worker: Bus = started(database, [handled.handler("new")]).await;
    publish(&api, batch(15..25)).await;
    let (from, to) = (id("old"), id("new"));
    act(&api, Action::HandOver { from, to }).await;
    act(&api, Action::Resume(new)).await;
    finish([worker]).await;
    handled.assert(0..25);
}

/// `start` would hang at the trap if it ran the catch-up itself.
pub(crate) async fn start_neither_waits_for_transactions_nor_scans_events(database: &TestDatabase) {
    let ledger = Handled::default();
    publish(&api(database).await, batch(0..10)).await;
    let worker: Bus = trapped(database, Trap::BEFORE_CATCH_UP, [ledger.handler("ledger")]).await;
    worker.store().sprung().await;
    let counts = ["change_subscriptions", "open_transactions", "scan_events"];
    assert_eq!(counts.map(|name| worker.store().count(name)), [1, 0, 0]);
    finish([worker]).await;
    ledger.assert(0..10);
}

pub(crate) async fn a_restart_that_changes_nothing_makes_no_catch_up(database: &TestDatabase) {
    let (ledger, audit) = (Handled::default(), Handled::default());
    let handlers = || {
        let audit = audit.handler("audit").backfill(Backfill::All);
        [ledger.handler("ledger"), audit]
    };
    run(database, handlers()).await;
    publish(&api(database).await, batch(0..10)).await;
    let worker: Bus = started(database, handlers()).await;
    in_time(worker.until_idle()).await.unwrap();
    for name in [
        "change_subscriptions",
        "advance_version",
        "open_transactions",
        "scan_events",
        "step",
    ] {
        assert_eq!(worker.store().count(name), 0, "{name}");
    }
    finish([worker]).await;
    ledger.assert(0..10);
    audit.assert(0..10);
}

pub(crate) async fn the_default_retention_spares_events_for_the_first_worker(
    database: &TestDatabase,
) {
    let (api, ledger) = (api(database).await, Handled::default());
    publish(&api, batch(10..20)).await;
    assert_eq!(need(&api, NeedKind::NoWorker).await, None);
    let old: EventBatch = (20..30).map(closed).collect();
    publish(&publisher(database, 8 * 24 * HOUR).await, old).await;
    publish(&api, batch([30])).await;
    assert_eq!(api.purge_expired().await.unwrap().events, 0);
    let waiting = need(&api, NeedKind::NoWorker).await.unwrap();
    assert_eq!(waiting.headline, "Events wait for their first worker");
    let handled = Handled::default();
    run(
        database,
        [
            ledger.handler("ledger"),
            handled.taking("closing", &[Closed::TYPE]),
        ],
    )
    .await;
    handled.assert(20..30);
    assert_eq!(need(&api, NeedKind::NoWorker).await, None);
}

pub(crate) async fn an_explicit_retention_or_a_subscription_ends_the_sparing(
    database: &TestDatabase,
) {
    let (old, limits) = (
        publisher(database, 8 * 24 * HOUR).await,
        RetentionOptions::default,
    );
    // SQLite keeps its newest event.
    publish(&old, batch([0])).await;
    let purged = async |retention: RetentionOptions| {
        publish(&old, batch(0..5)).await;
        let bus: Bus = builder(database, None)
            .await
            .retention(retention)
            .build()
            .unwrap();
        bus.purge_expired().await.unwrap().events
    };
    assert!(purged(limits().completed("7d")).await >= 5);
    assert!(purged(limits().payloads(RetainPayloads::Dead)).await >= 5);
    assert_eq!(purged(limits()).await, 0);
    run(
        database,
        [Handled::default().taking("closing", &[Closed::TYPE])],
    )
    .await;
    assert!(purged(limits()).await > 0);
}

#[relaybus::consumer(Closed, id = "closing.new")]
async fn close(_: Closed) {}

/// Gives the store the subscription that [`close`] would have left under the id `closing.old`.
pub(crate) async fn a_changed_explicit_id_needs_a_hand_over(database: &TestDatabase) {
    let api: Bus = api(database).await;
    let worker = async || {
        builder(database, None)
            .await
            .handlers(relaybus::handlers![close])
            .build()
            .unwrap()
    };
    let first: Bus = worker().await;
    first.start().await.unwrap();
    finish([first]).await;
    let (store, old, new) = (
        &api.store().parts().subscriptions,
        id("closing.old"),
        id("closing.new"),
    );
    let stored: Vec<Subscription> = store.subscriptions().await.unwrap();
    let mut renamed: Vec<Subscription> = stored.clone();
    renamed[0].handler = old.clone();
    store
        .prepare_handlers(std::slice::from_ref(&old))
        .await
        .unwrap();
    let mut decide = |_: Vec<Subscription>, _: &str| Decision {
        changed: renamed.clone(),
        concerns_publishers: true,
    };
    store.change_subscriptions(&mut decide).await.unwrap();
    store.remove_subscriptions(&stored).await.unwrap();

    let error: String = worker().await.start().await.unwrap_err().to_string();
    assert!(error.contains("set `id = \"closing.old\"`"), "{error}");
    let target = PauseTarget {
        handler: new.clone(),
        key: None,
    };
    act(&api, Action::Pause(target.clone())).await;
    let second: Bus = worker().await;
    second.start().await.unwrap();
    act(&api, Action::HandOver { from: old, to: new }).await;
    act(&api, Action::Resume(target)).await;
    finish([second]).await;
}
