//! A sample service for tests in which connections stop responding. Its transactional handler records ledger entries,
//! with default timings.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::time::Duration;

use futures_util::TryStreamExt;
use relaybus::bus::RelayBusBuilder;
use relaybus::{Event, RelayBus, Result, State, consumer, handlers};
use relaybus_servers::wait::Wait;
use relaybus_stores::PostgresStore;
use relaybus_stores::postgres::PostgresStoreBuilder;
use sqlx::postgres::{PgConnectOptions, PgConnection, PgPool, PgPoolOptions};
use sqlx::{AssertSqlSafe, Executor};

/// Work resumes within this time once new connections succeed.
pub const PROMISE: Duration = Duration::from_secs(75);

#[derive(Clone, Default, Event, serde::Serialize, serde::Deserialize)]
#[event("ledger.entry.v1", key = key)]
pub struct Entry {
    pub key: String,
    pub number: u32,
    /// A query that the handler runs after its write.
    pub query: Option<String>,
    /// The seconds for which the handler pauses after that query's first row.
    pub pause: u64,
    pub padding: String,
}

pub fn entry(key: impl ToString, number: u32) -> Entry {
    Entry {
        key: key.to_string(),
        number,
        ..Entry::default()
    }
}

impl Entry {
    pub fn running(self, query: &str, pause: u64) -> Self {
        Self {
            query: Some(query.to_owned()),
            pause,
            ..self
        }
    }
}

#[consumer(Entry, id = "book", transactional)]
async fn untimed(
    entry: &Entry,
    tx: &mut PgConnection,
    calls: State<AtomicU32>,
) -> sqlx::Result<()> {
    book(entry, tx, &calls).await
}

#[consumer(Entry, id = "book", transactional, timeout = "20s")]
async fn timed(entry: &Entry, tx: &mut PgConnection, calls: State<AtomicU32>) -> sqlx::Result<()> {
    book(entry, tx, &calls).await
}

async fn book(entry: &Entry, tx: &mut PgConnection, calls: &AtomicU32) -> sqlx::Result<()> {
    calls.fetch_add(1, SeqCst);
    let insert = format!(
        "INSERT INTO booked (key, number) VALUES ('{}', {})",
        entry.key, entry.number
    );
    tx.execute(AssertSqlSafe(insert)).await?;
    if let Some(query) = entry.query.clone() {
        let mut rows = tx.fetch(AssertSqlSafe(query));
        rows.try_next().await?;
        pause_seconds(entry.pause).await;
        while rows.try_next().await?.is_some() {}
    }
    Ok(())
}

pub async fn pause_seconds(seconds: u64) {
    // sleep: the length of an outage or of a slow call is the input of these tests.
    tokio::time::sleep(Duration::from_secs(seconds)).await;
}

/// A store on a pool with sqlx's defaults.
pub fn supplied(options: PgConnectOptions) -> PostgresStoreBuilder {
    PostgresStore::with_pool(
        PgPoolOptions::new()
            .max_connections(16)
            .connect_lazy_with(options),
    )
}

#[derive(Clone)]
pub struct Ledger {
    pub bus: RelayBus<PostgresStore>,
    pub pool: PgPool,
    calls: Arc<AtomicU32>,
}

pub type Builder = RelayBusBuilder<PostgresStore>;

pub fn without_timeouts(builder: Builder) -> Builder {
    builder
        .handlers(handlers![untimed])
        .transaction_timeout(Duration::ZERO)
}

pub fn with_timeouts(builder: Builder) -> Builder {
    builder.handlers(handlers![timed])
}

impl Ledger {
    pub async fn start(
        store: PostgresStoreBuilder,
        configure: impl FnOnce(Builder) -> Builder,
    ) -> Self {
        let (store, calls) = (store.build().unwrap(), Arc::<AtomicU32>::default());
        let pool = store.pool().clone();
        let builder = RelayBus::builder(store).provide_shared(Arc::clone(&calls));
        let bus = configure(builder).build().unwrap();
        bus.start().await.unwrap();
        Self { bus, pool, calls }
    }

    pub fn calls(&self) -> u32 {
        self.calls.load(SeqCst)
    }

    pub async fn publish(&self, entry: Entry) -> Result {
        self.bus
            .transaction(async |tx| self.bus.publish(tx, entry).await.map(drop))
            .await
    }
}

/// The test's own connection to the ledger's database, which no failure affects.
pub struct Books(pub PgPool);

impl Books {
    pub async fn create(options: PgConnectOptions) -> Self {
        let books = Self(PgPoolOptions::new().connect_lazy_with(options));
        books
            .run("CREATE TABLE booked (position bigserial, key text, number bigint)")
            .await;
        books
    }

    pub async fn run(&self, sql: &str) {
        self.0.execute(AssertSqlSafe(sql)).await.unwrap();
    }

    pub async fn count(&self, rows: &str) -> i64 {
        let query = sqlx::query_scalar(AssertSqlSafe(format!("SELECT count(*) FROM {rows}")));
        query.fetch_one(&self.0).await.unwrap()
    }

    pub async fn until(&self, at_least: i64, rows: &str) {
        until(rows, async || self.count(rows).await >= at_least).await;
    }

    /// Waits for the backlog, and checks that every stored event was booked once, in the order of its key.
    pub async fn check(&self) {
        until("the backlog is handled", async || {
            self.count("relaybus_deliveries").await == 0
        })
        .await;
        assert_eq!(
            self.count("booked").await,
            self.count("relaybus_events").await
        );
        let disordered = "(SELECT number <= lag(number) OVER (PARTITION BY key ORDER BY position) AS is_late FROM booked) b WHERE is_late";
        assert_eq!(self.count(disordered).await, 0);
    }
}

pub async fn until(what: &str, condition: impl AsyncFnMut() -> bool) {
    let wait = Wait::at_most(PROMISE).every(Duration::from_millis(250));
    wait.until(what, condition).await;
}

pub async fn in_time<T>(call: impl Future<Output = T>) -> T {
    tokio::time::timeout(PROMISE, call)
        .await
        .expect("the call hangs")
}
