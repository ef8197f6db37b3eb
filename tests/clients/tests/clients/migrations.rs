//! The application migrates its own tables under a running worker, whose connections have cached a handler's statement.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::{Duration, Instant};

use relaybus::bus::RelayBusBuilder;
use relaybus::store::{EventStore, StoreTransaction, TransactionOptions};
use relaybus::{Event, RelayBus, State, consumer};
use relaybus_client_tests::clients::{Deadpool, Diesel, DieselAsync, SeaOrm, Sqlx08, Sqlx09};
use relaybus_client_tests::handlers::{Act, Single};
use relaybus_client_tests::{Client, Fallible, HookCalls, POOL_SIZE};
use relaybus_servers::wait::until;
use relaybus_stores::PostgresStore;
use serde::{Deserialize, Serialize};

use crate::cached::{Caching, Mood, Query};
use crate::lab::{Lab, Route, task};

const TABLES: &str = "DROP TABLE IF EXISTS customers CASCADE; DROP TYPE IF EXISTS mood, old_mood; \
    DELETE FROM relaybus_deliveries; CREATE TYPE mood AS ENUM ('calm'); \
    CREATE TABLE customers (id int, name varchar(20), mood mood); INSERT INTO customers VALUES (1, 'a', 'calm')";
const SELECT: &str = "SELECT * FROM customers WHERE mood = $1";
const INSERT: &str = "INSERT INTO customers (mood) VALUES ($1)";
const STALE_PLAN: &str =
    "DO $$ BEGIN RAISE 'cached plan must not change result type' USING ERRCODE = '0A000'; END $$";
const REPLACE_TYPE: &str = "ALTER TYPE mood RENAME TO old_mood; CREATE TYPE mood AS ENUM ('calm'); \
    ALTER TABLE customers ALTER mood TYPE mood USING mood::text::mood";

#[derive(Clone, Copy)]
struct Case {
    name: &'static str,
    before: &'static str,
    migration: &'static [&'static str],
    sql: &'static str,
    /// The value that the handler binds after the migration.
    mood: &'static str,
}

const fn case(name: &'static str, migration: &'static [&'static str]) -> Case {
    Case {
        name,
        before: "",
        migration,
        sql: SELECT,
        mood: "calm",
    }
}

const ADD_COLUMN: Case = case("add a column", &["ALTER TABLE customers ADD age int"]);
const KEEP_TYPE: Case = case("replace a type, and select", &[REPLACE_TYPE]);

#[rustfmt::skip]
const CASES: &[Case] = &[
    ADD_COLUMN,
    case("drop a column", &["ALTER TABLE customers DROP name"]),
    case("rename a column", &["ALTER TABLE customers RENAME name TO title"]),
    case("widen a column", &["ALTER TABLE customers ALTER id TYPE bigint, ALTER name TYPE text"]),
    Case { mood: "glad", ..case("add an enum value", &["ALTER TYPE mood ADD VALUE 'glad'"]) },
    case("recreate a table", &["DROP TABLE customers; CREATE TABLE customers (mood mood, id int)"]),
    case("recreate a type", &[REPLACE_TYPE, "DROP TYPE old_mood"]),
    KEEP_TYPE,
    Case { sql: INSERT, ..case("replace a type, and insert", &[REPLACE_TYPE]) },
    Case {
        before: "CREATE VIEW moods AS SELECT mood FROM customers",
        sql: "SELECT * FROM moods WHERE mood = $1",
        ..case("recreate a view", &["DROP VIEW moods; CREATE VIEW moods AS SELECT id, mood FROM customers"])
    },
];

#[derive(Clone, Copy, Debug)]
enum Form {
    Transactional,
    Batch,
    /// The handler is not transactional, and takes a connection from the same pool.
    Plain,
}

#[derive(Deserialize, Event, Serialize)]
#[event("migrated.v1")]
struct Migrated {}

/// The handler's query, and the number of its calls.
struct Work(Query, AtomicUsize);

impl Work {
    fn next(&self) -> Query {
        self.1.fetch_add(1, SeqCst);
        self.0
    }
}

trait Tested: Caching {
    fn with_handler(bus: RelayBusBuilder<Self::Store>, form: Form) -> RelayBusBuilder<Self::Store>;
}

struct Worker<C: Tested> {
    bus: RelayBus<C::Store>,
    work: Arc<Work>,
}

impl<C: Tested> Worker<C> {
    /// Starts a worker on a new pool, caches the statement on all of its connections, and runs the migration.
    async fn migrated(lab: &Lab<C>, case: Case, form: Form, is_supplied: bool) -> Self {
        lab.execute(&format!("{TABLES}; {}", case.before)).await;
        let url: String = url_of(lab);
        let client = C::connect(&url, false, HookCalls::default()).await.unwrap();
        let store = (client.with_pool().filter(|_| is_supplied))
            .unwrap_or_else(|| PostgresStore::builder(url).max_connections(POOL_SIZE));
        let (sql, mood) = (case.sql, Mood(case.mood));
        let work = Arc::new(Work(Query { sql, mood }, AtomicUsize::new(0)));
        let bus = C::with_handler(client.bus(store.build().unwrap()), form)
            .provide_shared(Arc::clone(&lab.script))
            .provide_shared(Arc::clone(&work));
        let bus: RelayBus<C::Store> = bus.build().unwrap();
        bus.start().await.unwrap();

        let mut open = Vec::new();
        for _ in 0..POOL_SIZE {
            let options = TransactionOptions::default();
            let mut tx = bus.store().begin(&options).await.unwrap();
            // A statement that mentions `wrong` never works, so it cannot be cached.
            let (sql, mood) = (
                if sql.contains("wrong") { SELECT } else { sql },
                Mood("calm"),
            );
            C::run(C::handle(&mut tx), Query { sql, mood })
                .await
                .unwrap();
            open.push(tx);
        }
        for tx in open {
            tx.commit().await.unwrap();
        }
        for step in case.migration {
            lab.execute(step).await;
        }
        Self { bus, work }
    }

    async fn publish(&self, count: usize) {
        let events: Vec<Migrated> = (0..count).map(|_| Migrated {}).collect();
        self.bus.publish_all_detached(events).await.unwrap();
    }

    /// Waits for all deliveries, and returns the number of dead letters and of calls.
    async fn finish(self, lab: &Lab<C>) -> (usize, usize) {
        lab.drain().await;
        self.bus.stop().await.unwrap();
        let dead: String = lab.ask("SELECT count(*) FROM relaybus_deliveries").await;
        (dead.parse().unwrap(), self.work.1.load(SeqCst))
    }
}

fn url_of<C: Client>(lab: &Lab<C>) -> String {
    match &lab.pooler {
        Some((pooler, _)) => format!("{}&port={}", lab.url, pooler.port()),
        None => lab.url.clone(),
    }
}

async fn cost_no_event<C: Tested>(cases: &[Case], forms: &[Form], is_supplied: bool) {
    let mut failed: Vec<String> = Vec::new();
    for &form in forms {
        // Each form has its own handler, which stays subscribed after its worker has stopped.
        let lab = Lab::<C>::open(Route::Direct).await;
        for case in cases {
            let worker = Worker::migrated(&lab, *case, form, is_supplied).await;
            worker
                .publish(if let Form::Batch = form { 4 } else { 1 })
                .await;
            let (dead, calls) = worker.finish(&lab).await;
            failed.extend((dead > 0).then(|| format!("{}, {form:?}, {calls} calls", case.name)));
        }
    }
    assert!(failed.is_empty(), "dead letters after {failed:#?}");
}

/// Another handler's backlog keeps most connections in use, so that few are idle when the store replaces them.
async fn beside_a_backlog<C: Tested>(cases: &[Case]) {
    const OURS: &str = "FROM relaybus_deliveries d JOIN relaybus_handlers h ON h.id = d.handler WHERE h.name = 'one'";
    let lab = Lab::<C>::open(Route::Direct).await;
    for case in cases.iter().copied() {
        let worker = Worker::migrated(&lab, case, Form::Transactional, false).await;
        let single = |number: i64| Single {
            key: number.to_string(),
            task: task(number, Act::Succeed),
        };
        let backlog: Vec<Single> = (0..2_000).map(single).collect();
        worker.bus.publish_all_detached(backlog).await.unwrap();
        worker.publish(5).await;
        lab.wait_for(&format!("SELECT count(*) {OURS} AND NOT dead"), "0")
            .await;
        worker.bus.stop().await.unwrap();
        assert_eq!(lab.ask(&format!("SELECT count(*) {OURS}")).await, "0");
    }
}

async fn lasting_errors_count<C: Tested>() {
    let lab = Lab::<C>::open(Route::Direct).await;
    for (sql, calls) in [
        // This has the SQLSTATE of a stale plan, `0A000`.
        (
            "SELECT count(*) AS wrong FROM customers WHERE mood = $1 FOR UPDATE",
            3,
        ),
        ("SELECT wrong FROM customers WHERE mood = $1", 3),
        ("SELECT wrong($1)", 3),
        ("SELECT wrong_shop_errors($1)", 3),
        // A replaced type causes the same error, so three attempts are free.
        ("SELECT id AS wrong FROM customers WHERE id = $1::mood", 6),
    ] {
        let case = Case { sql, ..ADD_COLUMN };
        let worker = Worker::migrated(&lab, case, Form::Transactional, false).await;
        worker.publish(1).await;
        assert_eq!(worker.finish(&lab).await, (1, calls), "{sql}");
    }
}

const FORMS: &[Form] = &[Form::Transactional, Form::Batch, Form::Plain];

macro_rules! tests {
    ($($module:ident: $client:ty),*) => {$(
        mod $module {
            use super::*;

            type Handle = <$client as Client>::Handle;
            type Store = <$client as Client>::Store;

            #[consumer(Migrated, id = "one", transactional, retry(attempts = 3, initial_delay = "100ms"))]
            async fn one(_event: &Migrated, tx: &mut Handle, work: State<Work>) -> Fallible {
                <$client>::run(tx, work.next()).await
            }

            #[consumer(Migrated, id = "many", transactional, batch = 10, retry(attempts = 3, initial_delay = "100ms"))]
            async fn many(_events: &[Migrated], tx: &mut Handle, work: State<Work>) -> Fallible {
                <$client>::run(tx, work.next()).await
            }

            #[consumer(Migrated, id = "plain", retry(attempts = 3, initial_delay = "100ms"))]
            async fn plain(_event: &Migrated, bus: State<RelayBus<Store>>, work: State<Work>) -> Fallible {
                let mut tx = bus.store().begin(&TransactionOptions::default()).await?;
                let handle = <$client as Client>::handle(&mut tx);
                let result: Fallible = <$client>::run(handle, work.next()).await;
                tx.rollback().await?;
                result
            }

            impl Tested for $client {
                fn with_handler(bus: RelayBusBuilder<Store>, form: Form) -> RelayBusBuilder<Store> {
                    match form {
                        Form::Transactional => bus.handlers(relaybus::handlers![one]),
                        Form::Batch => bus.handlers(relaybus::handlers![many]),
                        Form::Plain => bus.handlers(relaybus::handlers![plain]),
                    }
                }
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn migrations_under_a_worker_work_on_a_direct_connection() {
                cost_no_event::<$client>(&[ADD_COLUMN, KEEP_TYPE], &[Form::Transactional], false).await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn no_migration_costs_an_event() {
                cost_no_event::<$client>(CASES, FORMS, false).await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn a_migration_costs_no_event_beside_a_backlog() {
                // The store cannot close a busy connection of SeaORM, so a type mismatch can outlast its free attempts.
                let cases: &[Case] = match stringify!($module) {
                    "sea_orm" => &[ADD_COLUMN],
                    _ => &[ADD_COLUMN, KEEP_TYPE, KEEP_TYPE, KEEP_TYPE],
                };
                beside_a_backlog::<$client>(cases).await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn an_error_that_no_rerun_cures_still_counts() {
                lasting_errors_count::<$client>().await;
            }
        }
    )*};
}

tests!(
    deadpool: Deadpool,
    diesel: Diesel,
    diesel_async: DieselAsync,
    sea_orm: SeaOrm,
    sqlx_0_8: Sqlx08,
    sqlx_0_9: Sqlx09
);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_migration_costs_an_event_on_a_supplied_pool() {
    cost_no_event::<Sqlx09>(CASES, FORMS, true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lasting_stale_plan_replaces_the_connections_at_a_limited_rate() {
    let (lab, began) = (Lab::<Sqlx09>::open(Route::Direct).await, Instant::now());
    let used = backends_while_failing(lab.bus.store(), STALE_PLAN, 60).await;
    let allowed = 22 + began.elapsed().as_secs() as usize / 10;
    assert!((2..=allowed).contains(&used), "{used}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_statement_replaces_the_connections_only_a_few_times() {
    let lab = Lab::<Sqlx09>::open(Route::Direct).await;
    let used = backends_while_failing(lab.bus.store(), "SELECT 1 = true", 40).await;
    assert!((2..=6).contains(&used), "{used}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_are_kept_while_no_new_one_can_be_opened() {
    let lab = Lab::<Sqlx09>::open(Route::Direct).await;
    let pool = ::sqlx_0_9::PgPool::connect(&lab.url).await.unwrap();
    let options = pool.connect_options().as_ref().clone();
    pool.set_connect_options(options.database("missing"));
    let store = PostgresStore::with_pool(pool).build().unwrap();
    assert_eq!(backends_while_failing(&store, STALE_PLAN, 10).await, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_are_kept_while_new_ones_are_read_only() {
    let lab = Lab::<Sqlx09>::open(Route::Direct).await;
    let pool = ::sqlx_0_9::PgPool::connect(&lab.url).await.unwrap();
    let options = pool.connect_options().as_ref().clone();
    pool.set_connect_options(options.options([("default_transaction_read_only", "on")]));
    let store = PostgresStore::with_pool(pool).build().unwrap();
    assert_eq!(backends_while_failing(&store, STALE_PLAN, 10).await, 1);
}

/// Reports the error of `sql` repeatedly, and returns how many connections that took. A replacement adds one.
async fn backends_while_failing(store: &PostgresStore, sql: &'static str, times: usize) -> usize {
    let mut backends: HashSet<i32> = HashSet::new();
    for _ in 0..times {
        let mut connection = store.pool().acquire().await.unwrap();
        let backend = ::sqlx_0_9::query_scalar("SELECT pg_backend_pid()");
        backends.insert(backend.fetch_one(&mut *connection).await.unwrap());
        let wrong = ::sqlx_0_9::raw_sql(sql).execute(&mut *connection);
        let error = wrong.await.unwrap_err();
        connection.return_to_pool().await;
        assert!(store.parts().backend.fault_in(&error).is_some());
        // sleep: a replacement is delayed, and one that the limit forbids gives no signal.
        tokio::time::sleep(Duration::from_millis(110)).await;
    }
    backends.len()
}

/// PgBouncer shares a prepared statement among its clients, so a new client connection gets the stale one too.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn behind_pgbouncer_events_wait_for_its_reconnect_command() {
    let lab = Lab::<Sqlx09>::open(Route::PreparingPgBouncer).await;
    let unmigrated: Case = case("nothing", &[]);
    let worker = Worker::migrated(&lab, unmigrated, Form::Transactional, false).await;
    // Prepare the statement on all 20 of the pooler's server connections.
    let mut open = Vec::new();
    for _ in 0..20 {
        let client = Sqlx09::connect(&url_of(&lab), false, HookCalls::default())
            .await
            .unwrap();
        let store: PostgresStore = client.with_pool().unwrap().build().unwrap();
        open.push((store.pool().begin().await.unwrap(), store));
    }
    for (mut tx, _store) in open {
        Sqlx09::run(&mut tx, worker.work.0).await.unwrap();
        tx.commit().await.unwrap();
    }
    lab.execute(ADD_COLUMN.migration[0]).await;
    worker.publish(10).await;
    until(
        "each event has failed more often than it has attempts",
        async || worker.work.1.load(SeqCst) > 100,
    )
    .await;

    let port: u16 = lab.pooler.as_ref().unwrap().0.port();
    let console: String = format!("postgres://postgres@127.0.0.1:{port}/pgbouncer");
    let console = tokio_postgres::connect(&console, tokio_postgres::NoTls);
    let (console, connection) = console.await.unwrap();
    tokio::spawn(connection);
    console.batch_execute("RECONNECT").await.unwrap();
    assert_eq!(worker.finish(&lab).await.0, 0);
}
