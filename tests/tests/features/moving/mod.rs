//! Follows the manual's "Moving from your own outbox", with that page's SQL and program.

mod program;

use std::process::Child;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use futures_util::future::join_all;
use relaybus::RelayBus;
use relaybus_servers::memory::{capped, capped_argument};
use relaybus_stores::PostgresStore;
use relaybus_tests::database::TestDatabase;
use sqlx::{AssertSqlSafe, PgPool};

use crate::checks::until;

const PAGE: &str = include_str!("../../../../docs/moving.md");
const PARCELS: usize = 4;
const TABLES: &str = "CREATE TABLE parcels (id text, place text);
    CREATE TABLE notices (number bigserial, key text PRIMARY KEY, parcel text, place text)";
const INSERT: &str = "INSERT INTO outbox (type, parcel, payload, run_at)
    VALUES ('parcel.scanned.v1', $1, jsonb_build_object('parcel', $1::text, 'place', $2::text), now() + $3::interval)";
/// The old relay calls the provider for the first `$1` unsent rows, and dies before it has marked the last two.
const RELAY: &str = "WITH called AS (
        INSERT INTO notices (key, parcel, place) SELECT 'outbox-' || id, parcel, payload ->> 'place' FROM outbox
        WHERE sent_at IS NULL AND run_at IS NULL ORDER BY id LIMIT $1 ON CONFLICT DO NOTHING RETURNING key, number)
    UPDATE outbox SET sent_at = now() WHERE 'outbox-' || id IN (SELECT key FROM called ORDER BY number LIMIT $1 - 2)";

/// The service's process, which a drop kills.
struct Service(Child);

impl Service {
    fn start(database: &TestDatabase) -> Self {
        Self(capped(2_048, database.address()).unwrap().spawn().unwrap())
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

async fn run(pool: &PgPool, sql: &str) {
    sqlx::raw_sql(AssertSqlSafe(sql))
        .execute(pool)
        .await
        .unwrap();
}

async fn count(pool: &PgPool, rows: &str) -> usize {
    let query = sqlx::query_scalar(AssertSqlSafe(format!("SELECT count(*) FROM {rows}")));
    query
        .fetch_one(pool)
        .await
        .map_or(0, |count: i64| count.try_into().unwrap())
}

async fn insert(pool: &PgPool, parcel: &str, place: &str, delay: Option<&str>) {
    sqlx::query(INSERT)
        .bind(parcel)
        .bind(place)
        .bind(delay)
        .execute(pool)
        .await
        .unwrap();
}

#[test]
fn the_page_has_the_tested_program() {
    let (_, program) = include_str!("program.rs").split_once("\n\n").unwrap();
    assert!(PAGE.contains(program));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_event_takes_effect_once_and_in_key_order() {
    if let Some(url) = capped_argument() {
        let _bus = program::start(&PgPool::connect(&url).await.unwrap())
            .await
            .unwrap();
        return std::future::pending().await;
    }
    let database = TestDatabase::postgres_database_on(TestDatabase::postgres().address());
    let pool: &PgPool = &PgPool::connect(database.address()).await.unwrap();
    let sql: Vec<&str> = (PAGE.split("```sql\n").skip(1))
        .map(|block| block.split_once("```").unwrap().0)
        .collect();
    run(pool, &[sql[0], TABLES].concat()).await;
    insert(pool, "scheduled", "0", Some("2 s")).await;
    insert(pool, "scheduled", "tomorrow", Some("1 day")).await;
    let store = PostgresStore::with_pool(pool.clone()).build().unwrap();
    let api: RelayBus<PostgresStore> = RelayBus::builder(store).source("parcels").build().unwrap();
    let (has_new_code, has_ended) = (AtomicBool::new(false), AtomicBool::new(false));
    let traffic = (0..PARCELS).map(async |parcel| {
        let mut place: usize = 0;
        while !has_ended.load(SeqCst) {
            match has_new_code.load(SeqCst) && place.is_multiple_of(2) {
                true => program::scan(&api, pool, parcel.to_string(), place.to_string())
                    .await
                    .unwrap(),
                false => insert(pool, &parcel.to_string(), &place.to_string(), None).await,
            }
            place += 1;
            // sleep: limits the rate of the traffic.
            tokio::time::sleep(Duration::from_millis(40)).await;
        }
        place
    });
    let more = async |rows: &str| {
        let wanted: usize = count(pool, rows).await + 40;
        until("the traffic continues", async || {
            count(pool, rows).await >= wanted
        })
        .await;
    };
    let steps = async {
        let mut service = Service::start(&database);
        until("the handler has subscribed", async || {
            count(pool, "relaybus_subscriptions").await == 1
        })
        .await;
        more("outbox").await;
        sqlx::query(RELAY).bind(20_i64).execute(pool).await.unwrap();
        run(pool, sql[1]).await;
        assert_eq!(program::move_scheduled(&api, pool).await.unwrap(), 2);
        more("notices").await;
        has_new_code.store(true, SeqCst);
        drop(service);
        service = Service::start(&database);
        more("notices").await;
        more("notices").await;

        // Going back.
        has_new_code.store(false, SeqCst);
        more("outbox").await;
        run(pool, "DROP FUNCTION forward_row CASCADE").await;
        more("outbox").await;
        until("only tomorrow's event is left", async || {
            count(pool, "relaybus_deliveries").await == 1
        })
        .await;
        has_ended.store(true, SeqCst);
        drop(service);
    };
    let (places, ()): (Vec<usize>, ()) = tokio::join!(join_all(traffic), steps);
    sqlx::query(RELAY)
        .bind(1_000_000_i64)
        .execute(pool)
        .await
        .unwrap();

    assert_notices(pool, places).await;
}

/// `places` has the number of events of each parcel.
async fn assert_notices(pool: &PgPool, places: Vec<usize>) {
    let parcels = (0..PARCELS).map(|parcel| parcel.to_string()).zip(places);
    for (parcel, places) in parcels.chain([("scheduled".to_owned(), 1)]) {
        let notices =
            sqlx::query_scalar("SELECT place FROM notices WHERE parcel = $1 ORDER BY number");
        let notices: Vec<String> = notices.bind(&parcel).fetch_all(pool).await.unwrap();
        assert_eq!(
            notices,
            Vec::from_iter((0..places).map(|place| place.to_string())),
            "{parcel}"
        );
    }
}
