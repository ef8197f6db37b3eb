//! Upgrades the MongoDB documents and indexes that each earlier release wrote.

use std::collections::BTreeSet;
use std::time::Duration;

use mongodb::Database;
use mongodb::bson::{Document, doc};
use relaybus::store::EventStore;
use relaybus_servers::mongodb::SERVICE;
use relaybus_stores::mongodb::{MongoOptions, MongoStore};

use crate::{assert_same_schema, features, read, scenario, timers};

#[tokio::test]
async fn data_of_0_2_0_survives_the_upgrade() {
    check("0.2.0").await;
}

#[tokio::test]
async fn data_of_0_3_0_survives_the_upgrade() {
    check("0.3.0").await;
}

#[tokio::test]
async fn data_of_0_4_0_survives_the_upgrade() {
    check("0.4.0").await;
}

#[tokio::test]
async fn data_of_0_5_0_survives_the_upgrade() {
    check("0.5.0").await;
}

#[tokio::test]
async fn data_of_0_6_0_survives_the_upgrade() {
    check("0.6.0").await;
}

#[tokio::test]
async fn data_of_0_7_0_survives_the_upgrade() {
    check("0.7.0").await;
}

#[tokio::test]
async fn data_of_0_8_0_survives_the_upgrade() {
    check("0.8.0").await;
}

#[tokio::test]
async fn data_of_0_9_0_survives_the_upgrade() {
    check("0.9.0").await;
}

#[tokio::test]
async fn data_of_0_10_0_survives_the_upgrade() {
    check("0.10.0").await;
}

#[tokio::test]
async fn data_of_0_11_0_survives_the_upgrade() {
    check("0.11.0").await;
}

#[tokio::test]
async fn data_of_0_12_0_survives_the_upgrade() {
    check("0.12.0").await;
}

#[tokio::test]
async fn data_of_0_13_0_survives_the_upgrade() {
    check("0.13.0").await;
}

async fn check(release: &str) {
    let server = SERVICE.shared().unwrap();
    let upgraded = empty(&server, release, "upgraded").await;
    let fresh = empty(&server, release, "fresh").await;
    for line in read(release, "mongodb.jsonl").lines() {
        let command: Document = serde_json::from_str(line).unwrap();
        let response = upgraded.db().run_command(command).await.unwrap();
        assert!(!response.contains_key("writeErrors"), "{response}");
    }

    upgraded.complete_setup().await.unwrap();
    fresh.setup().await.unwrap();
    let mut second: Option<MongoStore> = None;
    if features::are_in(release) {
        second = Some(set_up_second(&server, upgraded.db(), false).await);
        set_up_second(&server, fresh.db(), false).await;
    }
    let mut with_timers = None;
    if timers::are_in(release) {
        with_timers = Some(set_up_second(&server, upgraded.db(), true).await);
        set_up_second(&server, fresh.db(), true).await;
    }
    assert_same_schema(&schema(upgraded.db()).await, &schema(fresh.db()).await);
    assert_has_documents_of(upgraded.db(), fresh.db()).await;
    // Use the client of `fresh` for the cleanup, because the scenario shuts down the client of `upgraded`.
    let database = fresh.client().database(upgraded.db().name());
    scenario::run(upgraded, release, "mongodb").await;
    if let Some(store) = second {
        features::run(store, release, "mongodb").await;
    }
    if let Some(store) = with_timers {
        timers::run(store, release, "mongodb").await;
    }
    database.drop().await.unwrap();
    fresh.db().drop().await.unwrap();
}

async fn empty(url: &str, release: &str, role: &str) -> MongoStore {
    let name = format!("releases_{}_{release}_{role}", std::process::id());
    let options = MongoOptions::new()
        .database(name.replace('.', "_"))
        .completion_history(true)
        .takeover_margin(Duration::from_millis(500));
    let store = options.connect(url).await.unwrap();
    store.db().drop().await.unwrap();
    store
}

async fn set_up_second(url: &str, database: &Database, timers: bool) -> MongoStore {
    let options: MongoOptions = MongoOptions::new()
        .database(database.name())
        .collection_prefix(features::PREFIX)
        .scheduling(true)
        .timers(timers);
    let store: MongoStore = options.connect(url).await.unwrap();
    store.complete_setup().await.unwrap();
    store
}

async fn schema(database: &Database) -> BTreeSet<String> {
    let mut lines = BTreeSet::new();
    for name in database.list_collection_names().await.unwrap() {
        let listed = database
            .run_command(doc! { "listIndexes": &name })
            .await
            .unwrap();
        let cursor = listed.get_document("cursor").unwrap();
        for index in cursor.get_array("firstBatch").unwrap() {
            // The first rate limit creates this collection, so a fresh store lacks its default index.
            let is_default: bool = index.as_document().unwrap().get_str("name").unwrap() == "_id_";
            if !(is_default && name.ends_with("rate_limits")) {
                lines.insert(format!("{name}: {index}"));
            }
        }
    }
    lines
}

/// Checks that the upgrade wrote the documents of a fresh setup, such as the version document.
async fn assert_has_documents_of(upgraded: &Database, fresh: &Database) {
    for name in fresh.list_collection_names().await.unwrap() {
        let mut documents = fresh
            .collection::<Document>(&name)
            .find(doc! {})
            .await
            .unwrap();
        while documents.advance().await.unwrap() {
            let wanted = documents.deserialize_current().unwrap();
            let collection = upgraded.collection::<Document>(&name);
            let found = collection.count_documents(wanted.clone()).await.unwrap();
            assert_eq!(found, 1, "`{name}` lacks {wanted}");
        }
    }
}
