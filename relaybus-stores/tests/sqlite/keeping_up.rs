//! Quick transactional handlers keep up with publishers that saturate the write lock. The services run in child processes,
//! with the default options.

use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicI64, Ordering::SeqCst};
use std::time::Duration;

use futures_util::future::join_all;
use relaybus::{Envelope, Error, Event, Handler, RelayBus};
use relaybus_servers::{ChildProcess, wait};
use relaybus_stores::SqliteStore;
use sqlx::{Connection, Executor, SqliteConnection};

use crate::kit::execute;
use crate::processes::{FILE, ROLE, answer_of};

const EVENTS: i64 = 1_200;
/// Without precedence, a handler gets one turn in nine, and over 1,000 events are left.
const MAX_BACKLOG: i64 = 240;
const HANDLERS: &str = "RELAYBUS_TEST_HANDLERS";

#[derive(Event, serde::Serialize, serde::Deserialize)]
#[event("order.placed.v1", key = customer)]
struct Order {
    customer: i64,
}

/// Counts its calls in the table `calls`.
fn counting(name: String) -> Handler {
    Handler::transactional(name.clone(), move |_: Envelope<Order>, tx, _| {
        let name: String = name.clone();
        Box::pin(async move {
            let connection: &mut SqliteConnection = tx.connection()?;
            if name == "slow" {
                // sleep: a slow handler, because the store measures calls in real time.
                tokio::time::sleep(Duration::from_millis(30)).await;
            }
            let count = "INSERT INTO calls VALUES (?, 1) ON CONFLICT DO UPDATE SET n = n + 1";
            let counted = sqlx::query(count).bind(name).execute(connection).await;
            counted
                .map(drop)
                .map_err(|error| Error::non_retryable(error.to_string()))
        })
    })
}

/// Not a test: a service whose role lists what it does. A publisher prints each handler's calls when it has finished.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service() {
    let (Ok(role), Ok(file)) = (std::env::var(ROLE), std::env::var(FILE)) else {
        return;
    };
    let mut builder = RelayBus::builder(SqliteStore::open(&file).await.unwrap());
    if role.contains("works") {
        for name in std::env::var(HANDLERS).unwrap().split(' ') {
            let handler: Handler = counting(name.to_owned());
            builder = builder.handler(match name {
                "limited" => handler.concurrency(1),
                _ => handler,
            });
        }
    }
    if role.contains("idle") {
        builder = builder.handler(Handler::raw("idle", ["other.v1"], |_, _| async {}));
    }
    let bus: RelayBus<SqliteStore> = builder.build().unwrap();
    bus.start().await.unwrap();
    if role.contains("works") {
        bus.until_idle().await.unwrap();
    }
    if !role.contains("publishes") {
        std::fs::write(Path::new(&file).with_extension("started"), "").unwrap();
        return std::future::pending().await;
    }
    let mut own = None;
    if role.contains("pool") {
        let connection = SqliteConnection::connect(&file).await.unwrap();
        let read = own.insert(connection).execute("SELECT * FROM calls");
        read.await.unwrap();
    }
    let (published, is_detached) = (AtomicI64::new(0), role.contains("detached"));
    let publisher = async |_| {
        while let number @ ..EVENTS = published.fetch_add(1, SeqCst) {
            let customer: i64 = number % 500;
            if is_detached {
                bus.publish_detached(Order { customer }).await.unwrap();
            } else {
                let order = bus.transaction(async |tx| bus.publish(tx, Order { customer }).await);
                order.await.unwrap();
            }
        }
    };
    join_all((0..8).map(publisher)).await;
    let mut reader = bus.store().reader().await.unwrap();
    let calls = sqlx::query_scalar("SELECT json_group_array(n ORDER BY name) FROM calls");
    let calls: String = calls.fetch_one(&mut *reader).await.unwrap();
    println!("role {calls}");
    std::process::exit(0)
}

/// Returns the calls that these handlers have made, in the order of their names, when the last event is published.
async fn calls(role: &str, handlers: &str, has_slow_syncs: bool) -> Vec<i64> {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("bus.db");
    execute(&file, "CREATE TABLE calls (name PRIMARY KEY, n)".to_owned()).await;
    let service = |role: &str| {
        let mut service = Command::new(std::env::current_exe().unwrap());
        service.args(["--exact", "keeping_up::a_service", "--nocapture"]);
        service.env(ROLE, role).env(FILE, &file);
        service.env(HANDLERS, handlers);
        service
    };
    let (mut publisher, mut worker) = (service(role), service("works"));
    if has_slow_syncs {
        #[cfg(all(target_os = "linux", target_env = "gnu"))]
        crate::power_failures::preload(
            folder.path(),
            include_str!("slow_syncs.c"),
            [&mut publisher, &mut worker],
        );
    }
    let mut _worker = None;
    if !role.contains("works") {
        _worker = Some(ChildProcess::spawn(&mut worker).unwrap());
        let has_started = async || file.with_extension("started").exists();
        wait::until("the worker has started", has_started).await;
    }
    let calls: String = answer_of(&publisher.output().unwrap());
    println!("{role}, slow syncs: {has_slow_syncs}: {calls} calls for {EVENTS} events");
    serde_json::from_str(&calls).unwrap()
}

async fn assert_keeps_up(role: &str) {
    for has_slow_syncs in [false, true] {
        let calls: Vec<i64> = calls(role, "quick", has_slow_syncs).await;
        // Eight publishers then share each commit, which earns all the credit that the worker can hold. So it cannot make up for a
        // call that a busy machine has made slow. Without precedence, it would still handle fewer than a sixth.
        let has_no_reserve: bool = has_slow_syncs && role.contains("detached");
        // Beside a pool on a slow disk, the worker's breaks alone leave about 200 events.
        let has_long_breaks: bool = has_slow_syncs && role.contains("pool");
        let max_backlog: i64 = if has_no_reserve || has_long_breaks {
            EVENTS / 2
        } else {
            MAX_BACKLOG
        };
        assert!(calls[0] >= EVENTS - max_backlog, "{calls:?}");
    }
}

#[tokio::test]
async fn a_handler_keeps_up_beside_the_applications_own_connection() {
    assert_keeps_up("publishes and works beside a pool").await;
}

#[tokio::test]
async fn a_handler_keeps_up_with_publishers_that_share_commits() {
    assert_keeps_up("publishes detached and works").await;
}

#[tokio::test]
async fn a_handler_keeps_up_with_the_publishers_of_another_process() {
    assert_keeps_up("publishes").await;
}

#[tokio::test]
async fn each_of_five_handlers_gets_its_share() {
    let calls: Vec<i64> = calls("publishes and works", "a b c d e", true).await;
    let sum: i64 = calls.iter().sum();
    assert_eq!(calls.len(), 5);
    // Together they get the turns with which one handler keeps up. Outside Linux, they always lose some to the worker's breaks.
    assert!(sum >= EVENTS - MAX_BACKLOG, "{calls:?}");
    assert!(calls.iter().all(|own| own * 10 >= sum), "{calls:?}");
}

#[tokio::test]
async fn a_quick_handler_keeps_up_beside_the_backlog_of_a_slow_one() {
    let calls: Vec<i64> = calls("publishes and works", "quick slow", true).await;
    // With equal turns instead of equal time, each would make about 150 calls. Outside Linux, the worker's breaks halve both counts.
    assert!(calls[0] >= EVENTS / 3 && calls[1] > 0, "{calls:?}");
}

/// If each claim waited behind the publishers, the handler would get one turn in nine.
#[tokio::test]
async fn a_handler_with_one_slot_keeps_its_precedence_beside_an_idle_handler() {
    let calls: Vec<i64> = calls(
        "publishes and works beside an idle handler",
        "limited",
        true,
    )
    .await;
    assert!(calls[0] >= EVENTS / 3, "{calls:?}");
}
