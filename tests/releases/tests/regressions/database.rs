//! A new database on a server of its own, and the counters that its administrator can read.

use std::fs;
use std::path::PathBuf;

use mongodb::Client;
use mongodb::bson::doc;
use relaybus_releases::PostgresDatabase;
use relaybus_servers::mongodb::Mongodb;
use relaybus_servers::{Started, postgres};
use serde_json::Value;
use sqlx::{Connection, Executor, PgConnection};
use tempfile::TempDir;

/// Queries PostgreSQL's statistics. It runs in another database, so that it does not count itself.
const POSTGRES_COUNTERS: &str = "SELECT s.calls::float8, s.buffers::float8, s.entries::float8,
        d.numbackends::float8, d.sessions::float8, d.xact_rollback::float8
    FROM pg_stat_database d, LATERAL (
        SELECT sum(calls) AS calls, sum(shared_blks_hit + shared_blks_read) AS buffers, count(*) AS entries
        FROM pg_stat_statements WHERE dbid = d.datid) s
    WHERE d.datname LIKE 'releases%'";

/// The MongoDB commands that come from the driver's monitoring or from reading the counters.
const UNCOUNTED_COMMANDS: [&str; 3] = ["hello", "isMaster", "serverStatus"];

pub(crate) enum Database {
    Sqlite(TempDir),
    Postgres(PostgresDatabase, PgConnection, Started),
    Mongodb(Client, Mongodb),
}

/// The database's counters. Those that a store cannot provide are left empty.
#[derive(Default)]
pub(crate) struct Counters {
    /// Totals that grow with the work, by name.
    pub(crate) work: Vec<(&'static str, f64)>,
    pub(crate) connections: f64,
    /// Totals that are compared once, for the whole run.
    pub(crate) totals: Vec<(&'static str, f64)>,
    pub(crate) statement_entries: Option<f64>,
    pub(crate) buffers: f64,
}

impl Database {
    pub(crate) async fn create(store: &str) -> Self {
        match store {
            "SQLite" => Self::Sqlite(tempfile::tempdir().unwrap()),
            "PostgreSQL" => {
                let settings = "shared_preload_libraries = pg_stat_statements\nautovacuum = off\n";
                let settings: String = format!("{}{settings}", postgres::SETTINGS);
                let server: Started = postgres::with_settings(&settings).unwrap();
                let mut observer = PgConnection::connect(server.address()).await.unwrap();
                let extension: &str = "CREATE EXTENSION pg_stat_statements";
                observer.execute(extension).await.unwrap();
                let database = PostgresDatabase::create(server.address()).await.unwrap();
                Self::Postgres(database, observer, server)
            }
            _ => {
                let server: Mongodb = Mongodb::replica_set(1).unwrap();
                Self::Mongodb(Client::with_uri_str(server.url()).await.unwrap(), server)
            }
        }
    }

    pub(crate) fn url(&self) -> String {
        match self {
            Self::Sqlite(folder) => folder.path().join("bus.db").display().to_string(),
            Self::Postgres(database, ..) => database.url(),
            Self::Mongodb(_, server) => server.url().replace("/?", "/service?"),
        }
    }

    /// Returns the URL of another empty database on the same server.
    pub(crate) async fn sibling(&self, number: usize) -> String {
        match self {
            Self::Sqlite(_) => format!("{}{number}", self.url()),
            Self::Postgres(.., server) => PostgresDatabase::create(server.address())
                .await
                .unwrap()
                .url(),
            Self::Mongodb(_, server) => server.url().replace("/?", &format!("/service{number}?")),
        }
    }

    /// SQLite has no server, so its counters are those of the service's `processes`.
    pub(crate) async fn counters(&mut self, processes: &[u32]) -> Counters {
        match self {
            Self::Sqlite(_) => of_processes(processes),
            Self::Postgres(_, observer, _) => of_postgres(observer).await,
            Self::Mongodb(client, _) => of_mongodb(client).await,
        }
    }
}

fn of_processes(processes: &[u32]) -> Counters {
    let (mut reads, mut written, mut connections): (f64, f64, usize) = Default::default();
    for process in processes {
        let io: String = fs::read_to_string(format!("/proc/{process}/io")).unwrap();
        let field = |name: &str| -> f64 {
            let value = io.lines().find_map(|line| line.strip_prefix(name));
            value.unwrap().parse().unwrap()
        };
        reads += field("syscr: ");
        written += field("wchar: ");
        // Each connection opens the write-ahead log once.
        let files = fs::read_dir(format!("/proc/{process}/fd")).unwrap();
        let files = files.filter_map(|file| fs::read_link(file.ok()?.path()).ok());
        let is_log = |file: &PathBuf| file.ends_with("bus.db-wal");
        connections += files.filter(is_log).count();
    }
    Counters {
        work: vec![("read calls", reads), ("KiB written", written / 1024.0)],
        connections: connections as f64,
        ..Counters::default()
    }
}

async fn of_postgres(observer: &mut PgConnection) -> Counters {
    let query = sqlx::query_as(POSTGRES_COUNTERS).fetch_one(observer);
    let (statements, buffers, entries, connections, opened, rollbacks) = query.await.unwrap();
    Counters {
        work: vec![("statements", statements)],
        connections,
        totals: vec![("connections opened", opened), ("rollbacks", rollbacks)],
        statement_entries: Some(entries),
        buffers,
    }
}

async fn of_mongodb(client: &Client) -> Counters {
    let admin = client.database("admin");
    let status = admin.run_command(doc! { "serverStatus": 1 }).await.unwrap();
    let status: Value = serde_json::to_value(status).unwrap();
    let number = |path: &str| -> f64 { status.pointer(path).and_then(Value::as_f64).expect(path) };
    let commands = status["metrics"]["commands"].as_object().unwrap().iter();
    let commands = commands.filter(|(name, _)| !UNCOUNTED_COMMANDS.contains(&name.as_str()));
    let commands = commands.filter_map(|(_, counts)| counts["total"].as_f64());
    Counters {
        work: vec![("commands", commands.sum())],
        connections: number("/connections/current"),
        totals: vec![
            ("connections opened", number("/connections/totalCreated")),
            ("rollbacks", number("/transactions/totalAborted")),
        ],
        ..Counters::default()
    }
}
