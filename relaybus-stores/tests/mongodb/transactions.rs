//! Transactions under the bus: the caller's own, hot keys, conflicts, and commits in doubt.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use mongodb::ClientSession;
use mongodb::bson::doc;
use relaybus::store::{
    CommitError, Completed, EventStore, IsolationLevel, LeaseState, RunPart, StoreTransaction,
    TransactionOptions,
};
use relaybus::{
    BoxError, Error, Event, HandlerContext, RelayBus, Result, State, consumer, handlers,
};
use relaybus_stores::mongodb::{MongoStore, MongoTransaction, driver_error};

use crate::kit::*;
use crate::proxy::Fault;

#[derive(Event, serde::Serialize, serde::Deserialize)]
#[event("test.paid.v1")]
struct Paid {}

/// Every call updates the same document, so concurrent calls conflict.
#[consumer(Paid, id = "books", transactional)]
async fn books(
    _: &Paid,
    session: &mut ClientSession,
    store: State<MongoStore>,
    context: &HandlerContext,
) -> mongodb::error::Result<()> {
    let change = doc! { "$inc": { "n": 1 }, "$max": { "attempt": i64::from(context.attempt()) } };
    collection(&store, "books")
        .update_one(doc! {}, change)
        .session(session)
        .await
        .map(drop)
}

async fn bus(store: &MongoStore, budget: Duration) -> RelayBus<MongoStore> {
    store.db().create_collection("orders").await.unwrap();
    unsubscribed(store.clone())
        .transaction_timeout(budget)
        .provide(store.clone())
        .handlers(handlers![books])
        .build()
        .unwrap()
}

#[tokio::test]
async fn publishing_on_a_driver_session_requires_an_open_transaction() {
    let place = Place::new();
    let store = place.store().await;
    let bus = bus(&store, WAIT_TIMEOUT).await;
    let mut session = store.client().start_session().await.unwrap();
    for (commits, stored) in [(false, 0), (true, 1), (false, 1)] {
        let refused = bus.publish(&mut session, Paid {}).await.unwrap_err();
        assert_eq!(refused.code(), "RELAYBUS_TRANSACTION_REQUIRED");
        assert!(driver_error(refused).get_custom::<Error>().is_some());
        session.start_transaction().await.unwrap();
        bus.publish(&mut session, Paid {}).await.unwrap();
        if commits {
            session.commit_transaction().await.unwrap()
        } else {
            session.abort_transaction().await.unwrap()
        }
        assert_eq!(count(&store, "relaybus_outbox").await, stored);
    }
    let mut foreign = place.store().await.client().start_session().await.unwrap();
    foreign.start_transaction().await.unwrap();
    let refused = bus.publish(&mut foreign, Paid {}).await.unwrap_err();
    assert!(
        refused.to_string().contains("store's own client"),
        "{refused}"
    );
}

#[tokio::test]
async fn the_driver_retries_a_transaction_whose_publish_error_is_converted_to_a_driver_error() {
    let place = Place::new();
    let store = place.store().await;
    let mut rival = Some(begin(&*store).await);
    append_in(
        &*store,
        rival.as_mut().unwrap(),
        [event("first").key("k")],
        at(0),
    )
    .await;
    let mut session = store.client().start_session().await.unwrap();
    let work = async |session: &mut ClientSession| {
        let answer = store
            .append(session, &batch([event("second").key("k")], at(0)))
            .await;
        if let Some(rival) = rival.take() {
            assert!(
                matches!(answer, Err(Error::SerializationFailure { .. })),
                "{answer:?}"
            );
            rival.commit().await.unwrap();
        }
        answer.map_err(driver_error)
    };
    session.start_transaction().and_run2(work).await.unwrap();
    assert_eq!(
        ids(&Worker::open(&store, &["h"], at(1)).await.drain(at(1)).await),
        ["first", "second"]
    );
}

#[tokio::test]
async fn contention_for_a_key_within_one_process_costs_no_extra_commands() {
    let place = Place::new();
    let (store, proxy) = place.proxied().await;
    let (here, there) = (
        bus(&store, WAIT_TIMEOUT).await,
        unsubscribed((*place.store().await).clone())
            .transaction_timeout(WAIT_TIMEOUT)
            .build()
            .unwrap(),
    );
    let publish = async |bus: &RelayBus<MongoStore>| {
        // Publish through the driver's session, as handlers do.
        bus.transaction(async |tx| -> Result<()> {
            bus.publish(&mut **tx, Paid {}).key("hot").await.map(drop)
        })
        .await
        .unwrap();
    };
    // The first publish also asks for the database user.
    publish(&here).await;
    proxy.take();
    join_all((0..40).map(|_| publish(&here))).await;
    let sent = proxy.take();
    assert_eq!(sent.iter().filter(|one| !one.reads_meta).count(), 40 * 3);
    // Publishers in two processes conflict on the server, and see no error either.
    join_all((0..40).map(|n| publish([&here, &there][n % 2]))).await;
    assert_eq!(count(&store, "relaybus_outbox").await, 81);
}

#[tokio::test]
async fn a_conflict_after_the_applications_writes_retries_the_whole_transaction() {
    let place = Place::new();
    let store = place.store().await;
    let bus = bus(&store, WAIT_TIMEOUT).await;
    let (orders, publisher) = (collection(&store, "orders"), bus.clone());
    let work = async move |tx: &mut MongoTransaction| -> Result<(), BoxError> {
        orders.insert_one(doc! {}).session(&mut *tx).await?;
        publisher.publish(tx, Paid {}).key("hot").await?;
        Ok(())
    };
    let mut rival = begin(&*store).await;
    bus.publish(&mut rival, Paid {}).key("hot").await.unwrap();
    let once = bus.transaction(work.clone()).await.unwrap_err();
    assert!(once.to_string().contains("`transaction_at`"), "{once}");
    rival.rollback().await.unwrap();
    for ended in join_all(
        (0..8).map(|_| bus.transaction_at(IsolationLevel::RepeatableRead, 100, work.clone())),
    )
    .await
    {
        ended.unwrap();
    }
    assert_eq!(
        (
            count(&store, "orders").await,
            count(&store, "relaybus_outbox").await
        ),
        (8, 8)
    );
    let refused = bus
        .transaction_at(IsolationLevel::Serializable, 1, work)
        .await
        .unwrap_err();
    assert!(
        refused.to_string().contains("above `repeatable read`"),
        "{refused}"
    );
}

#[tokio::test]
async fn a_transaction_on_a_hot_key_waits_in_line_and_runs_at_most_twice() {
    let place = Place::new();
    let store = place.store().await;
    let bus = bus(&store, WAIT_TIMEOUT).await;
    let (orders, publisher) = (collection(&store, "orders"), bus.clone());
    let work = async move |tx: &mut MongoTransaction| -> Result<(), BoxError> {
        orders.insert_one(doc! {}).session(&mut *tx).await?;
        publisher.publish(tx, Paid {}).key("hot").await?;
        Ok(())
    };
    let request = |_| bus.transaction_at(IsolationLevel::RepeatableRead, 2, work.clone());
    // The first transaction creates the collection, which conflicts too.
    request(0).await.unwrap();
    for ended in join_all((0..50).map(request)).await {
        ended.unwrap();
    }
    assert_eq!(count(&store, "orders").await, 51);
    assert_eq!(count(&store, "relaybus_outbox").await, 51);
}

#[tokio::test]
async fn a_transaction_is_not_retried_when_its_commit_outcome_is_unknown() {
    let place = Place::new();
    let (store, proxy) = place.proxied().await;
    let bus = bus(&store, Duration::from_secs(3)).await;
    let runs = Arc::new(AtomicU32::new(0));
    let (counted, publisher) = (Arc::clone(&runs), bus.clone());
    let work = async move |tx: &mut MongoTransaction| -> Result<()> {
        counted.fetch_add(1, Ordering::SeqCst);
        publisher.publish(tx, Paid {}).await.map(drop)
    };
    proxy.harm(|name, _| (name == "commitTransaction").then_some(Fault::Unconfirmed));
    let error = bus
        .transaction_at(IsolationLevel::RepeatableRead, 5, work)
        .await
        .unwrap_err();
    assert!(error.to_string().contains("not known whether"), "{error}");
    assert_eq!(
        (
            runs.load(Ordering::SeqCst),
            count(&store, "relaybus_outbox").await
        ),
        (1, 1)
    );
}

#[tokio::test]
async fn after_a_commit_timeout_the_store_determines_the_outcome() {
    let place = Place::new();
    let (store, proxy) = place.proxied().await;
    let mut options = TransactionOptions::default();
    options.budget = Some(WAIT_TIMEOUT);
    for is_aborted in [false, true] {
        let mut tx = store.begin(&options).await.unwrap();
        append_in(&*store, &mut tx, fresh(1), at(0)).await;
        if is_aborted {
            store
                .client()
                .database("admin")
                .run_command(doc! { "killSessions": [tx.id()] })
                .await
                .unwrap();
        }
        proxy.harm_next("commitTransaction", Fault::Held(50));
        match tx.commit().await {
            Err(CommitError::RolledBack(Error::TransactionTimeout { .. })) if is_aborted => {}
            ended => assert!(ended.is_ok() && !is_aborted, "{ended:?}"),
        }
    }
    assert_eq!(count(&store, "relaybus_outbox").await, 1);
}

/// The handler's writes still apply exactly once.
#[tokio::test]
async fn a_write_conflict_or_lost_connection_does_not_count_as_a_failed_attempt() {
    let place = Place::new();
    let (store, proxy) = place.proxied().await;
    let updates = Arc::new(AtomicU32::new(0));
    let counted = Arc::clone(&updates);
    proxy.harm(move |_, command| {
        let is_handler = command.get_str("update").is_ok_and(|name| name == "books");
        (is_handler && counted.fetch_add(1, Ordering::SeqCst) < 3).then_some(Fault::LostAnswer)
    });
    let bus = bus(&store, WAIT_TIMEOUT).await;
    // A lost connection makes the driver clear its connection pool, which fails other calls on that
    // client. The test therefore reads through a client that gets no faults.
    let observer = place.store().await;
    let sums = collection(&observer, "books");
    sums.insert_one(doc! { "_id": 0, "attempt": 0, "n": 0 })
        .await
        .unwrap();
    for _ in 0..50 {
        bus.publish_detached(Paid {}).await.unwrap();
    }
    bus.start().await.unwrap();
    until("all are handled", async || {
        observer.parts().admin.backlog().await.unwrap().is_empty()
    })
    .await;
    assert_eq!(
        sums.find_one(doc! {}).await.unwrap().unwrap(),
        doc! { "_id": 0, "attempt": 1_i64, "n": 50 }
    );
    assert!(updates.load(Ordering::SeqCst) >= 50 + 3);
    bus.stop().await.unwrap();
}

#[tokio::test]
async fn a_detached_publish_does_not_wait_for_the_transaction_around_it() {
    let place = Place::new();
    let bus = bus(&*place.store().await, WAIT_TIMEOUT).await;
    bus.transaction(async |tx| -> Result<()> {
        bus.publish(tx, Paid {}).key("k").id("another").await?;
        // relaybus-lint: allow(publish_detached): the test checks which calls are rejected
        bus.publish_detached(Paid {})
            .id("another")
            .await
            .unwrap_err();
        // relaybus-lint: allow(publish_detached): the test checks which calls are rejected
        let refused = bus.publish_detached(Paid {}).key("k").await.unwrap_err();
        assert_eq!(refused.code(), "RELAYBUS_TRANSACTION_REQUIRED");
        // relaybus-lint: allow(publish_detached): the test checks which calls are rejected
        bus.publish_detached(Paid {}).key("another").await.map(drop)
    })
    .await
    .unwrap();
}

#[tokio::test]
async fn an_aborted_or_interrupted_transaction_cannot_commit() {
    let place = Place::new();
    let store = place.store().await;
    append(&*store, [event("e")], at(0)).await;
    let lease = Worker::open(&store, &["h"], at(1))
        .await
        .claim_event("e", at(1))
        .await
        .lease;
    let mut ended = begin(&*store).await;
    ended.abort_transaction().await.unwrap();
    store
        .complete_in(
            &mut ended,
            &Completed::new(lease.clone(), RunPart::Last),
            at(1),
        )
        .await
        .unwrap_err();
    ended.commit().await.unwrap_err();
    assert_eq!(
        store.parts().outbox.inspect(&lease).await.unwrap(),
        LeaseState::Held
    );

    let mut torn = begin(&*store).await;
    assert!(
        append_in(&*store, &mut torn, fresh(1), at(0))
            .now_or_never()
            .is_none()
    );
    assert!(matches!(
        torn.commit().await,
        Err(CommitError::RolledBack(_))
    ));
}

#[tokio::test]
async fn a_first_command_that_arrives_after_the_abort_opens_no_transaction() {
    let place = Place::new();
    let (store, proxy) = place.proxied().await;
    let mut tx = begin(&*store).await;
    proxy.harm_next("findAndModify", Fault::Held(50));
    store
        .append(&mut tx, &batch(fresh(1).map(|one| one.key("k")), at(0)))
        .await
        .unwrap_err();
    tx.rollback().await.unwrap();
    proxy.deliver().await;
    append(&*place.store().await, [event("next").key("k")], at(0)).await;
}

#[relaybus::transaction(isolation = "repeatable read")]
async fn order(
    tx: &mut MongoTransaction,
    bus: &RelayBus<MongoStore>,
    store: &MongoStore,
) -> Result<(), BoxError> {
    collection(store, "orders")
        .insert_one(doc! {})
        .session(&mut *tx)
        .await?;
    bus.publish(tx, Paid {}).key("busy").await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_transactional_macro_retries_until_every_request_on_a_busy_key_has_committed() {
    let place = Place::new();
    let store = place.store().await;
    let bus = bus(&store, Duration::from_secs(60)).await;
    let client = async |_| {
        for _ in 0..5 {
            order(&bus, &bus, &store).await.unwrap();
        }
    };
    join_all((0..10).map(client)).await;
    assert_eq!(count(&store, "orders").await, 50);
    assert_eq!(bus.statistics().await.unwrap().pending, 50);
}

/// Increments a counter. On the first call, a write outside the transaction causes a conflict.
#[relaybus::transaction(isolation = "repeatable read")]
async fn add_book(
    tx: &mut ClientSession,
    store: &MongoStore,
    runs: &AtomicU32,
) -> anyhow::Result<()> {
    let books = collection(store, "books");
    let add = || books.update_one(doc! {}, doc! { "$inc": { "n": 1 } });
    books.find_one(doc! {}).session(&mut *tx).await?;
    if runs.fetch_add(1, Ordering::SeqCst) == 0 {
        add().await?;
    }
    add().session(tx).await?;
    Ok(())
}

#[tokio::test]
async fn a_write_conflict_wrapped_in_an_anyhow_error_retries_the_transaction() {
    let place = Place::new();
    let store = place.store().await;
    let bus = bus(&store, Duration::from_secs(60)).await;
    let (books, runs) = (collection(&store, "books"), AtomicU32::new(0));
    books.insert_one(doc! { "n": 0 }).await.unwrap();
    add_book(&bus, &store, &runs).await.unwrap();
    assert_eq!(runs.swap(0, Ordering::SeqCst), 2);

    let join = async |tx: &mut MongoTransaction| -> Result<(), BoxError> {
        Ok(add_book(&mut **tx, &store, &runs).await?)
    };
    bus.transaction_at(IsolationLevel::RepeatableRead, 3, join)
        .await
        .unwrap();
    assert_eq!(runs.into_inner(), 2);
    assert_eq!(books.count_documents(doc! { "n": 4 }).await.unwrap(), 1);
}

#[tokio::test]
async fn the_store_classifies_a_driver_error_wrapped_in_an_anyhow_error() {
    use relaybus::store::StoreFault;
    let place: Place = Place::new();
    let store: Arc<MongoStore> = place.store().await;
    let books = collection(&store, "books");
    books.insert_one(doc! { "n": 0 }).await.unwrap();
    let options: TransactionOptions = TransactionOptions::default();
    let mut first: MongoTransaction = store.begin(&options).await.unwrap();
    let mut second: MongoTransaction = store.begin(&options).await.unwrap();
    let add = || books.update_one(doc! {}, doc! { "$inc": { "n": 1 } });
    add().session(&mut first).await.unwrap();
    let errors: [(mongodb::error::Error, Option<StoreFault>); 4] = [
        (
            add().session(&mut second).await.unwrap_err(),
            Some(StoreFault::Conflict),
        ),
        (
            add().session(&mut second).await.unwrap_err(),
            Some(StoreFault::Aborted),
        ),
        (
            std::io::Error::other("reset").into(),
            Some(StoreFault::Broken),
        ),
        (
            store
                .db()
                .run_command(doc! { "nothing": 1 })
                .await
                .unwrap_err(),
            None,
        ),
    ];
    for (error, fault) in errors {
        assert_eq!(store.parts().backend.fault_in(&error), fault, "{error}");
        let is_transient: bool = store.parts().backend.is_serialization_failure(&error);
        let hidden: BoxError = anyhow::Error::new(error).into();
        assert_eq!(store.parts().backend.fault_in(&*hidden), fault, "{hidden}");
        assert_eq!(
            store.parts().backend.is_serialization_failure(&*hidden),
            is_transient
        );
    }
}

/// Commits the session itself in its third call.
#[consumer(Paid, id = "commits", transactional, batch = 10)]
async fn commits(
    _: &Paid,
    session: &mut ClientSession,
    store: State<MongoStore>,
    calls: State<AtomicU32>,
) -> mongodb::error::Result<()> {
    let orders = collection(&store, "orders");
    orders.insert_one(doc! {}).session(&mut *session).await?;
    if calls.fetch_add(1, Ordering::SeqCst) == 2 {
        session.commit_transaction().await?;
    }
    Ok(())
}

#[tokio::test]
async fn no_write_is_repeated_after_a_handler_has_committed_a_shared_transaction() {
    let place = Place::new();
    let store = place.store().await;
    store.db().create_collection("orders").await.unwrap();
    let builder = unsubscribed((*store).clone()).handlers(handlers![commits]);
    let builder = builder.provide((*store).clone()).provide(AtomicU32::new(0));
    let bus = builder.build().unwrap();
    bus.publish_all_detached([(); 5].map(|()| Paid {}))
        .await
        .unwrap();
    bus.drain().await.unwrap();
    assert_eq!(count(&store, "orders").await, 5);
}

#[derive(Event, serde::Serialize, serde::Deserialize)]
#[event("test.exit.v1")]
struct Exit(String);

#[consumer(Exit, id = "exits", transactional, timeout = "2s")]
async fn exits(
    exit: &Exit,
    session: &mut ClientSession,
    store: State<MongoStore>,
) -> Result<(), BoxError> {
    let orders = collection(&store, "orders");
    orders.insert_one(doc! {}).session(&mut *session).await?;
    session.commit_transaction().await?;
    match &*exit.0 {
        "fail" => Err("failed".into()),
        "postpone" => Err(Error::postponed(Duration::from_secs(60)).into()),
        "conflict" => Err(Error::SerializationFailure { source: None }.into()),
        "panic" => std::panic::resume_unwind(Box::new("injected")),
        "hang" => std::future::pending().await,
        _ => Ok(()),
    }
}

#[tokio::test]
async fn a_handler_that_has_committed_is_dead_lettered_on_every_exit() {
    let place = Place::new();
    let store = place.store().await;
    store.db().create_collection("orders").await.unwrap();
    let builder = unsubscribed((*store).clone()).handlers(handlers![exits]);
    let bus = builder.provide((*store).clone()).build().unwrap();
    let ways = ["return", "fail", "postpone", "conflict", "panic", "hang"];
    bus.publish_all_detached(ways.map(|way| Exit(way.to_owned())))
        .await
        .unwrap();
    bus.drain().await.unwrap();
    let dead = bus.statistics().await.unwrap().dead;
    assert_eq!((count(&store, "orders").await, dead), (6, 6));
}
