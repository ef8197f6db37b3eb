//! The steps of a planned move to another server: a write freeze, and a copy whose sequence lags.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use relaybus::admin::Admin;
use relaybus::store::EventStore;
use relaybus::{RelayBus, State, consumer, handlers};
use relaybus_servers::wait::until;
use relaybus_stores::PostgresStore;
use sqlx::postgres::{PgConnectOptions, PgConnection};
use tokio::sync::Semaphore;

use crate::outage::Server;

const READ_ONLY: &str = "default_transaction_read_only";

#[derive(relaybus::Event, serde::Serialize, serde::Deserialize)]
#[event("switchover.booked.v1", key = key)]
struct Booked {
    key: String,
}

struct Calls {
    /// The value of `transaction_read_only` in each call.
    modes: Mutex<Vec<String>>,
    gate: Semaphore,
}

#[consumer(Booked, id = "books", transactional)]
async fn books(_: &Booked, tx: &mut PgConnection, calls: State<Calls>) -> sqlx::Result<()> {
    let mode = sqlx::query_scalar("SHOW transaction_read_only")
        .fetch_one(tx)
        .await?;
    calls.modes.lock().unwrap().push(mode);
    if let Ok(permit) = calls.gate.acquire().await {
        permit.forget();
    }
    Ok(())
}

async fn with_backlog(server: &Server) -> (RelayBus<PostgresStore>, Arc<Calls>) {
    let calls = Arc::new(Calls {
        modes: Mutex::default(),
        gate: Semaphore::new(0),
    });
    let bus = RelayBus::builder(server.store().build().unwrap())
        .handlers(handlers![books])
        .provide_shared(Arc::clone(&calls))
        .build()
        .unwrap();
    bus.store().setup().await.unwrap();
    for _ in 0..5 {
        bus.publish_detached(Booked { key: "k".into() })
            .await
            .unwrap();
    }
    (bus, calls)
}

async fn set_read_only(server: &Server, value: &str) {
    server.set(&[(READ_ONLY, Some(value))]).await;
    let current = "SELECT current_setting('transaction_read_only')";
    until("the server has reloaded", async || {
        server.value(current).await == value
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn back_to_back_handler_transactions_notice_read_only_mode_within_half_a_second() {
    let server = Server::start().await;
    let (bus, calls) = with_backlog(&server).await;
    bus.start().await.unwrap();
    let modes = || calls.modes.lock().unwrap().clone();
    for (call, value) in ["off", "on"].into_iter().enumerate() {
        until("the call begins", async || modes().len() > call).await;
        set_read_only(&server, value).await;
        // sleep: back-to-back handler transactions may ignore the read-only setting for this long.
        tokio::time::sleep(Duration::from_millis(500)).await;
        calls.gate.add_permits(1);
    }
    until("the third call begins", async || modes().len() > 2).await;
    assert_eq!(modes(), ["off", "off", "on"]);
    set_read_only(&server, "off").await;
    calls.gate.close();
    let left = "SELECT count(*) FROM relaybus_deliveries";
    until("all are handled", async || server.value(left).await == "0").await;
    bus.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_overview_reports_a_read_only_database_only_when_workers_cannot_write() {
    async fn headlines(options: PgConnectOptions) -> Vec<String> {
        let admin = Admin::over(PostgresStore::with_options(options).build().unwrap());
        let needs = admin.overview().await.unwrap().needs;
        needs.into_iter().map(|need| need.headline).collect()
    }
    let server = Server::start().await;
    let (bus, calls) = with_backlog(&server).await;
    server
        .run("UPDATE relaybus_deliveries SET available_at = available_at - interval '1 hour'")
        .await;
    let standby = Server::replica_of(&server);
    set_read_only(&standby, "on").await;
    for options in [
        standby.options(),
        server.options().options([(READ_ONLY, "on")]),
    ] {
        assert_eq!(headlines(options).await, ["No worker is running"]);
    }
    set_read_only(&server, "on").await;
    let frozen = "The database is read-only".to_owned();
    assert_eq!(headlines(server.options()).await, [frozen.as_str()]);

    set_read_only(&server, "off").await;
    calls.gate.close();
    bus.start().await.unwrap();
    server.until_a_session_is_open().await;
    // The worker's open connections can still write.
    server
        .run("ALTER DATABASE postgres SET default_transaction_read_only = on")
        .await;
    assert!(!headlines(server.options()).await.contains(&frozen));
    bus.stop().await.unwrap();
    assert!(headlines(server.options()).await.contains(&frozen));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn setup_advances_a_lagging_sequence_even_if_no_delivery_remains() {
    let server = Server::start().await;
    let (bus, _) = with_backlog(&server).await;
    server
        .run("DELETE FROM relaybus_deliveries; SELECT setval('relaybus_numbers', 2)")
        .await;
    bus.store().complete_setup().await.unwrap();
    let is_ahead = "SELECT nextval('relaybus_numbers') > max(sequence) FROM relaybus_events";
    assert_eq!(server.value(is_ahead).await, "true");
}
