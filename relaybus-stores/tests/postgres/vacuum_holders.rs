//! The overview names what holds back vacuum or holds a lock. Each test has its own server, and reads it as an unprivileged role.

use std::time::Duration;

use relaybus::admin::{Admin, Need, NeedKind};
use relaybus::clock::Timestamp;
use relaybus::store::EventStore;
use relaybus::store::operate::DatabaseProblem;
use relaybus_servers::cluster::{Cluster, Keeper};
use relaybus_servers::wait::until;
use relaybus_servers::{Folder, postgres};
use relaybus_stores::PostgresStore;
use sqlx::{AssertSqlSafe, Connection, PgConnection};

const SETTINGS: &str = "fsync = off\nsynchronous_commit = off\nautovacuum = off\nmax_prepared_transactions = 1\n\
    hot_standby_feedback = on\nwal_receiver_status_interval = 1\n";
const READER: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1";

struct Server {
    cluster: Cluster,
    store: PostgresStore,
    _kept: (Keeper, Folder),
}

impl Server {
    async fn start() -> Self {
        let folder: Folder = Folder::new("postgres").unwrap();
        let cluster: Cluster =
            Cluster::create(postgres::install().unwrap(), folder.path(), SETTINGS).unwrap();
        let keeper: Keeper = cluster.keeper().unwrap();
        cluster.start().unwrap();
        run(
            &cluster.url(),
            "CREATE ROLE app LOGIN; GRANT ALL ON SCHEMA public TO app",
        )
        .await;
        let url: String = cluster.url().replace("//postgres@", "//app@");
        let store: PostgresStore = PostgresStore::builder(url).build().unwrap();
        store.setup().await.unwrap();
        Self {
            cluster,
            store,
            _kept: (keeper, folder),
        }
    }

    async fn run(&self, sql: &str) -> PgConnection {
        run(&self.cluster.url(), sql).await
    }

    async fn until_exists(&self, rows: &str) {
        let mut connection: PgConnection = self.run("").await;
        until(rows, async || {
            let query =
                sqlx::query_scalar(AssertSqlSafe(format!("SELECT EXISTS (SELECT FROM {rows})")));
            query.fetch_one(&mut connection).await.unwrap()
        })
        .await;
    }

    async fn pass_transactions(&self, count: u32) {
        self.run(&format!(
            "DO $$ BEGIN FOR n IN 1..{count} LOOP PERFORM txid_current(); COMMIT; END LOOP; END $$"
        ))
        .await;
    }

    async fn leave_dead_rows(&self) {
        self.run("INSERT INTO relaybus_deliveries (id, available_at, lane, handler, event_id) \
             SELECT n, now(), 0, 1, int4send(n) FROM generate_series(1, 10000) n; DELETE FROM relaybus_deliveries").await;
        self.until_exists("pg_stat_user_tables WHERE n_dead_tup >= 10000")
            .await;
    }

    /// The text of the problems that the store would report after that many minutes.
    async fn problems_after(&self, minutes: u64) -> String {
        let now: Timestamp = Admin::over(self.store.clone()).now().await.unwrap();
        let then: Timestamp = now.after(Duration::from_secs(minutes * 60));
        let problems: Vec<DatabaseProblem> = self
            .store
            .parts()
            .admin
            .database_problems(then)
            .await
            .unwrap();
        problems
            .into_iter()
            .map(|one| one.headline + ". " + &one.detail)
            .collect()
    }

    async fn assert_reports(&self, minutes: u64, parts: &[&str]) {
        let text: String = self.problems_after(minutes).await;
        assert!(parts.iter().all(|part| text.contains(part)), "{text}");
    }

    async fn kinds(&self) -> Vec<NeedKind> {
        let needs: Vec<Need> = Admin::over(self.store.clone()).needs().await.unwrap();
        needs.iter().map(|need| need.kind).collect()
    }
}

async fn run(url: &str, sql: &str) -> PgConnection {
    let mut connection: PgConnection = PgConnection::connect(url).await.unwrap();
    sqlx::raw_sql(AssertSqlSafe(sql.to_owned()))
        .execute(&mut connection)
        .await
        .unwrap();
    connection
}

/// The report appears only once dead rows have accumulated.
#[tokio::test]
async fn an_old_transaction_that_blocks_vacuum_is_reported() {
    let server: Server = Server::start().await;
    // The oldest snapshot is in another database, where it does no harm.
    let _elsewhere: PgConnection = run(
        &format!("{}?dbname=template1", server.cluster.url()),
        READER,
    )
    .await;
    server.pass_transactions(1).await;
    server
        .run("BEGIN; SELECT txid_current(); PREPARE TRANSACTION 'it''s'")
        .await;
    let mut reader: PgConnection = server.run(READER).await;
    let process: i32 = sqlx::query_scalar("SELECT pg_backend_pid()")
        .fetch_one(&mut reader)
        .await
        .unwrap();
    server.pass_transactions(1_000).await;
    assert_eq!(server.problems_after(60).await, "", "no dead rows");
    server.leave_dead_rows().await;
    assert_eq!(server.problems_after(0).await, "", "too young");
    server
        .assert_reports(60, &["for 1 h", "`ROLLBACK PREPARED 'it''s'`"])
        .await;
    server.run("ROLLBACK PREPARED 'it''s'").await;

    assert_eq!(server.problems_after(60).await, "", "its start is hidden");
    server.pass_transactions(100_000).await;
    let fix: String = format!("pg_terminate_backend({process})");
    server
        .assert_reports(0, &["for 101,", "role “postgres”", &fix])
        .await;
    assert_eq!(server.kinds().await, [NeedKind::Database]);
    server.run("GRANT pg_read_all_stats TO app").await;
    server.assert_reports(60, &["for 1 h", &fix]).await;
    sqlx::raw_sql("COMMIT").execute(&mut reader).await.unwrap();
    assert_eq!(server.problems_after(60).await, "");

    server
        .run("REVOKE SELECT ON pg_stat_activity FROM PUBLIC")
        .await;
    assert_eq!(server.kinds().await, [], "the overview still works");
}

#[tokio::test]
async fn the_overview_names_the_process_that_locks_an_outbox_table() {
    let server: Server = Server::start().await;
    server
        .run("CREATE TABLE invoices (id int); INSERT INTO invoices VALUES (1)")
        .await;
    let mut holder: PgConnection = server.run("BEGIN; UPDATE invoices SET id = 2").await;
    let process: i32 = sqlx::query_scalar("SELECT pg_backend_pid()")
        .fetch_one(&mut holder)
        .await
        .unwrap();
    // The second waiter queues behind the first, so the lock's holder blocks it only indirectly.
    for _ in 0..2 {
        let url: String = server.cluster.url();
        tokio::spawn(async move { run(&url, "UPDATE invoices SET id = 3").await });
    }
    let mut setup: PgConnection = server.run("").await;
    let version = sqlx::query_scalar("SELECT current_setting('server_version_num')::int");
    if version
        .fetch_one(&mut setup)
        .await
        .is_ok_and(|version: i32| version < 140_000)
    {
        // Older servers show when a wait began only to a role that sees the waiting session.
        server.run("GRANT pg_read_all_stats TO app").await;
    }
    let expected: String = format!(
        "A transaction in process {process} holds a lock on table invoices. 2 connections are waiting"
    );
    until(&expected, async || {
        let locks = server
            .store
            .parts()
            .admin
            .held_locks(Timestamp::EPOCH)
            .await
            .unwrap();
        locks
            .iter()
            .any(|(_, lock)| format!("{}. {}", lock.headline, lock.detail).starts_with(&expected))
    })
    .await;
    assert_eq!(server.kinds().await, [], "no handler is stalled");

    sqlx::raw_sql("ROLLBACK; BEGIN; LOCK relaybus_deliveries")
        .execute(&mut holder)
        .await
        .unwrap();
    let url: String = server.cluster.url();
    tokio::spawn(async move { run(&url, "SELECT FROM relaybus_deliveries").await });
    let error: String = Admin::over(server.store.clone())
        .overview()
        .await
        .unwrap_err()
        .to_string();
    assert!(
        error.contains(&format!(
            "process {process} holds a lock on table relaybus_deliveries"
        )),
        "{error}"
    );
    sqlx::raw_sql("ROLLBACK")
        .execute(&mut holder)
        .await
        .unwrap();

    server.run("REVOKE SELECT ON pg_locks FROM PUBLIC").await;
    assert_eq!(server.kinds().await, [], "the overview still works");
}

#[tokio::test]
async fn a_replica_or_abandoned_replication_slot_that_blocks_vacuum_is_reported() {
    let server: Server = Server::start().await;
    let folder: Folder = Folder::new("postgres").unwrap();
    let standby: Cluster = server.cluster.replica(folder.path()).unwrap();
    let keeper: Keeper = standby.keeper().unwrap();
    standby.start().unwrap();
    let _reader: PgConnection = run(&standby.url(), READER).await;
    server
        .until_exists("pg_stat_replication WHERE backend_xmin IS NOT NULL")
        .await;
    server.leave_dead_rows().await;
    server.pass_transactions(100_000).await;
    server
        .assert_reports(0, &["The standby served by", "hot_standby_feedback"])
        .await;

    server
        .run("SELECT pg_create_physical_replication_slot('reports')")
        .await;
    run(
        &standby.url(),
        "ALTER SYSTEM SET primary_slot_name = 'reports'",
    )
    .await;
    run(&standby.url(), "SELECT pg_reload_conf()").await;
    server.until_exists("pg_replication_slots WHERE xmin IS NOT NULL AND active_pid = ALL (SELECT pid FROM pg_stat_replication)").await;
    server
        .assert_reports(0, &["The standby on replication slot reports"])
        .await;

    drop(keeper);
    server
        .until_exists("pg_replication_slots WHERE NOT active")
        .await;
    let fix: &str = "SELECT pg_drop_replication_slot('reports')";
    server.assert_reports(0, &[fix]).await;
    server.run(fix).await;
    assert_eq!(server.problems_after(0).await, "");
}
