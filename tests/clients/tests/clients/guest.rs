//! The bus's side effects on the application's connection pool and on the server's statistics.

use std::sync::Arc;
use std::time::Duration;

use relaybus::EventBatch;
use relaybus_client_tests::clients::Sqlx09;
use relaybus_client_tests::handlers::{Act, Note, Shared, Single};
use relaybus_client_tests::{Client, End, Fallible, POOL_SIZE, Work};
use relaybus_servers::{Started, postgres};
use tokio::sync::Barrier;

use crate::lab::{Lab, OPEN_TRANSACTIONS, Pool, Route, task};

const EVENTS: usize = 60;
const RECORD_SESSION: &str = "INSERT INTO sessions SELECT concat_ws(', ', current_user,
    (SELECT string_agg(name || '=' || setting, ' ' ORDER BY name) FROM pg_settings WHERE source = 'session'),
    (SELECT count(*) || ' cursors' FROM pg_cursors WHERE name <> ''),
    (SELECT count(*) || ' locks' FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()))";
const SESSIONS: &str = "SELECT string_agg(DISTINCT state, ' | ') FROM sessions";
const ENTRIES: &str = "SELECT count(*) FROM pg_stat_statements JOIN pg_database d ON d.oid = dbid AND datname = current_database()";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_default_pool_does_not_pollute_postgres_statistics() {
    let server = start_server();
    let lab = Lab::<Sqlx09>::open_on(server.address().to_owned(), Route::Direct, Pool::Usual);
    successful_work(lab.await, Pool::Usual).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn publish_notifications_do_not_flood_pg_stat_statements() {
    let server = start_server();
    let lab = Lab::<Sqlx09>::open_on(server.address().to_owned(), Route::Direct, Pool::Usual).await;
    lab.execute("CREATE EXTENSION pg_stat_statements").await;
    let mut listener = sqlx_0_9::postgres::PgListener::connect(&lab.url)
        .await
        .unwrap();
    listener.listen("public.relaybus_deliveries").await.unwrap();
    let mut entries: Vec<usize> = Vec::new();
    for number in 0..EVENTS {
        let event = Single {
            key: number.to_string(),
            task: task(0, Act::Succeed),
        };
        let published = lab
            .bus
            .transaction(async |tx| lab.bus.publish(tx, event).await);
        published.await.unwrap();
        // Wait for the `NOTIFY` that each publish sends.
        let heard = tokio::time::timeout(Duration::from_secs(60), listener.recv());
        heard.await.unwrap().unwrap();
        entries.push(lab.ask(ENTRIES).await.parse().unwrap());
    }
    assert!(entries[EVENTS - 1] < entries[1] + EVENTS / 4, "{entries:?}");
    lab.close().await;
}

fn start_server() -> Started {
    let settings = "shared_preload_libraries = pg_stat_statements\nautovacuum = off\n";
    postgres::with_settings(&[postgres::SETTINGS, settings].concat()).unwrap()
}

pub(crate) async fn leaves_no_trace<C: Client>(route: Route) {
    let server = start_server();
    for pool in [Pool::Supplied, Pool::Chained] {
        let open = || Lab::<C>::open_on(server.address().to_owned(), route, pool);
        successful_work(open().await, pool).await;
        failures_and_a_shutdown(open().await, pool).await;
    }
}

fn singles(act: impl Fn(usize) -> Act) -> EventBatch {
    let event = |number: usize| Single {
        key: (number % 3).to_string(),
        task: task(0, act(number)),
    };
    (0..EVENTS).map(event).collect()
}

fn shared(act: impl Fn(usize) -> Act) -> EventBatch {
    let event = |number: usize| Shared {
        key: (number % 3).to_string(),
        task: task(0, act(number)),
    };
    (0..EVENTS / 2).map(event).collect()
}

async fn successful_work<C: Client>(lab: Lab<C>, pool: Pool) {
    relaybus::store::EventStore::parts(lab.bus.store())
        .backend
        .verify()
        .await
        .unwrap();
    lab.execute("CREATE EXTENSION pg_stat_statements").await;
    let mut entries = Vec::new();
    for _ in 0..2 {
        let published = lab.bus.transaction(async |tx| -> Fallible {
            C::execute(C::handle(tx), "DO $$ BEGIN ASSERT current_setting('client_connection_check_interval') = '250ms'; END $$").await?;
            Ok(lab.bus.publish(tx, Note(String::new())).await.map(drop)?)
        });
        published.await.unwrap();

        let events = singles(|number| {
            if number < 3 {
                Act::Isolate
            } else {
                Act::Succeed
            }
        });
        lab.bus.publish_all_detached(events).await.unwrap();
        lab.hook_calls.take();
        lab.bus.drain().await.unwrap();
        // The pool's hook may not have run yet after each connection's last use.
        let calls = lab.hook_calls.take() + POOL_SIZE as usize;
        assert_eq!(
            calls >= EVENTS,
            pool == Pool::Supplied,
            "{pool:?}: {calls} calls of the hook"
        );

        lab.bus
            .publish_all_detached(shared(|_| Act::Publish))
            .await
            .unwrap();
        lab.bus.drain().await.unwrap();
        entries.push(lab.ask(ENTRIES).await.parse::<usize>().unwrap());
    }
    // Allow a few new `pg_stat_statements` entries: the lease renewal, for example, may not have run before the first
    // count.
    assert!(entries[1] < entries[0] + EVENTS / 4, "{entries:?}");
    let isolated = "SELECT count(*) FROM effects WHERE isolation <> 'read committed'";
    assert_eq!(lab.ask(isolated).await, "6");

    lab.bus.stop().await.unwrap();
    let others =
        "FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid()";
    lab.wait_for(
        &format!("SELECT count(*) {others} AND state <> 'idle'"),
        "0",
    )
    .await;
    // End the other connections, so that PostgreSQL flushes their commit and rollback counts.
    lab.execute(&format!("SELECT pg_terminate_backend(pid) {others}"))
        .await;
    lab.wait_for(
        &format!("SELECT count(*) {others} AND query NOT LIKE '%pg_stat_activity%'"),
        "0",
    )
    .await;
    let counts = format!(
        "SELECT (xact_commit > {EVENTS}, xact_rollback) FROM pg_stat_database WHERE datname = current_database()"
    );
    assert_eq!(lab.ask(&counts).await, "(t,0)");
    lab.close().await;
}

async fn failures_and_a_shutdown<C: Client>(lab: Lab<C>, pool: Pool) {
    lab.execute("CREATE TABLE sessions (state text)").await;
    record_sessions(&lab.client);
    let before = lab.ask(SESSIONS).await;
    lab.bus.start().await.unwrap();

    // This event's handler is still running when the bus stops.
    let hanging = Single {
        key: "hanging".to_owned(),
        task: task(0, Act::Hang),
    };
    lab.bus.publish_detached(hanging).await.unwrap();
    lab.wait_for(
        &format!("SELECT count(*) {OPEN_TRANSACTIONS} AND query LIKE 'INSERT INTO effects%'"),
        "1",
    )
    .await;
    let act = |number: usize| match number % 15 {
        4 => Act::Fail,
        6 => Act::AlwaysCommit,
        8 => Act::AlwaysRollBack,
        point @ 10..13 => Act::CancelNested(point - 10),
        _ => Act::Publish,
    };
    lab.hook_calls.take();
    for events in [singles(act), shared(act)] {
        lab.bus.publish_all_detached(events).await.unwrap();
    }
    lab.wait_for(
        "SELECT count(*) FROM relaybus_deliveries WHERE NOT dead",
        "1",
    )
    .await;
    let calls = lab.hook_calls.take() + POOL_SIZE as usize;
    assert!(
        pool != Pool::Supplied || calls >= EVENTS,
        "{calls} calls of the hook"
    );
    lab.bus
        .publish_all_detached(singles(|_| Act::Succeed))
        .await
        .unwrap();
    drop(lab.bus.stop_within(Duration::from_millis(500)).await);

    lab.wait_for(&format!("SELECT count(*) {OPEN_TRANSACTIONS}"), "0")
        .await;
    record_sessions(&lab.client);
    assert_eq!(lab.ask(SESSIONS).await, before);
}

/// Records the state of every connection of the pool, by holding all of them at once.
fn record_sessions<C: Client>(client: &C) {
    let (runtime, all) = (
        tokio::runtime::Handle::current(),
        Arc::new(Barrier::new(POOL_SIZE as usize)),
    );
    std::thread::scope(|threads| {
        for _ in 0..POOL_SIZE {
            let all = Arc::clone(&all);
            let wait: Work<'_> = Box::new(move |_| {
                Box::pin(async move {
                    tokio::time::timeout(Duration::from_secs(60), all.wait()).await?;
                    Ok(String::new())
                })
            });
            threads.spawn(|| {
                runtime
                    .block_on(client.in_transaction(RECORD_SESSION, wait, End::Commit))
                    .unwrap()
            });
        }
    });
}
