//! Waiting events that a subscription does not take on its own, and the answers of an operator and of the code.

use relaybus::admin::{Action, Need, NeedKind};
use relaybus::{Backfill, Event, EventBatch};
use relaybus_tests::database::TestDatabase;
use relaybus_tests::deployment::{Closed, Opened, closed, opened};
use serde::{Deserialize, Serialize};

use super::kit::{
    Bus, HOUR, Handled, MINUTE, act, api, batch, built, claims, finish, id, in_time, need, publish,
    publisher, run, started, states,
};

/// A worker whose new handler `ledger` needs an answer. The events 0 to 9 have waited for two hours, 10 to 19 for a
/// moment, and 20 to 29 follow the subscription.
async fn asking(database: &TestDatabase, ledger: &Handled) -> Bus {
    run(database, [ledger.taking("mail", &[Closed::TYPE])]).await;
    publish(&publisher(database, 2 * HOUR).await, batch(0..10)).await;
    publish(&api(database).await, batch(10..20)).await;
    let worker: Bus = started(database, [ledger.handler("ledger")]).await;
    publish(&worker, batch(20..30)).await;
    assert_asks(in_time(worker.until_idle()).await);
    ledger.assert([]);
    worker
}

#[track_caller]
fn assert_asks(result: relaybus::Result) {
    let error: String = result.unwrap_err().to_string();
    for answer in [
        "`relaybus backfill ledger`",
        "`relaybus backfill ledger --none`",
        "`backfill = \"all\"`",
        "`backfill = \"none\"`",
    ] {
        assert!(error.contains(answer), "{error}");
    }
}

pub(crate) async fn an_operator_answers_with_the_backfill_that_status_offers(
    database: &TestDatabase,
) {
    let ledger = Handled::default();
    let worker: Bus = asking(database, &ledger).await;
    let question: Need = need(&worker, NeedKind::Paused).await.unwrap();
    assert_eq!(
        question.headline,
        "ledger needs an answer about past events"
    );
    for part in ["20 events", "backfill ledger --none", "backfill = \"none\""] {
        assert!(question.detail.contains(part), "{question:?}");
    }
    assert_eq!(
        act(&api(database).await, question.remedy.unwrap()).await,
        20
    );
    assert_eq!(need(&worker, NeedKind::Paused).await, None);
    finish([worker]).await;
    ledger.assert(0..30);
}

pub(crate) async fn an_operator_answers_that_no_past_event_is_needed(database: &TestDatabase) {
    let ledger = Handled::default();
    let worker: Bus = asking(database, &ledger).await;
    let handler = id("ledger");
    act(&api(database).await, Action::SkipBackfill { handler }).await;
    assert_eq!(need(&worker, NeedKind::Paused).await, None);
    finish([worker]).await;
    ledger.assert(20..30);
}

pub(crate) async fn the_code_answers_with_all_past_events(database: &TestDatabase) {
    answered_in_code(database, Backfill::All)
        .await
        .assert(0..30);
}

pub(crate) async fn the_code_answers_with_a_period(database: &TestDatabase) {
    let answer = Backfill::Last(30 * MINUTE);
    answered_in_code(database, answer).await.assert(10..30);
}

pub(crate) async fn the_code_answers_with_no_past_event(database: &TestDatabase) {
    answered_in_code(database, Backfill::None)
        .await
        .assert(20..30);
}

async fn answered_in_code(database: &TestDatabase, answer: Backfill) -> Handled {
    let ledger = Handled::default();
    asking(database, &ledger).await.stop().await.unwrap();
    run(database, [ledger.handler("ledger").backfill(answer)]).await;
    ledger
}

/// `audit` shares the mark of the handler that asks, and `mail` gets a later one.
pub(crate) async fn a_question_outlasts_a_restart_and_holds_up_no_other_handler(
    database: &TestDatabase,
) {
    let [ledger, audit, mail]: [Handled; 3] = Default::default();
    run(database, [mail.taking("first", &[OpenedAgain::TYPE])]).await;
    publish(&publisher(database, 2 * HOUR).await, batch(0..10)).await;
    publish(&api(database).await, (0..10).map(closed).collect()).await;
    let handlers = || {
        [
            ledger.handler("ledger"),
            audit.taking("audit", &[Closed::TYPE]),
        ]
    };
    let job: Bus = built(database, None, handlers()).await;
    assert_asks(in_time(job.drain()).await.map(drop));
    audit.assert(0..10);

    let worker: Bus = started(
        database,
        handlers().into_iter().chain([mail.handler("mail")]),
    )
    .await;
    publish(&worker, batch(10..20).with(closed(10))).await;
    assert_asks(in_time(worker.until_idle()).await);
    ledger.assert([]);
    audit.assert(0..11);
    mail.assert(10..20);
    worker.stop().await.unwrap();
}

/// The waiting events alone would be 1, 3 and 5 of the key's five.
pub(crate) async fn a_new_handler_of_a_served_and_a_waiting_type_asks(database: &TestDatabase) {
    let (api, ledger) = (api(database).await, Handled::default());
    run(database, [Handled::default().handler("audit")]).await;
    let events = EventBatch::new().with(closed(10)).with(opened(20));
    publish(
        &api,
        events.with(closed(30)).with(opened(40)).with(closed(50)),
    )
    .await;
    let worker: Bus = started(database, [ledger.of_both_types("ledger")]).await;
    assert_asks(in_time(worker.until_idle()).await);
    // The subscription to this type has left nothing, and is held all the same.
    publish(&worker, batch([60])).await;
    claims(&worker).await;
    ledger.assert([]);
    let question: Need = need(&api, NeedKind::Paused).await.unwrap();
    act(&api, question.remedy.unwrap()).await;
    finish([worker]).await;
    ledger.assert([10, 20, 30, 40, 50, 60]);
}

pub(crate) async fn a_new_handler_of_a_served_type_does_not_ask_if_nothing_waits(
    database: &TestDatabase,
) {
    let (api, ledger) = (api(database).await, Handled::default());
    run(database, [Handled::default().handler("audit")]).await;
    publish(&api, batch(0..10)).await;
    let worker: Bus = started(database, [ledger.of_both_types("ledger")]).await;
    publish(&worker, batch([10]).with(closed(11))).await;
    finish([worker]).await;
    ledger.assert([10, 11]);
}

pub(crate) async fn a_running_handler_leaves_the_old_events_of_a_gained_type_to_status(
    database: &TestDatabase,
) {
    let (api, ledger) = (api(database).await, Handled::default());
    run(database, [ledger.taking("ledger", &[Closed::TYPE])]).await;
    publish(&publisher(database, 2 * HOUR).await, batch(0..2)).await;
    publish(&api, batch(2..5)).await;
    let worker: Bus = started(database, [ledger.of_both_types("ledger")]).await;
    publish(&worker, batch([5]).with(closed(6))).await;
    in_time(worker.until_idle()).await.unwrap();
    ledger.assert(5..7);
    let left: Need = need(&api, NeedKind::Missed).await.unwrap();
    assert_eq!(left.headline, "ledger has not taken 5 events");
    assert_eq!(act(&api, left.remedy.unwrap()).await, 5);
    finish([worker]).await;
    ledger.assert(0..7);
    assert_eq!(need(&api, NeedKind::Missed).await, None);
}

#[derive(Event, Serialize, Deserialize)]
#[event("account.opened.v2", key = key)]
struct OpenedAgain {
    key: u32,
    number: u32,
}

/// The sender publishes each event in both versions.
pub(crate) async fn a_handler_leaves_the_waiting_events_of_another_version_to_status(
    database: &TestDatabase,
) {
    let (api, ledger) = (api(database).await, Handled::default());
    run(database, [ledger.handler("ledger")]).await;
    publish(&api, batch([0]).with(OpenedAgain { key: 0, number: 0 })).await;
    let both = [Opened::TYPE, OpenedAgain::TYPE];
    run(database, [ledger.taking("ledger", &both)]).await;
    ledger.assert([0]);
    assert_eq!(states(&api, "ledger").await, ["ready"; 2]);
    let left: Need = need(&api, NeedKind::Missed).await.unwrap();
    assert_eq!(left.headline, "ledger has not taken 1 event");
    let handler = id("ledger");
    act(&api, Action::SkipBackfill { handler }).await;
    assert_eq!(need(&api, NeedKind::Missed).await, None);
}

pub(crate) async fn a_handler_that_gains_a_version_late_leaves_its_events_to_status(
    database: &TestDatabase,
) {
    let (api, ledger, both) = (
        api(database).await,
        Handled::default(),
        [Opened::TYPE, OpenedAgain::TYPE],
    );
    let audit = Handled::default().taking("audit", &both);
    run(database, [ledger.handler("ledger"), audit]).await;
    let missed = (1..4).map(|number| OpenedAgain {
        key: number,
        number,
    });
    publish(
        &api,
        missed
            .collect::<EventBatch>()
            .with(relaybus_tests::deployment::opened(0)),
    )
    .await;
    run(database, [ledger.taking("ledger", &both)]).await;
    ledger.assert([0]);
    let left: Need = need(&api, NeedKind::Missed).await.unwrap();
    assert_eq!(left.headline, "ledger has not taken 3 events");
    assert_eq!(act(&api, left.remedy.unwrap()).await, 3);
    run(database, [ledger.taking("ledger", &both)]).await;
    ledger.assert(0..4);
    assert_eq!(need(&api, NeedKind::Missed).await, None);
}
