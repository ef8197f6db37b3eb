//! An erasure meets events that a handler is owed, but has no delivery of yet.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use relaybus::admin::{Action, DeadLetters, HandlerId};
use relaybus::store::AnyStore;
use relaybus::{Envelope, Error, Handler, RelayBus};
use relaybus_tests::database::TestDatabase;

use super::{HookDue, Reminder, act, hook, key, reminder, store, try_act};

fn worker(store: &AnyStore, handler: Handler) -> RelayBus {
    RelayBus::builder(store.clone())
        .handler(handler)
        .build()
        .unwrap()
}

fn counting(id: &str, calls: &Arc<AtomicUsize>) -> Handler {
    let calls: Arc<AtomicUsize> = calls.clone();
    Handler::new(id, move |event: Envelope<HookDue>, _| {
        calls.fetch_add(event.payload.text.len(), SeqCst);
        async {}
    })
}

async fn refusal(bus: &RelayBus, customer: &str) -> String {
    try_act(bus, Action::erase_key(key(customer)))
        .await
        .unwrap_err()
        .to_string()
}

pub(crate) async fn an_event_that_waits_for_the_first_worker_is_unfinished_work(
    database: &TestDatabase,
) {
    let (store, calls): (AnyStore, Arc<AtomicUsize>) = (store(database).await, Arc::default());
    let api: RelayBus = RelayBus::builder(store.clone()).build().unwrap();
    for customer in ["kept", "gone"] {
        api.publish_detached(hook(customer, "x")).await.unwrap();
    }
    let error: String = refusal(&api, "kept").await;
    assert!(
        error.contains("1 undelivered event of `hook.due.v1`"),
        "{error}"
    );
    assert_eq!(
        act(&api, Action::erase_key(key("gone")).discard_work())
            .await
            .count,
        1
    );
    assert_eq!(
        worker(&store, counting("hooks", &calls))
            .drain()
            .await
            .unwrap(),
        1
    );

    // No handler takes this type.
    api.publish_detached(reminder("kept", "x")).await.unwrap();
    assert_eq!(act(&api, Action::erase_key(key("kept"))).await.count, 2);
}

pub(crate) async fn an_event_that_awaits_an_answer_is_unfinished_work(database: &TestDatabase) {
    let store: AnyStore = store(database).await;
    let reminders = worker(
        &store,
        Handler::new("reminders", |_: Envelope<Reminder>, _| async {}),
    );
    reminders.drain().await.unwrap();
    reminders.publish_detached(hook("kept", "x")).await.unwrap();
    // sleep: a job is owed the events of the second before its `build`.
    tokio::time::sleep(std::time::Duration::from_millis(1_500)).await;
    let both = Handler::raw("both", ["hook.due.v1", "reminder.v1"], |_, _| async {});
    let asking: RelayBus = worker(&store, both);
    asking.drain().await.unwrap_err();
    let error: String = refusal(&asking, "kept").await;
    assert!(error.contains("of `hook.due.v1` for `both`"), "{error}");
    let handler: HandlerId = HandlerId::from_static("both");
    act(&asking, Action::SkipBackfill { handler }).await;
    assert_eq!(act(&asking, Action::erase_key(key("kept"))).await.count, 1);
}

pub(crate) async fn a_finished_action_keeps_no_message_filter(database: &TestDatabase) {
    let rejecting = Handler::new("hooks", |event: Envelope<HookDue>, _| async move {
        Err::<(), _>(Error::non_retryable(format!(
            "unknown {}",
            event.payload.text.to_uppercase()
        )))
    });
    let bus: RelayBus = worker(&store(database).await, rejecting);
    bus.publish_detached(hook("gone", "adelheid"))
        .await
        .unwrap();
    bus.drain().await.unwrap();
    let mut selection = DeadLetters::of(HandlerId::from_static("hooks"));
    selection.message = Some("adelheid".to_owned());
    assert_eq!(act(&bus, Action::Discard { selection }).await.count, 1);
    act(&bus, Action::erase_key(key("gone"))).await;
    let log: String = format!("{:?}", bus.admin().actions(None, 10).await.unwrap());
    assert!(!(log + &database.dump().await).contains("adelheid"));
}
