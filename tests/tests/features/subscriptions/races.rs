//! What can happen between a mark and the end of its catch-up. A *late* event is published before the mark, and commits
//! after it. SQLite has none, because its publisher holds the only write lock.

use relaybus::admin::{Action, NeedKind};
use relaybus::bus::{RetainPayloads, RetentionOptions};
use relaybus::store::{ERASED_PAYLOAD, EventQuery};
use relaybus::{Event, EventBatch};
use relaybus_tests::database::TestDatabase;
use relaybus_tests::deployment::{Closed, KEYS, closed, opened};

use super::kit::{
    Bus, HOUR, Handled, Trap, act, api, backfill, batch, begin, builder, built, claims, finish, id,
    in_time, need, publish, publisher, run, started, states, trapped, until,
};

pub(crate) async fn a_follower_does_not_overtake_a_late_event(database: &TestDatabase) {
    let audit = Handled::default();
    run(database, [Handled::default().handler("ledger")]).await;
    let late = begin(&api(database).await, batch(0..10)).await;
    let worker: Bus = trapped(database, Trap::before("step"), [audit.handler("audit")]).await;
    late.commit().await.unwrap();
    publish(&worker, batch(10..20)).await;
    worker.store().sprung().await;
    claims(&worker).await;
    audit.assert([]);
    finish([worker]).await;
    audit.assert(0..20);
}

pub(crate) async fn a_catch_up_waits_for_an_open_publisher_and_status_names_it(
    database: &TestDatabase,
) {
    let (api, audit) = (api(database).await, Handled::default());
    let late = begin(&api, batch(0..10)).await;
    let worker: Bus = started(database, [audit.handler("audit")]).await;
    until("`status` names the transaction", async || {
        assert_eq!(states(&api, "audit").await, ["catching up"]);
        let held = need(&api, NeedKind::Paused).await;
        held.is_some_and(|need| need.detail.contains("It runs nothing until the "))
    })
    .await;
    late.commit().await.unwrap();
    finish([worker]).await;
    audit.assert(0..10);
}

/// A mark that was taken after the subscription's commit would count the late event as past.
pub(crate) async fn the_mark_precedes_the_first_event_that_sees_the_subscription(
    database: &TestDatabase,
) {
    let audit = Handled::default();
    run(database, [Handled::default().handler("ledger")]).await;
    let late = begin(&api(database).await, batch([0])).await;
    let trap = Trap::after("change_subscriptions");
    let worker: Bus = built(database, Some(trap), [audit.handler("audit")]).await;
    let meanwhile = async {
        worker.store().sprung().await;
        late.commit().await.unwrap();
        publish(&api(database).await, batch([KEYS])).await;
        worker.store().release();
    };
    tokio::join!(worker.start(), meanwhile).0.unwrap();
    finish([worker]).await;
    audit.assert([0, KEYS]);
}

/// On MongoDB, the older publisher trusts its cached subscriptions for a while.
pub(crate) async fn two_publishers_share_a_key_during_a_start(database: &TestDatabase) {
    let audit = Handled::default();
    run(database, [Handled::default().handler("ledger")]).await;
    let (older, newer) = (api(database).await, api(database).await);
    let worker: Bus = built(database, None, [audit.handler("audit")]).await;
    publish(&older, batch([0])).await;
    worker.start().await.unwrap();
    let mut last: u32 = 0;
    until("the catch-up has ended", async || {
        for bus in [&newer, &older] {
            last += 1;
            bus.publish_detached(opened(last * KEYS)).await.unwrap();
        }
        last >= 20 && states(&newer, "audit").await == ["ready"]
    })
    .await;
    finish([worker]).await;
    audit.assert((1..=last).map(|number| number * KEYS));
}

/// A publisher whose transactions have no timeout.
async fn patient(database: &TestDatabase) -> Bus {
    builder(database, None)
        .await
        .transaction_timeout("0s")
        .build()
        .unwrap()
}

/// The late event of the new type is followed by one of the old type, while another transaction delays the catch-up.
pub(crate) async fn a_handler_that_gains_a_type_waits_for_a_long_transaction(
    database: &TestDatabase,
) {
    let (api, ledger) = (api(database).await, Handled::default());
    run(database, [ledger.handler("ledger")]).await;
    let long = begin(&patient(database).await, batch([1])).await;
    let late = begin(&api, EventBatch::new().with(closed(0))).await;
    let worker: Bus = started(database, [ledger.of_both_types("ledger")]).await;
    late.commit().await.unwrap();
    publish(&worker, batch([KEYS])).await;
    until("`status` names the transaction", async || {
        let held = need(&api, NeedKind::Paused).await;
        held.is_some_and(|need| need.detail.contains("It runs nothing until the "))
    })
    .await;
    // The worker reads its marks once a second.
    for _ in 0..8 {
        claims(&worker).await;
    }
    ledger.assert([]);
    long.commit().await.unwrap();
    finish([worker]).await;
    ledger.assert([0, 1, KEYS]);
}

pub(crate) async fn a_drain_fails_if_a_transaction_holds_its_new_handler(database: &TestDatabase) {
    let (ledger, audit) = (Handled::default(), Handled::default());
    run(database, [ledger.handler("ledger")]).await;
    let open = begin(&patient(database).await, batch([9])).await;
    let job: Bus = built(
        database,
        None,
        [ledger.handler("ledger"), audit.handler("audit")],
    )
    .await;
    publish(&job, batch(0..5)).await;
    let error: String = job.drain().await.unwrap_err().to_string();
    assert!(error.contains("`audit` has not run"), "{error}");
    ledger.assert(0..5);
    open.commit().await.unwrap();
    // On MongoDB, the transactions of other tests can delay it too.
    until("the drain succeeds", async || job.drain().await.is_ok()).await;
    audit.assert([0, 1, 2, 3, 4, 9]);
}

/// An event with one delivery no longer waits, so the next catch-up would not find it for the other handler.
pub(crate) async fn an_interrupted_catch_up_leaves_no_first_handler_behind(
    database: &TestDatabase,
) {
    let (ledger, audit) = (Handled::default(), Handled::default());
    let handlers = || [ledger.handler("ledger"), audit.handler("audit")];
    publish(&api(database).await, batch(0..520)).await;
    let worker: Bus = trapped(database, Trap::after("step"), handlers()).await;
    worker.store().sprung().await;
    worker.stop().await.unwrap();
    ledger.assert([]);

    let job: Bus = built(database, None, handlers()).await;
    in_time(job.drain()).await.unwrap();
    ledger.assert(0..520);
    audit.assert(0..520);
}

pub(crate) async fn a_backfill_takes_no_waiting_event_from_a_first_handler(
    database: &TestDatabase,
) {
    let (api, ledger, audit) = (api(database).await, Handled::default(), Handled::default());
    publish(&api, batch(0..20)).await;
    let first: Bus = trapped(database, Trap::BEFORE_CATCH_UP, [ledger.handler("ledger")]).await;
    let second: Bus = trapped(database, Trap::BEFORE_CATCH_UP, [audit.handler("audit")]).await;
    assert_eq!(act(&api, backfill("audit")).await, 20);
    finish([first, second]).await;
    ledger.assert(0..20);
    audit.assert(0..20);
}

/// A job is owed the events since its `build`, and their deliveries end the waiting.
pub(crate) async fn a_later_mark_takes_no_waiting_event_from_an_earlier_one(
    database: &TestDatabase,
) {
    let (api, ledger, audit) = (api(database).await, Handled::default(), Handled::default());
    let job: Bus = built(database, None, [audit.handler("audit")]).await;
    publish(&api, batch(0..20)).await;
    let first: Bus = trapped(database, Trap::BEFORE_CATCH_UP, [ledger.handler("ledger")]).await;
    in_time(job.drain()).await.unwrap();
    audit.assert(0..20);
    assert_eq!(states(&api, "ledger").await, ["ready"]);
    finish([first]).await;
    ledger.assert(0..20);
}

/// Both have read that the store has no subscription. Only its very first worker takes old events without a question.
pub(crate) async fn only_one_of_two_simultaneous_workers_is_first(database: &TestDatabase) {
    let (api, handled) = (publisher(database, 2 * HOUR).await, Handled::default());
    publish(&api, batch([0]).with(closed(1))).await;
    let trap = Some(Trap::before("change_subscriptions"));
    let one: Bus = built(database, trap, [handled.handler("ledger")]).await;
    let other: Bus = built(database, trap, [handled.taking("mail", &[Closed::TYPE])]).await;
    let together = async {
        one.store().sprung().await;
        other.store().sprung().await;
        one.store().release();
        other.store().release();
    };
    let (first, second, ()) = tokio::join!(one.start(), other.start(), together);
    first.and(second).unwrap();
    for worker in [one, other] {
        drop(in_time(worker.until_idle()).await);
        worker.stop().await.unwrap();
    }
    let mut both = [states(&api, "ledger").await, states(&api, "mail").await];
    both.sort();
    assert_eq!(both, [["needs an answer"], ["ready"]]);
    assert_eq!(handled.numbers().len(), 1);
}

pub(crate) async fn retention_spares_the_events_that_a_mark_is_owed(database: &TestDatabase) {
    spares_expired_events(database, async |api: &Bus| {
        api.purge_expired().await.unwrap();
    })
    .await;
}

pub(crate) async fn an_operators_purge_spares_the_events_that_a_mark_is_owed(
    database: &TestDatabase,
) {
    spares_expired_events(database, async |api: &Bus| {
        let (completed, dead) = (Some(HOUR), None);
        act(api, Action::Purge { completed, dead }).await;
    })
    .await;
}

async fn spares_expired_events(database: &TestDatabase, purge: impl AsyncFnOnce(&Bus)) {
    let ledger = Handled::default();
    publish(&publisher(database, 30 * 24 * HOUR).await, batch(0..20)).await;
    let worker: Bus = trapped(database, Trap::BEFORE_CATCH_UP, [ledger.handler("ledger")]).await;
    purge(&api(database).await).await;
    finish([worker]).await;
    ledger.assert(0..20);
}

/// The job is owed the events since its `build`, which the other handler has finished.
pub(crate) async fn erasing_spares_the_payloads_that_a_mark_is_owed(database: &TestDatabase) {
    let (ledger, audit) = (Handled::default(), Handled::default());
    let worker: Bus = erasing(database, Some(&ledger)).await;
    worker.start().await.unwrap();
    let trap = Some(Trap::BEFORE_CATCH_UP);
    let job: Bus = built(database, trap, [audit.handler("audit")]).await;
    publish(&worker, batch(0..20)).await;
    in_time(worker.until_idle()).await.unwrap();
    let meanwhile = async {
        job.store().sprung().await;
        // A stop erases what the worker has finished.
        worker.stop().await.unwrap();
        job.store().release();
    };
    tokio::join!(job.drain(), meanwhile).0.unwrap();
    audit.assert(0..20);
}

pub(crate) async fn erasing_spares_the_payloads_of_waiting_events(database: &TestDatabase) {
    let ledger = Handled::default();
    publish(&api(database).await, batch(0..20)).await;
    let purging: Bus = erasing(database, None).await;
    purging.purge_expired().await.unwrap();
    run(database, [ledger.handler("ledger")]).await;
    ledger.assert(0..20);
    purging.purge_expired().await.unwrap();
    let stored = purging.list_events(&EventQuery::all()).await.unwrap();
    let payloads = stored.events.iter().map(|one| one.payload.as_str());
    assert_eq!(Vec::from_iter(payloads), [ERASED_PAYLOAD; 20]);
}

async fn erasing(database: &TestDatabase, ledger: Option<&Handled>) -> Bus {
    let retention = RetentionOptions::default().payloads(RetainPayloads::None);
    let mut builder = builder(database, None).await.retention(retention);
    if let Some(ledger) = ledger {
        builder = builder.handler(ledger.handler("ledger"));
    }
    builder.build().unwrap()
}

pub(crate) async fn a_hand_over_includes_the_events_that_a_mark_is_owed(database: &TestDatabase) {
    let (api, handled) = (api(database).await, Handled::default());
    publish(&api, batch(0..20)).await;
    let old: Bus = trapped(database, Trap::BEFORE_CATCH_UP, [handled.handler("old")]).await;
    old.stop().await.unwrap();
    let new: Bus = trapped(database, Trap::BEFORE_CATCH_UP, [handled.handler("new")]).await;
    let (from, to) = (id("old"), id("new"));
    act(&api, Action::HandOver { from, to }).await;
    finish([new]).await;
    handled.assert(0..20);
}
