//! A database of its own for each test, with a client and a bus on it.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

use relaybus::RelayBus;
use relaybus::store::EventStore as _;
use relaybus_client_tests::handlers::{Act, EFFECTS, Script, Task};
use relaybus_client_tests::{Client, HookCalls};
use relaybus_servers::pgbouncer::{self, Pooler};
use relaybus_servers::{Folder, Proxy, postgres};
use relaybus_stores::PostgresStore;
use relaybus_stores::postgres::{PostgresStoreBuilder, WakeUpMode};
use relaybus_tests::database::TestDatabase;
use sqlx_0_9::AssertSqlSafe;
use sqlx_0_9::postgres::PgConnectOptions;

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// SQL that records the id of each transaction that completes a delivery.
const COMPLETIONS: &str = "CREATE TABLE completions (tx bigint);
    CREATE FUNCTION record() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO completions VALUES (txid_current()); RETURN NULL; END';
    CREATE TRIGGER record AFTER DELETE ON relaybus_deliveries FOR EACH ROW EXECUTE FUNCTION record()";
pub(crate) const OPEN_TRANSACTIONS: &str = "FROM pg_stat_activity WHERE datname = current_database() AND state LIKE 'idle in transaction%'";

/// How the client and the store reach the server.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Route {
    Direct,
    /// Directly, without notifications.
    Polling,
    PgBouncer,
    /// A PgBouncer with `max_prepared_statements`.
    PreparingPgBouncer,
}

/// The pool on which the bus opens its transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pool {
    /// The store's own pool for sqlx 0.9, and otherwise the client's pool.
    Usual,
    Supplied,
    /// The client's pool, with `chain_transactions`.
    Chained,
}

pub(crate) struct Lab<C: Client> {
    pub(crate) client: C,
    pub(crate) bus: RelayBus<C::Store>,
    pub(crate) script: Arc<Script>,
    pub(crate) proxy: Arc<Proxy>,
    /// The direct URL of the database.
    pub(crate) url: String,
    pub(crate) hook_calls: HookCalls,
    store: PostgresStoreBuilder,
    _database: TestDatabase,
    pub(crate) pooler: Option<(Pooler, Folder)>,
}

pub(crate) fn server_url() -> String {
    postgres::SERVICE.shared().unwrap()
}

/// Starts a proxy that loses the response to a commit when a handler asks for that.
fn start_proxy(server: &str, script: Arc<Script>) -> Proxy {
    thread_local! {
        /// Whether the thread's connection is in a transaction of the bus. Other transactions also send a plain `COMMIT`.
        static IS_OPEN: Cell<bool> = const { Cell::new(false) };
    }
    let loses_response = move |message: &[u8]| -> bool {
        let text = String::from_utf8_lossy(message);
        let is_plain_commit =
            text.contains("COMMIT") && IS_OPEN.take() && text.ends_with("COMMIT\0");
        if text.contains("SET LOCAL relaybus.transaction") {
            IS_OPEN.set(true);
        }
        (is_plain_commit || text.contains("COMMIT AND CHAIN\0") || text.contains("COMMIT; BEGIN"))
            && script.loses_commit_response.swap(false, SeqCst)
    };
    Proxy::for_postgres(server, loses_response).unwrap()
}

pub(crate) fn task(number: i64, act: Act) -> Task {
    Task { number, act }
}

impl<C: Client> Lab<C> {
    pub(crate) async fn open(route: Route) -> Self {
        Self::open_on(server_url(), route, Pool::Usual).await
    }

    pub(crate) async fn open_on(server_url: String, route: Route, pool: Pool) -> Self {
        let database = TestDatabase::postgres_database_on(&server_url);
        let options: PgConnectOptions = database.address().parse().unwrap();
        let name = options.get_database().unwrap();
        let login: &str = server_url.rsplit_once('@').unwrap().0;
        let url_at = |address: &str| format!("{login}@{address}/{name}?sslmode=disable");
        let server: (&str, u16) = (options.get_host(), options.get_port());
        let mut address: String = format!("{}:{}", server.0, server.1);
        let url: String = url_at(&address);
        let script: Arc<Script> = Arc::new(Script::new(&url).unwrap());

        let is_pooled: bool = route == Route::PgBouncer;
        let pooler = (is_pooled || route == Route::PreparingPgBouncer).then(|| {
            let folder = Folder::new("clients").unwrap();
            let (program, settings) = match is_pooled {
                true => (postgres::install_pooler().unwrap(), C::POOLER_SETTINGS),
                false => (
                    pgbouncer::with_prepared_statements(folder.path()).unwrap(),
                    "max_prepared_statements = 200\nadmin_users = postgres",
                ),
            };
            let pooler =
                Pooler::start(&program, &folder.path().join("pooler"), server, settings).unwrap();
            address = format!("127.0.0.1:{}", pooler.port());
            (pooler, folder)
        });
        let proxy: Arc<Proxy> = Arc::new(start_proxy(&address, Arc::clone(&script)));
        let proxied: String = url_at(&format!("127.0.0.1:{}", proxy.port()));
        let hook_calls = HookCalls::default();
        let client = C::connect(&proxied, is_pooled, hook_calls.clone())
            .await
            .unwrap();
        let supplied = client.with_pool().filter(|_| pool != Pool::Usual);
        let mut store = supplied
            .unwrap_or_else(|| PostgresStore::builder(&proxied))
            .prepared_statements(!is_pooled);
        if route != Route::Direct {
            store = store.wake_up(WakeUpMode::Poll);
        }
        if pool == Pool::Chained {
            store = store.chain_transactions(true);
        }
        let built = store.clone().build().unwrap();
        built.setup().await.unwrap();
        let bus = client.bus(built).provide_shared(Arc::clone(&script));
        let lab = Self {
            bus: bus.build().unwrap(),
            hook_calls,
            store,
            client,
            script,
            proxy,
            url,
            _database: database,
            pooler,
        };
        lab.execute(&format!("{EFFECTS}; {COMPLETIONS}")).await;
        lab
    }

    /// Builds a new bus, because an earlier bus may have stopped sharing transactions between events after a failure.
    pub(crate) fn new_bus(&self) -> RelayBus<C::Store> {
        self.bus_on(self.store.clone())
    }

    pub(crate) fn new_bus_with_timers(&self) -> RelayBus<C::Store> {
        self.bus_on(self.store.clone().timers(true))
    }

    fn bus_on(&self, store: PostgresStoreBuilder) -> RelayBus<C::Store> {
        let bus = self.client.bus(store.build().unwrap());
        bus.provide_shared(Arc::clone(&self.script))
            .build()
            .unwrap()
    }

    pub(crate) async fn execute(&self, sql: &str) {
        let done = sqlx_0_9::raw_sql(AssertSqlSafe(sql)).execute(&self.script.direct);
        done.await.unwrap();
    }

    /// Returns the single value of a query, as text.
    pub(crate) async fn ask(&self, query: &str) -> String {
        let query = AssertSqlSafe(format!("SELECT coalesce(({query})::text, '')"));
        sqlx_0_9::query_scalar(query)
            .fetch_one(&self.script.direct)
            .await
            .unwrap()
    }

    pub(crate) async fn wait_for(&self, query: &str, wanted: &str) {
        let started: Instant = Instant::now();
        loop {
            let found: String = self.ask(query).await;
            if found == wanted {
                return;
            }
            assert!(
                started.elapsed() < WAIT_TIMEOUT,
                "`{query}` stays at {found}"
            );
            // sleep: the server has no notification for this.
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Waits until every delivery is completed or dead.
    pub(crate) async fn drain(&self) {
        self.wait_for(
            "SELECT count(*) FROM relaybus_deliveries WHERE NOT dead",
            "0",
        )
        .await;
    }

    /// Waits until no transaction is left open. Then describes what is stored, and deletes it.
    pub(crate) async fn take_stored(&self) -> String {
        self.wait_for(&format!("SELECT count(*) {OPEN_TRANSACTIONS}"), "0")
            .await;
        let stored: String = self
            .ask("SELECT format('rows=%s events=%s', (SELECT count(*) FROM effects), (SELECT count(*) FROM relaybus_events))")
            .await;
        self.execute("DELETE FROM relaybus_deliveries; DELETE FROM relaybus_events; DELETE FROM effects; DELETE FROM completions")
            .await;
        self.script.runs.store(0, SeqCst);
        stored
    }

    pub(crate) async fn close(self) {
        self.bus.stop().await.unwrap();
    }
}
