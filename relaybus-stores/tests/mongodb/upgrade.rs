//! Migrating a database of the TypeScript edition. The test data follows that edition's documentation.

use std::sync::{Arc, Mutex};

use futures_util::future::try_join_all;
use mongodb::IndexModel;
use mongodb::bson::{DateTime, Document, doc};
use relaybus::store::operate::ErrorId;
use relaybus::store::{DeliveryQuery, DeliveryStatus, EventQuery, EventStore};
use relaybus::{DispatcherOptions, Envelope, Event, Handler, HandlerContext, RelayBus};
use relaybus_stores::mongodb::{MongoOptions, MongoStore};
use serde::{Deserialize, Serialize};

use crate::kit::{Place, collection, count, unsubscribed};

const THEN: DateTime = DateTime::from_millis(1_700_000_000_000);
const UUID: &str = "0192f5c4-0000-7000-8000-000000000001";

#[derive(Event, Serialize, Deserialize)]
#[event("paid.v1", key = account)]
struct Paid {
    account: Option<String>,
}

fn with(mut document: Document, more: Document) -> Document {
    document.extend(more);
    document
}

fn event(id: &str, more: Document) -> Document {
    let event = doc! {
        "_id": id, "type": "paid.v1", "source": "shop", "occurredAt": THEN, "payload": {},
        "headers": {}, "key": null, "sequence": null, "correlationId": null, "causationId": null,
    };
    with(event, more)
}

fn delivery(event: &str, status: &str, more: Document) -> Document {
    let delivery = doc! {
        "eventId": event, "handler": "book", "status": status, "attempts": 0, "dueAt": THEN,
        "createdAt": THEN, "updatedAt": THEN, "completedAt": null, "lastError": null,
    };
    with(delivery, more)
}

/// Inserts these documents of the TypeScript edition, and returns a store that is not set up yet.
async fn old(
    place: &Place,
    options: MongoOptions,
    events: Vec<Document>,
    deliveries: Vec<Document>,
) -> MongoStore {
    let store = options.connect(&place.url).await.unwrap();
    let index = IndexModel::builder().keys(doc! { "eventId": 1, "handler": 1 });
    let old = collection(&store, "relaybus_deliveries");
    old.create_index(index.build()).await.unwrap();
    old.insert_many(deliveries).await.unwrap();
    collection(&store, "relaybus_events")
        .insert_many(events)
        .await
        .unwrap();
    store
}

/// Starts a bus. Also returns a log with the event id and attempt number of each handler call.
async fn started(store: &MongoStore) -> (RelayBus<MongoStore>, Arc<Mutex<Vec<String>>>) {
    let runs = Arc::new(Mutex::new(Vec::new()));
    let noted = Arc::clone(&runs);
    let book = Handler::new(
        "book",
        move |event: Envelope<Paid>, context: HandlerContext| {
            noted
                .lock()
                .unwrap()
                .push(format!("{} {}", event.id, context.attempt()));
            std::future::ready(())
        },
    );
    let bus = unsubscribed(store.clone())
        .source("shop")
        .handler(book)
        .dispatcher(DispatcherOptions::default().enabled(false))
        .build()
        .unwrap();
    bus.start().await.unwrap();
    (bus, runs)
}

#[tokio::test]
async fn after_a_migration_only_the_unfinished_deliveries_of_a_key_run_in_order() {
    let (place, now) = (Place::new(), DateTime::now());
    let keyed = |id, sequence: i32| event(id, doc! { "key": "$a.b", "sequence": sequence });
    let next_year = DateTime::from_millis(now.timestamp_millis() + 365 * 86_400_000);
    let events = vec![
        keyed("z", 1),
        keyed("y", 2),
        keyed("x", 3),
        keyed(UUID, 10),
        event("delayed", doc! {}),
        event("of-0.2", doc! { "handlers": ["book"], "completedAt": now }),
    ];
    let deliveries = vec![
        delivery("z", "completed", doc! { "completedAt": now }),
        delivery(
            "y",
            "processing",
            doc! { "attempts": 2, "dueAt": next_year },
        ),
        delivery("x", "pending", doc! { "lane": "parked" }),
        delivery(UUID, "pending", doc! {}),
        delivery("delayed", "pending", doc! { "dueAt": next_year }),
    ];
    let store = old(&place, place.options(), events, deliveries).await;
    let (bus, runs) = started(&store).await;
    assert_eq!(bus.purge_expired().await.unwrap().events, 0);
    for id in ["z", "of-0.2", "new"] {
        let account = Some("$a.b".to_owned());
        bus.publish_detached(Paid { account }).id(id).await.unwrap();
    }
    bus.drain().await.unwrap();
    store.setup().await.unwrap();
    bus.drain().await.unwrap();
    assert_eq!(
        *runs.lock().unwrap(),
        ["y 3", "x 1", &format!("{UUID} 1"), "new 1"]
    );
    assert_eq!(bus.statistics().await.unwrap().pending, 1);
    assert_eq!(count(&store, "relaybus_deliveries").await, 5);
}

#[tokio::test]
async fn envelopes_dead_letters_and_the_history_are_migrated() {
    let (place, now) = (Place::new(), DateTime::now());
    let envelope = doc! {
        "payload": { "z": [1, 1.7e12, 0.5, 1e21, 5e-324], "a.b": { "$date": "ä\"\n" }, "n": null },
        "headers": { "tenant": "acme" }, "correlationId": "c", "causationId": "d",
    };
    let error = doc! { "name": "Error", "message": "no" };
    let deliveries = vec![
        delivery(
            "e",
            "dead",
            doc! { "attempts": 10, "lastError": error, "updatedAt": now },
        ),
        delivery(
            "e",
            "completed",
            doc! { "handler": "mail", "completedAt": now },
        ),
    ];
    let options = place.options().completion_history(true);
    let store = old(&place, options, vec![event("e", envelope)], deliveries).await;
    let (bus, runs) = started(&store).await;

    let event = &bus.list_events(&EventQuery::all()).await.unwrap().events[0];
    let payload = r#"{"z":[1,1700000000000,0.5,1e+21,5e-324],"a.b":{"$date":"ä\"\n"},"n":null}"#;
    assert_eq!(event.payload.as_str(), payload);
    assert_eq!(event.headers.as_json(), r#"{"tenant":"acme"}"#);
    assert_eq!((&*event.source, &*event.correlation_id), ("shop", "c"));
    assert_eq!(event.causation_id.as_deref(), Some("d"));
    assert_eq!(event.occurred_at.as_millis(), THEN.timestamp_millis());

    let listed = bus.list_deliveries(&DeliveryQuery::all()).await.unwrap();
    let [dead, completed] = listed.deliveries.try_into().unwrap();
    assert_eq!(completed.status, DeliveryStatus::Completed);
    assert_eq!((dead.status, dead.attempts), (DeliveryStatus::Dead, 10));
    assert_eq!(
        dead.last_error.unwrap(),
        r#"{"name":"Error","message":"no"}"#
    );
    let groups = store.parts().admin.dead_groups(None, 5, 5);
    let kind = ErrorId::of(dead.id.handler(), r#"{"name":"Error","message":"no"}"#);
    assert_eq!(groups.await.unwrap()[0].error_id, kind);
    bus.requeue(&[dead.id]).await.unwrap();
    bus.drain().await.unwrap();
    assert_eq!(*runs.lock().unwrap(), ["e 1"]);
}

/// An invalid document interrupts the migration.
#[tokio::test]
async fn concurrent_setups_finish_an_interrupted_migration() {
    let (place, ids) = (Place::new(), || {
        (0..900).map(|number| format!("e{number:03}"))
    });
    let events = ids().map(|id| event(&id, doc! { "key": &id, "sequence": 1 }));
    let deliveries = ids().map(|id| {
        delivery(
            &id,
            if id == "e250" { "paused" } else { "pending" },
            doc! {},
        )
    });
    let store = old(
        &place,
        place.options(),
        events.collect(),
        deliveries.collect(),
    )
    .await;

    let error = store.setup().await.unwrap_err().to_string();
    assert!(error.contains("`status` of the event `e250`"), "{error}");
    assert!(count(&store, "relaybus_outbox").await > 0);
    let error = store
        .parts()
        .backend
        .verify()
        .await
        .unwrap_err()
        .to_string();
    assert!(error.contains("not been migrated yet"), "{error}");

    let mend = doc! { "$set": { "status": "pending" } };
    collection(&store, "relaybus_deliveries")
        .update_many(doc! {}, mend)
        .await
        .unwrap();
    try_join_all((0..4).map(|_| store.setup())).await.unwrap();
    store.parts().backend.verify().await.unwrap();

    // All deliveries have the same sequence number, but pagination must still list each one once.
    let (bus, _) = started(&store).await;
    let (mut query, mut listed) = (Some(DeliveryQuery::all().limit(200)), Vec::new());
    while let Some(asked) = query {
        let page = bus.list_deliveries(&asked).await.unwrap();
        listed.extend(
            page.deliveries
                .iter()
                .map(|one| one.id.event_id().to_string()),
        );
        query = page.next.map(|next| asked.after(next));
    }
    assert_eq!(listed, ids().collect::<Vec<_>>());
}

#[tokio::test]
async fn setup_rejects_old_data_that_was_restored_without_indexes() {
    let place = Place::new();
    let (events, deliveries) = (
        vec![event("e", doc! {})],
        vec![delivery("e", "pending", doc! {})],
    );
    let store = old(&place, place.options(), events, deliveries).await;
    let restored = collection(&store, "relaybus_deliveries");
    restored.drop_indexes().await.unwrap();
    for rejected in [store.setup().await, store.parts().backend.verify().await] {
        let error = rejected.unwrap_err().to_string();
        assert!(error.contains("createIndex"), "{error}");
    }

    let index = IndexModel::builder().keys(doc! { "eventId": 1, "handler": 1 });
    restored.create_index(index.build()).await.unwrap();
    let (bus, runs) = started(&store).await;
    bus.drain().await.unwrap();
    assert_eq!(*runs.lock().unwrap(), ["e 1"]);
}

#[tokio::test]
async fn unrelated_collections_with_the_same_names_are_not_migrated() {
    let place = Place::new();
    let store = place.store().await;
    for name in ["relaybus_events", "relaybus_deliveries"] {
        collection(&store, name)
            .insert_one(doc! { "parcel": 7 })
            .await
            .unwrap();
    }
    store.setup().await.unwrap();
    assert_eq!(count(&store, "relaybus_outbox").await, 0);
}
