//! Several stores on one file: concurrent setup, concurrent writers, takeovers and wake-ups.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use relaybus::store::EventStore;
use relaybus::store::{
    ClaimRequest, Completed, HandlerSlots, LeaseState, RunPart, SessionRequest, Settled,
    StoreTransaction, TransactionOptions, TurnRequest,
};
use relaybus_stores::SqliteStore;
use sqlx::sqlite::SqliteConnectOptions;
use sqlx::{ConnectOptions, Connection, Executor};

use crate::kit::{Fixture, LEASE, Worker, at, claimed, completions, fresh, handler, open};

/// A time, in seconds, long after a session opened at time 0 has expired.
const LATER: i64 = 3_600;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn eight_stores_can_set_up_a_new_file_concurrently() {
    for _ in 0..3 {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("bus.db");
        let mut tasks = Vec::new();
        for n in 0..8_u64 {
            let path = path.clone();
            tasks.push(tokio::spawn(async move {
                let store = SqliteStore::open(&path).await?;
                store.setup().await?;
                store
                    .parts()
                    .outbox
                    .append_alone(&fresh(n * 100 + 1, 5, |_| None, at(0)))
                    .await?;
                store.setup().await?;
                store.parts().backend.verify().await?;
                store.parts().backend.close().await
            }));
        }
        for task in tasks {
            task.await.unwrap().unwrap();
        }
        let store = open(&path).await;
        assert_eq!(store.parts().statistics(at(0)).await.unwrap().pending, 40);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_writers_lose_nothing_and_get_no_lock_error() {
    let fixture = Fixture::new().await;
    let mut tasks = Vec::new();
    for n in 0..4_u64 {
        let store = fixture.peer().await;
        tasks.push(tokio::spawn(async move {
            for round in 0..50 {
                let from = 1_000_000 * (n + 1) + round * 10;
                store
                    .parts()
                    .outbox
                    .append_alone(&fresh(from, 3, |n| Some(format!("k{}", n % 5)), at(0)))
                    .await
                    .unwrap();
                let mut transaction = store.begin(&TransactionOptions::default()).await.unwrap();
                let batch = fresh(from + 5, 2, |_| None, at(0));
                store.append(&mut transaction, &batch).await.unwrap();
                if round % 2 == 0 {
                    transaction.commit().await.unwrap()
                } else {
                    transaction.rollback().await.unwrap()
                }
            }
        }));
    }
    let mut workers = Vec::new();
    for _ in 0..2 {
        let store = fixture.peer().await;
        workers.push(tokio::spawn(async move {
            let mut worker = Worker::new(&store, at(0)).await;
            let mut seen = Vec::new();
            for _ in 0..100 {
                seen.extend(worker.drain(10, at(1)).await);
            }
            seen
        }));
    }
    for task in tasks {
        task.await.unwrap();
    }
    let mut seen = Vec::new();
    for worker in workers {
        seen.extend(worker.await.unwrap());
    }
    seen.extend(
        Worker::new(&fixture.store, at(1))
            .await
            .drain(10, at(1))
            .await,
    );
    let handed_out = seen.len();
    seen.sort();
    seen.dedup();
    assert_eq!(seen.len(), handed_out, "nothing was handed out twice");
    assert_eq!(handed_out, 4 * 50 * 3 + 4 * 25 * 2);
}

#[tokio::test]
async fn a_session_that_wakes_up_during_its_takeover_claims_nothing_more() {
    let fixture = Fixture::new().await;
    let peer = fixture.peer().await;
    fixture
        .append(fresh(1, 6, |n| (n > 3).then(|| "k".to_owned()), at(0)))
        .await;
    let mut stalled = Worker::new(&fixture.store, at(0)).await;
    let turn = stalled.turn(&[], 2, at(0)).await.unwrap();
    let old: Vec<_> = claimed(&turn.runs)
        .into_iter()
        .map(|claimed| claimed.lease.clone())
        .collect();
    assert_eq!(old.len(), 2);
    let mut heir = Worker::new(&peer, at(LATER)).await;
    let turn = heir.sweep(10, at(LATER)).await.unwrap();
    assert_eq!(turn.taken_over, 1);
    let taken: Vec<(String, u32, bool)> = claimed(&turn.runs)
        .into_iter()
        .map(|claimed| {
            (
                claimed.event.id.to_string(),
                claimed.attempts,
                claimed.redelivered(),
            )
        })
        .collect();
    assert_eq!(
        taken
            .iter()
            .filter(|(_, attempts, redelivered)| *attempts == 1 && *redelivered)
            .count(),
        2
    );
    assert_eq!(taken.len(), 6, "{taken:?}");
    // The stalled worker resumes with the timestamp that it read before it froze.
    let done: Vec<_> = old
        .iter()
        .map(|lease| Completed::new(lease.clone(), RunPart::Last))
        .collect();
    let error = stalled
        .turn(&done, 10, at(0))
        .await
        .expect_err("the session is lost");
    assert!(matches!(error, relaybus::Error::SessionLost), "{error}");
    for lease in &old {
        assert_eq!(
            peer.parts().outbox.inspect(lease).await.unwrap(),
            LeaseState::Lost
        );
    }
    let settled = heir
        .turn(&completions(&turn.runs, &mut Vec::new()), 0, at(LATER))
        .await
        .unwrap();
    assert!(
        settled
            .completed
            .iter()
            .all(|settled| *settled == Settled::Applied)
    );
}

#[tokio::test]
async fn an_expired_session_continues_if_it_was_not_taken_over() {
    let fixture = Fixture::new().await;
    fixture.append(fresh(1, 2, |_| None, at(0))).await;
    let mut worker = Worker::new(&fixture.store, at(0)).await;
    let turn = worker.turn(&[], 2, at(0)).await.unwrap();
    let late = at(0).after(LEASE * 10);
    let mut request = relaybus::store::TurnRequest::new(late);
    let done = completions(&turn.runs, &mut Vec::new());
    request.completed = &done;
    request.renew = Some(late.after(LEASE));
    let turn = worker.session.turn(&request).await.unwrap();
    assert_eq!(turn.completed, [Settled::Applied; 2]);
    let mut other = Worker::new(&fixture.peer().await, late).await;
    assert_eq!(
        other.sweep(1, late).await.unwrap().taken_over,
        0,
        "it was renewed"
    );
}

#[tokio::test]
async fn an_interrupted_takeover_is_finished_by_the_next_takeover() {
    let fixture = Fixture::new().await;
    fixture.append(fresh(1, 3, |_| None, at(0))).await;
    let mut dead = Worker::new(&fixture.store, at(0)).await;
    dead.turn(&[], 3, at(0)).await.unwrap();
    // Simulate the first step of a takeover: the session is fenced, but its deliveries are not released yet.
    let mut transaction = fixture
        .store
        .begin(&TransactionOptions::default())
        .await
        .unwrap();
    transaction
        .execute("UPDATE relaybus_sessions SET expires_at = -1")
        .await
        .unwrap();
    transaction.commit().await.unwrap();
    let error = dead
        .turn(&[], 3, at(0))
        .await
        .expect_err("it is being ended");
    assert!(matches!(error, relaybus::Error::SessionLost), "{error}");
    let mut heir = Worker::new(&fixture.peer().await, at(0)).await;
    let turn = heir.sweep(10, at(0)).await.unwrap();
    assert_eq!((turn.taken_over, turn.runs.len()), (1, 3));
}

#[tokio::test]
async fn a_delivery_added_to_an_earlier_event_runs_after_the_current_run_of_its_key() {
    let fixture = Fixture::new().await;
    // Event 1 has no delivery yet. Events 2 to 4 have the same key and are pending.
    let mut first = fresh(1, 1, |_| Some("k".to_owned()), at(0));
    first.events[0].handlers = Arc::from([]);
    fixture.append(first).await;
    fixture
        .append(fresh(2, 3, |_| Some("k".to_owned()), at(0)))
        .await;
    let mut worker = Worker::new(&fixture.store, at(0)).await;
    let turn = worker.turn(&[], 5, at(0)).await.unwrap();
    assert_eq!(claimed(&turn.runs).len(), 3);
    let mut late = fresh(1, 1, |_| Some("k".to_owned()), at(0));
    late.events[0].fresh_id = false;
    fixture.append(late).await;
    let mut seen = Vec::new();
    let done = completions(&turn.runs, &mut seen);
    for step in &done {
        let turn = worker
            .turn(std::slice::from_ref(step), 0, at(0))
            .await
            .unwrap();
        assert_eq!(turn.completed, [Settled::Applied]);
    }
    let rest = worker.drain(5, at(0)).await;
    assert_eq!(rest, [crate::kit::fresh_id(1).to_string()]);
}

/// A transaction that writes without publishing wakes no worker.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_application_transaction_that_publishes_wakes_workers_once() {
    let fixture = Fixture::new().await;
    let count = Arc::new(AtomicUsize::new(0));
    let counts = Arc::clone(&count);
    let guard = fixture
        .store
        .parts()
        .outbox
        .watch(Arc::new(move || _ = counts.fetch_add(1, Ordering::SeqCst)))
        .await
        .unwrap();
    let peer = fixture.peer().await;
    let mut connection = SqliteConnectOptions::new()
        .filename(fixture.store.path())
        .connect()
        .await
        .unwrap();
    connection.execute("CREATE TABLE mine (x)").await.unwrap();
    for (round, publishes) in [false, true, false, true, false, true]
        .into_iter()
        .enumerate()
    {
        let batch = fresh(u64::try_from(round).unwrap() * 10, 2, |_| None, at(0));
        if round < 4 {
            let mut transaction = connection.begin_with("BEGIN IMMEDIATE").await.unwrap();
            transaction
                .execute("INSERT INTO mine VALUES (1)")
                .await
                .unwrap();
            if publishes {
                let store = if round == 1 { &fixture.store } else { &peer };
                store.append(&mut transaction, &batch).await.unwrap();
            }
            transaction.commit().await.unwrap();
        } else {
            let mut transaction = fixture
                .store
                .begin(&TransactionOptions::default())
                .await
                .unwrap();
            transaction.execute("SAVEPOINT s").await.unwrap();
            fixture
                .store
                .append(&mut transaction, &batch)
                .await
                .unwrap();
            let end = if publishes {
                "RELEASE s"
            } else {
                "ROLLBACK TO s"
            };
            transaction.execute(end).await.unwrap();
            transaction.commit().await.unwrap();
        }
        for _ in 0..30 {
            // sleep: only waiting can show that no further wake-up arrives.
            tokio::time::sleep(Duration::from_millis(300)).await;
            if !publishes || count.load(Ordering::SeqCst) > 0 {
                break;
            }
        }
        // A publish that was rolled back to a savepoint may still cause a wake-up.
        let told = count.swap(0, Ordering::SeqCst);
        assert!(
            told == usize::from(publishes) || (round == 4 && told == 1),
            "round {round}: {told}"
        );
    }
    drop(guard);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_wakes_the_watchers_of_every_store_on_the_file() {
    let fixture = Fixture::new().await;
    let peer = fixture.peer().await;
    assert!(peer.parts().backend.capabilities().reports_commits);
    let counts = [Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0))];
    let watch = async |store: &SqliteStore, count: &Arc<AtomicUsize>| {
        let count = Arc::clone(count);
        store
            .parts()
            .outbox
            .watch(Arc::new(move || _ = count.fetch_add(1, Ordering::SeqCst)))
            .await
            .unwrap()
            .unwrap()
    };
    let own = watch(&fixture.store, &counts[0]).await;
    let other = watch(&peer, &counts[1]).await;
    let mut transaction = fixture
        .store
        .begin(&TransactionOptions::default())
        .await
        .unwrap();
    fixture
        .store
        .append(&mut transaction, &fresh(1, 1, |_| None, at(0)))
        .await
        .unwrap();
    transaction.commit().await.unwrap();
    let started = Instant::now();
    while counts.iter().any(|count| count.load(Ordering::SeqCst) == 0) {
        assert!(started.elapsed() < Duration::from_secs(5), "{counts:?}");
        tokio::task::yield_now().await;
    }
    drop((own, other));
    // sleep: lets any wake-up arrive that was in flight when the watch was dropped.
    tokio::time::sleep(Duration::from_millis(20)).await;
    let before: Vec<usize> = counts
        .iter()
        .map(|count| count.load(Ordering::SeqCst))
        .collect();
    fixture.append(fresh(2, 1, |_| None, at(0))).await;
    // sleep: only waiting can show that no further wake-up arrives.
    tokio::time::sleep(Duration::from_millis(50)).await;
    let after: Vec<usize> = counts
        .iter()
        .map(|count| count.load(Ordering::SeqCst))
        .collect();
    assert_eq!(before, after, "a watch that was dropped is silent");
}

/// Simulates a worker that claims deliveries and crashes. Returns how many it claimed, and the path of its liveness
/// lock file.
async fn crashed(fixture: &Fixture) -> (usize, std::path::PathBuf) {
    let gone = fixture.peer().await;
    let owner = format!("orders-{:032x}", 7);
    let request = SessionRequest::new(owner.clone(), vec![handler("h")], LEASE, at(0));
    let mut session = gone.parts().outbox.open_session(&request).await.unwrap();
    let slots = [HandlerSlots::new(handler("h"), 10)];
    let turn = session
        .turn(&TurnRequest::new(at(0)).claiming(ClaimRequest::new(&slots, 10, 1)))
        .await
        .unwrap();
    drop(session);
    let mut other = Worker::new(&fixture.store, at(0)).await;
    let swept = other.sweep(10, at(1)).await.unwrap();
    assert_eq!(
        (swept.taken_over, swept.runs.len()),
        (0, 0),
        "a session that was only dropped may have handlers that run"
    );
    let sign = fixture.folder.path().join(format!(
        "bus.db.relaybus-session-{}",
        &owner["orders-".len()..]
    ));
    assert!(sign.exists());
    (turn.runs.len(), sign)
}

#[tokio::test]
async fn a_liveness_lock_file_allows_takeover_of_a_dead_worker_before_the_lease_expires() {
    for (sign_is_there, taken) in [(true, 3), (false, 0)] {
        let fixture = Fixture::new().await;
        fixture.append(fresh(1, 3, |_| None, at(0))).await;
        let (held, sign) = crashed(&fixture).await;
        assert_eq!(held, 3);
        if !sign_is_there {
            std::fs::remove_file(&sign).unwrap();
        }
        let mut worker = Worker::new(&fixture.store, at(1)).await;
        let turn = worker.sweep(10, at(1)).await.unwrap();
        assert_eq!(turn.runs.len(), taken, "a sign is there: {sign_is_there}");
        assert!(!sign.exists());
        assert!(
            turn.runs.iter().all(|run| run.deliveries[0].attempts == 1),
            "what may have started is counted"
        );
        let later = worker.sweep(10, at(LATER)).await.unwrap();
        assert_eq!(
            later.runs.len(),
            held - taken,
            "without a sign the lease decides"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopping_a_bus_does_not_affect_buses_on_clones_of_its_store() {
    let Fixture { folder, store } = Fixture::new().await;
    crate::clones::a_bus_that_stops_leaves_the_others(store).await;
    drop(folder);
}

/// Containers on one machine may identify the same clock by different names.
#[tokio::test]
async fn a_live_session_is_not_taken_over_by_a_worker_with_another_clock() {
    let fixture = Fixture::new().await;
    let owner = |number: u8| format!("orders-{number:032x}");
    let request = |number| SessionRequest::new(owner(number), vec![handler("h")], LEASE, at(0));
    let other_clock =
        "UPDATE relaybus_meta SET value = 'of another container' WHERE name = 'clock'";
    let options = SqliteConnectOptions::new().filename(fixture.store.path());
    let mut raw = options.connect().await.unwrap();
    let lives = fixture
        .store
        .parts()
        .outbox
        .open_session(&request(1))
        .await
        .unwrap();
    // This session has no liveness lock, so other workers cannot see that it is alive.
    let without = SessionRequest::new("worker", vec![handler("h")], LEASE, at(0));
    let ended = fixture
        .store
        .parts()
        .outbox
        .open_session(&without)
        .await
        .unwrap();
    raw.execute(other_clock).await.unwrap();
    let peer = fixture.peer().await;
    let mut third = peer.parts().outbox.open_session(&request(2)).await.unwrap();
    let mut sweep = TurnRequest::new(at(1));
    sweep.sweep = true;
    let turn = third.turn(&sweep).await.unwrap();
    assert_eq!(turn.taken_over, 1, "only the one without a sign");
    lives.close(at(1)).await.unwrap();
    drop(ended);
}

/// Outside Linux, a worker's clock can lag: after a jump of the wall clock, or with release 0.4.0 after a Mac has
/// slept.
#[tokio::test]
async fn a_worker_with_a_separate_lagging_clock_is_not_taken_over_while_renewing_its_lease() {
    let fixture = Fixture::new().await;
    let owner = format!("orders-{:032x}", 1);
    let request = SessionRequest::new(owner, vec![handler("h")], LEASE, at(0));
    let mut lagging = fixture
        .peer()
        .await
        .parts()
        .outbox
        .open_session(&request)
        .await
        .unwrap();
    // Point the session at a liveness lock that no store of this process holds, like that of another process.
    let name = format!("bus.db.relaybus-session-{:032x}", 2);
    let lock = std::fs::File::create(fixture.folder.path().join(name)).unwrap();
    lock.lock().unwrap();
    let options = SqliteConnectOptions::new().filename(fixture.store.path());
    let mut raw = options.connect().await.unwrap();
    let rename = "UPDATE relaybus_sessions SET owner = replace(owner, '1', '2')";
    raw.execute(rename).await.unwrap();
    let mut ahead = Worker::new(&fixture.peer().await, at(600)).await;
    let mut taken_over_at = None;
    for second in (0..200).step_by(10) {
        if second <= 100 {
            let mut renewal = TurnRequest::new(at(second));
            renewal.renew = Some(at(second).after(LEASE));
            lagging.turn(&renewal).await.unwrap();
        }
        if ahead.sweep(1, at(600 + second)).await.unwrap().taken_over > 0 {
            taken_over_at = Some(second);
            break;
        }
    }
    let shares_clock =
        cfg!(target_os = "linux") && option_env!("RELAYBUS_TEST_FALLBACKS").is_none();
    assert_eq!(taken_over_at, Some(if shares_clock { 0 } else { 130 }));
}

/// However many handlers are waiting for the write lock, another writer waits for only one or two of them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_handlers_do_not_starve_other_writers() {
    let fixture = Fixture::new().await;
    let ended = Arc::new(AtomicUsize::new(0));
    let handlers = (0..8).map(|_| {
        let (store, ended) = (fixture.store.clone(), Arc::clone(&ended));
        tokio::spawn(async move {
            loop {
                let transaction = store.begin(&TransactionOptions::of_handler()).await;
                // sleep: a slow handler, because SQLite waits for the lock in real time.
                tokio::time::sleep(Duration::from_millis(150)).await;
                drop(transaction);
                ended.fetch_add(1, Ordering::SeqCst);
            }
        })
    });
    let handlers: Vec<_> = handlers.collect();
    while ended.load(Ordering::SeqCst) == 0 {
        tokio::task::yield_now().await;
    }
    for _ in 0..5 {
        let before = ended.load(Ordering::SeqCst);
        let transaction = fixture.store.begin(&TransactionOptions::default()).await;
        let waited_for = ended.load(Ordering::SeqCst) - before;
        assert!(transaction.is_ok() && waited_for <= 3, "{waited_for}");
    }
    handlers.iter().for_each(tokio::task::JoinHandle::abort);
}
