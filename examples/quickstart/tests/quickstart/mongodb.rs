//! Runs the quickstart on MongoDB. Each test starts its own server.

use ::mongodb::bson::{Document, doc};
use relaybus_servers::mongodb::Mongodb;

use super::*;

/// Starts a server that aborts a killed process's transaction after five seconds, instead of the default minute.
fn server() -> Mongodb {
    Mongodb::replica_set_with(1, &["--setParameter=transactionLifetimeLimitSeconds=5"]).unwrap()
}

#[tokio::test]
async fn the_final_check_detects_events_that_were_logged_out_of_order() {
    let (folder, server) = (Folder::new("mongodb-default"), server());
    let url = server.url().replace("/?", "/named?");
    assert_counts(&folder.run_ok(&["--store", &url]), 1);
    let text = folder.text(&["--store", &url]);
    assert!(text.ends_with("-- dead --schema named\n"), "{text}");
    assert!(!text.contains("://"), "a URL can have a password: {text}");

    let client = ::mongodb::Client::with_uri_str(&url).await.unwrap();
    let log = client.database("named").collection::<Document>("order_log");
    let shuffle = vec![doc! { "$set": { "n": { "$rand": {} } } }];
    log.update_many(doc! {}, shuffle).await.unwrap();
    let (succeeded, report) = folder.report(&["--store", &url]);
    assert_eq!(report["imported"], 0);
    let problems = report["problems"].to_string();
    assert!(!succeeded && problems.contains("out of order"), "{report}");
}

#[test]
fn workers_on_one_database_can_all_be_killed_without_losing_events() {
    let (folder, server) = (Folder::new("mongodb-workers"), server());
    three_workers_killed(
        &folder,
        3,
        &["--store", &server.url()],
        row_counter(&server),
    );
}

#[test]
fn the_import_resumes_after_repeated_kills() {
    let (folder, server) = (Folder::new("mongodb-killed"), server());
    let store = ["--store", &server.url()];
    killed_again_and_again(&folder, &["0"; 3], &store, row_counter(&server));
}

/// Returns a function that counts the documents of a collection.
fn row_counter(server: &Mongodb) -> impl Fn(&str) -> u64 {
    let runtime = Runtime::new().unwrap();
    let client = runtime.block_on(::mongodb::Client::with_uri_str(server.url()));
    let database = client.unwrap().database("quickstart");
    move |name| {
        let collection = database.collection::<Document>(name);
        let count = collection.count_documents(doc! {});
        runtime.block_on(async { count.await }).unwrap()
    }
}
