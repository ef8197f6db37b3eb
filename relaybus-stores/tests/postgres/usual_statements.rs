//! The fast-path statements for publishing (`append_usual`) and for completing deliveries: their plans, their checks,
//! and what happens without the database objects that they need.

use relaybus::Error;
use relaybus::event::RawPayload;
use relaybus::store::{
    AppendBatch, CommitError, CommitRequest, Completed, CompletionError, EventStore, HandleOf,
    StoreTransaction, TransactionOptions,
};
use relaybus_stores::PostgresStore;
use relaybus_stores::postgres::PgTransaction;
use sqlx::{AssertSqlSafe, Executor};

use crate::admin_kit::Desk;
use crate::kit::{Worker, at, completions, connect, fresh, options};
use crate::log::Warnings;

/// Makes the server send the plan of each statement of the transaction as a warning, which sqlx logs.
const SHOW_PLANS: &str = "LOAD 'auto_explain'; SET LOCAL auto_explain.log_min_duration = 0; \
    SET LOCAL auto_explain.log_level = warning; SET LOCAL auto_explain.log_verbose = on; \
    SET LOCAL auto_explain.log_nested_statements = on";
/// Only the text of `append_usual` contains this.
const USUAL_PUBLISH: &str = "WHERE CASE WHEN pg_advisory_xact_lock";
/// The generic plans of the completions by primary key. A custom plan would show the ids.
const BY_PRIMARY_KEY: [&str; 2] = ["Index Cond: (d.id = $5)", "Index Cond: (d.id = ANY ($5))"];

/// New events with this key, stored by the server's clock.
fn usual(from: u64, count: u64, key: impl Fn(u64) -> String) -> AppendBatch {
    let mut batch = fresh(from, count, |number| Some(key(number)), &["h", "i"], at(0));
    batch.by_store_clock = true;
    batch
}

fn one(number: u64, key: &str) -> AppendBatch {
    usual(number, 1, |_| key.to_owned())
}

async fn begin(store: &PostgresStore) -> PgTransaction {
    store.begin(&TransactionOptions::default()).await.unwrap()
}

async fn begin_with_plans(store: &PostgresStore) -> PgTransaction {
    let mut tx = begin(store).await;
    tx.connection().execute(SHOW_PLANS).await.unwrap();
    tx
}

async fn ask(desk: &Desk, query: &str) -> String {
    let tables = format!("{}.relaybus_", desk.schema.name);
    let query = AssertSqlSafe(format!("SELECT ({})::text", query.replace('@', &tables)));
    sqlx::query_scalar(query)
        .fetch_one(&mut connect().await)
        .await
        .unwrap()
}

/// Stores `count` events, and claims them.
async fn claimed(store: &PostgresStore, count: u64) -> (Worker, Vec<Completed>) {
    let batch = fresh(
        0,
        count,
        |number| (number % 2 == 0).then(|| number.to_string()),
        &["h"],
        at(0),
    );
    store.parts().outbox.append_alone(&batch).await.unwrap();
    let mut worker = Worker::new(store, &["h"], at(1)).await;
    let all = completions(&worker.sweep(&[], 100, at(1)).await.unwrap().runs);
    assert_eq!(all.len() as u64, count);
    (worker, all)
}

async fn complete(
    store: &PostgresStore,
    tx: PgTransaction,
    completed: &[Completed],
) -> Result<(), CompletionError> {
    let mut request = CommitRequest::new(completed, at(2));
    request.stored_since = at(0);
    store.complete_and_commit(tx, &request).await.map(drop)
}

/// Completes these deliveries, and returns whether that used the primary key.
async fn completes_by_id(store: &PostgresStore, completed: &[Completed]) -> bool {
    let plans = Warnings::collect();
    complete(store, begin_with_plans(store).await, completed)
        .await
        .unwrap();
    assert_eq!((plans.count("Delete on"), plans.count("Seq Scan")), (1, 0));
    plans.count(BY_PRIMARY_KEY[usize::from(completed.len() > 1)]) == 1
}

#[tokio::test]
async fn a_fast_path_publish_gets_a_generic_plan() {
    let (desk, plans) = (Desk::new().await, Warnings::collect());
    let mut tx = begin_with_plans(&desk.store).await;
    for number in 0..20 {
        desk.store
            .append(tx.handle(), &one(number, "k"))
            .await
            .unwrap();
    }
    tx.commit().await.unwrap();
    assert_eq!(plans.count(USUAL_PUBLISH), 20);
    // The server plans the first five executions with their values.
    assert_eq!(plans.count("'test.happened'::text"), 5);
}

#[tokio::test]
async fn a_fast_path_publish_stores_the_same_rows_as_the_general_statement() {
    let (desk, plans) = (Desk::new().await, Warnings::collect());
    let mut tx = begin_with_plans(&desk.store).await;
    for (number, is_new) in [(1, true), (2, false)] {
        let mut batch = one(number, "k");
        batch.events[0].fresh_id = is_new;
        let envelope = &mut batch.events[0].envelope;
        envelope.payload = RawPayload::stored(format!("\"{}\"", "x".repeat(5_000)));
        envelope.occurred_at = at(7);
        envelope.correlation_id = "request".into();
        envelope.causation_id = Some("cause".into());
        desk.store.append(tx.handle(), &batch).await.unwrap();
    }
    tx.commit().await.unwrap();
    assert_eq!(plans.count(USUAL_PUBLISH), 1);
    let rows = "SELECT (count(DISTINCT d.id), count(DISTINCT d.sequence),
        count(DISTINCT to_jsonb(e) - 'id' - 'created_at' - 'sequence'),
        count(DISTINCT to_jsonb(d) - 'id' - 'event_id' - 'available_at' - 'sequence' - 'size'),
        min(d.size) > 5000 AND max(d.size) - min(d.size) <= 8)
        FROM @events e JOIN @deliveries d ON (d.event_id, d.sequence, d.available_at) = (e.id, e.sequence, e.created_at)";
    assert_eq!(ask(&desk, rows).await, "(4,2,1,2,t)");
}

/// The blocking transaction locks the key with an advisory lock, or with a row if it publishes many keys.
#[tokio::test]
async fn a_fast_path_publish_gets_its_sequence_number_after_acquiring_its_keys_lock() {
    for keys in [1, 200] {
        let desk = Desk::new().await;
        let (mut holder, mut waiter) = (begin(&desk.store).await, begin(&desk.store).await);
        let held = usual(0, keys, |number| number.to_string());
        desk.store.append(holder.handle(), &held).await.unwrap();
        let last = one(0xfff, "0");
        let (waited, ()) = tokio::join!(desk.store.append(waiter.handle(), &last), async {
            desk.blocked(1).await;
            desk.store
                .append(holder.handle(), &one(0xeee, "0"))
                .await
                .unwrap();
            holder.commit().await.unwrap();
        });
        waited.unwrap();
        waiter.commit().await.unwrap();
        let order = "SELECT string_agg(right(encode(id, 'hex'), 3), ' ' ORDER BY sequence) FROM @events WHERE key = '0'";
        assert_eq!(ask(&desk, order).await, "000 eee fff");
    }
}

#[tokio::test]
async fn a_fast_path_publish_fails_if_the_subscriptions_changed_or_the_transaction_ended() {
    let desk = Desk::new().await;
    let (mut tx, mut outdated) = (begin(&desk.store).await, one(1, "k"));
    outdated.subscriptions_version = Some(-1);
    let error = desk.store.append(tx.handle(), &outdated).await.unwrap_err();
    assert!(
        matches!(error, Error::SubscriptionsChanged { .. }),
        "{error:?}"
    );
    tx.connection()
        .execute("COMMIT; BEGIN READ WRITE")
        .await
        .unwrap();
    let error = desk
        .store
        .append(tx.handle(), &one(2, "k"))
        .await
        .unwrap_err();
    assert!(matches!(error, Error::TransactionEnded { .. }), "{error:?}");
    assert_eq!(ask(&desk, "SELECT count(*) FROM @events").await, "0");
}

#[tokio::test]
async fn completions_use_the_primary_key_while_it_exists() {
    let desk = Desk::new().await;
    desk.run("ANALYZE @deliveries").await;
    let (mut worker, all) = claimed(&desk.store, 12).await;
    let mut rest = &all[..];
    for (change, by_id) in [
        ("SELECT", true),
        (
            "ALTER TABLE @deliveries DROP CONSTRAINT relaybus_deliveries_pkey",
            false,
        ),
        ("ALTER TABLE @deliveries ADD PRIMARY KEY (id)", true),
        (
            "UPDATE pg_index SET indisvalid = false WHERE indexrelid = '@deliveries_pkey'::regclass",
            false,
        ),
    ] {
        desk.run(change).await;
        worker.sweep(&[], 0, at(1)).await.unwrap();
        for size in [1, 2] {
            let now = rest.split_off(..size).unwrap();
            assert_eq!(completes_by_id(&desk.store, now).await, by_id, "{change}");
        }
    }
    assert_eq!(ask(&desk, "SELECT count(*) FROM @deliveries").await, "0");
}

#[tokio::test]
async fn deliveries_with_different_fencing_tokens_are_completed_together() {
    let desk = Desk::new().await;
    let (_worker, mut all) = claimed(&desk.store, 2).await;
    desk.run(&format!(
        "UPDATE @deliveries SET claims = 1 WHERE id = {}",
        all[1].lease.position
    ))
    .await;
    all[1].lease.token.claims = 1;
    assert!(!completes_by_id(&desk.store, &all).await);
    assert_eq!(ask(&desk, "SELECT count(*) FROM @deliveries").await, "0");
}

/// Changing `handler` or `available_at` simulates a new delivery that reuses the id after a failover.
#[tokio::test]
async fn a_batch_completion_fails_entirely_if_one_claim_is_outdated() {
    let desk = Desk::new().await;
    let (_worker, all) = claimed(&desk.store, 8).await;
    let changes = [
        "claims = 1",
        "dead = true",
        "handler = handler + 1",
        "available_at = available_at + '1 us'",
    ];
    for (change, pair) in changes.into_iter().zip(all.chunks(2)) {
        desk.run(&format!(
            "UPDATE @deliveries SET {change} WHERE id = {}",
            pair[1].lease.position
        ))
        .await;
        for (completed, plan) in [&pair[1..], pair].into_iter().zip(BY_PRIMARY_KEY) {
            let (plans, tx) = (Warnings::collect(), begin_with_plans(&desk.store).await);
            let error = complete(&desk.store, tx, completed).await.unwrap_err();
            assert_eq!(plans.count(plan), 1);
            assert!(
                matches!(
                    error,
                    CompletionError::Commit(CommitError::RolledBack(Error::LeaseLost))
                ),
                "{change}: {error:?}"
            );
        }
    }
    assert_eq!(ask(&desk, "SELECT count(*) FROM @deliveries").await, "8");
}

/// Workers start to use the functions once they have the `EXECUTE` privilege.
#[tokio::test]
async fn only_the_table_owner_creates_the_sql_completion_functions() {
    let (desk, warnings) = (Desk::new().await, Warnings::collect());
    let (schema, role) = (&desk.schema.name, format!("run_{}", desk.schema.name));
    desk.run(&format!(
        "DROP FUNCTION @complete_by_id; CREATE ROLE {role} LOGIN; GRANT USAGE, CREATE ON SCHEMA {schema} TO {role};
         GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA {schema} TO {role};
         GRANT USAGE ON ALL SEQUENCES IN SCHEMA {schema} TO {role}"
    ))
    .await;
    let builder = PostgresStore::with_options(options().username(&role));
    let store = builder.schema(schema).build().unwrap();
    store.setup().await.unwrap();
    let exists = "to_regproc('@complete_by_id') IS NOT NULL";
    assert_eq!(ask(&desk, exists).await, "false");
    assert_eq!(warnings.count("functions"), 0);
    // Even a superuser must not create the function, because the table's owner could not replace it later.
    let owner = |name: &str| format!("ALTER TABLE @deliveries OWNER TO {name}");
    desk.run(&owner("pg_monitor")).await;
    desk.store.setup().await.unwrap();
    assert_eq!(ask(&desk, exists).await, "false");
    desk.run(&owner("CURRENT_USER")).await;
    let (mut worker, all) = claimed(&store, 3).await;
    complete(&store, begin(&store).await, &all[..1])
        .await
        .unwrap();

    desk.store.setup().await.unwrap();
    desk.run("REVOKE EXECUTE ON FUNCTION @complete_by_id FROM PUBLIC")
        .await;
    worker.sweep(&[], 0, at(1)).await.unwrap();
    complete(&store, begin(&store).await, &all[1..2])
        .await
        .unwrap();

    // Only a superuser can load `auto_explain`.
    desk.run(&format!("ALTER ROLE {role} SUPERUSER")).await;
    worker.sweep(&[], 0, at(1)).await.unwrap();
    assert!(completes_by_id(&store, &all[2..]).await);
    worker.close(at(2)).await;
    store.parts().backend.close().await.unwrap();
    desk.run(&format!("DROP OWNED BY {role}; DROP ROLE {role}"))
        .await;
}
