//! The crash test on PostgreSQL, with a dedicated server that the test also restarts.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::Duration;

use relaybus::{BoxError, bus::RelayBusBuilder, handlers};
use relaybus_servers::cluster::{self, Cluster};
use relaybus_stores::PostgresStore;
use sqlx::postgres::{PgConnectOptions, PgConnection};
use sqlx::{AssertSqlSafe, ConnectOptions as _, Connection as _, Row as _};

use super::super::{LEASE, POLL, Settings, features, handlers};
use super::dead_sessions::DeadSessions;
use super::{ADDRESS, Base, Tables, address};

const TABLES: &str = "CREATE TABLE business (number bigserial PRIMARY KEY, name text NOT NULL UNIQUE, key text);
    CREATE TABLE effects (number bigserial PRIMARY KEY, name text NOT NULL, key text, process bigint NOT NULL);
    CREATE INDEX effects_name ON effects (name);";
/// Commits must survive a server crash, but need no `fsync` because the machine stays up. The deadlock timeout is short
/// because publishers lock keys in any order.
const SETTINGS: &str = "fsync = off\nfull_page_writes = off\nsynchronous_commit = on\nshared_buffers = 64MB\n\
    max_connections = 200\ndeadlock_timeout = 100ms\n";
/// The safety margin before a takeover. It can be small, because all processes share one clock.
const MARGIN: Duration = Duration::from_millis(200);
/// The extra time allowed for a takeover: three seconds for a busy machine, and two leases in which the new worker
/// claims nothing because it runs a suspected poison message alone.
const SLOWNESS: Duration = Duration::from_secs(3 + 2 * LEASE.as_secs());

/// The server of a test run. It stops when the run or the test process ends.
#[derive(Debug)]
pub struct Server {
    dead_sessions: DeadSessions,
    cluster: Cluster,
    _keeper: cluster::Keeper,
}

/// The SQL functions from which the store reads the time.
const CLOCKS: [&str; 2] = ["clock_timestamp", "statement_timestamp"];

async fn connect(folder: &Path) -> Result<PgConnection, BoxError> {
    Ok(address(folder)?
        .parse::<PgConnectOptions>()?
        .connect()
        .await?)
}

impl Base for PostgresStore {
    const NAME: &'static str = "postgres";
    type Connection = PgConnection;
    type Server = Server;
    const MAX_TAKEOVER: Option<Duration> = Some(Duration::from_millis(
        (LEASE.as_millis() + POLL.as_millis() + MARGIN.as_millis() + SLOWNESS.as_millis()) as u64,
    ));

    async fn create(folder: &Path, _: &Settings) -> Result<Server, BoxError> {
        let programs = cluster::programs()
            .ok_or("no PostgreSQL is installed: run `cargo xtask services up` first")?;
        // The server's user needs access to this folder.
        std::fs::set_permissions(folder, std::fs::Permissions::from_mode(0o755))?;
        let cluster = Cluster::create(programs, &folder.join("server"), SETTINGS)?;
        let server = Server {
            _keeper: cluster.keeper()?,
            dead_sessions: DeadSessions::watch(cluster.url())?,
            cluster,
        };
        server.cluster.start()?;
        std::fs::write(folder.join(ADDRESS), server.cluster.url())?;
        let mut connection = connect(folder).await?;
        sqlx::raw_sql(TABLES).execute(&mut connection).await?;
        // To simulate jumps of the server's clock, these functions shadow the built-in ones on the bus's connections.
        for name in CLOCKS {
            let text = format!(
                "CREATE SCHEMA IF NOT EXISTS clock; CREATE FUNCTION clock.{name}() RETURNS timestamptz LANGUAGE sql VOLATILE AS \
                 $$SELECT pg_catalog.{name}() + pg_catalog.pg_read_file('{}')::bigint * interval '1 microsecond'$$",
                folder.join("clock").display()
            );
            sqlx::raw_sql(AssertSqlSafe(text))
                .execute(&mut connection)
                .await?;
        }
        connection.close().await?;
        Ok(server)
    }

    fn restart(server: &mut Server, rng: &mut fastrand::Rng) -> Result<bool, BoxError> {
        server
            .cluster
            .stop(if rng.bool() { "fast" } else { "immediate" })?;
        std::thread::sleep(Duration::from_millis(rng.u64(0..1500)));
        server.cluster.start()?;
        Ok(true)
    }

    fn longest_dead_session(server: &Server) -> Option<Duration> {
        Some(server.dead_sessions.longest())
    }

    async fn open(folder: &Path, seed: u64) -> Result<Self, BoxError> {
        let options: PgConnectOptions = address(folder)?.parse()?;
        let options = options.options([("search_path", "clock, pg_catalog, public")]);
        let builder = Self::with_options(options)
            .schema("public")
            .scheduling(features(seed).scheduling)
            .timers(features(seed).timers)
            .takeover_margin(MARGIN)
            .max_connections(6);
        Ok(builder.completion_history(seed.is_multiple_of(3)).build()?)
    }

    fn ledger(builder: RelayBusBuilder<Self>) -> RelayBusBuilder<Self> {
        builder.handlers(handlers![handlers::postgres_ledger])
    }

    async fn savepoint(tx: &mut PgConnection, statement: &'static str) -> Result<bool, BoxError> {
        sqlx::query(statement).execute(tx).await?;
        Ok(true)
    }

    fn connection(tx: &mut Self::Transaction) -> &mut PgConnection {
        tx
    }

    async fn business(
        tx: &mut PgConnection,
        name: &str,
        key: Option<&str>,
    ) -> Result<(), BoxError> {
        let insert = sqlx::query(
            "INSERT INTO business (name, key) VALUES ($1, $2) ON CONFLICT (name) DO NOTHING",
        );
        insert.bind(name).bind(key).execute(tx).await?;
        Ok(())
    }

    async fn effect(
        tx: &mut PgConnection,
        name: &str,
        key: Option<&str>,
        process: u32,
    ) -> Result<(), BoxError> {
        let insert = sqlx::query("INSERT INTO effects (name, key, process) VALUES ($1, $2, $3)");
        insert
            .bind(name)
            .bind(key)
            .bind(i64::from(process))
            .execute(tx)
            .await?;
        Ok(())
    }

    async fn sessions(&self, folder: &Path) -> Result<u64, BoxError> {
        let mut connection = connect(folder).await?;
        let row = sqlx::query("SELECT count(*) FROM relaybus_sessions")
            .fetch_one(&mut connection)
            .await?;
        connection.close().await?;
        Ok(row.try_get::<i64, _>(0)?.unsigned_abs())
    }

    async fn tables(folder: &Path) -> Result<Tables, BoxError> {
        let mut connection = connect(folder).await?;
        let mut tables = Tables {
            integrity: "ok".to_owned(),
            ..Tables::default()
        };
        for row in sqlx::query("SELECT name, key FROM business ORDER BY number")
            .fetch_all(&mut connection)
            .await?
        {
            tables.rows.push((row.try_get(0)?, row.try_get(1)?));
        }
        for row in sqlx::query("SELECT name, key FROM effects ORDER BY number")
            .fetch_all(&mut connection)
            .await?
        {
            tables.effects.push((row.try_get(0)?, row.try_get(1)?));
        }
        let left = [
            (
                "deliveries",
                "SELECT count(*) FROM relaybus_deliveries WHERE NOT dead",
            ),
            ("sessions", "SELECT count(*) FROM relaybus_sessions"),
            (
                "handlers with owned lanes",
                "SELECT count(*) FROM relaybus_handlers WHERE owners <> decode(repeat('00', 256), 'hex')",
            ),
            (
                "open transactions",
                "SELECT count(*) FROM pg_stat_activity WHERE state LIKE 'idle in transaction%'",
            ),
        ];
        for (what, count) in left {
            tables.left.push((
                what.to_owned(),
                sqlx::query(count)
                    .fetch_one(&mut connection)
                    .await?
                    .try_get(0)?,
            ));
        }
        connection.close().await?;
        Ok(tables)
    }
}
