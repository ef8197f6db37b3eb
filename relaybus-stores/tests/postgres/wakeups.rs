//! Wake-ups: every process is notified at a commit, and again after its listening connection was lost.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use relaybus::store::EventStore;
use relaybus::store::{HandleOf, WakeUp};
use relaybus_stores::postgres::WakeUpMode;
use sqlx::{Connection, Executor};
use tokio::sync::Notify;

use crate::kit::{Schema, at, connect, named};

/// The timeout for a wake-up to arrive.
const SOON: Duration = Duration::from_secs(10);

pub fn signal() -> (Arc<Notify>, WakeUp) {
    let signal = Arc::new(Notify::new());
    let wake: WakeUp = Arc::new({
        let signal = Arc::clone(&signal);
        move || signal.notify_one()
    });
    (signal, wake)
}

pub async fn woken(signal: &Notify) {
    tokio::time::timeout(SOON, signal.notified())
        .await
        .expect("a wake-up");
}

/// Waits until the wake-ups of earlier commits have stopped arriving.
pub async fn settle(signal: &Notify) {
    while tokio::time::timeout(Duration::from_millis(200), signal.notified())
        .await
        .is_ok()
    {}
}

#[tokio::test]
async fn an_applications_commit_wakes_other_processes() {
    let schema = Schema::new();
    let (publisher, worker) = (
        schema.builder().build().unwrap(),
        schema.builder().build().unwrap(),
    );
    publisher.setup().await.unwrap();
    let (signal, wake) = signal();
    let guard = worker.parts().outbox.watch(wake).await.unwrap();
    let mut connection = connect().await;
    for round in 0..3 {
        let mut tx = connection.begin().await.unwrap();
        publisher
            .append(tx.handle(), &named(&[&format!("e{round}")], None, at(0)))
            .await
            .unwrap();
        // Discard any wake-up that arrives before the commit. Early wake-ups are harmless.
        settle(&signal).await;
        tx.commit().await.unwrap();
        woken(&signal).await;
        settle(&signal).await;
    }
    drop(guard);
    publisher.parts().backend.close().await.unwrap();
    worker.parts().backend.close().await.unwrap();
}

/// A transaction that writes without publishing wakes no worker.
#[tokio::test]
async fn publishing_in_an_application_transaction_wakes_workers_once() {
    let schema = Schema::new();
    let store = schema.builder().build().unwrap();
    store.setup().await.unwrap();
    let count = Arc::new(AtomicUsize::new(0));
    let counts = Arc::clone(&count);
    let guard = store
        .parts()
        .outbox
        .watch(Arc::new(move || _ = counts.fetch_add(1, Ordering::SeqCst)))
        .await
        .unwrap();
    let mut connection = connect().await;
    for (round, publishes) in [false, true, false, true].into_iter().enumerate() {
        let mut tx = connection.begin().await.unwrap();
        tx.execute("CREATE TEMP TABLE mine (x int) ON COMMIT DROP")
            .await
            .unwrap();
        if publishes {
            store
                .append(tx.handle(), &named(&[&format!("e{round}")], None, at(0)))
                .await
                .unwrap();
        }
        tx.commit().await.unwrap();
        // sleep: only waiting can show that no further wake-up arrives.
        tokio::time::sleep(Duration::from_millis(250)).await;
        assert_eq!(
            count.swap(0, Ordering::SeqCst),
            usize::from(publishes),
            "round {round}"
        );
    }
    drop(guard);
    store.parts().backend.close().await.unwrap();
}

#[tokio::test]
async fn a_lost_listening_connection_is_replaced_and_the_worker_is_woken() {
    let schema = Schema::new();
    let (publisher, worker) = (
        schema.builder().build().unwrap(),
        schema.builder().build().unwrap(),
    );
    publisher.setup().await.unwrap();
    let (signal, wake) = signal();
    let guard = worker.parts().outbox.watch(wake).await.unwrap();
    let channel = format!("%{}.relaybus_deliveries%", schema.name);
    let kill = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE query LIKE 'LISTEN%' AND query LIKE $1";
    let killed = sqlx::query(kill)
        .bind(channel)
        .execute(&mut connect().await)
        .await
        .unwrap();
    assert_eq!(killed.rows_affected(), 1, "one listening connection");
    // The store listens again and then wakes the worker, in case it missed a commit.
    woken(&signal).await;
    settle(&signal).await;
    publisher
        .parts()
        .outbox
        .append_alone(&named(&["e"], None, at(0)))
        .await
        .unwrap();
    woken(&signal).await;
    drop(guard);
    publisher.parts().backend.close().await.unwrap();
    worker.parts().backend.close().await.unwrap();
}

#[tokio::test]
async fn a_store_in_poll_mode_sends_no_notifications() {
    let schema = Schema::new();
    let publisher = schema.builder().wake_up(WakeUpMode::Poll).build().unwrap();
    let worker = schema.builder().build().unwrap();
    publisher.setup().await.unwrap();
    assert!(
        !publisher.parts().backend.capabilities().reports_commits
            && worker.parts().backend.capabilities().reports_commits
    );
    let ((others, wake_others), (own, wake_own)) = (signal(), signal());
    let guards = (
        worker.parts().outbox.watch(wake_others).await.unwrap(),
        publisher.parts().outbox.watch(wake_own).await.unwrap(),
    );
    publisher
        .parts()
        .outbox
        .append_alone(&named(&["e"], None, at(0)))
        .await
        .unwrap();
    woken(&own).await;
    assert!(
        tokio::time::timeout(Duration::from_millis(300), others.notified())
            .await
            .is_err(),
        "nothing is sent"
    );
    drop(guards);
    publisher.parts().backend.close().await.unwrap();
    worker.parts().backend.close().await.unwrap();
}

/// A burst of publishes sends only a few notifications, each of bounded size.
#[tokio::test]
async fn notifications_are_coalesced() {
    let schema = Schema::new();
    let publisher = schema.builder().build().unwrap();
    publisher.setup().await.unwrap();
    let mut listener = sqlx::postgres::PgListener::connect(&crate::kit::url())
        .await
        .unwrap();
    listener
        .listen(&format!("{}.relaybus_deliveries", schema.name))
        .await
        .unwrap();
    let started = tokio::time::Instant::now();
    for n in 0..300 {
        publisher
            .parts()
            .outbox
            .append_alone(&named(&[&format!("e{n}")], None, at(0)))
            .await
            .unwrap();
    }
    let most = started.elapsed().as_millis() / 10 + 3;
    let mut heard = 0;
    while let Ok(told) = tokio::time::timeout(Duration::from_millis(500), listener.recv()).await {
        let told = told.unwrap();
        let (tag, targets) = told.payload().split_once(' ').unwrap();
        assert_eq!(tag.len(), 16, "it says from which store it is");
        assert!((11..=9 + 2 * 256).contains(&targets.len()), "{targets}");
        heard += 1;
    }
    assert!(
        heard >= 1 && heard <= most,
        "{heard} notifications, at most {most} fit into the time"
    );
    publisher.parts().backend.close().await.unwrap();
}

/// When two application transactions publish at the same time, only one sends a notification. The other must wake the
/// workers too, even if it commits much later.
#[tokio::test]
async fn each_of_two_concurrent_transactions_wakes_other_processes() {
    let schema = Schema::new();
    let (publisher, worker) = (
        schema.builder().build().unwrap(),
        schema.builder().build().unwrap(),
    );
    publisher.setup().await.unwrap();
    let (signal, wake) = signal();
    let guard = worker.parts().outbox.watch(wake).await.unwrap();
    let (mut first, mut second) = (connect().await, connect().await);
    for (round, hold) in [50, 400, 900].into_iter().enumerate() {
        let (mut one, mut other) = (first.begin().await.unwrap(), second.begin().await.unwrap());
        publisher
            .append(one.handle(), &named(&[&format!("a{round}")], None, at(0)))
            .await
            .unwrap();
        publisher
            .append(other.handle(), &named(&[&format!("b{round}")], None, at(0)))
            .await
            .unwrap();
        one.commit().await.unwrap();
        // sleep: keeps the second transaction open.
        tokio::time::sleep(Duration::from_millis(hold)).await;
        while tokio::time::timeout(Duration::ZERO, signal.notified())
            .await
            .is_ok()
        {}
        other.commit().await.unwrap();
        woken(&signal).await;
    }
    drop(guard);
    publisher.parts().backend.close().await.unwrap();
    worker.parts().backend.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopping_a_bus_does_not_affect_buses_on_clones_of_its_store() {
    let schema = Schema::new();
    crate::clones::a_bus_that_stops_leaves_the_others(schema.builder().build().unwrap()).await;
}

#[tokio::test]
async fn two_phase_commit_works_when_notifications_are_disabled() {
    let settings: String = format!(
        "{}max_prepared_transactions = 1\n",
        relaybus_servers::postgres::SETTINGS
    );
    let server = relaybus_servers::postgres::with_settings(&settings).unwrap();
    for (mode, can_prepare) in [(WakeUpMode::Notify, false), (WakeUpMode::Poll, true)] {
        let store = relaybus_stores::PostgresStore::builder(server.address())
            .wake_up(mode)
            .build()
            .unwrap();
        store.setup().await.unwrap();
        let mut connection = sqlx::PgConnection::connect(server.address()).await.unwrap();
        connection.execute("BEGIN").await.unwrap();
        store
            .append(connection.handle(), &named(&["e"], Some("k"), at(0)))
            .await
            .unwrap();
        let prepared = connection.execute("PREPARE TRANSACTION 'one'").await;
        assert_eq!(prepared.is_ok(), can_prepare, "{prepared:?}");
        store.parts().backend.close().await.unwrap();
    }
}
