//! The store's transactions: cancellation, failures, cleanup and timeouts.

use std::time::Duration;

use relaybus::store::{
    CommitError, Completed, HandleOf, IsolationLevel, LeaseState, RunPart, Settled,
    StoreTransaction, TransactionOptions,
};
use relaybus::{Error, store::EventStore};
use relaybus_stores::PostgresStore;
use sqlx::{AssertSqlSafe, Row};

use crate::kit::{Schema, Worker, at, connect, named, options};

async fn one_connection(schema: &Schema, name: &str) -> PostgresStore {
    let store = PostgresStore::with_options(options().application_name(name))
        .schema(&schema.name)
        .max_connections(1);
    let store = store.build().unwrap();
    store.setup().await.unwrap();
    store
}

async fn count(schema: &Schema) -> i64 {
    let text = format!("SELECT count(*) FROM {}.relaybus_events", schema.name);
    sqlx::query(AssertSqlSafe(text))
        .fetch_one(&mut connect().await)
        .await
        .unwrap()
        .get(0)
}

/// sqlx loses track of a transaction if its future is dropped during `BEGIN`. The store must still end that
/// transaction.
#[tokio::test]
async fn a_dropped_begin_leaves_no_open_transaction() {
    let schema = Schema::new();
    let name = format!("drop-{}", schema.name);
    let store = one_connection(&schema, &name).await;
    let options = TransactionOptions::default();
    for round in 0..400_u64 {
        let limit = Duration::from_micros(round % 40 * 25);
        drop(tokio::time::timeout(limit, store.begin(&options)).await);
        if round % 10 == 0 {
            // The pool has one connection. If a transaction were left open on it, this event would never become
            // visible.
            store
                .parts()
                .outbox
                .append_alone(&named(&[&format!("e{round}")], None, at(0)))
                .await
                .unwrap();
            assert_eq!(count(&schema).await, i64::try_from(round / 10 + 1).unwrap());
        }
    }
    let open = "SELECT count(*) FROM pg_stat_activity WHERE application_name = $1 AND state LIKE 'idle in transaction%'";
    let mut tries = 0;
    loop {
        let row = sqlx::query(open)
            .bind(&name)
            .fetch_one(&mut connect().await)
            .await
            .unwrap();
        if row.get::<i64, _>(0) == 0 {
            break;
        }
        tries += 1;
        assert!(tries < 100, "a transaction stays open");
        // sleep: `pg_stat_activity` can only be polled.
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    store.parts().backend.close().await.unwrap();
}

/// PostgreSQL answers the commit of a failed transaction with success. The store says
/// that it rolled back.
#[tokio::test]
async fn committing_after_an_ignored_sql_error_reports_a_rollback() {
    let schema = Schema::new();
    let store = one_connection(&schema, "failed").await;
    let mut tx = store.begin(&TransactionOptions::default()).await.unwrap();
    store
        .append(tx.handle(), &named(&["lost"], None, at(0)))
        .await
        .unwrap();
    assert!(sqlx::query("SELECT 1/0").execute(&mut *tx).await.is_err());
    assert!(matches!(tx.commit().await, Err(CommitError::RolledBack(_))));
    assert_eq!(count(&schema).await, 0);
    store
        .parts()
        .outbox
        .append_alone(&named(&["kept"], None, at(0)))
        .await
        .unwrap();
    assert_eq!(count(&schema).await, 1);
    store.parts().backend.close().await.unwrap();
}

#[tokio::test]
async fn a_serialization_failure_at_commit_has_its_own_error_variant() {
    let schema = Schema::new();
    let store = schema.builder().build().unwrap();
    store.setup().await.unwrap();
    let table = format!("{}.counter", schema.name);
    let make = format!("CREATE TABLE {table} (n int); INSERT INTO {table} VALUES (0)");
    sqlx::raw_sql(AssertSqlSafe(make))
        .execute(store.pool())
        .await
        .unwrap();
    let mut options = TransactionOptions::default();
    options.isolation = Some(IsolationLevel::Serializable);
    let (mut first, mut second) = (
        store.begin(&options).await.unwrap(),
        store.begin(&options).await.unwrap(),
    );
    for tx in [&mut first, &mut second] {
        sqlx::query(AssertSqlSafe(format!("SELECT * FROM {table}")))
            .fetch_all(&mut **tx)
            .await
            .unwrap();
    }
    for (tx, id) in [(&mut first, "a"), (&mut second, "b")] {
        store
            .append(tx.handle(), &named(&[id], None, at(0)))
            .await
            .unwrap();
        let insert = format!("INSERT INTO {table} VALUES (1)");
        sqlx::query(AssertSqlSafe(insert))
            .execute(&mut **tx)
            .await
            .unwrap();
    }
    first.commit().await.unwrap();
    let failed = second.commit().await.unwrap_err();
    assert!(
        matches!(
            failed,
            CommitError::RolledBack(Error::SerializationFailure { .. })
        ),
        "{failed:?}"
    );
    assert_eq!(count(&schema).await, 1);
    store.parts().backend.close().await.unwrap();
}

/// The application's own statements return sqlx errors, and it needs to know which of them allow a retry.
#[tokio::test]
async fn applications_can_recognize_serialization_failures_in_sqlx_errors() {
    use relaybus_stores::postgres::is_serialization_failure;
    let schema = Schema::new();
    let store = schema.builder().build().unwrap();
    store.setup().await.unwrap();
    let table = format!("{}.counter", schema.name);
    let make = format!("CREATE TABLE {table} (n int PRIMARY KEY); INSERT INTO {table} VALUES (0)");
    sqlx::raw_sql(AssertSqlSafe(make))
        .execute(store.pool())
        .await
        .unwrap();
    let mut options = TransactionOptions::default();
    options.isolation = Some(IsolationLevel::RepeatableRead);
    let (mut first, mut second) = (
        store.begin(&options).await.unwrap(),
        store.begin(&options).await.unwrap(),
    );
    let read = format!("SELECT n FROM {table}");
    sqlx::query(AssertSqlSafe(read))
        .fetch_all(&mut *second)
        .await
        .unwrap();
    let count = format!("UPDATE {table} SET n = n + 1");
    sqlx::query(AssertSqlSafe(count.clone()))
        .execute(&mut *first)
        .await
        .unwrap();
    first.commit().await.unwrap();
    let error = sqlx::query(AssertSqlSafe(count))
        .execute(&mut *second)
        .await
        .unwrap_err();
    assert!(is_serialization_failure(&error), "{error}");
    let twice = format!("INSERT INTO {table} VALUES (1)");
    let error = sqlx::query(AssertSqlSafe(twice))
        .execute(store.pool())
        .await
        .unwrap_err();
    assert!(!is_serialization_failure(&error), "{error}");
    assert!(!is_serialization_failure(&sqlx::Error::PoolTimedOut));
    second.rollback().await.unwrap();
    store.parts().backend.close().await.unwrap();
}

#[tokio::test]
async fn a_transaction_timeout_applies_only_to_that_transaction() {
    let schema = Schema::new();
    let store = one_connection(&schema, "budget").await;
    let mut options = TransactionOptions::default();
    options.budget = Some(Duration::from_millis(150));
    let mut tx = store.begin(&options).await.unwrap();
    let slow = sqlx::query("SELECT pg_sleep(20)").execute(&mut *tx).await;
    let code = slow
        .unwrap_err()
        .as_database_error()
        .unwrap()
        .code()
        .unwrap()
        .into_owned();
    assert!(
        matches!(&*code, "57014" | "25P04"),
        "the statement's limit or, where there is one, the transaction's: {code}"
    );
    tx.rollback().await.unwrap();
    let row = sqlx::query("SHOW statement_timeout")
        .fetch_one(store.pool())
        .await
        .unwrap();
    assert_eq!(
        row.get::<String, _>(0),
        "0",
        "the session's own setting is as before"
    );
    // The server also ends a transaction that is idle for longer than its timeout.
    let mut tx = store.begin(&options).await.unwrap();
    store
        .append(tx.handle(), &named(&["late"], None, at(0)))
        .await
        .unwrap();
    // sleep: the server measures the timeout in real time.
    tokio::time::sleep(Duration::from_millis(600)).await;
    let ended = tx.commit().await.unwrap_err();
    let (CommitError::RolledBack(error) | CommitError::InDoubt(error)) = ended;
    assert_eq!(error.code(), "RELAYBUS_TRANSACTION_TIMEOUT", "{error:?}");
    assert_eq!(count(&schema).await, 0);
    store
        .parts()
        .outbox
        .append_alone(&named(&["next"], None, at(0)))
        .await
        .unwrap();
    store.parts().backend.close().await.unwrap();
}

/// From version 17, the server also ends a transaction that runs many short statements. This must apply even to the
/// store's first transaction.
#[tokio::test]
async fn the_timeout_ends_a_busy_transaction() {
    const SINCE: u32 = 170_000;
    let schema = Schema::new();
    if connect()
        .await
        .server_version_num()
        .is_none_or(|version| version < SINCE)
    {
        println!("`transaction_timeout` came with PostgreSQL 17: nothing to see here");
        return;
    }
    let store = schema.builder().build().unwrap();
    let mut options = TransactionOptions::default();
    options.budget = Some(Duration::from_millis(300));
    let mut tx = store.begin(&options).await.unwrap();
    let mut ended = None;
    for _ in 0..20 {
        if let Err(error) = sqlx::query("SELECT pg_sleep(0.1)").execute(&mut *tx).await {
            ended = error
                .as_database_error()
                .and_then(|error| error.code().map(|code| code.into_owned()));
            break;
        }
    }
    assert_eq!(ended.as_deref(), Some("25P04"));
    tx.rollback().await.unwrap();
    store.parts().backend.close().await.unwrap();
}

#[tokio::test]
async fn terminated_connections_are_replaced() {
    let schema = Schema::new();
    let name = format!("kill-{}", schema.name);
    let store = one_connection(&schema, &name).await;
    store
        .parts()
        .outbox
        .append_alone(&named(&["before"], None, at(0)))
        .await
        .unwrap();
    for round in 0..5 {
        let kill =
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = $1";
        sqlx::query(kill)
            .bind(&name)
            .execute(&mut connect().await)
            .await
            .unwrap();
        store
            .parts()
            .outbox
            .append_alone(&named(&[&format!("e{round}")], Some("k"), at(0)))
            .await
            .unwrap();
    }
    assert_eq!(count(&schema).await, 6);
    store.parts().backend.close().await.unwrap();
}

async fn setting(connection: &mut sqlx::PgConnection, name: &str) -> String {
    sqlx::raw_sql(AssertSqlSafe(format!("SHOW {name}")))
        .fetch_one(connection)
        .await
        .unwrap()
        .get(0)
}

/// A machine that fails does not close its connections. The server must end its transactions and release their locks
/// before the workers' leases expire, and not after the system's default of two hours.
#[tokio::test]
async fn transactions_use_tcp_keepalives_to_detect_a_lost_client() {
    let schema = Schema::new();
    // The store's own connections have the setting for their whole session.
    let own = one_connection(&schema, "silent").await;
    for _ in 0..2 {
        let mut tx = own.begin(&TransactionOptions::default()).await.unwrap();
        assert_eq!(setting(tx.connection(), "tcp_keepalives_idle").await, "10");
        tx.commit().await.unwrap();
        sqlx::raw_sql("RESET ALL")
            .execute(own.pool())
            .await
            .unwrap();
    }
    own.parts().backend.close().await.unwrap();
    let pool = sqlx::postgres::PgPoolOptions::new().max_connections(1);
    let store = PostgresStore::with_pool(pool.connect_lazy_with(options()));
    let store = store.schema(&schema.name).build().unwrap();
    store
        .parts()
        .outbox
        .append_alone(&named(&["a"], None, at(0)))
        .await
        .unwrap();
    let mut worker = Worker::new(&store, &["h"], at(0)).await;
    let claimed = worker.claim(1, at(1)).await.remove(0);
    let mut tx = store.begin(&TransactionOptions::default()).await.unwrap();
    let mut seconds = Vec::new();
    for name in ["idle", "interval", "count"] {
        let value = setting(tx.connection(), &format!("tcp_keepalives_{name}")).await;
        seconds.push(value.parse::<u64>().unwrap());
    }
    assert!(
        (1..25).contains(&(seconds[0] + seconds[1] * seconds[2])),
        "{seconds:?}"
    );
    assert_eq!(
        setting(tx.connection(), "tcp_user_timeout").await,
        "0",
        "who reads slowly is not taken for lost"
    );
    let completed = Completed::new(claimed.lease, RunPart::Last);
    assert_eq!(
        store.complete_in(&mut tx, &completed, at(1)).await.unwrap(),
        Settled::Applied
    );
    if cfg!(target_os = "linux") {
        assert_eq!(setting(tx.connection(), "tcp_user_timeout").await, "15000");
    }
    tx.commit().await.unwrap();
    let mut connection = store.pool().acquire().await.unwrap();
    let idle = setting(&mut connection, "tcp_keepalives_idle").await;
    assert_ne!(idle, seconds[0].to_string(), "the connection is as it was");
    assert_eq!(setting(&mut connection, "tcp_user_timeout").await, "0");
    drop(connection);
    worker.close(at(2)).await;
    store.parts().backend.close().await.unwrap();
}

/// An abandoned transaction keeps its deliveries locked. Calls that inspect them must not occupy the store's few
/// internal connections meanwhile.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn inspecting_a_locked_delivery_does_not_hold_a_connection_for_long() {
    let schema = Schema::new();
    let store = schema.builder().build().unwrap();
    store.setup().await.unwrap();
    store
        .parts()
        .outbox
        .append_alone(&named(&["a"], None, at(0)))
        .await
        .unwrap();
    let mut worker = Worker::new(&store, &["h"], at(0)).await;
    let claimed = worker.claim(1, at(1)).await.remove(0);
    let mut tx = store.begin(&TransactionOptions::default()).await.unwrap();
    let completed = Completed::new(claimed.lease.clone(), RunPart::Last);
    store.complete_in(&mut tx, &completed, at(1)).await.unwrap();
    let looks: Vec<_> = (0..8)
        .map(|_| {
            let (store, lease) = (store.clone(), claimed.lease.clone());
            tokio::spawn(async move { store.parts().outbox.inspect(&lease).await })
        })
        .collect();
    for look in looks {
        let error = look.await.unwrap().unwrap_err();
        assert!(error.is_retryable(), "{error}");
    }
    store.parts().outbox.server_time().await.unwrap();
    tx.rollback().await.unwrap();
    assert_eq!(
        store.parts().outbox.inspect(&claimed.lease).await.unwrap(),
        LeaseState::Held
    );
    worker.close(at(2)).await;
    store.parts().backend.close().await.unwrap();
}

#[tokio::test]
async fn a_cancelled_publish_leaves_all_events_or_none_in_the_applications_transaction() {
    use crate::cancelled_publish::{cancel_at, events};
    let schema = Schema::new();
    let store = one_connection(&schema, "cancelled").await;
    let mut round: usize = 0;
    for is_fresh in [true, false] {
        for point in 0.. {
            let (mut own, before) = (connect().await, count(&schema).await);
            sqlx::raw_sql("BEGIN").execute(&mut own).await.unwrap();
            round += 1;
            let batch = events(round, 300, 10, is_fresh);
            let has_finished = cancel_at(point, store.append(own.handle(), &batch)).await;
            drop(sqlx::raw_sql("COMMIT").execute(&mut own).await);
            let added: i64 = count(&schema).await - before;
            assert!(added == 300 || added == 0 && !has_finished, "{added}");
            if has_finished {
                break;
            }
        }
    }
}
