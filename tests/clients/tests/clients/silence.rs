//! With every client, a handler resumes after its connection has stopped responding.

use std::time::Duration;

use relaybus_client_tests::Client;
use relaybus_client_tests::clients::{
    Deadpool, Diesel, DieselAsync, SeaOrm, Sqlx08, Sqlx09, TokioPostgres,
};
use relaybus_client_tests::handlers::{Act, Patient};
use relaybus_servers::wait::Wait;

use crate::lab::{Lab, Pool, Route, server_url, task};

/// One test covers all clients concurrently, because each spends most of its time waiting for timeouts.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_recovers_when_a_connection_stops_responding_during_a_transaction() {
    tokio::join!(
        Box::pin(resumes::<Deadpool>()),
        Box::pin(resumes::<Diesel>()),
        Box::pin(resumes::<DieselAsync>()),
        Box::pin(resumes::<SeaOrm>()),
        Box::pin(resumes::<Sqlx08>()),
        Box::pin(resumes::<Sqlx09>()),
        Box::pin(resumes::<TokioPostgres>()),
    );
}

async fn resumes<C: Client>() {
    let lab = Lab::<C>::open_on(server_url(), Route::Direct, Pool::Supplied).await;
    lab.bus.start().await.unwrap();
    // During the catch-up, a publish can open a transaction, which would meet the first marker.
    lab.bus.until_idle().await.unwrap();
    let markers = [
        "SET LOCAL relaybus.transaction",
        "INTO effects",
        "COMMIT AND CHAIN",
    ];
    for (count, marker) in (1..).zip(markers) {
        lab.proxy.go_silent(marker, 0, true);
        let (key, task) = ("key".to_owned(), task(0, Act::Succeed));
        lab.bus
            .publish_detached(Patient { key, task })
            .await
            .unwrap();
        until_handled(&lab, marker).await;
        assert_eq!(lab.proxy.silenced(), count);
    }
    // The last commit got no response. Check that the worker recovers and handles the key's next event.
    let (key, task) = ("key".to_owned(), task(0, Act::Succeed));
    lab.bus
        .publish_detached(Patient { key, task })
        .await
        .unwrap();
    until_handled(&lab, "the next event").await;
    assert_eq!(lab.ask("SELECT count(*) FROM effects").await, "4");
    lab.close().await;
}

async fn until_handled<C: Client>(lab: &Lab<C>, what: &str) {
    let what = format!("{}: {what}", std::any::type_name::<C>());
    let is_handled = async || lab.ask("SELECT count(*) FROM relaybus_deliveries").await == "0";
    let wait = Wait::at_most(Duration::from_secs(75)).every(Duration::from_millis(200));
    wait.until(&what, is_handled).await;
}
