//! Schema upgrades that run concurrently with publishers, workers, dumps and other upgrades.

use std::time::Duration;

use relaybus::RelayBus;
use relaybus::store::{AppendBatch, EventStore, Settled, Settlement, Verdict};
use relaybus_servers::wait::until;
use relaybus_stores::PostgresStore;
use sqlx::{AssertSqlSafe, Connection, PgConnection};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::admin_kit::{Desk, open};
use crate::kit::{Worker, at, connect, event, options};
use crate::log::Warnings;
use crate::subscribers::Note;

const DROP_INDEXES: &str = "DROP INDEX @deliveries_moved, @deliveries_failing, @deliveries_dead_kinds, @deliveries_dead_order";
/// Removes the revision from `meta`, because release 0.2.0 does not record one.
const NO_REVISION: &str =
    "DELETE FROM @meta WHERE name = 'revision'; UPDATE @meta SET value = 3 WHERE name = 'version'";
/// A transaction that has read the deliveries, and keeps its snapshot.
const LONG_READER: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM @deliveries";
const DUMP: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ; SET application_name = 'the dump'; SELECT FROM @events, @deliveries";
/// The state after an upgrade from revision 4 has applied only the changes that the code requires.
const WITHOUT_INDEXES: &str = "DROP INDEX @events_age, @sessions_expiry, @deliveries_returned";
const REVISION_5: &str = "ALTER TABLE @events DROP xid; ALTER TABLE @subscriptions DROP details; \
    ALTER TABLE @deliveries DROP announced; UPDATE @meta SET value = 5 WHERE name IN ('version', 'revision')";
/// The index that `events_age` replaces.
const BRIN: &str = "CREATE INDEX relaybus_events_created ON @events USING brin (created_at)";
/// The timeout that fails a test if startup is blocked by an open transaction.
const HUNG: Duration = Duration::from_secs(60);
const BUILDING: &str = "wait_event = 'virtualxid' AND query LIKE 'CREATE INDEX CONCURRENTLY%'";

async fn downgrade_to_revision_1(desk: &Desk) {
    desk.run(&format!(
        "{DROP_INDEXES}; {NO_REVISION}; UPDATE @meta SET value = 1 WHERE name = 'version';
         ALTER TABLE @deliveries DROP size, DROP error_id, DROP failures;
         ALTER TABLE @sessions DROP life, DROP clock, DROP ahead, DROP lease;
         DROP TABLE @busy_keys, @pauses, @actions, @reports"
    ))
    .await;
}

/// Publishes as release 0.1.0 does: `count` delayed events, numbered from `first`.
fn publish_delayed(first: i64, count: i64) -> String {
    let numbers = format!("generate_series({first}, {first} + {count} - 1) n");
    format!(
        "INSERT INTO @events (id, created_at, handlers, type, source, payload)
           SELECT int8send(n), now(), '{{1}}', 't', 's', '1' FROM {numbers};
         INSERT INTO @deliveries (id, available_at, lane, handler, event_id)
           SELECT -n, now() + interval '1 day', 0, 1, int8send(n) FROM {numbers}"
    )
}

async fn number(desk: &Desk, query: &str) -> i64 {
    let query = query.replace('@', &format!("{}.relaybus_", desk.schema.name));
    let found = sqlx::query_scalar(AssertSqlSafe(query));
    found.fetch_one(&mut connect().await).await.unwrap()
}

async fn marker(desk: &Desk, name: &str) -> i64 {
    let query = format!("SELECT value FROM @meta WHERE name = '{name}'");
    number(desk, &query).await
}

/// The valid and the invalid indexes of the deliveries.
async fn indexes(desk: &Desk) -> (i64, i64) {
    let all = "SELECT count(*) FROM pg_index WHERE indrelid = '@deliveries'::regclass";
    (
        number(desk, &format!("{all} AND indisvalid")).await,
        number(desk, &format!("{all} AND NOT indisvalid")).await,
    )
}

fn start_setup(desk: &Desk) -> JoinHandle<relaybus::Result<()>> {
    let store = desk.store.clone();
    tokio::spawn(async move { store.complete_setup().await })
}

async fn await_indexes(desk: &Desk) {
    let store: PostgresStore = desk.schema.builder().build().unwrap();
    until("every index is built", async || {
        problems(&store).await.is_empty()
    })
    .await;
}

async fn problems(store: &PostgresStore) -> String {
    let found = store.parts().admin.database_problems(at(0)).await;
    found.unwrap().into_iter().map(|one| one.headline).collect()
}

async fn end(reader: PgConnection) {
    reader.close().await.unwrap();
}

/// A concurrent index build waits for the snapshots of the whole database, so a test with a long reader would
/// delay the others' builds, and be delayed by them.
static ONE_AT_A_TIME: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

#[tokio::test]
async fn a_long_reader_delays_the_upgrade_but_not_publishers() {
    let _alone = ONE_AT_A_TIME.lock().await;
    let desk = Desk::new().await;
    downgrade_to_revision_1(&desk).await;
    desk.run(&publish_delayed(1, 4_500)).await;
    let reader = desk.run(LONG_READER).await;
    let setup = start_setup(&desk);
    for round in 0..3 {
        // The reader blocks `ALTER TABLE`, which blocks the publisher. The upgrade must back off so that the publisher
        // can continue.
        desk.until(1, "wait_event = 'relation' AND query LIKE '%ALTER TABLE%'")
            .await;
        desk.run(&publish_delayed(10_000 + round, 1)).await;
    }
    assert!(!setup.is_finished());
    assert_eq!(marker(&desk, "version").await, 1);

    end(reader).await;
    setup.await.unwrap().unwrap();
    assert_eq!(marker(&desk, "version").await, 6);
    assert_eq!(marker(&desk, "revision").await, 6);
    assert_eq!(indexes(&desk).await, (13, 0));
    let filled = "SELECT count(*) FROM @deliveries WHERE updated_at IS NOT NULL";
    assert_eq!(number(&desk, filled).await, 4_503);
    let transactions = "SELECT count(DISTINCT xmin::text) FROM @deliveries";
    assert_eq!(number(&desk, transactions).await, 3, "batches of 2,000");
}

#[tokio::test]
async fn tables_of_revision_5_are_rejected_until_an_upgrade_that_rewrites_no_event() {
    let desk = Desk::new().await;
    desk.publish("past", None, "h").await;
    desk.run(REVISION_5).await;
    let file = "SELECT pg_relation_filenode('@events')::bigint";
    let before: i64 = number(&desk, file).await;
    let api = RelayBus::builder(open(&desk.schema)).setup_store(false);
    let api = api.build().unwrap();
    for rejected in [
        api.publish_detached(Note(0)).await.map(drop),
        api.start().await,
    ] {
        let error: String = rejected.unwrap_err().to_string();
        assert!(error.contains("`setup`"), "{error}");
    }
    desk.store.setup().await.unwrap();
    api.publish_detached(Note(0)).await.unwrap();
    assert_eq!(number(&desk, "SELECT count(xid) FROM @events").await, 1);
    assert_eq!(number(&desk, file).await, before);
}

/// Also checks that an interrupted index build is repeated.
#[tokio::test]
async fn an_index_build_does_not_block_the_startup_of_other_stores() {
    let _alone = ONE_AT_A_TIME.lock().await;
    let desk = Desk::new().await;
    desk.run(&format!("{DROP_INDEXES}; {WITHOUT_INDEXES}"))
        .await;
    let reader = desk.run(LONG_READER).await;
    let setup = start_setup(&desk);
    desk.until(1, BUILDING).await;

    let other = open(&desk.schema);
    other.setup().await.unwrap();
    other.parts().backend.verify().await.unwrap();
    desk.publish("e", None, "h").await;
    let mut worker = Worker::new(&other, &["h"], at(0)).await;
    let claimed = worker.claim(1, at(0)).await;
    assert_eq!(worker.complete(&claimed[0], at(0)).await, Settled::Applied);
    worker.close(at(0)).await;
    assert!(!setup.is_finished());

    desk.run(&format!(
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity
         WHERE application_name = '{}' AND query LIKE 'CREATE INDEX CONCURRENTLY%'",
        desk.schema.name
    ))
    .await;
    setup.await.unwrap().unwrap_err();
    assert_eq!(indexes(&desk).await.0, 8);
    end(reader).await;
    // The other store continues the upgrade by itself.
    await_indexes(&desk).await;
    assert_eq!(indexes(&desk).await, (13, 0));
}

/// The log names the dump as the reason why the index build waits.
#[tokio::test]
async fn a_database_dump_does_not_block_startup() {
    let _alone = ONE_AT_A_TIME.lock().await;
    let (desk, warnings) = (Desk::new().await, Warnings::collect());
    desk.run(WITHOUT_INDEXES).await;
    let dump = desk.run(DUMP).await;
    let bus = RelayBus::builder(desk.store.clone()).build().unwrap();
    timeout(HUNG, bus.start()).await.unwrap().unwrap();
    assert!(warnings.count("missing_indexes=\"relaybus_events_age") > 0);
    let verifier = RelayBus::builder(open(&desk.schema))
        .setup_store(false)
        .build()
        .unwrap();
    verifier.start().await.unwrap();
    verifier.stop().await.unwrap();
    assert_eq!(warnings.count("invalid indexes: relaybus_events_age"), 1);
    until("the log names the dump", async || {
        warnings.count("(the dump)") > 0
    })
    .await;
    bus.stop().await.unwrap();
    // Before PostgreSQL 14, an index build continues after its client disconnects, so terminate it.
    desk.run(&format!(
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = '{}'
           AND current_setting('server_version_num')::int < 140000",
        desk.schema.name
    ))
    .await;
    desk.until(0, "true").await;

    // A new store finds the invalid index. Its setup must not request a lock that would block writers.
    let replacement = open(&desk.schema);
    timeout(HUNG, replacement.setup()).await.unwrap().unwrap();
    desk.until(
        1,
        "wait_event = 'virtualxid' AND query LIKE 'DROP INDEX CONCURRENTLY%'",
    )
    .await;
    desk.run("BEGIN; LOCK @events IN ROW EXCLUSIVE MODE NOWAIT; COMMIT")
        .await;
    assert_eq!(warnings.count("will be retried"), 0);
    end(dump).await;
    await_indexes(&desk).await;
}

#[tokio::test]
async fn startup_does_not_wait_for_the_scheduling_index() {
    let _alone = ONE_AT_A_TIME.lock().await;
    let desk = Desk::new().await;
    desk.run(WITHOUT_INDEXES).await;
    desk.publish("e", None, "h").await;
    let report = desk
        .run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
        .await;
    timeout(HUNG, desk.store.setup()).await.unwrap().unwrap();
    desk.until(1, BUILDING).await;

    let scheduling = desk.schema.builder().scheduling(true).build().unwrap();
    timeout(HUNG, scheduling.setup()).await.unwrap().unwrap();
    let mut worker = Worker::new(&scheduling, &["h"], at(0)).await;
    assert_eq!(worker.claim(1, at(0)).await.len(), 1);
    assert!(problems(&scheduling).await.contains("deliveries_queued"));
    end(report).await;
    until("every index is built", async || {
        problems(&scheduling).await.is_empty()
    })
    .await;
}

#[tokio::test]
async fn an_index_that_a_migration_tool_is_building_is_kept() {
    let _alone = ONE_AT_A_TIME.lock().await;
    let desk = Desk::new().await;
    desk.run(WITHOUT_INDEXES).await;
    let dump = desk.run(DUMP).await;
    let oid = "SELECT coalesce(to_regclass('@events_age')::oid::bigint, 0)";
    let tool = desk.run("CREATE INDEX CONCURRENTLY relaybus_events_age ON @events (created_at)");
    let (_, begun) = tokio::join!(tool, async {
        until("the build begins", async || number(&desk, oid).await > 0).await;
        let begun = number(&desk, oid).await;
        desk.store.setup().await.unwrap();
        end(dump).await;
        begun
    });
    await_indexes(&desk).await;
    assert_eq!(number(&desk, oid).await, begun);
}

/// The open `UPDATE` stands for a concurrent build that has released its lock and is committing.
#[tokio::test]
async fn an_index_that_a_migration_tool_is_committing_is_kept() {
    let _alone = ONE_AT_A_TIME.lock().await;
    let desk = Desk::new().await;
    let mark = |valid: bool| {
        format!(
            "UPDATE pg_index SET indisvalid = {valid} WHERE indexrelid = '@events_age'::regclass"
        )
    };
    let oid = "SELECT '@events_age'::regclass::oid::bigint";
    let built = number(&desk, oid).await;
    desk.run(&mark(false)).await;
    let mut tool = desk.run(&format!("BEGIN; {}", mark(true))).await;
    let setup = start_setup(&desk);
    let has_seen_it = "(query LIKE '%pg_index.xmax%' OR query LIKE 'DROP INDEX CONCURRENTLY%')";
    desk.until(1, has_seen_it).await;
    sqlx::raw_sql("COMMIT").execute(&mut tool).await.unwrap();
    setup.await.unwrap().unwrap();
    assert_eq!(number(&desk, oid).await, built);
}

#[tokio::test]
async fn a_missing_index_is_reported_and_rebuilt() {
    let _alone = ONE_AT_A_TIME.lock().await;
    let desk = Desk::new().await;
    let builder = desk.schema.builder().completion_history(true);
    let store = builder.scheduling(true).build().unwrap();
    store.complete_setup().await.unwrap();
    let definitions = async || -> Vec<(String, String)> {
        // The other indexes belong to constraints.
        let text = "SELECT indexname::text, indexdef FROM pg_indexes WHERE schemaname = $1 AND indexname !~ 'key$' ORDER BY 1";
        let query = sqlx::query_as(text).bind(&desk.schema.name);
        query.fetch_all(store.pool()).await.unwrap()
    };
    let before = definitions().await;
    assert_eq!(before.len(), 17, "{before:?}");
    for damage in [
        "DROP INDEX #",
        "UPDATE pg_index SET indisvalid = false WHERE indexrelid = '#'::regclass",
    ] {
        for (name, _) in &before {
            desk.run(&damage.replace('#', &name.replace("relaybus_", "@")))
                .await;
        }
        let shown = problems(&store).await;
        for (name, _) in &before {
            assert!(shown.contains(name), "{name}");
        }
        store.complete_setup().await.unwrap();
        assert_eq!(problems(&store).await, "");
        assert_eq!(definitions().await, before);
    }
}

#[tokio::test]
async fn a_worker_can_complete_a_claimed_delivery_after_an_upgrade_rewrites_the_row() {
    let _alone = ONE_AT_A_TIME.lock().await;
    let desk = Desk::new().await;
    let delayed = ["done", "retried"].map(|id| event(id, None, &["h"], at(0)));
    let batch = AppendBatch::new(delayed.to_vec(), at(0));
    desk.store
        .parts()
        .outbox
        .append_alone(&batch)
        .await
        .unwrap();
    desk.run(&format!(
        "UPDATE @deliveries SET available_at = available_at + interval '1 min'; {DROP_INDEXES}; {NO_REVISION}"
    ))
    .await;
    let mut worker = Worker::new(&desk.store, &["h"], at(60)).await;
    let claimed = worker.claim(2, at(60)).await;

    desk.store.complete_setup().await.unwrap();
    let filled = "SELECT count(*) FROM @deliveries WHERE updated_at IS NOT NULL";
    assert_eq!(number(&desk, filled).await, 2);
    assert_eq!(worker.complete(&claimed[0], at(60)).await, Settled::Applied);
    let release = Settlement::new(claimed[1].lease.clone(), Verdict::Release);
    assert_eq!(worker.settle(release, at(60)).await, Settled::Applied);
    assert_eq!(number(&desk, "SELECT count(*) FROM @deliveries").await, 1);
}

#[tokio::test]
async fn the_exported_migration_sql_upgrades_the_tables_idempotently() {
    let _alone = ONE_AT_A_TIME.lock().await;
    let desk = Desk::new().await;
    downgrade_to_revision_1(&desk).await;
    let steps = desk.schema.builder().upgrade_steps().unwrap();
    for step in steps.iter().chain(&steps) {
        if step.in_transaction {
            // The server wraps several statements of one query in a transaction.
            assert!(step.sql.starts_with("SET LOCAL lock_timeout"));
        }
        desk.run(&step.sql).await;
    }
    desk.store.parts().backend.verify().await.unwrap();
    assert_eq!(marker(&desk, "revision").await, 6);
    assert_eq!(indexes(&desk).await, (13, 0));
    let new_tables: Vec<&String> = steps.iter().flat_map(|step| &step.new_tables).collect();
    let expected = ["busy_keys", "pauses", "actions", "reports", "subscriptions"]
        .map(|table| format!("\"{}\".\"relaybus_{table}\"", desk.schema.name));
    assert_eq!(new_tables, Vec::from_iter(&expected));
}

#[tokio::test]
async fn the_schema_script_also_replaces_an_invalid_index() {
    let desk = Desk::new().await;
    desk.run(
        "UPDATE pg_index SET indisvalid = false WHERE indexrelid = '@deliveries_moved'::regclass",
    )
    .await;
    assert_eq!(indexes(&desk).await, (12, 1));
    desk.run(&desk.schema.builder().schema_sql().unwrap()).await;
    assert_eq!(indexes(&desk).await, (13, 0));
}

/// Teams that run their own migrations may leave out the steps that the code does not require.
#[tokio::test]
async fn a_worker_runs_without_write_access_to_the_meta_table() {
    let desk = Desk::new().await;
    let (schema, role) = (&desk.schema.name, format!("run_{}", desk.schema.name));
    desk.run(&format!(
        "UPDATE @meta SET value = 3 WHERE name = 'version'; {BRIN};
         CREATE ROLE {role} LOGIN; GRANT USAGE ON SCHEMA {schema} TO {role};
         GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA {schema} TO {role};
         GRANT USAGE ON ALL SEQUENCES IN SCHEMA {schema} TO {role};
         REVOKE INSERT, UPDATE, DELETE ON @meta FROM {role}"
    ))
    .await;
    let builder = PostgresStore::with_options(options().username(&role));
    let store = builder.schema(schema).build().unwrap();
    store.parts().backend.verify().await.unwrap();
    store.setup().await.unwrap();
    store.complete_setup().await.unwrap_err();
    desk.publish("e", None, "h").await;
    let mut worker = Worker::new(&store, &["h"], at(0)).await;
    assert_eq!(worker.claim(1, at(0)).await.len(), 1);
    worker.close(at(0)).await;

    desk.run(&format!("GRANT INSERT, UPDATE ON @meta TO {role}"))
        .await;
    store.complete_setup().await.unwrap();
    assert_eq!(marker(&desk, "version").await, 6);
    store.parts().backend.close().await.unwrap();
    desk.run(&format!("DROP OWNED BY {role}; DROP ROLE {role}"))
        .await;
}

#[tokio::test]
async fn a_replaced_index_is_dropped_only_once_its_replacement_is_valid() {
    let _alone = ONE_AT_A_TIME.lock().await;
    let desk = Desk::new().await;
    let replaced = "SELECT count(to_regclass('@events_created'))";
    assert_eq!(number(&desk, replaced).await, 0);
    desk.run(&format!("{WITHOUT_INDEXES}; {BRIN}")).await;
    let dump = desk.run(DUMP).await;
    let setup = start_setup(&desk);
    desk.until(1, BUILDING).await;
    let usable = "SELECT count(*) FROM pg_index WHERE indisvalid AND indexrelid = to_regclass('@events_created')";
    assert_eq!(number(&desk, usable).await, 1);
    end(dump).await;
    setup.await.unwrap().unwrap();
    assert_eq!(number(&desk, replaced).await, 0);
    assert_eq!(problems(&desk.store).await, "");
}
