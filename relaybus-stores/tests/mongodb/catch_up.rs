//! The catch-up of a new handler on MongoDB. It waits for every open transaction, so each test has its own server.

use std::time::Duration;

use mongodb::bson::doc;
use mongodb::options::{ClientOptions, ServerApi, ServerApiVersion};
use mongodb::{Client, Database};
use relaybus::clock::{Clock, SystemClock, Timestamp};
use relaybus::store::{EventStore, StoreTransaction};
use relaybus::{Envelope, Event, Handler, RelayBus};
use relaybus_servers::mongodb::Mongodb;
use relaybus_stores::mongodb::{MongoOptions, MongoStore};

use crate::kit::{Draft, Place, append, append_in, begin, event, until};
use crate::log::Warnings;
use crate::proxy::Fault;
use crate::silence::create_user;
use crate::subscribers::{Note, Recorder, subscribe};

const HISTORY_LOST: i32 = 286;

/// One publisher's cache predates the subscription, so at first only every other event of the key has a delivery.
#[tokio::test]
async fn two_publishers_that_share_a_key_leave_no_holes() {
    let server = Mongodb::replica_set(1).unwrap();
    for is_first in [true, false] {
        let place = Place::at(&server.url());
        let open = async || MongoStore::clone(&*place.store().await);
        let (store, stale, fresh) = (open().await, open().await, open().await);
        if !is_first {
            subscribe(&store, "old").await;
        }
        let [stale, fresh] = [stale, fresh].map(|store| RelayBus::builder(store).build().unwrap());
        stale.publish_detached(Note(0)).key("k").await.unwrap();
        let worker = Recorder::start(store, "new").await;
        let mut last: u32 = 0;
        until("the catch-up ends", async || {
            let has_ended: bool = worker.has_caught_up().await;
            for bus in [&stale, &fresh] {
                last += 1;
                bus.publish_detached(Note(last)).key("k").await.unwrap();
            }
            // sleep: limits the rate of the traffic.
            tokio::time::sleep(Duration::from_millis(50)).await;
            has_ended
        })
        .await;
        let owed = Vec::from_iter(u32::from(!is_first)..=last);
        assert_eq!(worker.finish().await, owed);
    }
}

#[tokio::test]
async fn without_inprog_the_transaction_of_another_user_is_not_missed() {
    const WAITING: &str = "transactions of other database users";
    let (server, root) = with_two_users().await;
    let warnings = Warnings::collect();

    // A single user sees all of the store's transactions, and does not wait out their lifetime.
    let own = RelayBus::builder(login(&server, "worker").await);
    let own: RelayBus<MongoStore> = own.build().unwrap();
    own.start().await.unwrap();
    subscribe(own.store(), "old").await;
    let keys = root.client().database("shop");
    let keys = keys.collection("relaybus_keys");
    let migration = doc! { "_id": { "upgrade": "typescript" } };
    keys.insert_one(migration).await.unwrap();
    let mut late = begin(own.store()).await;
    own.publish(&mut late, Note(1)).await.unwrap();
    let worker = Recorder::start(login(&server, "worker").await, "first").await;
    worker.until_blocked().await;
    late.commit().await.unwrap();
    assert_eq!(
        (worker.finish().await, warnings.count(WAITING)),
        (vec![1], 0)
    );

    let api = RelayBus::builder(login(&server, "shop").await);
    let api: RelayBus<MongoStore> = api.build().unwrap();
    let mut late = begin(api.store()).await;
    api.publish(&mut late, Note(2)).await.unwrap();
    // The open transaction keeps its longer lifetime, so a slow machine does not end it.
    let shorten = doc! { "setParameter": 1, "transactionLifetimeLimitSeconds": 3 };
    root.run_command(shorten).await.unwrap();
    let worker = Recorder::start(login(&server, "worker").await, "second").await;
    until("the catch-up waits", async || {
        warnings.count(WAITING) > 0 || worker.has_caught_up().await
    })
    .await;
    // sleep: a catch-up that did not wait would search meanwhile.
    tokio::time::sleep(Duration::from_secs(2)).await;
    late.commit().await.unwrap();
    assert_eq!(worker.finish().await, [2]);
}

/// The proxy gives the server's answer, because a real oplog loses nothing before it has hundreds of megabytes.
#[tokio::test]
async fn a_mark_that_the_oplog_has_lost_brings_the_events_of_one_transaction_lifetime() {
    let (server, warnings) = (Mongodb::replica_set(1).unwrap(), Warnings::collect());
    let place = Place::at(&server.url());
    let (store, proxy) = place.proxied().await;
    proxy.harm(|_, command| {
        let text = String::from_utf8_lossy(command.as_bytes());
        (text.contains("startAtOperationTime")).then_some(Fault::Held(HISTORY_LOST))
    });
    subscribe(&*store, "old").await;
    let ago = |seconds: u64| -> Timestamp {
        SystemClock::default()
            .now()
            .before(Duration::from_secs(seconds))
    };
    append(&*store, [note("0")], ago(120)).await;
    let mut late = begin(&*store).await;
    append_in(&*store, &mut late, [note("1")], ago(50)).await;
    let worker = Recorder::start(MongoStore::clone(&store), "new").await;
    worker.until_blocked().await;
    late.commit().await.unwrap();
    assert_eq!(worker.finish().await, [1]);
    assert_eq!(warnings.count("no change stream shows"), 1);
}

/// A restore drops the outbox, which ends every change stream that begins at an earlier mark.
#[tokio::test]
async fn a_restored_mark_does_not_hold_its_handler() {
    let (server, warnings) = (Mongodb::replica_set(1).unwrap(), Warnings::collect());
    let open = async || {
        let options: MongoOptions = MongoOptions::new().database("shop");
        options.connect(&server.url()).await.unwrap()
    };
    let api: RelayBus<MongoStore> = RelayBus::builder(open().await).build().unwrap();
    api.start().await.unwrap();
    let mut blocker = begin(api.store()).await;
    api.publish(&mut blocker, Note(0)).await.unwrap();
    let stopped = Recorder::start(open().await, "new").await;
    stopped.bus.stop().await.unwrap();
    blocker.commit().await.unwrap();
    let client = Client::with_uri_str(server.url()).await.unwrap();
    let outbox = client.database("shop").collection::<()>("relaybus_outbox");
    outbox.drop().await.unwrap();
    let worker = Recorder::start(open().await, "new").await;
    worker.bus.publish_detached(Note(1)).await.unwrap();
    assert_eq!(worker.finish().await, [1]);
    assert_eq!(warnings.count("no change stream shows"), 1);
}

/// Three of every four listings omit the transaction, as the server does while it begins an operation.
#[tokio::test]
async fn a_transaction_that_three_listings_omit_is_not_missed() {
    let server = Mongodb::replica_set(1).unwrap();
    let place = Place::at(&server.url());
    let ((store, proxy), mut listings) = (place.proxied().await, 0);
    proxy.harm(move |_, command| {
        let is_listing: bool = String::from_utf8_lossy(command.as_bytes()).contains("$currentOp");
        listings += u32::from(is_listing);
        (is_listing && listings % 4 != 0).then_some(Fault::Emptied)
    });
    subscribe(&*store, "old").await;
    let mut late = begin(&*store).await;
    append_in(
        &*store,
        &mut late,
        [note("1")],
        SystemClock::default().now(),
    )
    .await;
    let worker = Recorder::start(MongoStore::clone(&store), "new").await;
    worker.until_blocked().await;
    assert!(!worker.has_caught_up().await);
    late.commit().await.unwrap();
    assert_eq!(worker.finish().await, [1]);
}

#[tokio::test]
async fn a_role_without_change_streams_cannot_add_a_subscription() {
    let (server, root) = with_two_users().await;
    let actions = [
        "find",
        "insert",
        "update",
        "remove",
        "createCollection",
        "createIndex",
        "listIndexes",
        "listCollections",
    ];
    let privilege =
        doc! { "resource": { "db": "shop", "collection": "" }, "actions": actions.to_vec() };
    for command in [
        doc! { "createRole": "narrow", "privileges": [privilege], "roles": [] },
        doc! { "createUser": "narrow", "pwd": "secret", "roles": ["narrow"] },
    ] {
        root.run_command(command).await.unwrap();
    }
    Recorder::start(login(&server, "worker").await, "old")
        .await
        .finish()
        .await;
    Recorder::start(login(&server, "narrow").await, "old")
        .await
        .finish()
        .await;
    let handler = Handler::new("new", |_: Envelope<Note>, _| async {});
    let bus = RelayBus::builder(login(&server, "narrow").await)
        .handler(handler)
        .build()
        .unwrap();
    let error: String = bus.start().await.unwrap_err().to_string();
    assert!(error.contains("grant it `changeStream`"), "{error}");
    assert_eq!(bus.admin().subscriptions().await.unwrap().len(), 1);
}

#[tokio::test]
async fn a_client_with_the_strict_stable_api_publishes_and_waits_for_transactions() {
    let (server, warnings) = (Mongodb::replica_set(1).unwrap(), Warnings::collect());
    let plain = MongoOptions::new()
        .database("shop")
        .connect(&server.url())
        .await
        .unwrap();
    Recorder::start(plain, "old").await.finish().await;
    let strict = async || {
        let mut options = ClientOptions::parse(server.url()).await.unwrap();
        options.server_api = Some(
            ServerApi::builder()
                .version(ServerApiVersion::V1)
                .strict(true)
                .build(),
        );
        let client = Client::with_options(options).unwrap();
        MongoOptions::new()
            .database("shop")
            .with_client(client)
            .unwrap()
    };
    let api: RelayBus<MongoStore> = RelayBus::builder(strict().await).build().unwrap();
    api.start().await.unwrap();
    api.publish_detached(Note(1)).await.unwrap();
    assert_eq!(
        Recorder::start(strict().await, "old").await.finish().await,
        [1]
    );
    let worker = Recorder::start(strict().await, "new").await;
    until("the catch-up waits", async || {
        warnings.count("without the strict Stable API") > 0
    })
    .await;
    assert!(!worker.has_caught_up().await);
    assert_eq!(
        worker
            .bus
            .store()
            .parts()
            .subscriptions
            .open_transactions()
            .await
            .unwrap(),
        [""; 0]
    );
}

fn note(number: &str) -> Draft {
    let draft: Draft = event(number).event_type(Note::TYPE.as_str());
    draft.payload(number).to(&["old"])
}

/// Starts a server whose users `shop` and `worker` lack `inprog`. Also returns an administrator's connection.
async fn with_two_users() -> (Mongodb, Database) {
    let mut key = tempfile::NamedTempFile::new().unwrap();
    std::io::Write::write_all(&mut key, b"thesharedkeyofthemembers").unwrap();
    let key_file: String = format!("--keyFile={}", key.path().display());
    let server = Mongodb::replica_set_with(1, &[&key_file]).unwrap();
    create_user(&server).await;
    let root = Client::with_uri_str(url_of(&server, "root")).await.unwrap();
    let root: Database = root.database("admin");
    let privilege = doc! { "resource": { "cluster": true }, "actions": ["getParameter"] };
    for command in [
        doc! { "createRole": "worker", "privileges": [privilege], "roles": [{ "role": "readWrite", "db": "shop" }] },
        doc! { "createUser": "worker", "pwd": "secret", "roles": ["worker"] },
    ] {
        root.run_command(command).await.unwrap();
    }
    (server, root)
}

async fn login(server: &Mongodb, user: &str) -> MongoStore {
    let options: MongoOptions = MongoOptions::new().database("shop");
    options.connect(&url_of(server, user)).await.unwrap()
}

fn url_of(server: &Mongodb, user: &str) -> String {
    server.url().replace("://", &format!("://{user}:secret@"))
}
