//! Slow work on a working connection succeeds at the first try.

use futures_util::future::join_all;
use relaybus::store::EventStore;
use relaybus_stores::PostgresStore;
use sqlx::{ConnectOptions, Connection};

use super::{Network, isolated};
use crate::ledger::{Entry, Ledger, entry, pause_seconds, without_timeouts};

/// Delays the next slow operation, so that the store cannot confuse its server activity with that of the previous one.
async fn stagger() {
    pause_seconds(14).await;
}

async fn slow_handlers_run_once(network: Network) {
    let ledger = Ledger::start(network.store(), without_timeouts).await;
    let large = "SELECT repeat('x', 100000) FROM generate_series(1, 200)";
    for (key, query, pause) in [
        (1, "SELECT pg_sleep(70)", 0),
        (2, "SELECT 1", 70),
        (3, large, 45),
    ] {
        ledger
            .publish(entry(key, 1).running(query, pause))
            .await
            .unwrap();
        stagger().await;
    }
    network.books.check().await;
    assert_eq!(ledger.calls(), 3);
}

#[test]
fn a_slow_handler_is_not_retried() {
    isolated(slow_handlers_run_once);
}

#[test]
fn a_slow_handler_behind_pgbouncer_is_not_retried() {
    isolated(async |network| slow_handlers_run_once(network.with_pooler()).await);
}

#[test]
fn a_publish_under_another_database_role_survives_a_long_lock_wait() {
    isolated(async |network| {
        network
            .books
            .run("CREATE ROLE app LOGIN; GRANT ALL ON SCHEMA public TO app")
            .await;
        network
            .books
            .run("GRANT ALL ON booked, booked_position_seq TO app")
            .await;
        let store = PostgresStore::with_options(network.options.clone().username("app"));
        let ledger = Ledger::start(store, without_timeouts).await;
        let mut holder = ledger.pool.begin().await.unwrap();
        ledger
            .bus
            .publish(&mut holder, entry("key", 1))
            .await
            .unwrap();
        let of_another_role = async {
            let mut connection = network.options.connect().await.unwrap();
            let mut tx = connection.begin().await.unwrap();
            ledger.bus.publish(&mut tx, entry("key", 2)).await.unwrap();
            tx.commit().await.unwrap();
        };
        let of_the_bus = async {
            stagger().await;
            ledger.publish(entry("key", 3)).await.unwrap();
        };
        let release = async {
            pause_seconds(70).await;
            holder.commit().await.unwrap();
        };
        tokio::join!(of_another_role, of_the_bus, release);
        network.books.check().await;
    });
}

#[test]
fn a_commit_waits_a_minute_for_a_synchronous_standby() {
    isolated(async |network| {
        let idle = relaybus::DispatcherOptions::default().enabled(false);
        let ledger = Ledger::start(network.store(), |bus| {
            without_timeouts(bus).dispatcher(idle)
        })
        .await;
        ledger.publish(entry("first", 1)).await.unwrap();
        network
            .server
            .set(&[("synchronous_standby_names", Some("absent"))])
            .await;
        stagger().await;
        let detached = async {
            stagger().await;
            ledger.bus.publish_detached(entry("detached", 1)).await
        };
        let standby = async {
            network
                .books
                .until(2, "pg_stat_activity WHERE wait_event = 'SyncRep'")
                .await;
            pause_seconds(60).await;
            assert_eq!(
                network.books.count("pg_locks WHERE NOT granted").await,
                0,
                "a publish was resent"
            );
            network
                .server
                .set(&[("synchronous_standby_names", None)])
                .await;
        };
        let (committed, detached, ()) =
            tokio::join!(ledger.publish(entry("key", 1)), detached, standby);
        committed.and(detached).unwrap();
        assert_eq!(network.books.count("relaybus_events").await, 3);
    });
}

#[test]
fn a_long_migration_succeeds() {
    isolated(async |network| {
        network.store().build().unwrap().setup().await.unwrap();
        let store = network
            .store()
            .upgraded_by(&["CREATE TABLE migrated AS SELECT 1 FROM pg_sleep(70)"]);
        store.build().unwrap().complete_setup().await.unwrap();
        assert_eq!(network.books.count("migrated").await, 1);
    });
}

#[test]
fn a_large_payload_is_stored_over_a_slow_link() {
    isolated(async |network| {
        let idle = relaybus::DispatcherOptions::default().enabled(false);
        let ledger = Ledger::start(network.store(), |bus| {
            without_timeouts(bus).dispatcher(idle)
        })
        .await;
        network.degrade("meta length > 1400 limit rate over 200 kbytes/second");
        let padding = "x".repeat(10 << 20);
        ledger
            .publish(Entry {
                padding,
                ..entry("key", 1)
            })
            .await
            .unwrap();
        assert_eq!(network.books.count("relaybus_events").await, 1);
    });
}

#[test]
fn a_transaction_waits_in_pgbouncers_queue() {
    isolated(async |network| {
        let network = network.with_pooler();
        let idle = relaybus::DispatcherOptions::default().enabled(false);
        let ledger = Ledger::start(network.store(), |bus| {
            without_timeouts(bus).dispatcher(idle)
        })
        .await;
        let mut holders = Vec::new();
        for _ in 0..20 {
            holders.push(ledger.pool.connect_options().connect().await.unwrap());
        }
        let mut held = join_all(holders.iter_mut().map(Connection::begin)).await;
        held.pop().unwrap().unwrap().commit().await.unwrap();
        let mut connection = ledger.pool.acquire().await.unwrap().detach();
        // Use the connection now, so that the next publish skips the pool's ping and waits in PgBouncer's queue at
        // `BEGIN`.
        ledger.publish(entry("key", 1)).await.unwrap();
        crate::ledger::until("the connection is idle", async || {
            ledger.pool.num_idle() > 0
        })
        .await;
        let last = connection.begin().await.unwrap();
        let release = async {
            pause_seconds(90).await;
            last.commit().await.unwrap();
        };
        tokio::join!(ledger.publish(entry("key", 2)), release)
            .0
            .unwrap();
        // A ping waits in the queue too, which must not close its connection.
        pause_seconds(2).await;
        let (last, dropped) = (
            connection.begin().await.unwrap(),
            network.dropped_connections(),
        );
        let release = async {
            pause_seconds(6).await;
            last.commit().await.unwrap();
        };
        tokio::join!(ledger.publish(entry("key", 3)), release)
            .0
            .unwrap();
        assert_eq!(network.dropped_connections(), dropped);
    });
}

#[test]
fn five_percent_packet_loss_fails_no_request() {
    isolated(async |network| {
        let ledger = Ledger::start(network.store(), without_timeouts).await;
        network.degrade("numgen random mod 100 < 5");
        let publisher = async |key: u32| {
            for number in 0..40 {
                ledger.publish(entry(key, 2 * number)).await.unwrap();
                ledger
                    .bus
                    .publish_detached(entry(key, 2 * number + 1))
                    .await
                    .unwrap();
                pause_seconds(1).await;
            }
        };
        join_all((0..4).map(publisher)).await;
        network.books.check().await;
        assert_eq!(network.books.count("booked").await, 320);
    });
}
