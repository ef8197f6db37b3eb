//! Delayed events in catch-ups and backfills. A store moves or rewrites such an event when it joins its key's order.

use std::ops::Range;
use std::time::Duration;

use relaybus::Backfill;
use relaybus::bus::BusTransaction;
use relaybus_tests::database::TestDatabase;

use super::kit::{
    Bus, HOUR, Handled, MINUTE, Store, Trap, batch, finish, publisher, run, started, trapped,
};

/// More than one step of a catch-up, and than one page of a backfill.
const OVERDUE: Range<u32> = 0..600;

/// An open transaction with events that were published half an hour ago, and these delays.
async fn delayed(
    api: &Bus,
    groups: impl IntoIterator<Item = (Range<u32>, Duration)>,
) -> BusTransaction<Store> {
    let mut transaction = api.begin().await.unwrap();
    for (numbers, delay) in groups {
        let published = api.publish_all(transaction.store_transaction(), batch(numbers));
        published.delay(delay).await.unwrap();
    }
    transaction
}

/// Publishes the [`OVERDUE`] events against the order of their due times, and some that are not due.
async fn publish_overdue(database: &TestDatabase) {
    let api: Bus = publisher(database, 30 * MINUTE).await;
    let group = |n: u32| (n * 100..(n + 1) * 100, (n + 1) * MINUTE);
    let groups = [1, 5, 0, 4, 3, 2].map(group).into_iter();
    let transaction = delayed(&api, groups.chain([(600..620, 2 * HOUR)])).await;
    transaction.commit().await.unwrap();
}

pub(crate) async fn three_first_handlers_get_overdue_events_in_the_order_of_their_due_times(
    database: &TestDatabase,
) {
    let all: [Handled; 3] = Default::default();
    publish_overdue(database).await;
    let handlers = all.iter().zip(["ledger", "audit", "mail"]);
    run(database, handlers.map(|(one, id)| one.handler(id))).await;
    all.iter().for_each(|one| one.assert(OVERDUE));
}

pub(crate) async fn a_backfill_keeps_the_delayed_events_that_another_handler_moves(
    database: &TestDatabase,
) {
    let (ledger, audit) = (Handled::default(), Handled::default());
    run(database, [ledger.handler("ledger")]).await;
    publish_overdue(database).await;
    // The catch-up's search and the backfill's first page pass.
    let trap = Trap {
        skipped: 2,
        ..Trap::before("scan_events")
    };
    let handler = audit.handler("audit").backfill(Backfill::All);
    let worker: Bus = trapped(database, trap, [handler]).await;
    worker.store().sprung().await;
    run(database, [ledger.handler("ledger")]).await;
    ledger.assert(OVERDUE);
    finish([worker]).await;
    audit.assert(OVERDUE);
}

pub(crate) async fn a_join_after_the_mark_neither_hides_a_late_event_nor_revives_a_past_one(
    database: &TestDatabase,
) {
    let (ledger, audit) = (Handled::default(), Handled::default());
    run(database, [ledger.handler("ledger")]).await;
    let api: Bus = publisher(database, 30 * MINUTE).await;
    let past = delayed(&api, [(0..10, MINUTE)]).await;
    past.commit().await.unwrap();
    let late = delayed(&api, [(20..30, 3 * MINUTE), (10..20, 2 * MINUTE)]).await;
    let worker: Bus = trapped(database, Trap::BEFORE_CATCH_UP, [audit.handler("audit")]).await;
    late.commit().await.unwrap();
    let joining: Bus = started(database, [ledger.handler("ledger")]).await;
    ledger.expect(0..30).await;
    finish([worker, joining]).await;
    audit.assert(10..30);
}
