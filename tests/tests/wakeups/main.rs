//! Workers that never poll must handle every event on wake-ups alone, and with few claims.
//!
//! `RELAYBUS_TRAFFIC_SEEDS` sets the number of random services for each store.
#![cfg(unix)]
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    reason = "tests of real stores"
)]

#[cfg(any(feature = "postgres", feature = "mongodb"))]
mod claims;
mod traffic;
mod unpolled;

use relaybus_tests::database::TestDatabase;
use unpolled::Fault;

async fn handles_every_event(database: impl Fn() -> TestDatabase) {
    let seeds = std::env::var("RELAYBUS_TRAFFIC_SEEDS").map_or(4, |count| count.parse().unwrap());
    for seed in 0..seeds {
        assert_eq!(
            traffic::run(&database(), seed, None).await,
            Ok(()),
            "seed {seed}"
        );
    }
}

/// On a shared server, another test's long transaction would hold vacuum back, and so prevent light claims.
#[cfg(feature = "postgres")]
fn private_postgres() -> relaybus_servers::Started {
    let settings = "fsync = off\nautovacuum = off\n";
    relaybus_servers::postgres::with_settings(settings).unwrap()
}

#[tokio::test(start_paused = true)]
async fn random_traffic_needs_no_poll_in_memory() {
    handles_every_event(TestDatabase::memory).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_traffic_needs_no_poll_on_sqlite() {
    handles_every_event(TestDatabase::sqlite).await;
}

#[cfg(feature = "postgres")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_traffic_needs_no_poll_on_postgres() {
    let server = private_postgres();
    handles_every_event(|| TestDatabase::postgres_schema_on(server.address())).await;
}

#[cfg(feature = "mongodb")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_traffic_needs_no_poll_on_mongodb() {
    handles_every_event(TestDatabase::mongodb).await;
}

#[tokio::test(start_paused = true)]
async fn random_traffic_finds_planted_faults() {
    for fault in [Fault::AlwaysCaughtUp, Fault::LeavesOutAHandler] {
        let result = traffic::run(&TestDatabase::memory(), 0, Some(fault)).await;
        assert!(result.is_err(), "{fault:?}");
    }
}
