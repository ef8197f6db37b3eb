//! A worker's host vanishes while its transaction holds locks, and another worker takes over.

use std::time::{Duration, Instant};

use super::{AT_GATE, GATE, Network, isolated};
use crate::ledger::{Entry, Ledger, entry, with_timeouts};

/// Cuts a worker off the network while a lock blocks its statement, so that it never acknowledges the response.
async fn is_taken_over(network: Network, setup: &str, entries: Vec<Entry>) {
    let host = tokio::runtime::Runtime::new().unwrap();
    let first = host
        .spawn(Ledger::start(network.store(), with_timeouts))
        .await
        .unwrap();
    network.books.until(1, "relaybus_sessions").await;
    network.books.run(setup).await;
    let gate = network.close_gate().await;
    let mut tx = network.books.0.begin().await.unwrap();
    for entry in entries {
        first.bus.publish(&mut tx, entry).await.unwrap();
    }
    tx.commit().await.unwrap();
    network.books.until(1, AT_GATE).await;
    network.silence_present();
    host.shutdown_background();
    let began = Instant::now();
    gate.commit().await.unwrap();
    network
        .books
        .until(
            1,
            "pg_stat_activity WHERE backend_xid IS NOT NULL AND wait_event_type = 'Client'",
        )
        .await;
    let _second = Ledger::start(network.store(), with_timeouts).await;
    // The documented takeover time is 33 s from the second worker's start. Allow 7 s more for a busy machine.
    let taken_over =
        tokio::time::timeout(Duration::from_secs(40), network.books.until(1, "booked"));
    taken_over.await.unwrap();
    println!("taken over after {:.0?}", began.elapsed());
    network.books.check().await;
}

/// A trigger that makes a claim wait for a lock held by the test. The function is `STABLE` so that it uses the claim's
/// snapshot.
const STOP_CLAIM: &str = "CREATE FUNCTION gate() RETURNS trigger STABLE LANGUAGE plpgsql AS \
    'BEGIN PERFORM pg_advisory_xact_lock_shared(1) FROM relaybus_deliveries LIMIT 1; RETURN NEW; END'; \
    CREATE TRIGGER gate BEFORE UPDATE ON relaybus_sessions FOR EACH ROW EXECUTE FUNCTION gate()";

#[test]
fn a_worker_behind_pgbouncer_that_vanishes_during_a_claim_is_taken_over() {
    let entries = (0..100).map(|key| entry(key, 1)).collect();
    isolated(async |network| is_taken_over(network.with_pooler(), STOP_CLAIM, entries).await);
}

fn large_entries() -> Vec<Entry> {
    (0..20)
        .map(|key| Entry {
            padding: "x".repeat(1 << 20),
            ..entry(key, 1)
        })
        .collect()
}

#[test]
fn a_worker_that_vanishes_during_a_large_claim_is_taken_over() {
    isolated(async |network| is_taken_over(network, STOP_CLAIM, large_entries()).await);
}

#[test]
fn a_worker_behind_pgbouncer_that_vanishes_during_a_large_claim_is_taken_over() {
    isolated(async |network| {
        is_taken_over(network.with_pooler(), STOP_CLAIM, large_entries()).await
    });
}

#[test]
fn a_handlers_timeout_releases_its_row_locks() {
    let entries = vec![entry("key", 1).running(GATE, 0)];
    isolated(async |network| {
        is_taken_over(network, "CREATE UNIQUE INDEX ON booked (key)", entries).await
    });
}
