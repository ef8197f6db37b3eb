//! Servers that are configured as in production: logical replication, restricted roles and idle timeouts.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use relaybus::admin::NeedKind;
use relaybus::observe::{FailureCaught, Observer};
use relaybus::store::{EventStore, PurgeRequest};
use relaybus::{DispatcherOptions, Envelope, Error, Event, Handler, RelayBus};
use relaybus_servers::wait::until;
use relaybus_servers::{Started, postgres};
use relaybus_stores::PostgresStore;
use serde::{Deserialize, Serialize};
use sqlx::{AssertSqlSafe, Connection, PgConnection};

#[derive(Event, Serialize, Deserialize)]
#[event("note.v1", key = key)]
struct Note {
    key: String,
    number: u32,
}

/// The number of the note on which the handler fails permanently.
const BAD: u32 = 666;

fn note(number: u32) -> Note {
    Note {
        key: "k".to_owned(),
        number,
    }
}

struct Server(Started);

impl Server {
    fn start() -> Self {
        Self(postgres::with_settings("wal_level = logical\nfsync = off\n").unwrap())
    }

    async fn run(&self, sql: &str) {
        let mut connection = PgConnection::connect(self.0.address()).await.unwrap();
        sqlx::raw_sql(AssertSqlSafe(sql.to_owned()))
            .execute(&mut connection)
            .await
            .unwrap();
    }

    async fn number(&self, sql: &'static str) -> i64 {
        let mut connection = PgConnection::connect(self.0.address()).await.unwrap();
        sqlx::query_scalar(sql)
            .fetch_one(&mut connection)
            .await
            .unwrap()
    }

    fn store(&self, role: &str) -> PostgresStore {
        let url: String = self
            .0
            .address()
            .replace("//postgres@", &format!("//{role}@"));
        PostgresStore::builder(url).schema("shop").build().unwrap()
    }
}

/// The numbers that were handled, and the failures that the bus reported.
#[derive(Clone, Default)]
struct Seen(Arc<Mutex<(Vec<u32>, Vec<String>)>>);

impl Observer for Seen {
    fn failure(&self, report: &FailureCaught<'_>) {
        self.0.lock().unwrap().1.push(report.error.to_string());
    }
}

impl Seen {
    fn numbers(&self) -> Vec<u32> {
        self.0.lock().unwrap().0.clone()
    }

    fn failures(&self) -> Vec<String> {
        self.0.lock().unwrap().1.clone()
    }
}

fn bus(store: PostgresStore, options: DispatcherOptions) -> (RelayBus<PostgresStore>, Seen) {
    let seen = Seen::default();
    let kept: Seen = seen.clone();
    let handler = Handler::new("notes", move |event: Envelope<Note>, _| {
        kept.0.lock().unwrap().0.push(event.payload.number);
        std::future::ready(if event.payload.number == BAD {
            Err(Error::non_retryable("bad"))
        } else {
            Ok(())
        })
    });
    let bus = RelayBus::builder(store)
        .dispatcher(options)
        .observer(Arc::new(seen.clone()))
        .handler(handler);
    (bus.build().unwrap(), seen)
}

async fn started(
    store: PostgresStore,
    options: DispatcherOptions,
) -> (RelayBus<PostgresStore>, Seen) {
    let (bus, seen) = bus(store, options);
    bus.start().await.unwrap();
    (bus, seen)
}

#[track_caller]
fn assert_says(result: relaybus::Result<impl std::fmt::Debug>, words: &str) {
    let error: Error = result.unwrap_err();
    assert!(error.to_string().contains(words), "{error:?}");
}

#[tokio::test]
async fn a_store_moves_to_another_server_by_logical_replication() {
    let (old, new) = (Server::start(), Server::start());
    let (worker, seen) = started(old.store("postgres"), DispatcherOptions::default()).await;
    old.run("CREATE PUBLICATION everything FOR ALL TABLES")
        .await;
    new.store("postgres").setup().await.unwrap();
    new.run(
        "TRUNCATE shop.relaybus_meta; ALTER SEQUENCE shop.relaybus_subscriptions_version RESTART",
    )
    .await;
    new.run(&format!(
        "CREATE SUBSCRIPTION everything CONNECTION '{}' PUBLICATION everything",
        old.0.address()
    ))
    .await;
    let copied = async || {
        new.number("SELECT count(*) FROM pg_subscription_rel WHERE srsubstate <> 'r'")
            .await
            == 0
    };
    until("the tables are copied", copied).await;
    worker
        .publish_all_detached(vec![note(BAD), note(0)])
        .await
        .unwrap();
    until("both are handled", async || seen.numbers().len() == 2).await;
    worker.stop().await.unwrap();
    assert_eq!(seen.failures(), [""; 0]);

    let (publisher, _) = started(
        old.store("postgres"),
        DispatcherOptions::default().enabled(false),
    )
    .await;
    publisher
        .publish_all_detached((1..=20).map(note).collect::<Vec<Note>>())
        .await
        .unwrap();
    let has_all = async || {
        new.number("SELECT count(*) FROM shop.relaybus_deliveries")
            .await
            == 21
    };
    until("the subscriber has applied every change", has_all).await;
    new.run("DROP SUBSCRIPTION everything").await;

    new.run("CREATE ROLE app LOGIN; GRANT USAGE ON SCHEMA shop TO app; GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA shop TO app; GRANT USAGE ON ALL SEQUENCES IN SCHEMA shop TO app").await;
    assert_says(
        new.store("app").setup().await,
        "SELECT setval('shop.relaybus_numbers'",
    );
    assert_says(new.store("app").verify().await, "SELECT setval(");
    let (publisher, _) = started(
        new.store("postgres"),
        DispatcherOptions::default().enabled(false),
    )
    .await;
    publisher.publish_detached(note(21)).await.unwrap();
    let (_worker, seen) = started(new.store("app"), DispatcherOptions::default()).await;
    until("all are handled", async || seen.numbers().len() == 21).await;
    assert_eq!(seen.numbers(), Vec::from_iter(1..=21));
}

#[tokio::test]
async fn a_worker_reports_a_missing_replica_identity_until_setup_adds_the_primary_key() {
    let server = Server::start();
    let (worker, seen) = started(server.store("postgres"), DispatcherOptions::default()).await;
    server.run("ALTER TABLE shop.relaybus_deliveries DROP CONSTRAINT relaybus_deliveries_pkey; UPDATE shop.relaybus_meta SET value = 3 WHERE name = 'revision'; CREATE PUBLICATION everything FOR ALL TABLES").await;
    worker.publish_detached(note(0)).await.unwrap();
    until("the overview names the cause", async || {
        let needs = worker.admin().overview().await.unwrap().needs;
        needs.first().is_some_and(|need| {
            need.kind == NeedKind::Impaired && need.detail.contains("replica identity")
        })
    })
    .await;
    assert!(!worker.health().await.ready && !worker.is_ready());
    server.store("postgres").setup().await.unwrap();
    until("it works again", async || {
        worker.is_ready() && !seen.numbers().is_empty()
    })
    .await;
}

#[tokio::test]
async fn the_upgrade_error_for_duplicate_delivery_ids_explains_the_repair() {
    let server = Server::start();
    let options: DispatcherOptions = DispatcherOptions::default().enabled(false);
    let (publisher, _) = started(server.store("postgres"), options).await;
    for number in 0..2 {
        let key: String = format!("k{number}");
        publisher
            .publish_detached(Note { key, number })
            .await
            .unwrap();
    }
    server.run("ALTER TABLE shop.relaybus_deliveries DROP CONSTRAINT relaybus_deliveries_pkey; UPDATE shop.relaybus_meta SET value = 3 WHERE name = 'revision'; UPDATE shop.relaybus_deliveries SET id = (SELECT last_value FROM shop.relaybus_numbers)").await;
    let (worker, _) = bus(server.store("postgres"), DispatcherOptions::default());
    assert_says(worker.start().await, "two deliveries have the same id");
    let error: Error = server.store("postgres").complete_setup().await.unwrap_err();
    server
        .run(error.to_string().split('`').nth(1).unwrap())
        .await;
    server.store("postgres").complete_setup().await.unwrap();
    publisher.publish_detached(note(2)).await.unwrap();

    let (_worker, seen) = started(server.store("postgres"), DispatcherOptions::default()).await;
    let left: &str = "SELECT count(*) FROM shop.relaybus_deliveries";
    until("the backlog is handled", async || {
        server.number(left).await == 0
    })
    .await;
    let mut numbers: Vec<u32> = seen.numbers();
    numbers.sort_unstable();
    assert_eq!(numbers, [0, 1, 2]);
    let keys: &str =
        "SELECT count(*) FROM pg_constraint WHERE conname = 'relaybus_deliveries_pkey'";
    assert_eq!(server.number(keys).await, 1);
}

#[tokio::test]
async fn errors_name_the_access_that_a_database_role_lacks() {
    let server = Server::start();
    server
        .run("CREATE ROLE app LOGIN; CREATE ROLE other LOGIN")
        .await;
    assert_says(
        server.store("app").setup().await,
        "grant it CREATE or create the schema",
    );
    server.run("CREATE SCHEMA shop AUTHORIZATION app").await;
    server.store("app").setup().await.unwrap();
    assert_says(
        server.store("other").setup().await,
        "privilege on the schema",
    );
    server.run("GRANT USAGE ON SCHEMA shop TO other; GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA shop TO other; GRANT USAGE ON ALL SEQUENCES IN SCHEMA shop TO other").await;
    let (worker, seen) = started(server.store("other"), DispatcherOptions::default()).await;

    server
        .run("ALTER TABLE shop.relaybus_deliveries ENABLE ROW LEVEL SECURITY")
        .await;
    until("the running worker notices", async || {
        seen.failures()
            .iter()
            .any(|error| error.contains("row-level security"))
    })
    .await;
    assert_says(
        worker.store().purge(&PurgeRequest::new(1)).await,
        "row-level security",
    );
    assert_says(
        server.store("other").setup().await,
        "`shop.relaybus_deliveries`",
    );
    drop(worker.stop().await);

    server.run("CREATE POLICY all_rows ON shop.relaybus_deliveries TO other USING (true); CREATE POLICY none ON shop.relaybus_deliveries AS RESTRICTIVE FOR SELECT USING (false)").await;
    assert_says(
        server.store("other").verify().await,
        "`shop.relaybus_deliveries`",
    );
    server.run("DROP POLICY none ON shop.relaybus_deliveries; ALTER TABLE shop.relaybus_meta ENABLE ROW LEVEL SECURITY; CREATE POLICY no_rows ON shop.relaybus_meta USING (false)").await;
    assert_says(server.store("other").verify().await, "row-level security");
    server
        .run("ALTER POLICY no_rows ON shop.relaybus_meta USING (true)")
        .await;
    let (worker, seen) = started(server.store("other"), DispatcherOptions::default()).await;
    worker.publish_detached(note(1)).await.unwrap();
    until("policies that show every row work", async || {
        seen.numbers() == [1]
    })
    .await;
    server
        .run("DROP POLICY all_rows ON shop.relaybus_deliveries")
        .await;
    until("the idle worker notices", async || {
        seen.failures()
            .iter()
            .any(|error| error.contains("row-level security"))
    })
    .await;
}

#[tokio::test]
async fn a_worker_is_unaffected_when_the_server_closes_idle_connections() {
    let server = Server::start();
    server
        .run("CREATE ROLE app LOGIN SUPERUSER; ALTER ROLE app SET idle_session_timeout = '2s'")
        .await;
    // Poll so rarely that only a notification can start a handler before the test ends.
    let rarely = DispatcherOptions::default()
        .poll_interval("1h")
        .lease("10h");
    let (_worker, seen) = started(server.store("app"), rarely).await;
    let (publisher, _) = started(
        server.store("app"),
        DispatcherOptions::default().enabled(false),
    )
    .await;
    for number in 0..2 {
        publisher
            .transaction(async |tx| publisher.publish(tx, note(number * 2)).await)
            .await
            .unwrap();
        until("it is handled", async || {
            seen.numbers().contains(&(number * 2))
        })
        .await;
        publisher
            .publish_detached(note(number * 2 + 1))
            .await
            .unwrap();
        until("it is handled", async || {
            seen.numbers().contains(&(number * 2 + 1))
        })
        .await;
        // sleep: longer than the server's timeout.
        tokio::time::sleep(Duration::from_secs(3)).await;
    }
    assert_eq!(seen.failures(), [""; 0]);
}
