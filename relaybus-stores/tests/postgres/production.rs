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
use relaybus_stores::postgres::PostgresStoreBuilder;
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
        self.builder(role).schema("shop").build().unwrap()
    }

    fn builder(&self, role: &str) -> PostgresStoreBuilder {
        let address = self.0.address();
        PostgresStore::builder(address.replace("//postgres@", &format!("//{role}@")))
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
        .handler(handler.on_dead(relaybus::OnDead::Release));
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
    assert_says(
        new.store("app").parts().backend.verify().await,
        "SELECT setval(",
    );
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
        worker
            .store()
            .parts()
            .retention
            .purge(&PurgeRequest::new(1))
            .await,
        "row-level security",
    );
    assert_says(
        server.store("other").setup().await,
        "`shop.relaybus_deliveries`",
    );
    drop(worker.stop().await);

    server.run("CREATE POLICY all_rows ON shop.relaybus_deliveries TO other USING (true); CREATE POLICY none ON shop.relaybus_deliveries AS RESTRICTIVE FOR SELECT USING (false)").await;
    assert_says(
        server.store("other").parts().backend.verify().await,
        "`shop.relaybus_deliveries`",
    );
    server.run("DROP POLICY none ON shop.relaybus_deliveries; ALTER TABLE shop.relaybus_meta ENABLE ROW LEVEL SECURITY; CREATE POLICY no_rows ON shop.relaybus_meta USING (false)").await;
    assert_says(
        server.store("other").parts().backend.verify().await,
        "row-level security",
    );
    server.run("ALTER POLICY no_rows ON shop.relaybus_meta TO other USING (true); ALTER POLICY all_rows ON shop.relaybus_deliveries USING (attempts > 0)").await;
    assert_says(server.store("other").setup().await, "`USING (true)`");
    // A condition does no harm beside a policy that shows every row.
    server.run("ALTER POLICY all_rows ON shop.relaybus_deliveries RENAME TO some_rows; CREATE POLICY all_rows ON shop.relaybus_deliveries TO other USING (true)").await;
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
async fn deployments_that_differ_in_their_search_path_do_not_share_tables_by_accident() {
    let server = Server::start();
    // The default `search_path` selects the schema that is named after the role.
    server.run("CREATE ROLE blue LOGIN SUPERUSER; CREATE ROLE green LOGIN SUPERUSER; CREATE SCHEMA blue CREATE TABLE orders (); CREATE SCHEMA green CREATE TABLE orders ()").await;
    let implied = |role| server.builder(role).build().unwrap();
    assert_says(implied("blue").setup().await, r#"`.schema("blue")`"#);
    let tables = "SELECT count(*) FROM pg_class WHERE relname LIKE 'relaybus%'";
    assert_eq!(server.number(tables).await, 0);

    // Tables without a record, as from an earlier release or a migration.
    server
        .run(&server.builder("blue").schema_sql().unwrap())
        .await;
    server
        .run("CREATE ROLE reader LOGIN; GRANT SELECT ON ALL TABLES IN SCHEMA public TO reader")
        .await;
    implied("reader").parts().backend.verify().await.unwrap();
    server
        .run("ALTER ROLE green SET default_transaction_read_only = on")
        .await;
    implied("green").parts().backend.verify().await.unwrap();
    server
        .run("ALTER ROLE green RESET default_transaction_read_only")
        .await;

    let (blue, green) = (implied("blue"), implied("green"));
    let (first, other) = match tokio::join!(blue.setup(), green.parts().backend.verify()) {
        (Ok(()), Err(_)) => ("blue", "green"),
        (Err(_), Ok(())) => ("green", "blue"),
        both => panic!("exactly one must start: {both:?}"),
    };
    implied(first).setup().await.unwrap();
    assert_says(
        implied(other).setup().await,
        &format!("belong to a bus that uses `{first}.orders`"),
    );
    for schema in ["public", other] {
        let named = server.builder(other).schema(schema).build().unwrap();
        named.setup().await.unwrap();
    }
}

#[tokio::test]
async fn a_schema_that_hides_no_table_of_another_bus_rejects_no_start() {
    let server = Server::start();
    server.run("CREATE ROLE app LOGIN SUPERUSER; CREATE ROLE job LOGIN SUPERUSER; CREATE ROLE staging LOGIN SUPERUSER; CREATE TABLE orders (); \
        CREATE TABLE _sqlx_migrations (); CREATE SCHEMA job CREATE TABLE _sqlx_migrations () CREATE TABLE notes ()").await;
    server
        .run(&server.builder("job").schema_sql().unwrap())
        .await;
    let start = async |role| server.builder(role).build().unwrap().setup().await;
    start("job").await.unwrap();
    start("app").await.unwrap();
    for change in ["CREATE SCHEMA app", "DROP SCHEMA app, job CASCADE"] {
        server.run(change).await;
        start("app").await.unwrap();
    }
    // The application's tables are protected although it did not start first.
    server
        .run("CREATE SCHEMA staging CREATE TABLE orders ()")
        .await;
    assert_says(start("staging").await, "`public.orders`");
    start("app").await.unwrap();
}

#[tokio::test]
async fn a_start_creates_no_second_set_of_tables_on_its_search_path() {
    let server = Server::start();
    server.store("postgres").setup().await.unwrap();
    server
        .run("ALTER ROLE postgres SET search_path = public, shop")
        .await;
    let implied = server.builder("postgres").build().unwrap();
    assert_says(implied.setup().await, r#"`.schema("shop")`"#);
}

#[tokio::test]
async fn a_role_that_cannot_repair_the_functions_of_a_copied_schema_does_not_start() {
    let server = Server::start();
    server.store("postgres").setup().await.unwrap();
    server.run("ALTER SCHEMA shop RENAME TO copy; CREATE ROLE app LOGIN; GRANT USAGE ON SCHEMA copy TO app; \
        GRANT ALL ON ALL TABLES IN SCHEMA copy TO app; GRANT ALL ON ALL SEQUENCES IN SCHEMA copy TO app").await;
    server.store("postgres").setup().await.unwrap();
    server
        .run("SELECT copy.relaybus_publish('note.v1', '{}')")
        .await;
    assert_eq!(
        server
            .number("SELECT count(*) FROM shop.relaybus_events")
            .await,
        1
    );

    let copy = |role| server.builder(role).schema("copy").build().unwrap();
    assert_says(
        copy("app").setup().await,
        "run `relaybus setup` as the owner",
    );
    copy("postgres").setup().await.unwrap();
    copy("app").setup().await.unwrap();
}

/// The events wait for their first handler, so no delivery reveals that the sequence is behind.
#[tokio::test]
async fn the_first_start_on_a_replicated_copy_compares_the_sequence_with_all_events() {
    const EVENTS: &str = "SELECT count(*) FROM shop.relaybus_events";
    let (old, new) = (Server::start(), Server::start());
    let start = async |server: &Server| {
        let bus = RelayBus::builder(server.store("postgres")).build().unwrap();
        bus.start().await.unwrap();
        bus
    };
    let publisher = start(&old).await;
    old.run("CREATE PUBLICATION everything FOR ALL TABLES")
        .await;
    new.store("postgres").setup().await.unwrap();
    new.run("TRUNCATE shop.relaybus_meta; SELECT nextval('shop.relaybus_numbers')")
        .await;
    let address = old.0.address();
    new.run(&format!(
        "CREATE SUBSCRIPTION everything CONNECTION '{address}' PUBLICATION everything"
    ))
    .await;
    let unready = "SELECT count(*) FROM pg_subscription_rel WHERE srsubstate <> 'r'";
    until("the tables are copied", async || {
        new.number(unready).await == 0
    })
    .await;
    // A check during the replication must not count.
    new.store("postgres").complete_setup().await.unwrap();
    let notes: Vec<Note> = (1..=20).map(note).collect();
    publisher.publish_all_detached(notes).await.unwrap();
    until("the events are copied", async || {
        new.number(EVENTS).await == 20
    })
    .await;
    new.run("DROP SUBSCRIPTION everything").await;

    start(&new).await.publish_detached(note(21)).await.unwrap();
    let identity = "SELECT value FROM shop.relaybus_meta WHERE name = 'identity'";
    let (_worker, seen) = started(new.store("postgres"), DispatcherOptions::default()).await;
    until("all are handled", async || seen.numbers().len() == 21).await;
    assert_eq!(seen.numbers(), Vec::from_iter(1..=21));
    assert_ne!(old.number(identity).await, new.number(identity).await);
}

#[tokio::test]
async fn a_worker_stays_unready_while_the_server_rejects_writes() {
    let server = Server::start();
    let (worker, seen) = started(server.store("postgres"), DispatcherOptions::default()).await;
    server
        .run("ALTER SYSTEM SET default_transaction_read_only = on")
        .await;
    server.run("SELECT pg_reload_conf()").await;
    until("it is unready", async || !worker.is_ready()).await;
    let before: usize = seen.failures().len();
    until("it has failed repeatedly", async || {
        // The health check reads from the store, which succeeds.
        assert!(!worker.health().await.ready);
        seen.failures().len() > before + 6
    })
    .await;
    server
        .run("ALTER SYSTEM RESET default_transaction_read_only")
        .await;
    server.run("SELECT pg_reload_conf()").await;
    until("it is ready", async || worker.is_ready()).await;
}

#[tokio::test]
async fn the_overview_names_a_wraparound_that_stops_the_workers() {
    let server = Server::start();
    let manual = DispatcherOptions::default().enabled(false);
    let (publisher, _) = started(server.store("postgres"), manual).await;
    publisher.publish_detached(note(1)).await.unwrap();
    // Autovacuum cannot freeze a temporary table. `VACUUM` updates the server's limits only if it advances the database's id.
    let mut holder = PgConnection::connect(server.0.address()).await.unwrap();
    let age = "CREATE TEMP TABLE old (); UPDATE pg_class SET relfrozenxid = (txid_current() + 2148000000)::text::xid WHERE oid = 'old'::regclass; \
        UPDATE pg_database SET datfrozenxid = (txid_current() + 2147900000)::text::xid WHERE datname = current_database()";
    sqlx::raw_sql(age).execute(&mut holder).await.unwrap();
    server.run("VACUUM pg_am").await;
    let rejected = publisher.publish_detached(note(2)).await.unwrap_err();
    assert!(
        format!("{rejected:?}").contains("wraparound"),
        "{rejected:?}"
    );
    let needs = publisher.admin().overview().await.unwrap().needs;
    assert!(
        matches!(&needs[..], [need] if need.headline.contains("wraparound")),
        "{needs:?}"
    );
}

/// The roles and default privileges of a Supabase project.
const DATA_API: &str = "CREATE ROLE anon; CREATE ROLE authenticated; CREATE ROLE app LOGIN; \
    ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO anon, authenticated, app, PUBLIC; \
    ALTER DEFAULT PRIVILEGES GRANT ALL ON SEQUENCES TO anon, authenticated, app, PUBLIC";
const API_GRANTS: &str = "SELECT count(DISTINCT c.oid) FROM pg_class c, aclexplode(c.relacl) a \
    WHERE c.relname LIKE 'relaybus%' AND a.grantee NOT IN (c.relowner, 'app'::regrole)";

#[tokio::test]
async fn new_tables_grant_nothing_to_the_roles_of_a_data_api() {
    let server = Server::start();
    server.run(DATA_API).await;
    let owner = || server.builder("postgres");
    owner().build().unwrap().setup().await.unwrap();
    assert_eq!(server.number(API_GRANTS).await, 0);
    let complete = || {
        owner()
            .timers(true)
            .scheduling(true)
            .completion_history(true)
    };
    complete().build().unwrap().setup().await.unwrap();
    server
        .run(&complete().schema("shop").schema_sql().unwrap())
        .await;
    assert_eq!(server.number(API_GRANTS).await, 0);

    let store = server.builder("app").build().unwrap();
    let (worker, seen) = started(store, DispatcherOptions::default()).await;
    worker.publish_detached(note(1)).await.unwrap();
    until("another role keeps its default privileges", async || {
        seen.numbers() == [1]
    })
    .await;

    // Deliberate grants stay, and those of the events extend to the timers and the subscriptions.
    server.run("DROP TABLE relaybus_timers; GRANT INSERT ON relaybus_events, relaybus_reports TO authenticated").await;
    server.run(&complete().schema_sql().unwrap()).await;
    assert_eq!(server.number(API_GRANTS).await, 4);
}

#[tokio::test]
async fn tables_that_anyone_can_really_access_are_rejected() {
    let server = Server::start();
    server.store("postgres").setup().await.unwrap();
    let verify = async || server.store("postgres").parts().backend.verify().await;
    server.run("CREATE ROLE anon; CREATE ROLE authenticated; GRANT ALL ON shop.relaybus_events TO anon, authenticated").await;
    verify().await.expect("the schema is closed");
    server.run("GRANT USAGE ON SCHEMA shop TO PUBLIC").await;
    assert_says(
        server.store("postgres").setup().await,
        "`REVOKE ALL ON shop.relaybus_events FROM anon`",
    );

    server.run("ALTER TABLE shop.relaybus_events ENABLE ROW LEVEL SECURITY; CREATE POLICY service ON shop.relaybus_events TO authenticated USING (true)").await;
    verify().await.expect("no policy admits the anonymous role");
    server.run("ALTER POLICY service ON shop.relaybus_events TO PUBLIC; GRANT DELETE ON shop.relaybus_deliveries TO PUBLIC").await;
    let error = verify().await.unwrap_err().to_string();
    assert!(
        error.contains("shop.relaybus_deliveries, shop.relaybus_events FROM anon, public"),
        "{error}"
    );
    server
        .run(
            error
                .split('`')
                .find(|part| part.starts_with("REVOKE"))
                .unwrap(),
        )
        .await;
    verify().await.unwrap();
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
