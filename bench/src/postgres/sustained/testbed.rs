//! A server for one contender, which counts buffers and can have a standby.

use std::time::Duration;

use relaybus::BoxError;
use relaybus_servers::cluster::{Cluster, Keeper};
use relaybus_servers::{Folder, postgres};
use sqlx::{Connection, Executor, PgConnection};

/// `pg_stat_statements` counts at once, whereas `pg_stat_database` can lag by ten seconds.
const SETTINGS: &str = "fsync = off\nsynchronous_commit = off\nfull_page_writes = off\nshared_buffers = 1GB\n\
    max_wal_size = 4GB\nmax_connections = 1000\nhot_standby_feedback = on\nwal_receiver_status_interval = 1\n\
    shared_preload_libraries = 'pg_stat_statements'\npg_stat_statements.track_planning = on\n";
/// Long enough for a standby's next feedback message.
const FEEDBACK: Duration = Duration::from_millis(1_500);

pub(super) struct Testbed {
    pub(super) url: String,
    watch: PgConnection,
    /// The connection of the long transaction, which is to the standby if there is one.
    holder: PgConnection,
    standby: Option<(Keeper, Folder)>,
    _primary: (Keeper, Folder),
}

impl Testbed {
    pub(super) async fn start(has_standby: bool) -> Result<Self, BoxError> {
        let programs = postgres::install().map_err(|error| error.to_string())?;
        let folder: Folder = Folder::new("postgres")?;
        let primary: Cluster = Cluster::create(programs, folder.path(), SETTINGS)?;
        let keeper: Keeper = primary.keeper()?;
        primary.start()?;
        let (mut holder, mut standby): (String, Option<(Keeper, Folder)>) = (primary.url(), None);
        if has_standby {
            let folder: Folder = Folder::new("postgres")?;
            let replica: Cluster = primary.replica(folder.path())?;
            (holder, standby) = (replica.url(), Some((replica.keeper()?, folder)));
            replica.start()?;
        }
        let mut watch: PgConnection = PgConnection::connect(&primary.url()).await?;
        watch
            .execute("CREATE EXTENSION pg_stat_statements; SET pg_stat_statements.track = 'none'")
            .await?;
        Ok(Self {
            url: primary.url(),
            watch,
            holder: PgConnection::connect(&holder).await?,
            standby,
            _primary: (keeper, folder),
        })
    }

    /// The shared buffers that the contender's statements have accessed so far.
    pub(super) async fn buffers(&mut self) -> Result<f64, BoxError> {
        let sum: &str =
            "SELECT sum(shared_blks_hit + shared_blks_read)::float8 FROM pg_stat_statements(false)";
        Ok(sqlx::query_scalar(sum).fetch_one(&mut self.watch).await?)
    }

    /// The contender's statements so far.
    pub(super) async fn statements(&mut self) -> Result<f64, BoxError> {
        let sum: &str = "SELECT sum(calls)::float8 FROM pg_stat_statements(false)";
        Ok(sqlx::query_scalar(sum).fetch_one(&mut self.watch).await?)
    }

    /// The contender's open connections.
    pub(super) async fn connections(&mut self) -> Result<f64, BoxError> {
        let all: &str =
            "SELECT count(*)::float8 FROM pg_stat_activity WHERE backend_type = 'client backend'";
        let all: f64 = sqlx::query_scalar(all).fetch_one(&mut self.watch).await?;
        Ok(all - 2.0)
    }

    pub(super) async fn begin_long_transaction(&mut self) -> Result<(), BoxError> {
        let begin: &str = match self.standby {
            Some(_) => "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1",
            None => "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT txid_current()",
        };
        self.holder.execute(begin).await?;
        Ok(())
    }

    /// Fails if the server has ended the transaction early.
    pub(super) async fn end_long_transaction(&mut self) -> Result<(), BoxError> {
        self.holder.execute("COMMIT").await?;
        if self.standby.is_some() {
            tokio::time::sleep(FEEDBACK).await;
        }
        Ok(())
    }

    pub(super) async fn vacuum(&mut self) -> Result<(), BoxError> {
        self.watch.execute("VACUUM ANALYZE").await?;
        Ok(())
    }
}
