//! The lab's database. Each service gets its own SQLite file or PostgreSQL schema, which the lab removes at the end.

use std::sync::Arc;
use std::time::Duration;

use relaybus::RelayBus;
use relaybus::bus::RelayBusBuilder;
use relaybus::store::{AnyStore, EventStore, Statistics};
use relaybus_stores::SqliteStore;
use tempfile::TempDir;

use crate::{Result, tables};

/// How long the lab waits for deliveries before it reports an error.
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A database, and the services that are open on it. Call [`Lab::close`] to remove the lab's data.
pub struct Lab {
    database: Database,
    services: Vec<RelayBus>,
}

enum Database {
    Sqlite(TempDir),
    #[cfg(feature = "postgres")]
    Postgres(Box<crate::postgres::Schemas>),
}

impl Lab {
    /// Creates a lab on SQLite, in a temporary folder.
    ///
    /// # Errors
    /// Fails if the folder cannot be created.
    pub fn sqlite() -> Result<Self> {
        let folder: TempDir = TempDir::with_prefix("outbox-lab-").map_err(|error| {
            format!(
                "could not create a temporary folder ({error}): set `TMPDIR` to a writable folder"
            )
        })?;
        Ok(Self::on(Database::Sqlite(folder)))
    }

    /// Creates a lab in the PostgreSQL database at `url`.
    ///
    /// # Errors
    /// Fails if the URL is invalid, or if the server does not accept a connection.
    #[cfg(feature = "postgres")]
    pub async fn postgres(url: &str) -> Result<Self> {
        let schemas = crate::postgres::Schemas::connect(url).await?;
        Ok(Self::on(Database::Postgres(Box::new(schemas))))
    }

    /// Rejects a PostgreSQL URL.
    ///
    /// # Errors
    /// Always fails, because the `postgres` feature is disabled.
    #[cfg(not(feature = "postgres"))]
    pub async fn postgres(_url: &str) -> Result<Self> {
        Err("this build does not support PostgreSQL: run `cargo run -p outbox-lab --features postgres -- <URL>`".into())
    }

    fn on(database: Database) -> Self {
        Self {
            database,
            services: Vec::new(),
        }
    }

    /// Returns `SQLite` or `PostgreSQL`.
    #[must_use]
    pub fn database_name(&self) -> &'static str {
        match self.database {
            Database::Sqlite(_) => "SQLite",
            #[cfg(feature = "postgres")]
            Database::Postgres(_) => "PostgreSQL",
        }
    }

    /// Opens the service called `name`, creates its tables, and returns its bus without starting it. Two calls with
    /// the same name share their data, like two processes of one service.
    ///
    /// # Errors
    /// Fails if the configuration is invalid or the tables cannot be created.
    pub async fn service(
        &mut self,
        name: &'static str,
        configure: impl FnOnce(RelayBusBuilder<AnyStore>) -> RelayBusBuilder<AnyStore>,
    ) -> Result<RelayBus> {
        let store: AnyStore = match &mut self.database {
            Database::Sqlite(folder) => {
                let path = folder.path().join(format!("{name}.db"));
                AnyStore::new(Arc::new(SqliteStore::open(path).await?))
            }
            #[cfg(feature = "postgres")]
            Database::Postgres(schemas) => AnyStore::new(Arc::new(schemas.store(name).await?)),
        };
        let builder = RelayBus::builder(store)
            .source(name)
            .transaction_timeout(TIMEOUT);
        let bus: RelayBus = configure(builder).build()?;
        self.services.push(bus.clone());
        bus.store().setup().await?;
        tables::create(&bus).await?;
        Ok(bus)
    }

    /// Stops all open services, which closes their connections.
    ///
    /// # Errors
    /// Fails if a bus is still starting.
    pub async fn stop_services(&mut self) -> Result {
        while let Some(bus) = self.services.pop() {
            bus.stop().await?;
        }
        Ok(())
    }

    /// Stops all open services and removes the lab's files or schemas.
    ///
    /// # Errors
    /// Fails if the data cannot be removed.
    pub async fn close(mut self) -> Result {
        let stopped: Result = self.stop_services().await;
        match self.database {
            Database::Sqlite(folder) => folder.close()?,
            #[cfg(feature = "postgres")]
            Database::Postgres(schemas) => schemas.drop_all().await?,
        }
        stopped
    }
}

/// Runs the deliveries of a bus that was not started, including their retries, until all have finished. Returns the
/// number of attempts.
///
/// # Errors
/// Fails if the store fails, or if deliveries are still unfinished after a minute.
pub async fn run_until_finished(bus: &RelayBus) -> Result<usize> {
    let mut attempts: usize = 0;
    poll_until_finished(bus, async || {
        attempts += bus.drain().await?;
        Ok(())
    })
    .await?;
    Ok(attempts)
}

/// Waits until the started buses of a service have finished all its deliveries.
pub(crate) async fn wait_until_finished(bus: &RelayBus) -> Result {
    poll_until_finished(bus, async || Ok(())).await
}

async fn poll_until_finished(bus: &RelayBus, mut work: impl AsyncFnMut() -> Result) -> Result {
    let polling = async {
        loop {
            work().await?;
            let statistics: Statistics = bus.statistics().await?;
            if statistics.pending + statistics.processing == 0 {
                return Ok(());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::time::timeout(TIMEOUT, polling).await.map_err(|_| {
        format!(
            "deliveries are still unfinished after {TIMEOUT:?}: check that the database responds"
        )
    })?
}
