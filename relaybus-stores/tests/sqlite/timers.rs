//! Timers: the opt-in table, the application's own connections, the write lock, and costs.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use relaybus::store::timers::TimerFound;
use relaybus::store::{EventStore, StoreTransaction};
use relaybus_stores::SqliteStore;
use relaybus_testing::store_suite::kit::{at, begin};
use sqlx::sqlite::{SqliteConnectOptions, SqliteConnection};
use sqlx::{AssertSqlSafe, ConnectOptions, Connection, Executor};
use tokio::task::JoinSet;

use crate::budgets::log_bytes;
use crate::kit::{Fixture, execute};
use crate::timer_rules::{self, TrialEnded, all, bus, firing, set};

async fn open(path: &Path) -> SqliteStore {
    SqliteStore::builder(path)
        .durability(crate::kit::durability())
        .timers(true)
        .build()
        .await
        .unwrap()
}

/// Enables timers on a file that was set up without them.
async fn with_timers() -> Fixture {
    let mut fixture = Fixture::new().await;
    fixture.store = open(fixture.store.path()).await;
    fixture.store.setup().await.unwrap();
    fixture
}

async fn connect(store: &SqliteStore) -> SqliteConnection {
    SqliteConnectOptions::new()
        .filename(store.path())
        .connect()
        .await
        .unwrap()
}

#[tokio::test]
async fn the_timer_table_is_created_and_required_only_if_timers_are_enabled() {
    let Fixture {
        folder,
        store: plain,
    } = Fixture::new().await;
    assert!(!plain.parts().admin.has_timers().await.unwrap());
    assert!(
        plain
            .texts(crate::variants::all(false))
            .iter()
            .all(|(_, text)| !text.contains("FROM relaybus_timers"))
    );

    let store: SqliteStore = open(plain.path()).await;
    let message: String = store
        .parts()
        .backend
        .verify()
        .await
        .unwrap_err()
        .to_string();
    assert!(
        message.contains("no table `relaybus_timers`") && message.contains("setup --timers"),
        "{message}"
    );
    let mut connection = connect(&store).await;
    let mut marker = async || -> Vec<(String, String)> {
        let read = sqlx::query_as("SELECT name, value FROM relaybus_meta ORDER BY name");
        read.fetch_all(&mut connection).await.unwrap()
    };
    let before = marker().await;
    store.setup().await.unwrap();
    assert_eq!(marker().await, before, "the revision stays");
    plain.setup().await.unwrap();
    store.parts().backend.verify().await.unwrap();

    let path = folder.path().join("migrated.db");
    let builder = SqliteStore::builder(&path);
    assert!(!builder.schema_sql().unwrap().contains("timers"));
    execute(&path, builder.timers(true).schema_sql().unwrap()).await;
    open(&path).await.parts().backend.verify().await.unwrap();
}

#[tokio::test]
async fn setting_a_timer_requires_an_open_transaction() {
    let Fixture {
        folder: _folder,
        store,
    } = with_timers().await;
    let mut connection = connect(&store).await;
    let rejected = store.put_timer(&mut connection, &set("t")).await;
    assert_eq!(
        rejected.unwrap_err().code(),
        "RELAYBUS_TRANSACTION_REQUIRED"
    );
    for (end, stored) in [("ROLLBACK", 0), ("COMMIT", 1)] {
        connection.execute("BEGIN").await.unwrap();
        let found = store.put_timer(&mut connection, &set("t")).await;
        assert_eq!(found.unwrap(), TimerFound::Nothing);
        connection.execute(end).await.unwrap();
        assert_eq!(all(&store).await.len(), stored);
    }
}

#[tokio::test]
async fn a_transaction_on_another_file_cancels_no_timer() {
    let (ours, theirs) = (with_timers().await, with_timers().await);
    let mut transaction = begin(&theirs.store).await;
    let cancelled = bus(ours.store.clone())
        .cancel_timer(&mut transaction, "t")
        .await;
    cancelled.unwrap_err();
    transaction.commit().await.unwrap();
    assert_eq!(all(&theirs.store).await, []);
}

#[tokio::test]
async fn setting_a_timer_with_publish_detached_fails_inside_a_transaction() {
    let fixture = with_timers().await;
    timer_rules::a_detached_set_fails_inside_the_holder!(bus(fixture.store.clone()));
}

#[tokio::test]
async fn an_event_with_an_old_uuid_v7_is_treated_like_any_other() {
    let fixture = with_timers().await;
    timer_rules::an_event_with_an_old_uuid_v7_is_treated_like_any_other(&Arc::new(
        fixture.store.clone(),
    ))
    .await;
}

/// The poll finds no due timer, and does not take the write lock.
#[tokio::test]
async fn setting_or_polling_timers_costs_one_statement() {
    let Fixture {
        folder: _folder,
        store,
    } = with_timers().await;
    let mut transaction = begin(&store).await;
    let (prepared, mut calls) = (transaction.cached_statements_size(), store.calls());
    store.put_timer(&mut transaction, &set("t")).await.unwrap();
    assert_eq!(transaction.cached_statements_size(), prepared + 1);
    assert_eq!(text(&store, "put_timer").matches(';').count(), 1);
    assert_eq!(all(&store).await, []);
    calls.reads += 1;
    assert_eq!(store.calls(), calls);
}

fn text(store: &SqliteStore, name: &str) -> String {
    store
        .texts(crate::variants::all(false))
        .into_iter()
        .find(|text| text.0 == name)
        .unwrap()
        .1
}

#[tokio::test]
async fn polling_and_taking_timers_cost_the_same_among_many_timers() {
    let mut costs: Vec<[u64; 3]> = Vec::new();
    for timers in [100, 20_000] {
        let Fixture {
            folder: _folder,
            store,
        } = with_timers().await;
        let fill: String = format!(
            "WITH RECURSIVE n (x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM n WHERE x < {timers})
            INSERT INTO relaybus_timers SELECT printf('%06d', x), 5, 0, 0, 'body' FROM n"
        );
        let (mut connection, steps) = (connect(&store).await, Arc::new(AtomicU64::new(0)));
        connection.execute(AssertSqlSafe(fill)).await.unwrap();
        let counter: Arc<AtomicU64> = Arc::clone(&steps);
        connection
            .lock_handle()
            .await
            .unwrap()
            .set_progress_handler(1, move || {
                counter.fetch_add(1, Ordering::Relaxed);
                true
            });
        let statement = |name: &str| sqlx::query(AssertSqlSafe(text(&store, name)));
        let idle = statement("list_timers")
            .bind(i64::MIN)
            .bind("")
            .bind(4)
            .bind(10);
        let page = statement("list_timers")
            .bind(5)
            .bind(format!("{:06}", timers / 2))
            .bind(5)
            .bind(10);
        let take = statement("take_timers").bind(r#"["000050"]"#).bind(5);
        let mut cost: [u64; 3] = [0; 3];
        for (index, (query, rows)) in [(idle, 0), (page, 10), (take, 1)].into_iter().enumerate() {
            assert_eq!(query.fetch_all(&mut connection).await.unwrap().len(), rows);
            cost[index] = steps.swap(0, Ordering::Relaxed);
        }
        costs.push(cost);
    }
    assert_eq!(costs[0], costs[1]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_endless_backlog_of_due_timers_does_not_starve_the_applications_writes() {
    let Fixture {
        folder: _folder,
        store,
    } = with_timers().await;
    let mut connection = connect(&store).await;
    connection
        .execute("CREATE TABLE requests (x)")
        .await
        .unwrap();
    let (pages, mut firings) = (Arc::new(AtomicU64::new(0)), JoinSet::<()>::new());
    let begun: Arc<AtomicU64> = Arc::clone(&pages);
    firings.spawn(async move {
        loop {
            let transaction = store.begin(&firing()).await.unwrap();
            begun.fetch_add(1, Ordering::SeqCst);
            // sleep: simulates a slow batch of timers, because SQLite polls for the lock in real time.
            tokio::time::sleep(Duration::from_millis(200)).await;
            transaction.commit().await.unwrap();
        }
    });
    for _ in 0..2 {
        let before: u64 = pages.load(Ordering::SeqCst);
        relaybus_servers::wait::until("a page", async || pages.load(Ordering::SeqCst) > before)
            .await;
        connection
            .execute("INSERT INTO requests VALUES (1)")
            .await
            .unwrap();
    }
    assert!(firings.try_join_next().is_none(), "a firing failed");
}

#[tokio::test]
async fn a_timeline_fetches_few_timers() {
    let fixture = with_timers().await;
    let fill = async |prefix: &str, count: usize| {
        let insert = format!(
            "WITH RECURSIVE n (x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM n WHERE x < {count})
            INSERT INTO relaybus_timers SELECT '{prefix}' || x, 4102444800000000, 0, 0, 'body' FROM n"
        );
        execute(fixture.store.path(), insert).await;
    };
    crate::timer_search::a_timeline_fetches_few_timers(fixture.store.clone(), fill).await;
}

#[tokio::test]
async fn detached_timers_share_a_commit_but_not_their_failures() {
    let fixture = with_timers().await;
    let (bus, path) = (bus(fixture.store.clone()), fixture.store.path());
    let trigger = "CREATE TRIGGER picky BEFORE INSERT ON relaybus_timers WHEN new.name = 'b13' \
        BEGIN SELECT raise(ABORT, 'unlucky'); END";
    execute(path, trigger.to_owned()).await;
    let set_all = async |prefix: &str| {
        let set = |n| {
            bus.publish_detached(TrialEnded {})
                .timer(format!("{prefix}{n}"))
        };
        let mut sets = Vec::from_iter((0..40).map(set).map(Box::pin));
        // The first call waits for the write lock, and the others queue behind it.
        let mut holder: SqliteConnection = connect(&fixture.store).await;
        holder.execute("BEGIN IMMEDIATE").await.unwrap();
        let polled = sets.iter_mut().filter_map(FutureExt::now_or_never);
        assert_eq!(polled.count(), 0);
        holder.execute("ROLLBACK").await.unwrap();
        let results = join_all(sets).await;
        results.iter().filter(|result| result.is_ok()).count()
    };
    let first = bus.publish_detached(TrialEnded {}).timer("first");
    first.await.unwrap();
    // Each commit logs at least one page of the table and one of each index.
    let pages = log_bytes(&fixture, async { assert_eq!(set_all("a").await, 40) }).await / 4_096;
    assert!(pages < 40, "{pages} pages");
    assert_eq!(set_all("b").await, 39);
    let stored = sqlx::query_scalar::<_, i64>("SELECT count(*) FROM relaybus_timers");
    assert_eq!(
        stored
            .fetch_one(&mut connect(&fixture.store).await)
            .await
            .unwrap(),
        80
    );
}

#[tokio::test]
async fn a_detached_set_leaves_an_overdue_timer_to_the_bus() {
    let fixture = with_timers().await;
    let mut write = set("t");
    write.max_wait = Some(Duration::from_secs(5));
    for (second, body, found) in [
        (0, "a", Some(TimerFound::Nothing)),
        (4, "b", Some(TimerFound::Pending)),
        (5, "c", None),
    ] {
        (write.now, write.due_at, write.body) = (at(second), at(second + 3), Some(body));
        let outbox = &fixture.store.parts().outbox;
        assert_eq!(outbox.put_timer_alone(&write).await.unwrap(), found);
    }
    let left = all(&fixture.store).await.remove(0);
    assert_eq!((left.due_at, left.body.as_deref()), (at(5), Some("b")));
}
