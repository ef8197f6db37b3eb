//! A handler erases the key of its own event.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use relaybus::admin::{Action, Actor};
use relaybus::store::operate::Existing;
use relaybus::store::{AnyStore, EventStore, Intercepted, Interceptor, Part, StateKind};
use relaybus::{
    Backfill, DeadLettered, DeliveryOutcome, Envelope, Error, Event, EventBatch, Handler, RelayBus,
    Result,
};
use relaybus_tests::database::TestDatabase;
use relaybus_tests::deployment::start;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use super::erasure::timeline;
use super::{HookDue, hook, key, quick, reminder, store, try_act};
use crate::checks::until;

#[derive(Event, Debug, Serialize, Deserialize)]
#[event("account.closed.v1", key = buyer)]
struct AccountClosed {
    buyer: String,
    email: String,
}

fn closed() -> AccountClosed {
    AccountClosed {
        buyer: "gone".to_owned(),
        email: "gone-secret".to_owned(),
    }
}

/// A handler that runs `action`, and counts its postponements.
fn eraser(
    id: &'static str,
    store: &AnyStore,
    action: Action,
    postponed: &Arc<AtomicUsize>,
) -> Handler {
    let (bus, postponed): (RelayBus, _) = (
        RelayBus::builder(store.clone()).build().unwrap(),
        postponed.clone(),
    );
    Handler::new(id, move |_: Envelope<AccountClosed>, _| {
        let (bus, action, postponed) = (bus.clone(), action.clone(), postponed.clone());
        async move {
            match try_act(&bus, action).await {
                Err(error) if error.code() == "RELAYBUS_POSTPONED" => {
                    postponed.fetch_add(1, SeqCst);
                    Err(error)
                }
                result => result
                    .map(drop)
                    .map_err(|error| Error::non_retryable(error.to_string())),
            }
        }
    })
}

/// Even with `discard`, the erasure lets the CRM's deletion finish.
pub(crate) async fn two_handlers_erase_their_key_after_another_has_finished(
    database: &TestDatabase,
) {
    let (store, postponed): (AnyStore, Arc<AtomicUsize>) = (store(database).await, Arc::default());
    let (gate, deleted): (Arc<Semaphore>, Arc<AtomicUsize>) =
        (Arc::new(Semaphore::new(0)), Arc::default());
    let shared = (gate.clone(), deleted.clone());
    let crm = Handler::new("crm", move |event: Envelope<AccountClosed>, _| {
        let (gate, deleted) = shared.clone();
        async move {
            drop(gate.acquire().await);
            deleted.fetch_add(usize::from(event.payload.email == "gone-secret"), SeqCst);
        }
    });
    let bus = RelayBus::builder(store.clone())
        .dispatcher(quick())
        .handler(crm)
        .handler(eraser(
            "privacy",
            &store,
            Action::erase_key(key("gone")),
            &postponed,
        ))
        .handler(eraser(
            "legal",
            &store,
            Action::erase_key(key("gone")).discard_work(),
            &postponed,
        ));
    let bus: RelayBus = bus.build().unwrap();
    start(&bus).await.unwrap();
    bus.until_idle().await.unwrap();
    bus.publish_detached(hook("gone", "gone-secret"))
        .await
        .unwrap();
    bus.publish_detached(closed()).await.unwrap();
    until("both wait for the CRM", async || {
        postponed.load(SeqCst) >= 4
    })
    .await;
    assert!(
        bus.admin().pauses().await.unwrap().is_empty()
            && bus.admin().actions(None, 1).await.unwrap().is_empty()
    );
    gate.close();
    until("every event is erased", async || {
        timeline(&bus, "gone")
            .await
            .events
            .iter()
            .all(|one| one.is_erased)
    })
    .await;
    assert!(!database.dump().await.contains("gone-secret"));
    assert!(
        timeline(&bus, "gone")
            .await
            .events
            .iter()
            .all(|one| one.event.removed.is_empty())
    );
    assert_eq!(deleted.load(SeqCst), 1);
    bus.stop().await.unwrap();
}

/// A handler that runs `action`, and then stays in its call until `gate` closes.
fn lingering<E: Event>(
    id: &'static str,
    store: &AnyStore,
    action: Action,
    gate: &Arc<Semaphore>,
) -> Handler {
    let bus: RelayBus = RelayBus::builder(store.clone()).build().unwrap();
    let gate: Arc<Semaphore> = gate.clone();
    Handler::new(id, move |_: Envelope<E>, _| {
        let (bus, action, gate) = (bus.clone(), action.clone(), gate.clone());
        async move {
            try_act(&bus, action).await?;
            drop(gate.acquire().await);
            Result::<()>::Ok(())
        }
    })
}

/// Runs an eraser of the whole key, and `other`, which completes after it. No purge follows.
async fn erase_beside(
    database: &TestDatabase,
    other: impl Fn(&AnyStore, &Arc<Semaphore>) -> Handler,
) {
    let (store, gate) = (store(database).await, Arc::new(Semaphore::new(0)));
    let whole: Action = Action::erase_key(key("gone"));
    let bus = RelayBus::builder(store.clone())
        .dispatcher(quick())
        .handler(eraser("privacy", &store, whole, &Arc::default()))
        .handler(other(&store, &gate));
    let bus: RelayBus = bus.build().unwrap();
    start(&bus).await.unwrap();
    bus.until_idle().await.unwrap();
    bus.publish_detached(hook("gone", "gone-secret"))
        .await
        .unwrap();
    let receipt = bus.publish_detached(closed()).await.unwrap();
    let first = bus.wait_for(&receipt, "privacy", "10m").await.unwrap();
    assert_eq!(first, DeliveryOutcome::Done);
    gate.close();
    // `other` is postponed if it starts first, and `until_idle` would not wait for that.
    until("both handlers have completed", async || {
        let left = bus.statistics().await.unwrap();
        left.pending + left.processing == 0
    })
    .await;
    bus.stop().await.unwrap();
    assert!(!database.dump().await.contains("gone-secret"));
}

pub(crate) async fn an_event_is_erased_when_its_last_eraser_has_completed(database: &TestDatabase) {
    let whole = || Action::erase_key(key("gone"));
    let other = |store: &_, gate: &_| lingering::<AccountClosed>("legal", store, whole(), gate);
    erase_beside(database, other).await;
}

pub(crate) async fn a_full_erasure_covers_the_event_of_an_eraser_of_other_types(
    database: &TestDatabase,
) {
    let part = || Action::erase_key(key("gone")).of_types([DeadLettered::TYPE]);
    let other = |store: &_, gate: &_| lingering::<HookDue>("legal", store, part(), gate);
    erase_beside(database, other).await;
}

pub(crate) async fn a_handler_deletes_the_delivery_that_was_claimed_with_its_own(
    database: &TestDatabase,
) {
    let (store, gate) = (store(database).await, Arc::new(Semaphore::new(0)));
    gate.close();
    let action: Action = Action::erase_key(key("gone")).discard_work();
    let handler: Handler = lingering::<AccountClosed>("privacy", &store, action, &gate);
    let bus: RelayBus = RelayBus::builder(store).handler(handler).build().unwrap();
    bus.publish_all_detached((0..2).map(|_| closed()).collect::<EventBatch>())
        .await
        .unwrap();
    until("the key is erased", async || {
        bus.drain().await.unwrap();
        !database.dump().await.contains("gone-secret")
    })
    .await;
    let actions = bus.admin().actions(None, 10).await.unwrap();
    assert_eq!(actions.len(), 1, "{actions:?}");
    assert!(actions[0].outcome.contains("1 delivery deleted"));
}

pub(crate) async fn a_handler_deletes_work_that_cannot_finish_only_on_request(
    database: &TestDatabase,
) {
    let (store, postponed): (AnyStore, Arc<AtomicUsize>) = (store(database).await, Arc::default());
    let bus_with = |action: Action| -> RelayBus {
        let hooks = Handler::new("hooks", |event: Envelope<HookDue>, _| async move {
            Err::<(), _>(Error::non_retryable(event.payload.text))
        });
        let bus = RelayBus::builder(store.clone())
            .handler(hooks)
            .handler(eraser("privacy", &store, action, &postponed));
        bus.build().unwrap()
    };
    let bus: RelayBus = bus_with(Action::erase_key(key("gone")));
    for _ in 0..2 {
        bus.publish_detached(hook("gone", "gone-secret"))
            .await
            .unwrap();
    }
    bus.publish_detached(reminder("gone", "gone-secret"))
        .delay("1h")
        .timer("t")
        .await
        .unwrap();
    bus.drain().await.unwrap();
    bus.publish_all_detached((0..2).map(|_| closed()).collect::<EventBatch>())
        .await
        .unwrap();
    until("the handler has failed", async || {
        bus.drain().await.unwrap();
        bus.statistics().await.unwrap().dead == 2
    })
    .await;
    let events = timeline(&bus, "gone").await.events;
    let error: &str = &events[1].deliveries[0].error.as_ref().unwrap().message;
    let work = "1 unfinished delivery of `account.closed.v1` for `privacy`, 1 unfinished delivery of `hook.due.v1` for `hooks`, \
        1 dead letter of `hook.due.v1` for `hooks`, 1 timer of `reminder.v1`";
    assert!(
        error.contains(work) && events.iter().all(|one| !one.is_erased),
        "{error}"
    );

    let bus: RelayBus = bus_with(Action::erase_key(key("gone")).discard_work());
    bus.requeue(&[events[1].deliveries[0].id.clone()])
        .await
        .unwrap();
    bus.drain().await.unwrap();
    assert!(!database.dump().await.contains("gone-secret"));
    let outcome: String = bus
        .admin()
        .actions(None, 1)
        .await
        .unwrap()
        .remove(0)
        .outcome;
    assert!(
        outcome.starts_with("3 events erased, 3 deliveries deleted and 1 timer cancelled"),
        "{outcome}"
    );
}

/// The first bus fails after its erasure, and a second one completes the delivery without knowing of that.
pub(crate) async fn a_purge_erases_the_event_that_an_erasing_handler_has_left(
    database: &TestDatabase,
) {
    let store: AnyStore = store(database).await;
    let admin = relaybus::admin::Admin::over(store.clone());
    let first = Handler::new("privacy", move |_: Envelope<AccountClosed>, _| {
        let admin = admin.clone();
        async move {
            admin
                .act(
                    admin.plan(Action::erase_key(key("gone"))).await?,
                    &Actor::new("privacy"),
                    "",
                )
                .await?;
            Result::<()>::Err(Error::postponed(std::time::Duration::ZERO))
        }
    });
    let first: RelayBus = RelayBus::builder(store.clone())
        .handler(first)
        .build()
        .unwrap();
    first.publish_detached(closed()).await.unwrap();
    first.run_once().await.unwrap();
    let second = RelayBus::builder(store).handler(Handler::new(
        "privacy",
        |_: Envelope<AccountClosed>, _| async {},
    ));
    let second: RelayBus = second.build().unwrap();
    second.purge_expired().await.unwrap();
    until("the delivery is done", async || {
        second.drain().await.unwrap() == 1
    })
    .await;
    assert!(database.dump().await.contains("gone-secret"));
    second.purge_expired().await.unwrap();
    assert!(!database.dump().await.contains("gone-secret"));
}

#[relaybus::consumer(AccountClosed, id = "in-batches", batch = 10)]
async fn in_batches(events: &[AccountClosed], bus: relaybus::State<RelayBus>) -> Result {
    for event in events {
        try_act(&bus, Action::erase_key(key(&event.buyer))).await?;
    }
    Ok(())
}

#[relaybus::consumer(
    AccountClosed,
    id = "in-transaction",
    transactional,
    retry(attempts = 1)
)]
async fn in_transaction(event: &AccountClosed, bus: relaybus::State<RelayBus>) -> Result {
    try_act(&bus, Action::erase_key(key(&event.buyer)))
        .await
        .map(drop)
}

pub(crate) async fn a_batch_handler_erases_its_keys_and_a_transactional_one_is_rejected(
    database: &TestDatabase,
) {
    let bus: RelayBus = RelayBus::builder(store(database).await)
        .handlers(relaybus::handlers![in_batches])
        .build()
        .unwrap();
    let of = |buyer: &str| AccountClosed {
        buyer: buyer.to_owned(),
        ..closed()
    };
    bus.publish_all_detached(["a", "b", "c"].map(of).into_iter().collect::<EventBatch>())
        .await
        .unwrap();
    assert_eq!(bus.drain().await.unwrap(), 3);
    assert!(!database.dump().await.contains("gone-secret"));

    let bus: RelayBus = RelayBus::builder(store(database).await)
        .handlers(relaybus::handlers![in_transaction])
        .build()
        .unwrap();
    bus.publish_detached(closed()).await.unwrap();
    bus.drain().await.unwrap();
    let events = timeline(&bus, "gone").await.events;
    let mut errors = events[0]
        .deliveries
        .iter()
        .filter_map(|one| one.error.as_ref());
    assert!(errors.any(|error| error.message.contains("without `transactional`")));
}

/// Keeps a backfill unfinished.
struct Unscannable;

impl Interceptor for Unscannable {
    async fn call<'a, T: Send + 'a>(
        &'a self,
        _: Part,
        name: &'static str,
        work: impl Future<Output = Result<T>> + Send + 'a,
    ) -> Result<T> {
        match name {
            "scan_events" => Err(Error::store_retryable("the scan failed", "a test")),
            _ => work.await,
        }
    }
}

pub(crate) async fn a_backfill_postpones_an_erasing_handler(database: &TestDatabase) {
    let (store, postponed): (AnyStore, Arc<AtomicUsize>) = (store(database).await, Arc::default());
    let privacy = eraser(
        "privacy",
        &store,
        Action::erase_key(key("gone")),
        &postponed,
    );
    let bus: RelayBus = RelayBus::builder(store.clone())
        .handler(privacy)
        .build()
        .unwrap();
    bus.drain().await.unwrap();
    bus.publish_detached(hook("gone", "gone-secret"))
        .await
        .unwrap();
    let hooks = Handler::new("hooks", |_: Envelope<HookDue>, _| async {}).backfill(Backfill::All);
    let stuck = RelayBus::builder(Intercepted::new(store.clone(), Unscannable)).handler(hooks);
    stuck.build().unwrap().drain().await.unwrap_err();
    bus.publish_detached(closed()).await.unwrap();
    bus.drain().await.unwrap();
    assert!(postponed.load(SeqCst) > 0);
    assert!(
        !timeline(&bus, "gone")
            .await
            .events
            .iter()
            .any(|one| one.is_erased)
    );
}

/// The planted marker lacks the key's prefix. It would spare the CRM's delivery, if the erasure read it.
pub(crate) async fn an_erasing_handler_reads_only_the_markers_of_its_key(database: &TestDatabase) {
    let (store, postponed): (AnyStore, Arc<AtomicUsize>) = (store(database).await, Arc::default());
    let privacy = eraser(
        "privacy",
        &store,
        Action::erase_key(key("gone")),
        &postponed,
    );
    let crm = Handler::new("crm", |_: Envelope<AccountClosed>, _| async {});
    RelayBus::builder(store.clone())
        .handler(crm)
        .build()
        .unwrap()
        .drain()
        .await
        .unwrap();
    let bus: RelayBus = RelayBus::builder(store.clone())
        .handler(privacy)
        .build()
        .unwrap();
    bus.drain().await.unwrap();
    bus.publish_detached(closed()).id("e").await.unwrap();
    let (state, marker) = (
        &store.parts().state,
        r#"{"key":"gone","delivery":"crm#e","hasErased":false}"#,
    );
    let records = [("other", marker)];
    let written = state.write_state(StateKind::Erasure, &records, Existing::Keep);
    written.await.unwrap();
    bus.drain().await.unwrap();
    assert!(postponed.load(SeqCst) > 0);
}
