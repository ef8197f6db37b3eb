//! Servers and clients that are configured as in production.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use mongodb::bson::{Document, doc};
use mongodb::{Client, ClientSession};
use relaybus::store::{DeliveryQuery, DeliveryStatus, EventStore};
use relaybus::{BoxError, Envelope, Event, Handler, State, consumer};
use relaybus_servers::mongodb::{Mongodb, Sharded};
use relaybus_stores::mongodb::{MongoOptions, MongoStore};
use serde::{Deserialize, Serialize};

use crate::kit::*;
use crate::proxy::Fault;

#[derive(Event, Serialize, Deserialize)]
#[event("report.asked.v1")]
struct Asked;

#[consumer(Asked, id = "reports", transactional, retry(attempts = 1))]
async fn slow_report(
    _: &Asked,
    session: &mut ClientSession,
    state: State<(MongoStore, Arc<AtomicUsize>)>,
) -> Result<(), BoxError> {
    let (store, runs) = &*state;
    runs.fetch_add(1, SeqCst);
    loop {
        collection(store, "reports")
            .insert_one(doc! {})
            .session(&mut *session)
            .await?;
        // sleep: the handler's work, until the server ends its transaction.
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
}

#[tokio::test]
async fn the_store_works_with_low_server_limits_on_transaction_lifetime_and_pipeline_length() {
    let limits = [
        "--setParameter=transactionLifetimeLimitSeconds=1",
        "--setParameter=internalPipelineLengthLimit=50",
    ];
    let server = Mongodb::replica_set_with(1, &limits).unwrap();
    let place = Place::at(&server.url());
    let (store, runs) = (place.store().await, Arc::new(AtomicUsize::new(0)));
    let bus =
        unsubscribed(MongoStore::clone(&store)).provide((MongoStore::clone(&store), runs.clone()));
    let bus = bus
        .handlers(relaybus::handlers![slow_report])
        .build()
        .unwrap();
    bus.start().await.unwrap();
    bus.publish_detached(Asked).await.unwrap();
    let dead = async || {
        store
            .parts()
            .admin
            .list_deliveries(&DeliveryQuery::all().status(DeliveryStatus::Dead), at(0))
            .await
            .unwrap()
            .deliveries
    };
    until(
        "the handler that outlasts the limit is dead-lettered",
        async || !dead().await.is_empty(),
    )
    .await;
    assert_eq!(
        runs.load(SeqCst),
        4,
        "three free attempts, and one that counts"
    );
    assert!(
        dead().await[0]
            .last_error
            .as_ref()
            .unwrap()
            .contains("`transactionLifetimeLimitSeconds`")
    );
    bus.stop().await.unwrap();

    let store = place.store().await;
    let names: Vec<String> = (0..50).map(|number| format!("h{number}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    append(
        &*store,
        fresh(6)
            .enumerate()
            .map(|(key, event)| event.key(&key.to_string()).to(&names)),
        at(0),
    )
    .await;
    assert_eq!(
        Worker::open(&store, &names, at(0))
            .await
            .claim_all(300, at(1))
            .await
            .len(),
        300
    );
}

#[tokio::test]
async fn an_index_is_built_while_a_replica_set_member_is_down() {
    let mut set = Mongodb::replica_set(3).unwrap();
    let place = Place::at(&set.url());
    append(&*place.store().await, fresh(1), at(0)).await;
    let secondary: usize = (set.primary().unwrap() + 1) % 3;
    set.process(secondary).kill();
    let store = place
        .options()
        .completion_history(true)
        .connect(&place.url)
        .await
        .unwrap();
    tokio::time::timeout(WAIT_TIMEOUT, store.complete_setup())
        .await
        .unwrap()
        .unwrap();
}

#[tokio::test]
async fn a_publish_does_not_inherit_the_read_preference_of_its_transaction() {
    let place = Place::new();
    let store = place
        .options()
        .connect(format!("{}&readPreference=secondaryPreferred", place.url))
        .await
        .unwrap();
    store.setup().await.unwrap();
    let mut session = store.client().start_session().await.unwrap();
    session.start_transaction().await.unwrap();
    store
        .append(
            &mut session,
            &batch([event("a").key("k"), event("b")], at(0)),
        )
        .await
        .unwrap();
    session.commit_transaction().await.unwrap();
    assert_eq!(count(&store, "relaybus_outbox").await, 2);
}

#[tokio::test]
async fn on_a_sharded_cluster_a_commit_wakes_the_publishing_process_at_once() {
    let cluster = Sharded::start().unwrap();
    let place = Place::at(&cluster.url());
    let (store, wakes) = (place.store().await, Arc::new(AtomicUsize::new(0)));
    let counted = wakes.clone();
    let _watching = store
        .parts()
        .outbox
        .watch(Arc::new(move || {
            counted.fetch_add(1, SeqCst);
        }))
        .await
        .unwrap();
    for event in [event("a"), event("b").key("k")] {
        let before: usize = wakes.load(SeqCst);
        append(&*store, [event], at(0)).await;
        assert!(wakes.load(SeqCst) > before);
    }
    assert_eq!(
        Worker::open(&store, &["h"], at(0))
            .await
            .drain(at(1))
            .await
            .len(),
        2
    );
}

#[tokio::test]
async fn a_store_with_only_one_connection_falls_back_to_polling() {
    let place = Place::new();
    let client = Client::with_uri_str(format!(
        "{}&maxPoolSize=1&appName={}",
        place.url, place.name
    ))
    .await
    .unwrap();
    let handled = Arc::new(AtomicUsize::new(0));
    let counted = handled.clone();
    let handler = Handler::new("h", move |_: Envelope<Asked>, _| {
        counted.fetch_add(1, SeqCst);
        std::future::ready(())
    });
    let bus = unsubscribed(place.options().with_client(client).unwrap())
        .handler(handler)
        .build()
        .unwrap();
    bus.start().await.unwrap();
    // If a change stream occupied the only connection, each command would wait for ten seconds.
    for count in 1..=10 {
        tokio::time::timeout(WAIT_TIMEOUT, bus.publish_detached(Asked))
            .await
            .unwrap()
            .unwrap();
        // An overloaded machine can lose the lease, which repeats a call.
        until("it is handled", async || handled.load(SeqCst) >= count).await;
    }
    let admin = Client::with_uri_str(&place.url)
        .await
        .unwrap()
        .database("admin");
    until("no stream is open", async || {
        let streams: Document = doc! { "currentOp": 1, "appName": &place.name, "op": "getmore" };
        admin
            .run_command(streams)
            .await
            .unwrap()
            .get_array("inprog")
            .unwrap()
            .is_empty()
    })
    .await;
    bus.stop().await.unwrap();
}

#[tokio::test]
async fn a_collection_with_a_default_collation_is_rejected() {
    for name in ["relaybus_outbox", "relaybus_keys", "relaybus_meta"] {
        let place = Place::new();
        let store = place.options().connect(&place.url).await.unwrap();
        store
            .db()
            .run_command(doc! { "create": name, "collation": { "locale": "en", "strength": 2 } })
            .await
            .unwrap();
        let error = store.setup().await.unwrap_err();
        assert!(
            error
                .to_string()
                .contains(&format!("`{name}` has a default collation")),
            "{error}"
        );
        assert!(store.parts().backend.verify().await.is_err());
    }
}

#[tokio::test]
async fn errors_name_the_rejected_option_and_never_the_password() {
    for (url, words) in [
        (
            "mongodb://me:hunter2@host/shop?w=1&compressors=zstd&appName=a",
            "`compressors`",
        ),
        (
            "mongodb://me:hunter2@host/shop?maxPoolSize=many",
            "`maxPoolSize`",
        ),
        (
            "mongodb://me:hunter2@host/shop?retryWrite=true&ssl=maybe",
            "`retryWrite`",
        ),
        ("mongodb://me:a?hunter2=b/@host/shop", "percent-encode"),
    ] {
        let error = MongoOptions::new().connect(url).await.unwrap_err();
        assert!(
            error.to_string().contains(words) && !format!("{error:?}").contains("hunter2"),
            "{error:?}"
        );
    }
}

#[tokio::test]
async fn a_write_that_no_majority_confirms_is_reported_as_such() {
    let place = Place::new();
    let (store, proxy) = place.proxied().await;
    let mut worker = Worker::open(&store, &["h"], at(0)).await;
    proxy.harm_next("update", Fault::Unconfirmed);
    let error = worker.turn(&[], 1, 1, at(20)).await.unwrap_err();
    assert!(error.to_string().contains("no majority"), "{error}");
}
