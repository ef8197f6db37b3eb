//! Setting up a store: invalid options, unsupported servers, indexes and shutdown.

use mongodb::bson::doc;
use mongodb::options::{ReadConcern, ReadPreference, TransactionOptions, WriteConcern};
use relaybus::Error;
use relaybus::store::operate::EventSearch;
use relaybus::store::{EventStore, SessionRequest};
use relaybus_servers::mongodb::Mongodb;
use relaybus_stores::mongodb::{MongoOptions, MongoStore};

use crate::kit::*;

#[track_caller]
fn says(error: &Error, words: &str) {
    assert_eq!(error.code(), "RELAYBUS_CONFIGURATION", "{error}");
    assert!(error.to_string().contains(words), "{error}");
}

#[tokio::test]
async fn the_error_names_each_invalid_option() {
    let (new, transactions) = (MongoOptions::new, TransactionOptions::builder);
    let secondary = ReadPreference::Secondary { options: None };
    for (options, words) in [
        (new().database(""), "`database` is ``"),
        (new().database("a.b"), "`database` is `a.b`"),
        (new().database("a".repeat(64)), "1 to 63"),
        (new().database("admin"), "reserved for MongoDB itself"),
        (new().collection_prefix("$x"), "`collection_prefix` is `$x`"),
        (new().purge_batch_size(0), "`purge_batch_size` is `0`"),
        (
            new().transaction_options(transactions().write_concern(WriteConcern::nodes(0)).build()),
            "`w: 0`",
        ),
        (
            new().transaction_options(
                transactions()
                    .read_concern(ReadConcern::linearizable())
                    .build(),
            ),
            "read concern",
        ),
        (
            new().transaction_options(
                transactions()
                    .selection_criteria(Some(secondary.into()))
                    .build(),
            ),
            "primary",
        ),
    ] {
        says(
            &options
                .connect("mongodb://localhost:1/shop")
                .await
                .unwrap_err(),
            words,
        );
    }
    says(
        &MongoStore::connect("mongodb://localhost:1")
            .await
            .unwrap_err(),
        "no database",
    );
}

#[tokio::test]
async fn no_error_or_debug_output_contains_the_password() {
    for url in [
        "mongodb://app:secret/x@localhost/shop",
        "mongodb://app:secret",
        "app:secret@localhost",
    ] {
        let error = MongoStore::connect(url).await.unwrap_err();
        assert!(!format!("{error:?}").contains("secret"), "{error:?}");
    }
    let store =
        MongoStore::connect("mongodb://app:secret@localhost:1/shop?serverSelectionTimeoutMS=50")
            .await
            .unwrap();
    let told = format!("{store:?} {:?}", store.setup().await.unwrap_err());
    assert!(
        told.contains("localhost:1") && !told.contains("secret"),
        "{told}"
    );
}

#[tokio::test]
async fn a_standalone_server_is_rejected_with_instructions() {
    let server = Mongodb::standalone().unwrap();
    let store = MongoOptions::new()
        .database("shop")
        .connect(server.url())
        .await
        .unwrap();
    says(&store.setup().await.unwrap_err(), "--replSet");
    says(
        &store.begin(&Default::default()).await.unwrap_err(),
        "rs.initiate()",
    );
    says(
        &store
            .parts()
            .outbox
            .append_alone(&batch(fresh(1), at(0)))
            .await
            .unwrap_err(),
        "standalone",
    );
}

#[tokio::test]
async fn no_session_opens_without_the_lane_ownership_index() {
    let place = Place::new();
    let store = place
        .options()
        .collection_prefix("app_")
        .connect(url())
        .await
        .unwrap();
    says(
        &store.parts().backend.verify().await.unwrap_err(),
        "`app_outbox`",
    );
    store.setup().await.unwrap();
    collection(&store, "app_sessions")
        .drop_index("own")
        .await
        .unwrap();
    let request = SessionRequest::new("one", vec![], LEASE, at(0));
    says(
        &store
            .parts()
            .outbox
            .open_session(&request)
            .await
            .map(drop)
            .unwrap_err(),
        "`own`",
    );
    store.setup().await.unwrap();
    store.parts().outbox.open_session(&request).await.unwrap();
}

/// Closing the store leaves the client open.
#[tokio::test]
async fn the_store_overrides_the_read_and_write_defaults_of_a_supplied_client() {
    let place = Place::new();
    let mut options = mongodb::options::ClientOptions::parse(url()).await.unwrap();
    options.selection_criteria = Some(ReadPreference::Secondary { options: None }.into());
    options.write_concern = Some(WriteConcern::nodes(40));
    options.default_database = Some(place.name.clone());
    let store = MongoStore::new(mongodb::Client::with_options(options).unwrap()).unwrap();
    crate::clones::a_bus_that_stops_leaves_the_others(store.clone()).await;
    store.db().run_command(doc! { "ping": 1 }).await.unwrap();
}

#[tokio::test]
async fn startup_does_not_wait_for_purge_and_admin_indexes_to_be_built() {
    let server = Mongodb::replica_set(1).unwrap();
    let place = Place::at(&server.url());
    append(&*place.store().await, fresh(2), at(0)).await;
    let options = place.options().completion_history(true);
    let store = std::sync::Arc::new(options.connect(&place.url).await.unwrap());
    let lost = ["dead", "age", "dead_order", "failing"];
    let drop = doc! { "dropIndexes": "relaybus_outbox", "index": lost.to_vec() };
    store.db().run_command(drop).await.unwrap();
    let admin = &*store.parts().admin;
    let shown = admin.database_problems(at(0)).await.unwrap().remove(0);
    for name in lost.into_iter().chain(["history"]) {
        let name = format!("relaybus_outbox.{name}");
        assert!(shown.headline.contains(&name), "{shown:?}");
    }

    let hold_builds = async |mode: &str| {
        let point =
            doc! { "configureFailPoint": "hangAfterStartingIndexBuildUnlocked", "mode": mode };
        store
            .client()
            .database("admin")
            .run_command(point)
            .await
            .unwrap();
    };
    hold_builds("alwaysOn").await;
    // The second iteration is another service instance, which finds the index build already running.
    for _ in 0..2 {
        let replica = place
            .options()
            .completion_history(true)
            .connect(&place.url)
            .await;
        let bus = relaybus::RelayBus::builder(replica.unwrap());
        let bus = bus
            .retention(relaybus::bus::RetentionOptions::default().keep_completed())
            .build()
            .unwrap();
        tokio::time::timeout(WAIT_TIMEOUT, bus.start())
            .await
            .unwrap()
            .unwrap();
        bus.admin().overview().await.unwrap();
        bus.stop().await.unwrap();
    }
    let newest = admin.events(EventSearch::Newest(None), 5).await.unwrap();
    assert_eq!(newest.items.len(), 2);
    assert_eq!(admin.count_completed().await.unwrap(), 0);
    let request = SessionRequest::new("one", vec![], LEASE, at(0));
    store.parts().outbox.open_session(&request).await.unwrap();
    let hinted = doc! { "count": "relaybus_outbox", "query": { "at": 0 }, "hint": "age" };
    store.db().run_command(hinted.clone()).await.unwrap_err();

    hold_builds("off").await;
    store.complete_setup().await.unwrap();
    store.db().run_command(hinted).await.unwrap();
    assert_eq!(admin.database_problems(at(0)).await.unwrap(), []);
}
