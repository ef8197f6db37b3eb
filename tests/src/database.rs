//! An empty database for one test, on any store.

use std::path::Path;
use std::sync::Arc;

use relaybus::store::AnyStore;
use relaybus::{MemoryStore, Result};
use relaybus_servers::Folder;
use relaybus_stores::SqliteStore;
use relaybus_stores::sqlite::Durability;

/// An empty database that is removed on drop. Its methods panic on failure.
#[derive(Debug)]
pub struct TestDatabase {
    address: String,
    name: String,
    kind: Kind,
    folder: Folder,
}

/// The options that tests vary. The default is each store's own.
#[derive(Clone, Copy, Debug, Default)]
pub struct StoreOptions {
    /// Enables priorities and tenants. The in-memory store always has them.
    pub scheduling: bool,
    /// Enables timers.
    pub timers: bool,
    /// Enables the completion history.
    pub history: bool,
    /// The size of PostgreSQL's connection pool.
    pub max_connections: Option<u32>,
}

#[derive(Debug)]
enum Kind {
    Memory(MemoryStore),
    Sqlite,
    /// `removal` is the statement that drops the schema or the database on `server`.
    #[cfg(feature = "postgres")]
    Postgres {
        server: String,
        removal: String,
    },
    #[cfg(feature = "mongodb")]
    Mongodb,
}

impl StoreOptions {
    /// A pool so small that the buses of many tests fit on one server.
    pub const SMALL_POOL: Self = Self {
        scheduling: false,
        timers: false,
        history: false,
        max_connections: Some(3),
    };
}

impl TestDatabase {
    /// An in-memory store, which other processes cannot open.
    pub fn memory() -> Self {
        Self::new(
            String::new(),
            unique_name(),
            Kind::Memory(MemoryStore::new()),
        )
    }

    /// A SQLite file in [`Self::folder`].
    pub fn sqlite() -> Self {
        let mut database = Self::new(String::new(), unique_name(), Kind::Sqlite);
        database.address = database.folder().join("bus.db").display().to_string();
        database
    }

    /// A schema on the shared PostgreSQL server.
    #[cfg(feature = "postgres")]
    pub fn postgres() -> Self {
        Self::postgres_schema_on(&relaybus_servers::postgres::SERVICE.shared().unwrap())
    }

    /// A schema on this server. The store's `setup` creates it.
    #[cfg(feature = "postgres")]
    pub fn postgres_schema_on(server: &str) -> Self {
        let (server, name) = (server.to_owned(), unique_name());
        let removal = format!("SET lock_timeout = '1s'; DROP SCHEMA {name} CASCADE");
        Self::new(server.clone(), name, Kind::Postgres { server, removal })
    }

    /// A whole database on this server, for a test that must not see the locks or sessions of others. It is slower to
    /// create than a schema.
    #[cfg(feature = "postgres")]
    pub fn postgres_database_on(server: &str) -> Self {
        let (server, name) = (server.to_owned(), unique_name());
        execute(&server, &format!("CREATE DATABASE {name}")).unwrap();
        let separator = if server.contains('?') { '&' } else { '?' };
        let address = format!("{server}{separator}dbname={name}");
        let removal = format!("DROP DATABASE {name} WITH (FORCE)");
        let schema = relaybus_stores::postgres::DEFAULT_SCHEMA.to_owned();
        Self::new(address, schema, Kind::Postgres { server, removal })
    }

    /// A database on the shared MongoDB server.
    #[cfg(feature = "mongodb")]
    pub fn mongodb() -> Self {
        let server = relaybus_servers::mongodb::SERVICE.shared().unwrap();
        Self::new(server, unique_name(), Kind::Mongodb)
    }

    fn new(address: String, name: String, kind: Kind) -> Self {
        let folder = Folder::new("test").unwrap();
        Self {
            address,
            name,
            kind,
            folder,
        }
    }

    /// The server's URL, or the path of the SQLite file.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The name of PostgreSQL's schema or of MongoDB's database.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// A temporary folder for the test's own files.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Whether this is the in-memory store.
    pub fn is_memory(&self) -> bool {
        matches!(self.kind, Kind::Memory(_))
    }

    /// The text of every row in every table. For the in-memory store, it has the payloads, headers and errors.
    pub async fn dump(&self) -> String {
        use sqlx::{AssertSqlSafe, Connection, query_scalar};
        let mut rows: Vec<String> = Vec::new();
        match &self.kind {
            Kind::Memory(store) => {
                rows = dump_memory(store).await;
            }
            Kind::Sqlite => {
                let mut connection = sqlx::SqliteConnection::connect(&self.address)
                    .await
                    .unwrap();
                let columns = "SELECT format('SELECT quote(\"%w\") FROM \"%w\"', c.name, t.name) \
                    FROM sqlite_schema t, pragma_table_info(t.name) c WHERE t.type = 'table'";
                for query in query_scalar::<_, String>(columns)
                    .fetch_all(&mut connection)
                    .await
                    .unwrap()
                {
                    rows.extend(
                        query_scalar::<_, String>(AssertSqlSafe(query))
                            .fetch_all(&mut connection)
                            .await
                            .unwrap(),
                    );
                }
            }
            #[cfg(feature = "postgres")]
            Kind::Postgres { .. } => {
                let mut connection = sqlx::PgConnection::connect(&self.address).await.unwrap();
                let tables = "SELECT format('SELECT t::text FROM %I.%I t', schemaname, tablename) FROM pg_tables WHERE schemaname = $1";
                for query in query_scalar::<_, String>(tables)
                    .bind(&self.name)
                    .fetch_all(&mut connection)
                    .await
                    .unwrap()
                {
                    rows.extend(
                        query_scalar::<_, String>(AssertSqlSafe(query))
                            .fetch_all(&mut connection)
                            .await
                            .unwrap(),
                    );
                }
            }
            #[cfg(feature = "mongodb")]
            Kind::Mongodb => {
                let database = mongodb::Client::with_uri_str(&self.address)
                    .await
                    .unwrap()
                    .database(&self.name);
                for name in database.list_collection_names().await.unwrap() {
                    let collection = database.collection::<mongodb::bson::Document>(&name);
                    let mut documents = collection.find(mongodb::bson::doc! {}).await.unwrap();
                    while documents.advance().await.unwrap() {
                        rows.push(documents.deserialize_current().unwrap().to_string());
                    }
                }
            }
        }
        rows.join("\n")
    }

    /// Opens a store with [`StoreOptions::SMALL_POOL`].
    pub async fn open(&self) -> AnyStore {
        self.open_with(StoreOptions::SMALL_POOL).await
    }

    /// Opens a store with its own connections, as a new process would. Does not call `setup`.
    pub async fn open_with(&self, options: StoreOptions) -> AnyStore {
        if let Kind::Memory(store) = &self.kind {
            return AnyStore::new(Arc::new(store.clone().timers(options.timers)));
        }
        open(&self.address, &self.name, options).await.unwrap()
    }
}

async fn dump_memory(store: &relaybus::MemoryStore) -> Vec<String> {
    let mut rows: Vec<String> = Vec::new();
    let bus = relaybus::RelayBus::builder(store.clone()).build().unwrap();
    let events = bus
        .list_events(&relaybus::store::EventQuery::all().limit(1_000))
        .await
        .unwrap();
    let deliveries = bus
        .list_deliveries(&relaybus::store::DeliveryQuery::all().limit(1_000))
        .await
        .unwrap();
    assert!(events.next.is_none() && deliveries.next.is_none());
    rows.extend(
        events
            .events
            .iter()
            .map(|one| format!("{} {}", one.payload.as_str(), one.headers.as_json())),
    );
    rows.extend(
        deliveries
            .deliveries
            .into_iter()
            .filter_map(|one| one.last_error),
    );
    rows
}

impl Drop for TestDatabase {
    /// Removes the database. Ignores a timeout, which can occur if a bus is still running and holds a lock.
    fn drop(&mut self) {
        match &self.kind {
            Kind::Memory(_) | Kind::Sqlite => {}
            #[cfg(feature = "postgres")]
            Kind::Postgres { server, removal } => drop(execute(server, removal)),
            #[cfg(feature = "mongodb")]
            Kind::Mongodb => drop(block_on(|| async {
                let client = mongodb::Client::with_uri_str(&self.address).await?;
                let removal = mongodb::bson::doc! { "dropDatabase": 1, "maxTimeMS": 5_000 };
                client.database(&self.name).run_command(removal).await
            })),
        }
    }
}

/// Opens the store with this [`TestDatabase::address`] and [`TestDatabase::name`], for example in a child process.
#[cfg_attr(
    not(any(feature = "postgres", feature = "mongodb")),
    allow(unused_variables, reason = "SQLite needs no name")
)]
pub async fn open(address: &str, name: &str, options: StoreOptions) -> Result<AnyStore> {
    let (scheduling, timers) = (options.scheduling, options.timers);
    #[cfg(feature = "postgres")]
    if address.starts_with("postgres") {
        let mut builder = relaybus_stores::PostgresStore::builder(address).schema(name);
        if let Some(count) = options.max_connections {
            builder = builder.max_connections(count);
        }
        let builder = builder
            .scheduling(scheduling)
            .timers(timers)
            .completion_history(options.history);
        return Ok(AnyStore::new(Arc::new(builder.build()?)));
    }
    #[cfg(feature = "mongodb")]
    if address.starts_with("mongodb") {
        let builder = relaybus_stores::mongodb::MongoOptions::new().database(name);
        let builder = builder
            .scheduling(scheduling)
            .timers(timers)
            .completion_history(options.history);
        return Ok(AnyStore::new(Arc::new(builder.connect(address).await?)));
    }
    let builder = SqliteStore::builder(address)
        .durability(Durability::Normal)
        .scheduling(scheduling)
        .timers(timers)
        .completion_history(options.history);
    Ok(AnyStore::new(Arc::new(builder.build().await?)))
}

/// Returns a random name, to avoid the databases that a killed test run left behind.
fn unique_name() -> String {
    format!("test_{:016x}", fastrand::u64(..))
}

#[cfg(feature = "postgres")]
fn execute(server: &str, statement: &str) -> sqlx::Result<()> {
    use sqlx::Connection;
    block_on(|| async {
        let mut connection = sqlx::PgConnection::connect(server).await?;
        sqlx::raw_sql(sqlx::AssertSqlSafe(statement))
            .execute(&mut connection)
            .await?;
        connection.close().await
    })
}

/// Runs `work` on another thread, because the caller may be inside a runtime.
#[cfg(any(feature = "postgres", feature = "mongodb"))]
fn block_on<F: Future<Output: Send>>(work: impl FnOnce() -> F + Send) -> F::Output {
    let run = || {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.enable_all().build().unwrap().block_on(work())
    };
    std::thread::scope(|threads| threads.spawn(run).join().unwrap())
}
