//! The cost of a claim, in pages read, does not depend on the tables' contents. The tests cover many deliveries that
//! cannot be claimed now, a deep backlog, and an old transaction that keeps dead rows. In the last case, a claim reads
//! only the dead rows of the last half minute, while the sweep reads all of them once per second.

use relaybus::store::{AppendBatch, Completed};
use relaybus::{clock::Timestamp, store::EventStore};
use relaybus_stores::PostgresStore;
use sqlx::postgres::PgConnection;
use sqlx::{AssertSqlSafe, Connection};

use crate::kit::{Schema, Worker, at, completions, connect, fresh};

/// Deliveries that are claimed and completed, ten at a time.
const WORK: usize = 400;
const LIMIT: usize = 10;
/// The highest allowed cost of a claim with a backlog, as a multiple of its cost without one.
const MOST: f64 = 1.5;

/// The size of the backlog, which `RELAYBUS_CROWD` sets.
fn crowd_size() -> u64 {
    std::env::var("RELAYBUS_CROWD").map_or(50_000, |size| size.parse().unwrap())
}

async fn run(connection: &mut PgConnection, sql: String) {
    let done = sqlx::raw_sql(AssertSqlSafe(sql.clone()))
        .execute(connection)
        .await;
    done.unwrap_or_else(|error| panic!("{error}: {sql}"));
}

/// Pages of the store's tables and indexes that were read so far.
///
/// A connection reports its reads when it ends, or after a statement if its last report is a second old. An idle
/// connection reports 10 seconds late, which could be during a measurement. Therefore, every connection that prepares a
/// test must be closed or made to report before the measurement begins.
async fn pages(connection: &mut PgConnection, schema: &str) -> i64 {
    let text = format!(
        "SELECT sum(coalesce(heap_blks_read, 0) + coalesce(heap_blks_hit, 0) + coalesce(idx_blks_read, 0) + coalesce(idx_blks_hit, 0))::bigint \
         FROM pg_statio_user_tables WHERE schemaname = '{schema}'"
    );
    let mut last = -1;
    loop {
        let now: i64 = sqlx::query_scalar(AssertSqlSafe(text.clone()))
            .fetch_one(&mut *connection)
            .await
            .unwrap();
        if now == last {
            return now;
        }
        last = now;
        // sleep: the server gives no signal when a connection has ended.
        tokio::time::sleep(std::time::Duration::from_millis(700)).await;
    }
}

/// A backlog that could slow the claims of the handler `h`.
#[derive(Clone, Copy)]
enum Crowd {
    None,
    /// The backlog's handler, its due time in seconds, and the key that all its deliveries share, if any.
    Of(&'static str, i64, Option<&'static str>),
}

struct Place {
    schema: Schema,
    watch: PgConnection,
}

impl Place {
    async fn new(crowd: Crowd, keys: bool) -> Self {
        let schema = Schema::new();
        let mut watch = connect().await;
        let store = schema.builder().build().unwrap();
        store.setup().await.unwrap();
        // Disable autovacuum, because its page reads would be counted.
        run(
            &mut watch,
            format!(
                "ALTER TABLE {0}.relaybus_deliveries SET (autovacuum_enabled = off); ALTER TABLE {0}.relaybus_events SET (autovacuum_enabled = off)",
                schema.name
            ),
        )
        .await;
        if let Crowd::Of(handler, due, key) = crowd {
            let size: u64 = crowd_size();
            let mut batch = fresh(9_000_000, 1, |_| key.map(str::to_owned), &[handler], at(0));
            batch.events[0].due_at = at(due);
            store.parts().outbox.append_alone(&batch).await.unwrap();
            let copy = format!(
                "INSERT INTO {0}.relaybus_deliveries (id, available_at, sequence, key, lane, handler, event_id)
                 SELECT nextval('{0}.relaybus_numbers'), d.available_at, CASE WHEN d.key IS NULL THEN NULL ELSE currval('{0}.relaybus_numbers') END,
                   d.key, d.lane, d.handler, d.event_id FROM {0}.relaybus_deliveries d, generate_series(2, {size})",
                schema.name
            );
            run(&mut watch, copy).await;
            if key.is_some() {
                // Postpone the key's first delivery, so that the others are due but blocked.
                run(
                    &mut watch,
                    format!(
                        "UPDATE {0}.relaybus_deliveries SET available_at = available_at + interval '1 year' WHERE id = (SELECT min(id) FROM {0}.relaybus_deliveries)",
                        schema.name
                    ),
                )
                .await;
            }
        }
        store.parts().backend.close().await.unwrap();
        publish(&schema, 0, keys, at(1)).await;
        for table in ["deliveries", "events"] {
            run(
                &mut watch,
                format!("VACUUM ANALYZE {}.relaybus_{table}", schema.name),
            )
            .await;
        }
        Self { schema, watch }
    }

    /// Returns the pages read per delivery by a worker for the handler `h`. Its handlers in `others` have no free slot.
    async fn cost(&mut self, others: &[&str], now: Timestamp) -> f64 {
        let store = self.schema.builder().build().unwrap();
        let handlers: Vec<&str> = ["h"].into_iter().chain(others.iter().copied()).collect();
        let mut worker = Worker::new(&store, &handlers, now).await;
        for slots in worker
            .slots
            .iter_mut()
            .filter(|slots| slots.handler.as_str() != "h")
        {
            slots.limit = 0;
        }
        // Warm up, because a new session first scans from the start of the index.
        let done = self.work(&mut worker, Vec::new(), WORK / 4, now).await;
        let before = self.told(&mut worker, now).await;
        let done = self.work(&mut worker, done, WORK, now).await;
        let after = self.told(&mut worker, now).await;
        worker.turn(&done, 0, 1, now).await.unwrap();
        worker.close(now).await;
        store.parts().backend.close().await.unwrap();
        (after - before) as f64 / WORK as f64
    }

    /// Returns the pages read so far, including those of the worker's connection.
    async fn told(&mut self, worker: &mut Worker, now: Timestamp) -> i64 {
        // sleep: a connection reports its reads after a statement only if its last report is a second old.
        tokio::time::sleep(std::time::Duration::from_millis(1_100)).await;
        worker.turn(&[], 0, 1, now).await.unwrap();
        pages(&mut self.watch, &self.schema.name).await
    }

    async fn work(
        &self,
        worker: &mut Worker,
        mut done: Vec<Completed>,
        count: usize,
        now: Timestamp,
    ) -> Vec<Completed> {
        let (mut ended, mut turns) = (0, 0);
        while ended < count {
            let turn = worker.turn(&done, LIMIT, 1, now).await.unwrap();
            ended += done.len();
            done = completions(&turn.runs);
            turns += 1;
            assert!(turns < 20 * count, "{ended} of {count} after {turns} turns");
        }
        done
    }
}

/// Publishes the events that a measurement handles. With `keys`, half of them have a key.
async fn publish(schema: &Schema, from: u64, keys: bool, now: Timestamp) {
    let count = WORK as u64 * 2;
    let key = |n: u64| (keys && n.is_multiple_of(2)).then(|| format!("key-{}", n % 200));
    append(schema, &fresh(from, count, key, &["h"], now)).await;
}

/// Appends through a store that is closed afterwards, so that its reads are reported at once.
async fn append(schema: &Schema, batch: &AppendBatch) {
    let store: PostgresStore = schema.builder().build().unwrap();
    store.parts().outbox.append_alone(batch).await.unwrap();
    store.parts().backend.close().await.unwrap();
}

async fn compare(what: &str, crowd: Crowd, others: &[&str]) {
    let alone = Place::new(Crowd::None, true)
        .await
        .cost(others, at(10))
        .await;
    let beside = Place::new(crowd, true).await.cost(others, at(10)).await;
    println!("{what}: {beside:.1} pages a delivery, {alone:.1} without");
    assert!(
        beside <= MOST * alone,
        "{what}: {beside:.1} pages a delivery, {alone:.1} without"
    );
}

#[tokio::test]
async fn the_backlog_of_an_unknown_handler_does_not_slow_claims() {
    compare("unknown handler", Crowd::Of("unknown", 0, None), &[]).await;
}

#[tokio::test]
async fn the_backlog_of_a_handler_at_its_limit_does_not_slow_claims() {
    compare(
        "handler at its limit",
        Crowd::Of("full", 0, None),
        &["full"],
    )
    .await;
}

#[tokio::test]
async fn the_backlog_of_a_blocked_key_does_not_slow_claims() {
    compare(
        "followers of a blocked key",
        Crowd::Of("h", 0, Some("blocked")),
        &[],
    )
    .await;
}

#[tokio::test]
async fn a_backlog_that_is_due_next_week_does_not_slow_claims() {
    compare("due next week", Crowd::Of("h", 700_000, None), &[]).await;
}

#[tokio::test]
async fn a_deep_backlog_of_due_deliveries_does_not_slow_claims() {
    compare("deep backlog", Crowd::Of("h", 5, None), &[]).await;
}

/// An old snapshot keeps every dead row and its index entries, which the scan cursor skips. These events have no keys,
/// because finding a key's first delivery does read that key's dead rows.
#[tokio::test]
async fn an_old_open_transaction_does_not_slow_claims() {
    let mut place = Place::new(Crowd::None, false).await;
    let mut old = connect().await;
    let mut snapshot = old
        .begin_with("BEGIN ISOLATION LEVEL REPEATABLE READ")
        .await
        .unwrap();
    sqlx::query("SELECT count(*) FROM pg_class")
        .execute(&mut *snapshot)
        .await
        .unwrap();
    let mut costs = Vec::new();
    for round in 0..4 {
        // Rounds are a minute apart, because scans skip dead rows only once they are half a minute old.
        let start = 60 * round;
        costs.push(place.cost(&[], at(start + 10)).await);
        publish(
            &place.schema,
            10_000 * (round.unsigned_abs() + 1),
            false,
            at(start + 61),
        )
        .await;
    }
    println!("an old transaction: {costs:.1?} pages a delivery");
    assert!(
        costs[3] <= MOST * costs[0],
        "claims slow down: {costs:.1?} pages a delivery"
    );
}

/// Each dispatch cycle leaves a version of the session's row, which an old snapshot keeps. Later cycles must not read
/// those versions.
#[tokio::test]
async fn old_versions_of_the_session_row_do_not_slow_dispatch_cycles() {
    let mut place = Place::new(Crowd::None, false).await;
    let mut old = connect().await;
    let mut snapshot = old
        .begin_with("BEGIN ISOLATION LEVEL REPEATABLE READ")
        .await
        .unwrap();
    sqlx::query("SELECT count(*) FROM pg_class")
        .execute(&mut *snapshot)
        .await
        .unwrap();
    let store = place.schema.builder().build().unwrap();
    let mut worker = Worker::new(&store, &["h"], at(10)).await;
    let (mut costs, mut done) = (
        Vec::new(),
        place.work(&mut worker, Vec::new(), WORK, at(10)).await,
    );
    for round in 0..4 {
        let (now, turns) = (at(100 * (round + 1)), 700);
        publish(
            &place.schema,
            10_000 * (round.unsigned_abs() + 1),
            false,
            now,
        )
        .await;
        let before = place.told(&mut worker, now).await;
        for _ in 0..turns {
            let turn = worker.turn(&done, 1, 1, now).await.unwrap();
            done = completions(&turn.runs);
            assert_eq!(done.len(), 1);
        }
        let after = place.told(&mut worker, now).await;
        costs.push((after - before) as f64 / f64::from(turns));
    }
    println!("an old transaction: {costs:.1?} pages a turn");
    assert!(
        costs[3] <= MOST * costs[0],
        "turns slow down: {costs:.1?} pages a turn"
    );
    worker.close(at(600)).await;
    store.parts().backend.close().await.unwrap();
}

/// Returns the pages that one worker's sweep reads while another worker runs a key with this many waiting deliveries.
async fn swept_beside(followers: u64) -> i64 {
    let schema = Schema::new();
    let setup: PostgresStore = schema.builder().build().unwrap();
    setup.setup().await.unwrap();
    setup.parts().backend.close().await.unwrap();
    let store = schema.builder().build().unwrap();
    let mut place = Place {
        schema,
        watch: connect().await,
    };
    let name = place.schema.name.clone();
    run(
        &mut place.watch,
        format!("ALTER TABLE {name}.relaybus_deliveries SET (autovacuum_enabled = off)"),
    )
    .await;
    let (mut mine, mut theirs) = (
        Worker::new(&store, &["h"], at(0)).await,
        Worker::new(&store, &["h"], at(0)).await,
    );
    for second in 1..5 {
        theirs.sweep(&[], 1, at(second)).await.unwrap();
        mine.sweep(&[], 1, at(second)).await.unwrap();
    }
    // The key must be in the upper half of the lanes, which the other worker has taken.
    assert!(relaybus::store::lane_of("k") >= 128);
    let head: AppendBatch = fresh(1, 1, |_| Some("k".to_owned()), &["h"], at(5));
    append(&place.schema, &head).await;
    assert!(mine.claim(1, at(6)).await.is_empty());
    assert_eq!(theirs.claim(1, at(6)).await.len(), 1);
    let copy = format!(
        "INSERT INTO {name}.relaybus_deliveries (id, available_at, sequence, key, lane, handler, event_id)
         SELECT nextval('{name}.relaybus_numbers'), d.available_at, currval('{name}.relaybus_numbers'), d.key, d.lane, d.handler, d.event_id
         FROM {name}.relaybus_deliveries d, generate_series(1, {followers})"
    );
    run(&mut place.watch, copy).await;
    run(
        &mut place.watch,
        format!("VACUUM ANALYZE {name}.relaybus_deliveries"),
    )
    .await;
    place.told(&mut theirs, at(10)).await;
    let before = place.told(&mut mine, at(10)).await;
    let mut turns = 0;
    // Like the dispatcher, request only one sweep. Each further request could begin a new one.
    let mut turn = mine.sweep(&[], LIMIT, at(20)).await.unwrap();
    while turn.more {
        turn = mine.turn(&[], LIMIT, 1, at(20)).await.unwrap();
        turns += 1;
        assert!(
            turns < 50,
            "a sweep of {turns} turns beside {followers} followers"
        );
    }
    let after = place.told(&mut mine, at(20)).await;
    mine.close(at(21)).await;
    theirs.close(at(21)).await;
    store.parts().backend.close().await.unwrap();
    after - before
}

#[tokio::test]
async fn the_backlog_of_a_key_in_another_workers_lane_does_not_slow_a_sweep() {
    let (alone, beside) = (swept_beside(0).await, swept_beside(crowd_size() / 5).await);
    println!("followers in another's lane: {beside} pages a sweep, {alone} without");
    assert!(
        beside <= alone + 400,
        "{beside} pages a sweep, {alone} without followers"
    );
}
