//! Timers: the opt-in collection, the application's own sessions, conflicts, and costs.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use mongodb::bson::doc;
use relaybus::Error;
use relaybus::store::timers::{TimerFound, TimerQuery, TimerWrite};
use relaybus::store::{EventStore, StoreTransaction};
use relaybus_stores::MongoStore;

use crate::kit::*;
use crate::proxy::{Fault, Proxy, WRITE_CONFLICT};
use crate::timer_rules::{self, all, bus, firing, set};

pub async fn open(place: &Place) -> (MongoStore, Proxy) {
    let (client, proxy) = proxied_client(&place.url).await;
    let store = place.options().timers(true).with_client(client).unwrap();
    store.setup().await.unwrap();
    proxy.take();
    (store, proxy)
}

async fn put(store: &MongoStore, write: TimerWrite<'_>) {
    let mut transaction = begin(store).await;
    store.put_timer(&mut transaction, &write).await.unwrap();
    transaction.commit().await.unwrap();
}

fn is_conflict<T>(result: &relaybus::Result<T>) -> bool {
    matches!(result, Err(Error::SerializationFailure { .. }))
}

#[tokio::test]
async fn the_timer_collection_is_created_and_required_only_if_timers_are_enabled() {
    let place = Place::new();
    let (plain, proxy) = place.proxied().await;
    proxy.harm(|name, command| {
        (command.get_str(name).ok() == Some("relaybus_timers")).then_some(Fault::Held(8))
    });
    plain.setup().await.unwrap();
    plain.parts().backend.verify().await.unwrap();

    let store = place
        .options()
        .timers(true)
        .connect(&place.url)
        .await
        .unwrap();
    let message: String = store
        .parts()
        .backend
        .verify()
        .await
        .unwrap_err()
        .to_string();
    assert!(
        message.contains("`relaybus_timers` does not exist") && message.contains("setup --timers"),
        "{message}"
    );
    store.setup().await.unwrap();
    store.parts().backend.verify().await.unwrap();
}

#[tokio::test]
async fn setting_a_timer_requires_an_open_transaction_on_the_same_client_as_the_store() {
    let place = Place::new();
    let ((store, _), other) = (open(&place).await, place.store().await);
    let mut foreign = begin(&*other).await;
    store.put_timer(&mut foreign, &set("t")).await.unwrap_err();
    let mut session = store.client().start_session().await.unwrap();
    let rejected = store.put_timer(&mut session, &set("t")).await;
    assert_eq!(
        rejected.unwrap_err().code(),
        "RELAYBUS_TRANSACTION_REQUIRED"
    );
    session.start_transaction().await.unwrap();
    store.put_timer(&mut session, &set("t")).await.unwrap();
    assert_eq!(all(&store).await, []);
    session.commit_transaction().await.unwrap();
    until("a majority has the timer", async || {
        all(&store).await.len() == 1
    })
    .await;
}

#[tokio::test]
async fn a_transaction_cannot_commit_after_a_put_timer_future_was_dropped() {
    let place = Place::new();
    let (store, _) = open(&place).await;
    let mut transaction = begin(&store).await;
    assert!(
        store
            .put_timer(&mut transaction, &set("t"))
            .now_or_never()
            .is_none()
    );
    transaction.commit().await.unwrap_err();
    assert_eq!(all(&store).await, []);
}

#[tokio::test]
async fn a_timer_delay_is_measured_by_the_server_clock() {
    let place = Place::new();
    let (store, _) = open(&place).await;
    let due = async || {
        store
            .parts()
            .outbox
            .server_time()
            .await
            .unwrap()
            .unwrap()
            .after(Duration::from_secs(60))
    };
    let mut write: TimerWrite<'_> = set("t");
    (write.due_at, write.by_store_clock) = (at(60), true);
    let earliest = due().await;
    put(&store, write).await;
    let due_at = all(&store).await[0].due_at;
    assert!((earliest..=due().await.after(Duration::from_secs(1))).contains(&due_at));
}

/// The timer already looks cancelled in the transaction's snapshot, so MongoDB could treat the write as a no-op. The
/// test also checks a conflict during the commit.
#[tokio::test]
async fn cancelling_a_timer_that_was_set_concurrently_returns_a_conflict() {
    let place = Place::new();
    let (store, proxy) = open(&place).await;
    let cancel = TimerWrite::new("t", None, at(0));
    put(&store, cancel).await;
    let mut late = begin(&store).await;
    store.put_timer(&mut late, &set("other")).await.unwrap();
    put(&store, set("t")).await;
    assert!(is_conflict(&store.put_timer(&mut late, &cancel).await));
    assert!(!late.contended_keys().is_empty());
    late.commit().await.unwrap_err();

    let mut transaction = begin(&store).await;
    let found = store.put_timer(&mut transaction, &cancel).await;
    assert_eq!(found.unwrap(), TimerFound::Pending);
    proxy.harm_next("commitTransaction", Fault::Held(WRITE_CONFLICT));
    let committed = transaction.commit().await.map_err(Error::from);
    assert!(is_conflict(&committed), "{committed:?}");
}

#[tokio::test]
async fn firing_a_timer_fails_quickly_while_another_transaction_holds_its_key() {
    let place = Place::new();
    let ((store, proxy), (peer, peers_proxy)) = (open(&place).await, open(&place).await);
    let mut holder = begin(&store).await;
    append_in(&store, &mut holder, [event("a").fresh().key("k")], at(0)).await;
    proxy.take();
    for store in [&store, &peer] {
        let mut transaction = store.begin(&firing()).await.unwrap();
        let events = batch([event("b").fresh().key("k")], at(0));
        assert!(is_conflict(&store.append(&mut transaction, &events).await));
    }
    let writes = |proxy: &Proxy| {
        proxy
            .names()
            .iter()
            .filter(|name| *name == "findAndModify")
            .count()
    };
    assert_eq!(writes(&proxy), 0, "the in-process lock suffices");
    // Retrying for the whole timeout of the transaction would take about 200 attempts.
    assert!((1..30).contains(&writes(&peers_proxy)));
    holder.commit().await.unwrap();
}

#[tokio::test]
async fn setting_a_timer_with_publish_detached_fails_inside_a_transaction_that_locks_the_timer() {
    let place = Place::new();
    timer_rules::a_detached_set_fails_inside_the_holder!(bus(open(&place).await.0));
}

#[tokio::test]
async fn an_event_with_an_old_uuid_v7_is_treated_like_any_other() {
    let place = Place::new();
    timer_rules::an_event_with_an_old_uuid_v7_is_treated_like_any_other(&place.store().await).await;
}

/// The poll finds no due timer. Neither operation wakes a worker.
#[tokio::test]
async fn setting_or_polling_timers_costs_one_command() {
    let place = Place::new();
    let options = place.options().timers(true).change_streams(false);
    let (client, proxy) = proxied_client(&place.url).await;
    let (store, wakeups) = (
        options.with_client(client).unwrap(),
        Arc::new(AtomicUsize::new(0)),
    );
    store.setup().await.unwrap();
    let counter: Arc<AtomicUsize> = Arc::clone(&wakeups);
    let _watch = store
        .parts()
        .outbox
        .watch(Arc::new(move || _ = counter.fetch_add(1, Ordering::SeqCst)))
        .await;
    proxy.take();
    put(&store, set("t")).await;
    assert_eq!(proxy.names(), ["findAndModify", "commitTransaction"]);
    assert_eq!(
        store
            .parts()
            .outbox
            .list_timers(&TimerQuery::new(at(-1), 100))
            .await
            .unwrap(),
        []
    );
    assert_eq!(proxy.names(), ["aggregate"]);
    assert_eq!(wakeups.load(Ordering::SeqCst), 0);
}

#[tokio::test]
async fn a_timer_poll_examines_only_one_page() {
    let place = Place::new();
    let (store, _) = open(&place).await;
    let timer = |number: i64| doc! { "_id": format!("{number:04}"), "d": at(number % 2).as_micros(), "b": "body" };
    collection(&store, "relaybus_timers")
        .insert_many((0..4_000).map(timer))
        .await
        .unwrap();
    put(&store, set("the last write, which reads wait for")).await;
    for (due_by, after, rows) in [
        (-1, None, 0),
        (1, None, 10),
        (1, Some("2000"), 10),
        (1, Some("3990"), 10),
        (0, Some("3990"), 5),
    ] {
        let mut query = TimerQuery::new(at(due_by), 10);
        query.after = after.map(|name| (at(0), name.to_owned()));
        let (page, examined) = profiled(store.db(), store.parts().outbox.list_timers(&query)).await;
        assert_eq!(page.unwrap().len(), rows);
        assert!(examined <= 15, "{examined} for {query:?}");
    }
}

#[tokio::test]
async fn a_timeline_fetches_few_timers() {
    let place = Place::new();
    let store = place.options().timers(true).connect(url()).await.unwrap();
    store.setup().await.unwrap();
    let timers = collection(&store, "relaybus_timers");
    let fill = async |prefix: &str, count: usize| {
        let timer =
            |n| doc! { "_id": format!("{prefix}{n}"), "d": 4_102_444_800_000_000_i64, "b": "body" };
        timers.insert_many((0..count).map(timer)).await.unwrap();
    };
    crate::timer_search::a_timeline_fetches_few_timers(store, fill).await;
}
