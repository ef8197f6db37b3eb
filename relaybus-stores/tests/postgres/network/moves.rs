//! The database becomes unreachable, and afterwards only new connections work.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::SeqCst};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use relaybus::recurring::{Recurring, cron};
use sqlx::Executor;

use super::{AT_GATE, Failure, GATE, Network, isolated};
use crate::ledger::{
    Ledger, entry, in_time, pause_seconds, supplied, until, with_timeouts, without_timeouts,
};

/// Calls `publish` once a second for each of 25 keys, and injects `failure` meanwhile. Every key must resume.
async fn keys_resume(network: &Network, failure: Failure, publish: impl AsyncFn(u32, u32) -> bool) {
    let (is_done, latest, confirmed) =
        (AtomicBool::new(false), AtomicU32::new(0), AtomicU32::new(0));
    let publisher = async |key: u32| {
        while !is_done.load(SeqCst) {
            let is_stored = publish(key, latest.fetch_add(1, SeqCst)).await;
            confirmed.fetch_add(is_stored.into(), SeqCst);
            pause_seconds(1).await;
        }
    };
    let outage = async {
        network.books.until(50, "booked").await;
        network.fail(failure, 30).await;
        let began = Instant::now();
        let keys = format!("(SELECT DISTINCT key FROM booked WHERE number >= {latest:?}) k");
        network.books.until(25, &keys).await;
        println!("all keys resumed after {:.0?}", began.elapsed());
        // Check that throughput has recovered too: a partly stuck service could still handle one event per key.
        let booked = network.books.count("booked").await;
        network.books.until(booked + 150, "booked").await;
        is_done.store(true, SeqCst);
    };
    tokio::join!(join_all((0..25).map(publisher)), outage);
    network.books.check().await;
    assert!(network.books.count("booked").await >= confirmed.into_inner().into());
}

async fn a_busy_pool_resumes(network: &Network, failure: Failure, ledger: Ledger) {
    let publish = async |key: u32, number: u32| {
        let entry = entry(key, number).running("SELECT pg_sleep(0.3)", 0);
        let published = ledger.bus.transaction::<_, relaybus::BoxError>(async |tx| {
            ledger.bus.publish(tx, entry).await?;
            Ok(tx.connection().execute("SELECT pg_sleep(2)").await?)
        });
        published.await.is_ok()
    };
    keys_resume(network, failure, publish).await;
}

#[test]
fn a_busy_pool_resumes_on_a_new_host() {
    isolated(async |network| {
        let ledger = Ledger::start(network.store(), without_timeouts).await;
        a_busy_pool_resumes(&network, Failure::Host, ledger).await;
    });
}

#[test]
fn a_busy_supplied_pool_resumes_on_a_new_host() {
    isolated(async |network| {
        let ledger = Ledger::start(supplied(network.options.clone()), without_timeouts).await;
        a_busy_pool_resumes(&network, Failure::Host, ledger).await;
    });
}

#[test]
fn a_busy_pool_resumes_behind_a_new_gateway() {
    isolated(async |network| {
        let ledger = Ledger::start(network.store(), with_timeouts).await;
        a_busy_pool_resumes(&network, Failure::Gateway, ledger).await;
    });
}

#[test]
fn a_busy_pool_resumes_through_pgbouncer() {
    isolated(async |network| {
        let network = network.with_pooler();
        let ledger = Ledger::start(network.store(), with_timeouts).await;
        a_busy_pool_resumes(&network, Failure::Gateway, ledger).await;
    });
}

/// Checks that `publish_detached` works again after a NAT gateway forgets all connections.
async fn detached_publishes_resume(network: Network) {
    let ledger = Ledger::start(network.store(), with_timeouts).await;
    let publish = async |key, number| {
        ledger
            .bus
            .publish_detached(entry(key, number))
            .await
            .is_ok()
    };
    keys_resume(&network, Failure::Gateway, publish).await;
}

#[test]
fn detached_publishes_resume_on_direct_connections() {
    isolated(detached_publishes_resume);
}

#[test]
fn detached_publishes_resume_through_pgbouncer() {
    isolated(async |network| detached_publishes_resume(network.with_pooler()).await);
}

#[test]
fn cron_schedules_and_timers_resume_after_a_network_outage() {
    isolated(async |network| {
        let ticks = Recurring::new("ticks", cron!("*/10 * * * * *", "UTC"), |_| {
            entry("tick", 0)
        });
        let ledger = Ledger::start(network.store().timers(true), |bus| {
            without_timeouts(bus).recurring(ticks)
        })
        .await;
        for number in 1..=20 {
            let timer = ledger.bus.publish_detached(entry("timer", number));
            timer
                .delay(Duration::from_secs(2) * number)
                .timer(number.to_string())
                .await
                .unwrap();
        }
        const TICKS: &str = "booked WHERE key = 'tick'";
        network.books.until(1, TICKS).await;
        network.fail(Failure::Host, 60).await;
        let before = network.books.count(TICKS).await;
        tokio::join!(
            network.books.until(before + 3, TICKS),
            network.books.until(20, "booked WHERE key = 'timer'")
        );
    });
}

#[test]
fn a_handler_does_not_run_again_if_its_commit_response_is_lost() {
    isolated(async |network| {
        let books = &network.books;
        books.run("CREATE FUNCTION gate() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_advisory_xact_lock_shared(1); RETURN NULL; END'").await;
        books.run("CREATE CONSTRAINT TRIGGER gate AFTER INSERT ON booked INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION gate()").await;
        let ledger = Ledger::start(network.store(), with_timeouts).await;
        let gate = network.close_gate().await;
        for number in [1, 2] {
            ledger.publish(entry("key", number)).await.unwrap();
        }
        books.until(1, AT_GATE).await;
        network.partition();
        drop(gate);
        books.until(1, "booked").await;
        network.fail(Failure::Host, 5).await;
        books.check().await;
        assert_eq!(ledger.calls(), 2);
    });
}

#[test]
fn a_handler_without_a_timeout_runs_again_if_the_host_is_replaced_during_its_query() {
    isolated(async |network| {
        // An older, aborted transaction must not be mistaken for the handler's.
        let mut aborted = network.books.0.begin().await.unwrap();
        aborted.execute("SELECT 1/0").await.unwrap_err();
        pause_seconds(15).await;
        let ledger = Ledger::start(network.store(), without_timeouts).await;
        let gate = network.close_gate().await;
        ledger
            .publish(entry("key", 1).running(GATE, 0))
            .await
            .unwrap();
        network.books.until(1, AT_GATE).await;
        network.fail(Failure::Host, 2).await;
        drop(gate);
        network.books.check().await;
        assert_eq!(ledger.calls(), 2);
    });
}

#[test]
fn publishing_fails_instead_of_hanging_during_a_network_partition() {
    isolated(async |network| {
        let ledger = Ledger::start(network.store(), with_timeouts).await;
        let mut own = ledger.pool.begin().await.unwrap();
        let began = Instant::now();
        let timed = ledger.bus.transaction::<_, relaybus::Error>(async |tx| {
            network.partition();
            ledger.bus.publish(tx, entry("key", 1)).await
        });
        let timed = tokio::time::timeout(Duration::from_secs(30), timed).await;
        assert_eq!(
            timed.unwrap().unwrap_err().code(),
            "RELAYBUS_TRANSACTION_TIMEOUT"
        );
        println!("the transaction returned after {:.0?}", began.elapsed());
        let untimed = ledger.bus.publish(&mut own, entry("key", 2));
        let untimed = tokio::time::timeout(Duration::from_secs(120), untimed).await;
        assert!(untimed.unwrap().unwrap_err().is_retryable());
    });
}

/// Silences a full pool of idle connections, and returns how many of 16 successive requests fail.
async fn failures_on_an_idle_pool(network: &Network, ledger: Ledger) -> usize {
    drop(join_all((0..16).map(|_| ledger.pool.acquire())).await);
    pause_seconds(3).await;
    network.silence_present();
    let requests = async {
        let mut failures = 0;
        for number in 0..16 {
            failures += usize::from(ledger.publish(entry("key", number)).await.is_err());
        }
        network.books.check().await;
        failures
    };
    in_time(requests).await
}

#[test]
fn no_request_fails_after_idle_connections_stop_responding() {
    isolated(async |network| {
        let ledger = Ledger::start(network.store(), without_timeouts).await;
        assert_eq!(failures_on_an_idle_pool(&network, ledger).await, 0);
    });
}

#[test]
fn only_one_request_fails_after_a_supplied_pools_idle_connections_stop_responding() {
    isolated(async |network| {
        let ledger = Ledger::start(supplied(network.options.clone()), without_timeouts).await;
        assert_eq!(failures_on_an_idle_pool(&network, ledger).await, 1);
    });
}

#[test]
fn queries_that_the_application_abandons_do_not_exhaust_the_stores_pool() {
    isolated(async |network| {
        let ledger = Ledger::start(network.store(), without_timeouts).await;
        let _gate = network.close_gate().await;
        let outage = async {
            network.books.until(16, AT_GATE).await;
            network.fail(Failure::Host, 5).await;
        };
        tokio::select! {
            _ = join_all((0..16).map(|_| ledger.pool.execute(GATE))) => panic!("the queries returned"),
            () = outage => {}
        }
        until("a publish succeeds", async || {
            ledger.publish(entry("key", 1)).await.is_ok()
        })
        .await;
    });
}
