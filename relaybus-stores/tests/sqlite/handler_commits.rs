//! Without `batch`, each call of a transactional handler has its own transaction, also during a backlog.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use relaybus::{BoxError, Event, EventBatch, RelayBus, RetryPolicy, State, consumer, handlers};
use relaybus_stores::SqliteStore;
use sqlx::{AssertSqlSafe, Executor, SqliteConnection};

use crate::kit::{Fixture, execute};

const TABLES: &str = "CREATE TABLE invoices (number); CREATE TABLE parents (id INTEGER PRIMARY KEY);
    CREATE TABLE children (id INTEGER PRIMARY KEY, parent REFERENCES parents DEFERRABLE INITIALLY DEFERRED)";

#[derive(Event, serde::Serialize, serde::Deserialize)]
#[event("job.v1")]
struct Job {
    /// The handler's statement. Without one, it writes the next invoice.
    sql: Option<String>,
}

#[consumer(Job, id = "h", transactional)]
async fn work(
    job: &Job,
    tx: &mut SqliteConnection,
    store: State<SqliteStore>,
    calls: State<AtomicUsize>,
) -> Result<(), BoxError> {
    calls.fetch_add(1, SeqCst);
    let sql: String = match &job.sql {
        Some(sql) => sql.clone(),
        None => {
            let store: SqliteStore = SqliteStore::clone(&store);
            let last = "SELECT coalesce(max(number), 0) FROM invoices";
            let last: i64 = tokio::spawn(async move { number(&store, last).await }).await?;
            format!("INSERT INTO invoices VALUES ({last} + 1)")
        }
    };
    tx.execute(AssertSqlSafe(sql)).await?;
    Ok(())
}

async fn number(store: &SqliteStore, query: &'static str) -> i64 {
    let mut reader = store.reader().await.unwrap();
    let number = sqlx::query_scalar(query).fetch_one(&mut *reader);
    number.await.unwrap()
}

/// Runs `before`, and then handles a backlog of these jobs once. Returns the number of calls too.
async fn drained(before: &str, jobs: impl Iterator<Item = Option<String>>) -> (Fixture, usize) {
    let (fixture, calls) = (Fixture::new().await, Arc::new(AtomicUsize::new(0)));
    execute(fixture.store.path(), format!("{TABLES}; {before}")).await;
    let hour = Duration::from_secs(3_600);
    let builder = RelayBus::builder(fixture.store.clone())
        .retry(RetryPolicy {
            initial_delay: hour,
            max_delay: hour,
            ..RetryPolicy::default()
        })
        .provide(fixture.store.clone())
        .provide_shared(Arc::clone(&calls));
    let bus = builder.handlers(handlers![work]).build().unwrap();
    let events: EventBatch = jobs.map(|sql| Job { sql }).collect();
    bus.publish_all_detached(events).await.unwrap();
    bus.drain().await.unwrap();
    (fixture, calls.load(SeqCst))
}

#[tokio::test]
async fn a_call_sees_all_earlier_calls_through_another_connection() {
    let (fixture, _) = drained("", std::iter::repeat_n(None, 300)).await;
    let distinct = "SELECT count(DISTINCT number) FROM invoices";
    assert_eq!(number(&fixture.store, distinct).await, 300);
}

#[tokio::test]
async fn a_later_call_cannot_hide_a_violated_foreign_key() {
    let old_orphans = "PRAGMA foreign_keys = OFF;
        WITH RECURSIVE n(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM n LIMIT 50)
        INSERT INTO children SELECT x, 7 FROM n";
    let jobs = (1..=50).flat_map(|id| {
        [
            Some(format!("INSERT INTO children VALUES (-{id}, 8)")),
            Some(format!("DELETE FROM children WHERE id = {id}")),
        ]
    });
    let (fixture, _) = drained(old_orphans, jobs).await;
    let orphans = "SELECT count(*) FROM children";
    assert_eq!(number(&fixture.store, orphans).await, 0);
}

#[tokio::test]
async fn a_failed_commit_repeats_no_other_call() {
    let jobs = (0..500).map(|job| match job % 10 {
        0 => Some("INSERT INTO children VALUES (NULL, 7)".to_owned()),
        _ => Some("INSERT INTO invoices VALUES (1)".to_owned()),
    });
    let (fixture, calls) = drained("", jobs).await;
    let invoices = "SELECT count(*) FROM invoices";
    assert_eq!((number(&fixture.store, invoices).await, calls), (450, 500));
}
