//! An empty store for one test, and what the tests wait for and check.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use relaybus::MemoryStore;
use relaybus::store::{AnyStore, EventStore};
use relaybus_servers::wait::Wait;
use relaybus_stores::SqliteStore;
use relaybus_tests::deployment::{KEYS, open_with};
use tempfile::TempDir;

/// Everything that is waited for has happened by then, or never will.
const PATIENCE: Duration = Duration::from_secs(600);

pub(crate) struct Place {
    pub(crate) folder: TempDir,
    pub(crate) address: String,
    pub(crate) name: String,
    memory: Option<MemoryStore>,
}

impl Place {
    pub(crate) fn sqlite() -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let (folder, number) = (
            tempfile::tempdir().unwrap(),
            COUNT.fetch_add(1, Ordering::Relaxed),
        );
        Self {
            address: folder.path().to_str().unwrap().to_owned(),
            name: format!("deployment_{}_{number}", std::process::id()),
            memory: None,
            folder,
        }
    }

    pub(crate) fn memory() -> Self {
        let memory = Some(MemoryStore::new());
        Self {
            memory,
            ..Self::sqlite()
        }
    }

    pub(crate) fn is_memory(&self) -> bool {
        self.memory.is_some()
    }

    #[cfg(feature = "postgres")]
    pub(crate) fn postgres() -> Self {
        Self::on(relaybus_servers::postgres::SERVICE)
    }

    #[cfg(feature = "mongodb")]
    pub(crate) fn mongodb() -> Self {
        Self::on(relaybus_servers::mongodb::SERVICE)
    }

    #[cfg(any(feature = "postgres", feature = "mongodb"))]
    fn on(service: relaybus_servers::Service) -> Self {
        let address =
            relaybus_servers::variable(service.variable).or_else(|| service.status().unwrap());
        let address = address.expect("no server: run `cargo xtask services up`");
        Self {
            address,
            ..Self::sqlite()
        }
    }

    /// The store as a new process would open it.
    pub(crate) async fn open(&self) -> AnyStore {
        self.open_with(false).await
    }

    pub(crate) async fn open_with(&self, scheduling: bool) -> AnyStore {
        match &self.memory {
            Some(store) => AnyStore::new(Arc::new(store.clone())),
            None => open_with(&self.address, &self.name, scheduling)
                .await
                .unwrap(),
        }
    }

    /// The store with timers, already set up.
    pub(crate) async fn open_with_timers(&self) -> AnyStore {
        async fn set_up(store: impl EventStore) -> AnyStore {
            store.setup().await.unwrap();
            AnyStore::new(Arc::new(store))
        }
        #[cfg(feature = "postgres")]
        if self.address.starts_with("postgres") {
            let builder = relaybus_stores::PostgresStore::builder(&self.address).schema(&self.name);
            return set_up(builder.timers(true).max_connections(8).build().unwrap()).await;
        }
        #[cfg(feature = "mongodb")]
        if self.address.starts_with("mongodb") {
            let options = relaybus_stores::mongodb::MongoOptions::new().database(&self.name);
            return set_up(options.timers(true).connect(&self.address).await.unwrap()).await;
        }
        let file = SqliteStore::builder(self.folder.path().join(&self.name)).timers(true);
        match &self.memory {
            Some(store) => set_up(store.clone().timers(true)).await,
            None => set_up(file.build().await.unwrap()).await,
        }
    }

    pub(crate) async fn remove(self) {
        #[cfg(feature = "postgres")]
        if self.address.starts_with("postgres") {
            let pool = sqlx::PgPool::connect(&self.address).await.unwrap();
            let drop = sqlx::AssertSqlSafe(format!("DROP SCHEMA {} CASCADE", self.name));
            // A bus that was dropped may still hold a lock; the leftover does no harm.
            let _ = sqlx::raw_sql(drop).execute(&pool).await;
        }
        #[cfg(feature = "mongodb")]
        if self.address.starts_with("mongodb") {
            let client = mongodb::Client::with_uri_str(&self.address).await.unwrap();
            let drop = mongodb::bson::doc! { "dropDatabase": 1, "maxTimeMS": 5_000 };
            let _ = client.database(&self.name).run_command(drop).await;
        }
    }
}

pub(crate) async fn until(what: &str, is_so: impl AsyncFnMut() -> bool) {
    let wait = Wait::at_most(PATIENCE).every(Duration::from_millis(100));
    wait.until(what, is_so).await;
}

/// The numbers of each key, in the given order.
pub(crate) fn by_key(numbers: impl IntoIterator<Item = u32>) -> Vec<Vec<u32>> {
    let mut keys: Vec<Vec<u32>> = vec![Vec::new(); KEYS as usize];
    for number in numbers {
        keys[(number % KEYS) as usize].push(number);
    }
    keys
}
