//! The same on MongoDB, on servers of the tests' own.

use ::mongodb::bson::{Document, doc};
use relaybus_servers::mongodb::Mongodb;

use super::*;

/// By default the server keeps the transaction of a killed process open for a minute.
fn server() -> Mongodb {
    Mongodb::replica_set_with(1, &["--setParameter=transactionLifetimeLimitSeconds=5"]).unwrap()
}

#[tokio::test]
async fn the_default_run_and_a_check_that_reads_these_collections() {
    let (folder, server) = (Folder::new("mongodb-default"), server());
    let url = server.url().replace("/?", "/named?");
    assert_figures(&folder.good(&["--store", &url]), 1);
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
fn workers_on_one_database_three_of_them_killed() {
    let (folder, server) = (Folder::new("mongodb-workers"), server());
    three_workers_killed(
        &folder,
        3,
        &["--store", &server.url()],
        row_counter(&server),
    );
}

#[test]
fn killed_three_times_in_its_work_it_goes_on_where_it_was() {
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
