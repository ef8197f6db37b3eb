//! Guards against performance regressions. The tests check how many statements and file reads the store needs, and how
//! a busy worker pauses to let the application's own connections write. Statements are counted per thread, so each test
//! runs on one thread.
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    reason = "tests with real files and time"
)]

use relaybus::store::EventStore;
use relaybus::{BoxError, DispatcherOptions, Event, RelayBus, consumer, handlers};
use serde::{Deserialize, Serialize};
use sqlx::SqliteConnection;
use tempfile::TempDir;

use super::SqliteStore;
use super::connection::call::SENT;
use super::connection::neighbours::Neighbours;

const EVENTS: usize = 200;

#[derive(Event, Serialize, Deserialize)]
#[event("note.written.v1")]
struct Note {
    text: String,
}

#[consumer(Note, id = "notes.read", transactional)]
async fn read(_: &Note, _: &mut SqliteConnection) -> relaybus::Result {
    Ok(())
}

async fn bus() -> (TempDir, RelayBus<SqliteStore>) {
    let folder: TempDir = tempfile::tempdir().unwrap();
    let store = SqliteStore::open(folder.path().join("bus.db"))
        .await
        .unwrap();
    store.setup().await.unwrap();
    let options = DispatcherOptions::default().enabled(false);
    let builder = RelayBus::builder(store).dispatcher(options);
    (folder, builder.handlers(handlers![read]).build().unwrap())
}

async fn publish(bus: &RelayBus<SqliteStore>, events: usize, bytes: usize) {
    for _ in 0..events {
        let text: String = "x".repeat(bytes);
        let published = bus.transaction(async |tx| -> Result<(), BoxError> {
            bus.publish(tx, Note { text: text.clone() }).await?;
            Ok(())
        });
        published.await.unwrap();
    }
}

/// Reads one of Linux's per-thread I/O counters, such as `syscr:` (read calls), and sums it over the threads on which
/// sqlx runs the store's connections.
#[cfg(target_os = "linux")]
fn io(store: &SqliteStore, counter: &str) -> usize {
    let name: String = super::connection::files::thread_name(store.path());
    let of_thread = |thread: std::fs::DirEntry| {
        let read = |file: &str| std::fs::read_to_string(thread.path().join(file)).ok();
        read("comm").filter(|found| found.trim() == name)?;
        read("io")?
            .lines()
            .find_map(|line| line.strip_prefix(counter)?.trim().parse::<usize>().ok())
    };
    let threads = std::fs::read_dir("/proc/self/task").unwrap();
    threads.flatten().filter_map(of_thread).sum()
}

#[tokio::test]
async fn an_event_costs_five_statements_to_publish_and_to_handle() {
    let (_folder, bus) = bus().await;
    publish(&bus, 1, 1).await;
    bus.drain().await.unwrap();
    SENT.take();
    publish(&bus, EVENTS, 1).await;
    // Each event takes three round trips with five statements: `BEGIN` with the schema version; the insert; and a check
    // that the connection's settings are unchanged, sent together with `COMMIT`.
    assert_eq!(SENT.take(), (3 * EVENTS, 5 * EVENTS));
    bus.drain().await.unwrap();
    // Handling an event takes two round trips with five statements: `BEGIN` with the schema version; then the
    // completion, the check of the connection's settings and `COMMIT` together. One claim covers many events, so the
    // division rounds the claims away.
    let (calls, statements): (usize, usize) = SENT.take();
    let per_event = (calls / EVENTS, statements / EVENTS);
    assert_eq!(per_event, (2, 5), "{calls}, {statements}");
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn transactions_keep_their_page_cache() {
    let (_folder, bus) = bus().await;
    publish(&bus, 1, 1).await;
    let before: usize = io(bus.store(), "syscr:");
    publish(&bus, EVENTS, 1).await;
    let published: usize = io(bus.store(), "syscr:");
    bus.drain().await.unwrap();
    let handled: usize = io(bus.store(), "syscr:");
    assert!(
        before > 0 && published - before <= EVENTS,
        "{before}, {published}"
    );
    assert!(handled - published <= 6 * EVENTS, "{published}, {handled}");
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_purge_does_not_read_the_payloads_that_it_keeps() {
    const BYTES: usize = 500_000;
    let (_folder, bus) = bus().await;
    publish(&bus, 10, BYTES).await;
    let mut request = relaybus::store::PurgeRequest::new(100);
    request.completed_before = Some(relaybus::clock::Timestamp::EPOCH);
    let before: usize = io(bus.store(), "rchar:");
    assert_eq!(
        bus.store()
            .parts()
            .retention
            .purge(&request)
            .await
            .unwrap()
            .events,
        0
    );
    let read: usize = io(bus.store(), "rchar:") - before;
    assert!(0 < read && read < BYTES, "it read {read} bytes");
}

/// Whether a worker that has held the write lock for 600 ms takes a *break*: a pause in which other connections, such
/// as the application's pool, can write. A worker takes breaks only after it has found a connection that no store
/// opened. This function therefore first waits until `Neighbours::search` has looked for such connections.
#[cfg(target_os = "linux")]
async fn takes_break(store: &SqliteStore) -> bool {
    use futures_util::FutureExt;
    use std::time::Duration;
    let neighbours = std::sync::Arc::new(Neighbours::new(store.path()));
    if let Some(search) = neighbours.search() {
        search.await.unwrap();
    }
    let breaks = super::connection::breaks::Breaks::new(neighbours);
    breaks.released(Duration::from_millis(500));
    assert!(
        breaks.take(|| ()).now_or_never().is_some(),
        "it is not due yet"
    );
    breaks.released(Duration::from_millis(100));
    breaks.take(|| ()).now_or_never().is_none()
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_worker_pauses_again_sooner_if_another_connection_wrote_during_its_break() {
    use futures_util::FutureExt;
    use sqlx::{ConnectOptions, Executor};
    use std::time::Duration;
    let (_folder, bus) = bus().await;
    let options = sqlx::sqlite::SqliteConnectOptions::new().filename(bus.store().path());
    let mut own: SqliteConnection = options.connect().await.unwrap();
    own.execute("CREATE TABLE requests (id)").await.unwrap();
    for writes in [false, true] {
        let neighbours = std::sync::Arc::new(Neighbours::new(bus.store().path()));
        if let Some(search) = neighbours.search() {
            search.await.unwrap();
        }
        let breaks = super::connection::breaks::Breaks::new(neighbours);
        breaks.released(Duration::from_millis(600));
        let mut first = Box::pin(breaks.take(|| ()));
        assert!((&mut first).now_or_never().is_none());
        if writes {
            own.execute("INSERT INTO requests VALUES (1)")
                .await
                .unwrap();
        }
        first.await;
        breaks.released(Duration::from_millis(250));
        assert_eq!(breaks.take(|| ()).now_or_never().is_none(), writes);
    }
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_busy_worker_pauses_only_if_other_connections_exist() {
    use sqlx::{ConnectOptions, Connection, Executor};
    let always: bool = !crate::machine::IS_LINUX;
    let (_folder, bus) = bus().await;
    let store = bus.store();
    let peer = SqliteStore::open(store.path()).await.unwrap();
    publish(&bus, 1, 1).await;
    bus.drain().await.unwrap();
    peer.reader()
        .await
        .unwrap()
        .execute("SELECT * FROM relaybus_meta")
        .await
        .unwrap();
    assert_eq!(
        takes_break(store).await,
        always,
        "all connections are the stores'"
    );

    let options = sqlx::sqlite::SqliteConnectOptions::new().filename(store.path());
    for publishes in [false, true] {
        let mut own: SqliteConnection = options.connect().await.unwrap();
        own.execute("BEGIN IMMEDIATE").await.unwrap();
        assert!(takes_break(store).await);
        if publishes {
            let note = Note {
                text: String::new(),
            };
            bus.publish(&mut own, note).await.unwrap();
        }
        own.close().await.unwrap();
        // Publishing through the application's own connection makes the store lock a marker file, which tells workers
        // in other containers that such connections exist. The file stays locked after the connection has closed.
        assert_eq!(takes_break(store).await, publishes || always);
    }
}

#[tokio::test]
async fn a_handler_waits_for_a_slow_process_but_not_forever_for_a_frozen_one() {
    use super::connection::{fair_lock::FairLock, turns::Role};
    use std::{sync::Arc, time::Duration};
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("bus.db");
    let [own, others] = [(); 2].map(|()| Arc::new(Neighbours::new(&path)));
    others.announce();
    let _held = FairLock::new(&path, others).enter(Role::Handler(0)).await;
    let gate = FairLock::new(&path, Arc::clone(&own));
    let mut entering = Box::pin(gate.enter(Role::Handler(0)));

    // The paused clock does not advance while the search for other connections runs.
    tokio::time::pause();
    let early = crate::background::timeout(Duration::from_secs(1), &mut entering).await;
    assert!(early.is_none(), "the handler left the queue");
    assert!(own.has_others(), "the worker has not found the pool");
    tokio::time::resume();
    let late = crate::background::timeout(Duration::from_secs(60), entering).await;
    assert!(late.is_some(), "the handler still waits");
}

/// The waits for the gate are in virtual time.
#[tokio::test(start_paused = true)]
async fn a_frozen_process_delays_other_writes_by_250_ms_once_and_then_by_20_ms() {
    use super::connection::{fair_lock::FairLock, turns::Role};
    use std::sync::Arc;
    for role in [Role::Foreground, Role::Background] {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("bus.db");
        let [frozen, gate] =
            [(); 2].map(|()| FairLock::new(&path, Arc::new(Neighbours::new(&path))));
        let _held = frozen.enter(Role::Handler(0)).await;
        for millis in [250, 20, 20] {
            let began = tokio::time::Instant::now();
            drop(gate.enter(role).await);
            assert!((millis..=millis + 1).contains(&began.elapsed().as_millis()));
        }
    }
}
