//! Opens the database, builds the bus and enqueues jobs.

use std::convert::identity;
use std::sync::Arc;

use relaybus::bus::RelayBusBuilder;
use relaybus::clock::{Clock, Timestamp};
use relaybus::store::EventStore;
use relaybus::{AnyTransaction, DispatcherOptions, RelayBus, handlers};
use relaybus_stores::SqliteStore;
use serde::Serialize;

use crate::Result;
use crate::audit::{Entry, Kind};
use crate::handler::{Sender, send_mail};
use crate::job::{JobRef, NewJob, job_id};
use crate::keyring::Keyring;
use crate::options::{StoreOptions, WorkOptions};
use crate::tables::{self, Tables};

/// A mail queue in one database. Clones share their connections.
#[derive(Clone)]
pub struct Outbox {
    bus: RelayBus,
    tables: Arc<dyn Tables>,
    namespace: String,
}

/// The result of enqueueing a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Enqueued {
    /// The job's id.
    pub id: String,
    /// Whether a job with the same key exists, in which case nothing was written.
    pub duplicate: bool,
}

impl Outbox {
    /// Opens the outbox. With `work`, starting its [bus](Self::bus) makes this process a worker.
    ///
    /// # Errors
    /// Fails if an option or a template is invalid.
    pub async fn open(
        options: &StoreOptions,
        work: Option<&WorkOptions>,
        clock: impl Clock,
    ) -> Result<Self> {
        match options.store.split_once(':') {
            Some(("sqlite", _)) => {
                let (store, tables) = tables::sqlite::open(&options.store).await?;
                Self::build(store, Arc::new(tables), options, work, clock, identity)
            }
            #[cfg(feature = "mongodb")]
            Some(("mongodb", _)) => {
                let (store, tables) = tables::mongodb::open(&options.store).await?;
                Self::build(store, Arc::new(tables), options, work, clock, identity)
            }
            _ => Err("the store URL is not supported: write `sqlite://<path>`, \
                or `mongodb://..` in a build with `--features mongodb`"
                .into()),
        }
    }

    /// Opens a worker on SQLite, and lets a test change its bus, for example to attach a simulation.
    ///
    /// # Errors
    /// The same as for [`Outbox::open`].
    pub async fn open_sqlite_with(
        options: &StoreOptions,
        work: &WorkOptions,
        clock: impl Clock,
        configure: impl FnOnce(RelayBusBuilder<SqliteStore>) -> RelayBusBuilder<SqliteStore>,
    ) -> Result<Self> {
        let (store, tables) = tables::sqlite::open(&options.store).await?;
        Self::build(
            store,
            Arc::new(tables),
            options,
            Some(work),
            clock,
            configure,
        )
    }

    fn build<S: EventStore>(
        store: S,
        tables: Arc<dyn Tables>,
        options: &StoreOptions,
        work: Option<&WorkOptions>,
        clock: impl Clock,
        configure: impl FnOnce(RelayBusBuilder<S>) -> RelayBusBuilder<S>,
    ) -> Result<Self> {
        let keyring: Option<Keyring> = options
            .seal_keys
            .as_deref()
            .map(Keyring::parse)
            .transpose()?;
        let sender: Option<Sender> = work.map(Sender::new).transpose()?;
        let version =
            std::env::var("APP_VERSION").unwrap_or_else(|_| env!("CARGO_PKG_VERSION").into());
        let builder = RelayBus::builder(store)
            .source("mail-outbox")
            .version(version)
            .clock(clock)
            .setup_store(false)
            .transaction_timeout("30s")
            .sealer(keyring.unwrap_or_default())
            .handlers(handlers![send_mail])
            .provide(Arc::clone(&tables))
            .provide(sender);
        let builder = match work {
            Some(work) => builder
                .dispatcher(work.dispatcher())
                .retry(work.retry())
                .retention(work.retention()),
            None => builder.dispatcher(DispatcherOptions::default().enabled(false)),
        };
        Ok(Self {
            bus: configure(builder).build()?.any(),
            tables,
            namespace: options.namespace.clone(),
        })
    }

    /// The bus, which opens transactions and starts and stops the worker.
    #[must_use]
    pub fn bus(&self) -> &RelayBus {
        &self.bus
    }

    /// The audit entries and idempotency keys.
    #[must_use]
    pub fn tables(&self) -> &dyn Tables {
        &*self.tables
    }

    /// Creates the tables and indexes that are missing. It is safe to repeat.
    ///
    /// # Errors
    /// Returns the database's error.
    pub async fn setup(&self) -> Result {
        self.bus.store().setup().await?;
        self.tables.create(&self.bus).await
    }

    /// Writes a job and its `queued` audit entry in `tx`, so that they commit with the caller's own writes.
    ///
    /// # Errors
    /// Fails if a field of the job is invalid, or with the database's error.
    pub async fn enqueue(&self, tx: &mut AnyTransaction, job: &NewJob) -> Result<Enqueued> {
        job.validate()?;
        let id: String = job_id(&self.namespace, &job.mail.tenant, &job.key);
        let correlation_id: &str = job.correlation_id.as_deref().unwrap_or(&id);
        let now: Timestamp = self.bus.admin().now().await?;
        let mut publish = self
            .bus
            .publish(&mut *tx, job.mail.clone())
            .id(&id)
            .correlation_id(correlation_id)
            .occurred_at(now);
        if let Some(delay) = job.delay {
            publish = publish.delay(delay);
        }
        let duplicate: bool = publish.await?.is_known();
        if !duplicate {
            let entry = Entry {
                tenant: Some(job.mail.tenant.clone()),
                priority: Some(job.mail.priority),
                data_hash: Some(job.mail.hash()?),
                ..Entry::new(now, Kind::Queued, &JobRef::new(&id, now), correlation_id)
            };
            self.tables.append(tx, &entry).await?;
        }
        Ok(Enqueued { id, duplicate })
    }
}
