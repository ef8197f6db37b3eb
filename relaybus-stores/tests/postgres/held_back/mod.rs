//! Workers while a transaction holds back vacuum. Each test has a server of its own, because that affects a whole server.

mod costs;
mod histories;
mod renaming;

use std::sync::Arc;
use std::time::Duration;

use relaybus::clock::Timestamp;
use relaybus::store::EventStore;
use relaybus::store::operate::{AdminStore, Change, Step};
use relaybus_servers::{Started, postgres};
use relaybus_stores::PostgresStore;
use sqlx::{AssertSqlSafe, Connection, PgConnection};

type Worker = relaybus_testing::store_suite::kit::Worker<PostgresStore>;

const READER: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1";
const WRITER: &str = "BEGIN; SELECT txid_current()";
const SURVEYS: &str = "SELECT coalesce(sum(calls), 0)::bigint FROM pg_stat_statements WHERE query LIKE 'WITH actions AS%'";

/// Creates enough dead rows that workers start each scan at a saved position (a low-water mark) to skip them.
const DEAD_ROWS: &str = "INSERT INTO relaybus_deliveries (id, available_at, lane, handler, event_id)
    SELECT -n, now(), 0, 0, '' FROM generate_series(1, 2000) n; DELETE FROM relaybus_deliveries WHERE handler = 0";

struct Database {
    store: Arc<PostgresStore>,
    watch: PgConnection,
    server: Started,
}

impl Database {
    async fn start(scheduling: bool) -> Self {
        let settings: String = format!(
            "{}autovacuum = off\nmax_prepared_transactions = 2\nshared_preload_libraries = pg_stat_statements\n",
            postgres::SETTINGS
        );
        let server: Started = postgres::with_settings(&settings).unwrap();
        let builder = PostgresStore::builder(server.address()).scheduling(scheduling);
        let store: Arc<PostgresStore> = Arc::new(builder.build().unwrap());
        store.setup().await.unwrap();
        let watch: PgConnection = PgConnection::connect(server.address()).await.unwrap();
        let database: Self = Self {
            store,
            watch,
            server,
        };
        database.run("CREATE EXTENSION pg_stat_statements").await;
        database
    }

    /// Runs `sql` on a new connection, and returns it with whatever transaction is open.
    async fn run(&self, sql: &str) -> PgConnection {
        let mut connection: PgConnection =
            PgConnection::connect(self.server.address()).await.unwrap();
        sqlx::raw_sql(AssertSqlSafe(sql))
            .execute(&mut connection)
            .await
            .unwrap();
        connection
    }

    async fn number(&mut self, sql: &'static str) -> i64 {
        sqlx::query_scalar(sql)
            .fetch_one(&mut self.watch)
            .await
            .unwrap()
    }

    /// Runs dispatch cycles until all workers use low-water marks to skip dead rows, or until none does if `are_used`
    /// is false.
    async fn await_marks(&mut self, workers: &mut [Worker], are_used: bool, now: Timestamp) {
        self.run(DEAD_ROWS).await;
        let wanted: usize = if are_used { workers.len() } else { 0 };
        for _ in 0..300 {
            let before: i64 = self.number(SURVEYS).await;
            for worker in &mut *workers {
                worker.turn(&[], 0, 1, now).await.unwrap();
            }
            if usize::try_from(self.number(SURVEYS).await - before) == Ok(wanted) {
                return;
            }
            // sleep: the age of the oldest transaction is measured in real time.
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        panic!("the number of workers with marks never became {wanted}");
    }

    fn admin(&self) -> &dyn AdminStore {
        &*self.store.parts().admin
    }

    async fn act(&self, change: Change, now: Timestamp) -> u64 {
        let step: Step = Step {
            plan: format!("{:032x}", fastrand::u128(..)),
            steps_before: 0,
            body: "{}".to_owned(),
            changes: vec![(change, now)],
            is_last: true,
            now,
        };
        self.admin().step(&step).await.unwrap().count
    }
}

/// The value of an environment variable that enlarges a test.
fn size(variable: &str, default: u64) -> u64 {
    std::env::var(variable).map_or(default, |value| value.parse().unwrap())
}
