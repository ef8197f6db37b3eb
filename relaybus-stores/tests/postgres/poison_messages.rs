//! Poison messages: an event that crashes its worker or cannot be read, among healthy events.

use std::time::Duration;

use relaybus::store::{DeliveryQuery, DeliveryStatus, EventStore};
use relaybus_stores::PostgresStore;
use sqlx::{AssertSqlSafe, Executor};

use crate::crashes;
use crate::kit::{Schema, Worker, at, connect, ids, named, url};

/// Opens a store with a short takeover margin, which is safe because all processes share this machine's clock.
fn open(place: &str) -> PostgresStore {
    let (schema, url) = place.split_once(' ').unwrap();
    PostgresStore::builder(url)
        .schema(schema)
        .max_connections(4)
        .takeover_margin(Duration::from_millis(200))
        .build()
        .unwrap()
}

/// Not a test: the entry point of the worker process that the poison message tests start.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker() {
    if let Some(place) = crashes::place() {
        crashes::work(open(&place)).await;
    }
}

async fn opened() -> (Schema, String, PostgresStore) {
    let schema = Schema::new();
    let place = format!("{} {}", schema.name, url());
    let store = open(&place);
    (schema, place, store)
}

crashes::only_culprits_die!("poison_messages::a_worker", opened());

/// Another program has written an invalid event id. That delivery is dead-lettered, and the claim continues.
#[tokio::test]
async fn an_unreadable_event_blocks_no_other_delivery() {
    let (schema, _, store) = opened().await;
    store.setup().await.unwrap();
    let events = named(&["foreign", "next"], Some("k"), at(0));
    store.parts().outbox.append_alone(&events).await.unwrap();
    let text = "UPDATE {}.relaybus_deliveries SET event_id = '\\x0102' WHERE event_id = '\\x00666f726569676e';
        UPDATE {}.relaybus_events SET id = '\\x0102' WHERE id = '\\x00666f726569676e'";
    let text = AssertSqlSafe(text.replace("{}", &schema.name));
    connect().await.execute(text).await.unwrap();
    let mut worker = Worker::new(&store, &["h"], at(0)).await;
    let mut claimed = worker.claim(5, at(1)).await;
    claimed.extend(worker.claim(5, at(2)).await);
    assert_eq!(ids(&claimed), ["next"]);
    let listed = store
        .parts()
        .admin
        .list_deliveries(&DeliveryQuery::all(), at(2))
        .await;
    let mut dead = listed.unwrap().deliveries;
    dead.retain(|one| one.status == DeliveryStatus::Dead);
    assert_eq!(dead.len(), 1);
    assert!(
        dead[0]
            .last_error
            .as_ref()
            .unwrap()
            .contains("cannot be read")
    );
    store.parts().backend.close().await.unwrap();
}
