//! Changing the credentials of the store's own connections while the store is running.

use std::time::Duration;

use relaybus::store::{EventStore, PurgeRequest};
use relaybus_stores::PostgresStore;
use sqlx::postgres::{PgConnection, PgPoolOptions};
use sqlx::{AssertSqlSafe, Row};

use crate::kit::{Schema, Worker, at, connect, ids, named, options};

async fn run(connection: &mut PgConnection, sql: String) {
    let done = sqlx::raw_sql(AssertSqlSafe(sql.clone()))
        .execute(connection)
        .await;
    done.unwrap_or_else(|error| panic!("{error}: {sql}"));
}

/// Retries `call` until it succeeds, because terminated connections are replaced one at a time.
async fn soon<T, F: Future<Output = relaybus::Result<T>>>(mut call: impl FnMut() -> F) -> T {
    for _ in 0..50 {
        if let Ok(answer) = call().await {
            return answer;
        }
        // sleep: the pause between two tries.
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    panic!("it never succeeds");
}

/// Changing the user stands in for a password rotation, because the test server requires no password.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_connection_uses_the_pools_current_credentials() {
    let schema = Schema::new();
    let mut admin = connect().await;
    let [old, new] = ["old", "new"].map(|which| format!("{}_{which}", schema.name));
    for role in [&old, &new] {
        run(&mut admin, format!("CREATE ROLE {role} LOGIN SUPERUSER")).await;
    }
    let pool = PgPoolOptions::new().connect_lazy_with(options().username(&old));
    let store = PostgresStore::with_pool(pool.clone())
        .schema(&schema.name)
        .build()
        .unwrap();
    store.setup().await.unwrap();
    let mut worker = Worker::new(&store, &["h"], at(0)).await;
    store
        .parts()
        .outbox
        .append_alone(&named(&["a"], None, at(0)))
        .await
        .unwrap();
    assert_eq!(ids(&worker.claim(10, at(1)).await), ["a"]);

    pool.set_connect_options(options().username(&new));
    run(&mut admin, format!("ALTER ROLE {old} NOLOGIN")).await;
    let end =
        format!("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = '{old}'");
    run(&mut admin, end).await;
    let (batch, purge) = (named(&["b"], None, at(0)), PurgeRequest::new(10));
    soon(|| store.parts().outbox.append_alone(&batch)).await;
    soon(|| store.parts().outbox.server_time()).await;
    soon(|| store.parts().retention.purge(&purge)).await;
    let mut claimed = Vec::new();
    for _ in 0..50 {
        if let Ok(turn) = worker.sweep(&[], 10, at(2)).await {
            claimed.extend(turn.runs.into_iter().flat_map(|run| run.deliveries));
        }
        if !claimed.is_empty() {
            break;
        }
        // sleep: the pause between two tries.
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert_eq!(ids(&claimed), ["b"], "the session goes on");
    let users = format!("SELECT count(*) FROM pg_stat_activity WHERE usename = '{old}'");
    let row = sqlx::query(AssertSqlSafe(users))
        .fetch_one(&mut admin)
        .await
        .unwrap();
    assert_eq!(row.get::<i64, _>(0), 0);
    worker.close(at(3)).await;
    store.parts().backend.close().await.unwrap();
    pool.close().await;
    for role in [old, new] {
        run(
            &mut admin,
            format!("REASSIGN OWNED BY {role} TO CURRENT_USER"),
        )
        .await;
        run(&mut admin, format!("DROP ROLE {role}")).await;
    }
}
