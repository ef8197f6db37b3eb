//! The schema revision: collections of an older release and of a newer one.

use mongodb::bson::{Document, doc};
use relaybus::store::EventStore;
use relaybus_stores::MongoStore;

use crate::kit::{Place, collection};
use crate::proxy::Fault;

/// Returns the oldest schema revision that may read the collections, and their current revision.
async fn marker(store: &MongoStore) -> (i64, i64) {
    let found = collection(store, "relaybus_meta").find_one(doc! {}).await;
    let found = found.unwrap().unwrap();
    let number = |name: &str| found.get_i64(name).unwrap();
    (number("version"), number("revision"))
}

async fn set(store: &MongoStore, fields: Document) {
    let meta = collection(store, "relaybus_meta");
    let update = meta.update_one(doc! {}, doc! { "$set": fields });
    update.await.unwrap();
}

/// The collections are also usable without one.
#[tokio::test]
async fn setup_adds_a_missing_schema_revision() {
    let place = Place::new();
    let store = place.store().await;
    collection(&store, "relaybus_meta").drop().await.unwrap();
    store.parts().backend.verify().await.unwrap();
    tokio::try_join!(store.setup(), store.setup(), store.setup()).unwrap();
    assert_eq!(marker(&store).await, (6, 6));

    set(&store, doc! { "version": 3_i64 }).await;
    store.setup().await.unwrap();
    assert_eq!(marker(&store).await, (6, 6));
}

#[derive(relaybus::Event, serde::Serialize, serde::Deserialize)]
#[event("note.v1")]
struct Note {}

#[tokio::test]
async fn a_publisher_must_read_meta_but_needs_no_other_privilege_on_it() {
    let place = Place::new();
    let (store, proxy) = place.proxied().await;
    let bus = || relaybus::RelayBus::builder(MongoStore::clone(&store)).build();
    proxy.harm(|name, command| {
        (command.get_str(name).ok() == Some("relaybus_meta")).then_some(Fault::Held(13))
    });
    let never_started = bus().unwrap();
    let published = never_started.publish_detached(Note {}).await.map(drop);
    for rejected in [
        store.setup().await,
        store.parts().backend.verify().await,
        published,
    ] {
        let error = rejected.unwrap_err().to_string();
        assert!(error.contains("grant it `find`"), "{error}");
    }

    proxy.harm(|name, command| {
        let is_on_meta = command.get_str(name).ok() == Some("relaybus_meta");
        (is_on_meta && !matches!(name, "find" | "aggregate")).then_some(Fault::Held(13))
    });
    let started = bus().unwrap();
    started.start().await.unwrap();
    started.publish_detached(Note {}).await.unwrap();

    proxy.heal();
    collection(&store, "relaybus_meta").drop().await.unwrap();
    proxy.harm(|name, _| (name == "update").then_some(Fault::Held(13)));
    store.setup().await.unwrap();
}

/// `setup` leaves the newer schema unchanged.
#[tokio::test]
async fn a_newer_schema_revision_is_accepted_until_it_raises_the_minimum_reader() {
    let place = Place::new();
    let store = place.store().await;
    set(&store, doc! { "revision": 9_i64 }).await;
    let outbox = collection(&store, "relaybus_outbox");
    outbox.drop_index("dead").await.unwrap();
    let redefined = doc! { "name": "dead", "key": { "x": 1, "tenant": 1 } };
    let create = doc! { "createIndexes": "relaybus_outbox", "indexes": [redefined] };
    store.db().run_command(create).await.unwrap();
    store.setup().await.unwrap();
    store.parts().backend.verify().await.unwrap();
    assert_eq!(marker(&store).await, (6, 9));

    set(&store, doc! { "version": 9_i64 }).await;
    for rejected in [store.setup().await, store.parts().backend.verify().await] {
        let error = rejected.unwrap_err().to_string();
        assert!(error.contains("upgrade the program"), "{error}");
    }
}
