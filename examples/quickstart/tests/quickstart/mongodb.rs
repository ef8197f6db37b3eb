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
    three_workers_killed(&folder, 3, &["--store", &server.url()]);
}

#[tokio::test]
async fn killed_three_times_in_its_work_it_goes_on_where_it_was() {
    let (folder, server) = (Folder::new("mongodb-killed"), server());
    let arguments = ["--times", "2", "--store", &server.url()];
    let client = ::mongodb::Client::with_uri_str(server.url()).await.unwrap();
    let webhooks = client
        .database("quickstart")
        .collection::<Document>("webhooks");
    for imported in [30, 60, 90] {
        let mut run = folder
            .quickstart(&arguments)
            .stdout(Stdio::null())
            .spawn()
            .unwrap();
        while webhooks.count_documents(doc! {}).await.unwrap() < imported {
            assert_eq!(run.try_wait().unwrap(), None, "it ended by itself");
            // sleep: the program does not tell of each line.
            sleep(Duration::from_millis(10));
        }
        run.kill().unwrap();
        run.wait().unwrap();
    }
    assert_figures(&folder.good(&arguments), 2);
}
