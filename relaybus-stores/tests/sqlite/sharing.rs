//! The application and operators use the file too: with their own pool, long transactions, migrations and restores.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use relaybus::store::{
    EventStore, SessionRequest, Settled, Settlement, StoreTransaction, TransactionOptions,
    TurnRequest, Verdict,
};
use relaybus::{Error, RelayBus};
use relaybus_stores::SqliteStore;
use sqlx::sqlite::{SqliteConnectOptions, SqliteConnection};
use sqlx::{ConnectOptions, Connection, Executor, SqlitePool};
use tokio::task::JoinSet;

use crate::kit::{Fixture, Worker, at, claimed, completions, execute, fresh, handler, open};

async fn connect(path: &Path) -> SqliteConnection {
    let options = SqliteConnectOptions::new().filename(path);
    options.connect().await.unwrap()
}

/// Takes a backup, and returns a function that restores it like `.restore` in the `sqlite3` shell. sqlx does not offer
/// SQLite's backup API.
async fn back_up(fixture: &Fixture) -> impl AsyncFnOnce() + use<> {
    let path = fixture.store.path().to_owned();
    let backup = format!("'{}'", path.with_file_name("backup.db").display());
    execute(&path, format!("VACUUM INTO {backup}")).await;
    let mut restore = format!("ATTACH {backup} AS backup; BEGIN IMMEDIATE;");
    let tables =
        ["events", "ready", "waiting", "sessions", "meta"].map(|name| format!("relaybus_{name}"));
    for table in tables.iter().map(String::as_str).chain(["sqlite_sequence"]) {
        restore += &format!(
            "DELETE FROM main.{table}; INSERT INTO main.{table} SELECT * FROM backup.{table};"
        );
    }
    restore += "CREATE TABLE raises_the_version (x); DROP TABLE raises_the_version; COMMIT";
    async move || execute(&path, restore).await
}

#[tokio::test]
async fn starting_the_bus_enables_wal_mode_but_admin_checks_do_not() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("migrated.db");
    execute(&path, SqliteStore::builder(&path).schema_sql().unwrap()).await;
    let bus = RelayBus::builder(open(&path).await).setup_store(false);
    let bus = bus.build().unwrap();
    let mode = async || -> String {
        let mode = sqlx::query_scalar("PRAGMA journal_mode");
        mode.fetch_one(&mut connect(&path).await).await.unwrap()
    };
    bus.admin().verify().await.unwrap();
    bus.admin().overview().await.unwrap();
    assert_eq!(mode().await, "delete");
    bus.start().await.unwrap();
    assert_eq!(mode().await, "wal");
    bus.stop().await.unwrap();
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_held_write_lock_is_reported_as_a_problem_only_while_nothing_commits() {
    let fixture = Fixture::new().await;
    let problems = async || {
        fixture.store.parts().backend.verify().await.unwrap();
        let problems = fixture.store.parts().admin.held_locks(at(0));
        problems.await.unwrap()
    };
    let mut other = connect(fixture.store.path()).await;
    other
        .execute("CREATE TABLE notes (x); BEGIN IMMEDIATE")
        .await
        .unwrap();
    let [(_, held)] = problems().await.try_into().unwrap();
    assert!(held.headline.contains("write lock"), "{held:?}");
    let process = format!("Process {} ", std::process::id());
    assert!(held.detail.contains(&process), "{held:?}");
    let busy = async {
        loop {
            let next = "INSERT INTO notes VALUES (1); COMMIT; BEGIN IMMEDIATE";
            other.execute(next).await.unwrap();
        }
    };
    tokio::select! {
        problems = problems() => assert_eq!(problems, []),
        () = busy => {}
    }
}

/// The application's connection pool publishes no events. Each worker has a separate store, as if it ran in another
/// process.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_endless_backlog_never_makes_a_request_on_the_applications_pool_fail() {
    async fn requests_beside(workers: usize, call: Duration) {
        let fixture = Fixture::new().await;
        execute(fixture.store.path(), "CREATE TABLE requests (x)".to_owned()).await;
        let (calls, mut slots) = (Arc::new(AtomicUsize::new(0)), JoinSet::<()>::new());
        for _ in 0..workers {
            let store = fixture.peer().await;
            for (store, calls) in std::iter::repeat_n((store, Arc::clone(&calls)), 3) {
                slots.spawn(async move {
                    loop {
                        let transaction = store.begin(&TransactionOptions::of_handler()).await;
                        // sleep: a slow handler, because SQLite polls for the lock in real time.
                        tokio::time::sleep(call).await;
                        transaction.unwrap().commit().await.unwrap();
                        calls.fetch_add(1, Ordering::SeqCst);
                    }
                });
            }
        }
        let pool = SqlitePool::connect_lazy_with(
            SqliteConnectOptions::new().filename(fixture.store.path()),
        );
        for _ in 0..4 {
            let before = calls.load(Ordering::SeqCst);
            relaybus_servers::wait::until("a call", async || calls.load(Ordering::SeqCst) > before)
                .await;
            let request = async || {
                let mut transaction = pool.begin_with("BEGIN IMMEDIATE").await?;
                transaction
                    .execute("INSERT INTO requests VALUES (1)")
                    .await?;
                transaction.commit().await
            };
            tokio::try_join!(request(), request(), request()).unwrap();
        }
        assert!(slots.try_join_next().is_none(), "a handler failed");
    }
    tokio::join!(
        requests_beside(1, Duration::from_millis(100)),
        requests_beside(2, Duration::from_millis(300))
    );
}

#[tokio::test]
async fn handler_calls_that_finish_during_a_migration_are_not_repeated() {
    let fixture = Fixture::new().await;
    fixture.append(fresh(0, 20, |_| None, at(0))).await;
    let mut workers = Vec::new();
    for _ in 0..2 {
        let mut worker = Worker::new(&fixture.peer().await, at(0)).await;
        let runs = worker.sweep(10, at(0)).await.unwrap().runs;
        workers.push((worker, completions(&runs, &mut Vec::new())));
    }
    let mut migration = connect(fixture.store.path()).await;
    migration.execute("BEGIN IMMEDIATE").await.unwrap();
    let blocked = workers
        .iter_mut()
        .map(|(worker, done)| worker.turn(done, 0, at(35)));
    let blocked = futures_util::future::join_all(blocked).await;
    assert!(blocked.iter().all(Result::is_err));
    migration.execute("COMMIT").await.unwrap();
    for (worker, done) in &mut workers {
        assert_eq!(worker.sweep(10, at(40)).await.unwrap().taken_over, 0);
        let turn = worker.turn(done, 10, at(40)).await.unwrap();
        assert_eq!(
            (turn.completed, turn.runs.len()),
            (vec![Settled::Applied; 10], 0)
        );
    }
}

/// The other workers could not renew their leases during that wait.
#[tokio::test]
async fn a_new_worker_delays_takeovers_after_a_long_wait_for_the_write_lock() {
    let (fixture, lease) = (Fixture::new().await, Duration::from_millis(1_500));
    let request = |number: u8| {
        SessionRequest::new(
            format!("orders-{number:032x}"),
            vec![handler("h")],
            lease,
            at(0),
        )
    };
    let (first, second, store) = (request(1), request(2), fixture.peer().await);
    let _living = fixture
        .store
        .parts()
        .outbox
        .open_session(&first)
        .await
        .unwrap();
    let mut migration = connect(store.path()).await;
    let lock = migration.begin_with("BEGIN IMMEDIATE").await.unwrap();
    let (session, ()) = tokio::join!(store.parts().outbox.open_session(&second), async {
        // sleep: the store measures how long it waits for the lock in real time.
        tokio::time::sleep(lease).await;
        drop(lock);
    });
    let mut session = session.unwrap();
    for (second, taken) in [(10, 0), (20, 1)] {
        let mut sweep = TurnRequest::new(at(second));
        sweep.sweep = true;
        assert_eq!(session.turn(&sweep).await.unwrap().taken_over, taken);
    }
}

#[tokio::test]
async fn repeated_schema_changes_delay_a_takeover_by_only_one_lease_period() {
    let fixture = Fixture::new().await;
    let _frozen = Worker::new(&fixture.peer().await, at(0)).await;
    let mut worker = Worker::new(&fixture.store, at(0)).await;
    for (second, taken) in [(40, 0), (50, 0), (60, 0), (70, 1)] {
        execute(
            fixture.store.path(),
            format!("CREATE TABLE job_{second} (x)"),
        )
        .await;
        assert_eq!(worker.sweep(1, at(second)).await.unwrap().taken_over, taken);
    }
}

/// The new event reuses the sequence number of the old one.
#[tokio::test]
async fn a_completion_from_before_a_backup_restore_does_not_affect_a_new_delivery() {
    let fixture = Fixture::new().await;
    let mut worker = Worker::new(&fixture.store, at(0)).await;
    let restore = back_up(&fixture).await;
    fixture.append(fresh(1, 1, |_| None, at(0))).await;
    let old = completions(&worker.sweep(1, at(0)).await.unwrap().runs, &mut Vec::new());
    restore().await;
    fixture.append(fresh(2, 1, |_| None, at(1))).await;
    assert_eq!(worker.sweep(1, at(1)).await.unwrap().runs.len(), 1);
    assert_ne!(
        worker.turn(&old, 0, at(2)).await.unwrap().completed,
        [Settled::Applied]
    );
    assert_eq!(worker.sweep(1, at(3)).await.unwrap().runs.len(), 0);
}

#[tokio::test]
async fn restoring_a_backup_releases_only_the_claims_that_are_no_longer_being_handled() {
    let fixture = Fixture::new().await;
    let key = |number: u64| Some(format!("key-{}", number % 5));
    fixture.append(fresh(0, 5, key, at(0))).await;
    let mut worker = Worker::new(&fixture.store, at(0)).await;
    let mut done = completions(&worker.sweep(5, at(0)).await.unwrap().runs, &mut Vec::new());
    let restore = back_up(&fixture).await;
    let running = done.split_off(4);
    worker.turn(&done, 0, at(1)).await.unwrap();
    restore().await;
    fixture.append(fresh(5, 10, key, at(1))).await;
    worker.sweep(0, at(2)).await.unwrap();
    let turn = worker.turn(&running, 0, at(2)).await.unwrap();
    assert_eq!(turn.completed, [Settled::Applied]);
    assert_eq!(worker.drain(5, at(2)).await.len(), 14);
}

#[tokio::test]
async fn restoring_a_backup_during_a_retry_does_not_block_the_key() {
    let fixture = Fixture::new().await;
    fixture
        .append(fresh(0, 1, |_| Some("key".to_owned()), at(0)))
        .await;
    let mut worker = Worker::new(&fixture.store, at(0)).await;
    let first = worker.sweep(1, at(0)).await.unwrap();
    let restore = back_up(&fixture).await;
    let release = [Settlement::new(
        claimed(&first.runs)[0].lease.clone(),
        Verdict::Release,
    )];
    let released = worker.session.settle(&release, at(1));
    released.await.unwrap();
    let retry = worker.sweep(1, at(1)).await.unwrap();
    restore().await;
    worker.sweep(0, at(2)).await.unwrap();
    let done = completions(&retry.runs, &mut Vec::new());
    assert_eq!(
        worker.turn(&done, 0, at(2)).await.unwrap().completed,
        [Settled::Lost]
    );
    assert_eq!(worker.sweep(1, at(3)).await.unwrap().runs.len(), 1);
}

/// Nor do two workers end up with the same session.
#[tokio::test]
async fn restoring_a_backup_causes_no_takeover_of_a_live_worker() {
    let fixture = Fixture::new().await;
    let mut first = Worker::new(&fixture.store, at(0)).await;
    let _second = Worker::new(&fixture.peer().await, at(0)).await;
    let restore = back_up(&fixture).await;
    let mut later = Worker::new(&fixture.peer().await, at(1)).await;
    restore().await;
    let taken = first.sweep(1, at(3_600)).await.unwrap().taken_over;
    assert_eq!(taken, 0, "the restored lease is old, but its worker lives");
    let _newest = Worker::new(&fixture.peer().await, at(3_600)).await;
    let lost = later.turn(&[], 1, at(3_600)).await;
    assert!(matches!(lost, Err(Error::SessionLost)), "{lost:?}");
}
