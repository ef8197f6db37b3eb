//! The example's own tables, which are in the same database as the store. This file implements them for SQLite and in
//! memory, and delegates to `postgres` and `mongodb` for those databases.
//!
//! Every write uses the caller's transaction, so it commits atomically with the published event or the completed
//! delivery.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::SystemTime;

use relaybus::memory::MemoryTransaction;
#[cfg(any(feature = "mongodb", feature = "postgres"))]
use relaybus::store::IsolationLevel;
use relaybus::store::TypeRef;
use relaybus::{
    AnyTransaction, BoxError, Error, HandlerContext, RelayBus, State,
    clock::Timestamp,
    registry::{FromDelivery, Needs, Parts},
};
use relaybus_stores::sqlite::SqliteTransaction;
use sqlx::Row;

#[cfg(feature = "postgres")]
use crate::postgres;

pub type Result<T = (), E = BoxError> = std::result::Result<T, E>;

/// The database that holds the example's tables.
#[derive(Clone, Debug)]
pub enum Tables {
    Sqlite,
    #[cfg(feature = "postgres")]
    Postgres,
    #[cfg(feature = "mongodb")]
    Mongodb(crate::mongodb::Collections),
    Memory(Arc<Mutex<Rows>>),
}

/// The contents of the three tables.
#[derive(Clone, Debug, Default)]
pub struct Rows {
    /// One row per imported line, in commit order.
    pub webhooks: Vec<WebhookRow>,
    /// The number of events per repository and webhook type.
    pub activity: BTreeMap<(String, String), i64>,
    /// One row for each time that a handler processed an event, in commit order.
    pub log: Vec<LogRow>,
}

#[derive(Clone, Debug)]
pub struct WebhookRow {
    pub event_id: String,
    pub line: i64,
    /// Empty if the webhook names no repository.
    pub repository: String,
    pub kind: String,
}

#[derive(Clone, Debug)]
pub struct LogRow {
    pub handler: String,
    pub event_id: String,
    pub attempt: i64,
    /// The time from storing the event to starting the handler, in microseconds.
    pub latency: i64,
    pub note: String,
}

const CREATE: &str = "
CREATE TABLE IF NOT EXISTS webhooks (n INTEGER PRIMARY KEY, event_id TEXT NOT NULL UNIQUE, line INTEGER NOT NULL,
    repository TEXT NOT NULL, type TEXT NOT NULL) STRICT;
CREATE TABLE IF NOT EXISTS activity (repository TEXT NOT NULL, type TEXT NOT NULL, events INTEGER NOT NULL,
    PRIMARY KEY (repository, type)) STRICT, WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS order_log (n INTEGER PRIMARY KEY, handler TEXT NOT NULL, event_id TEXT NOT NULL,
    attempt INTEGER NOT NULL, latency INTEGER NOT NULL, note TEXT NOT NULL) STRICT;";
pub const ADD_WEBHOOK: &str =
    "INSERT INTO webhooks (event_id, line, repository, type) VALUES ($1, $2, $3, $4)";
pub const COUNT: &str = "INSERT INTO activity (repository, type, events) VALUES ($1, $2, 1)
    ON CONFLICT (repository, type) DO UPDATE SET events = activity.events + 1";
pub const LOG: &str =
    "INSERT INTO order_log (handler, event_id, attempt, latency, note) VALUES ($1, $2, $3, $4, $5)";
pub const READ_WEBHOOKS: &str = "SELECT event_id, line, repository, type FROM webhooks ORDER BY n";
pub const READ_ACTIVITY: &str = "SELECT repository, type, events FROM activity";
pub const READ_LOG: &str =
    "SELECT handler, event_id, attempt, latency, note FROM order_log ORDER BY n";

impl Tables {
    /// Creates the tables if they do not exist.
    pub async fn create(&self, bus: &RelayBus) -> Result {
        bus.transaction(async |tx| -> Result {
            match self {
                Self::Sqlite => {
                    sqlx::raw_sql(CREATE)
                        .execute(sqlite(tx)?.connection())
                        .await?;
                }
                #[cfg(feature = "postgres")]
                Self::Postgres => postgres::create(tx).await?,
                #[cfg(feature = "mongodb")]
                Self::Mongodb(collections) => collections.create().await?,
                Self::Memory(_) => {}
            }
            Ok(())
        })
        .await
    }

    pub async fn add_webhook(&self, tx: &mut AnyTransaction, row: WebhookRow) -> Result {
        match self {
            Self::Sqlite => {
                let add = sqlx::query(ADD_WEBHOOK)
                    .bind(row.event_id)
                    .bind(row.line)
                    .bind(row.repository)
                    .bind(row.kind);
                add.execute(sqlite(tx)?.connection()).await?;
            }
            #[cfg(feature = "postgres")]
            Self::Postgres => postgres::add_webhook(tx, row).await?,
            #[cfg(feature = "mongodb")]
            Self::Mongodb(collections) => collections.add_webhook(tx, row).await?,
            Self::Memory(rows) => on_commit(tx, rows, |rows| rows.webhooks.push(row))?,
        }
        Ok(())
    }

    async fn count(&self, tx: &mut AnyTransaction, repository: &str, kind: &str) -> Result {
        match self {
            Self::Sqlite => {
                sqlx::query(COUNT)
                    .bind(repository)
                    .bind(kind)
                    .execute(sqlite(tx)?.connection())
                    .await?;
            }
            #[cfg(feature = "postgres")]
            Self::Postgres => postgres::count(tx, repository, kind).await?,
            #[cfg(feature = "mongodb")]
            Self::Mongodb(collections) => collections.count(tx, repository, kind).await?,
            Self::Memory(rows) => {
                let counted = (repository.to_owned(), kind.to_owned());
                on_commit(tx, rows, |rows| {
                    *rows.activity.entry(counted).or_default() += 1
                })?;
            }
        }
        Ok(())
    }

    async fn log(&self, tx: &mut AnyTransaction, row: LogRow) -> Result {
        match self {
            Self::Sqlite => {
                let log = sqlx::query(LOG)
                    .bind(row.handler)
                    .bind(row.event_id)
                    .bind(row.attempt);
                log.bind(row.latency)
                    .bind(row.note)
                    .execute(sqlite(tx)?.connection())
                    .await?;
            }
            #[cfg(feature = "postgres")]
            Self::Postgres => postgres::log(tx, row).await?,
            #[cfg(feature = "mongodb")]
            Self::Mongodb(collections) => collections.log(tx, row).await?,
            Self::Memory(rows) => on_commit(tx, rows, |rows| rows.log.push(row))?,
        }
        Ok(())
    }

    /// Reads a consistent snapshot of all three tables.
    pub async fn read(&self, bus: &RelayBus) -> Result<Rows> {
        match self {
            Self::Sqlite => bus.transaction(async |tx| read(sqlite(tx)?).await).await,
            #[cfg(feature = "postgres")]
            Self::Postgres => {
                bus.transaction_at(IsolationLevel::RepeatableRead, 1, async |tx| {
                    postgres::read(tx).await
                })
                .await
            }
            #[cfg(feature = "mongodb")]
            Self::Mongodb(collections) => {
                bus.transaction_at(IsolationLevel::RepeatableRead, 3, async |tx| {
                    collections.read(tx).await
                })
                .await
            }
            Self::Memory(rows) => Ok(rows.lock().unwrap_or_else(PoisonError::into_inner).clone()),
        }
    }
}

async fn read(tx: &mut SqliteTransaction) -> Result<Rows> {
    let mut rows = Rows::default();
    for row in sqlx::query(READ_WEBHOOKS)
        .fetch_all(tx.connection())
        .await?
    {
        let [event_id, repository, kind] = [row.try_get(0)?, row.try_get(2)?, row.try_get(3)?];
        rows.webhooks.push(WebhookRow {
            event_id,
            line: row.try_get(1)?,
            repository,
            kind,
        });
    }
    for row in sqlx::query(READ_ACTIVITY)
        .fetch_all(tx.connection())
        .await?
    {
        rows.activity
            .insert((row.try_get(0)?, row.try_get(1)?), row.try_get(2)?);
    }
    for row in sqlx::query(READ_LOG).fetch_all(tx.connection()).await? {
        let [handler, event_id, note] = [row.try_get(0)?, row.try_get(1)?, row.try_get(4)?];
        rows.log.push(LogRow {
            handler,
            event_id,
            attempt: row.try_get(2)?,
            latency: row.try_get(3)?,
            note,
        });
    }
    Ok(rows)
}

fn sqlite(tx: &mut AnyTransaction) -> Result<&mut SqliteTransaction> {
    tx.downcast_mut()
        .ok_or_else(|| "expected a transaction of the SQLite store".into())
}

/// Applies `change` when the transaction commits. This replaces SQL on the in-memory store, which has no tables.
fn on_commit(
    tx: &mut AnyTransaction,
    rows: &Arc<Mutex<Rows>>,
    change: impl FnOnce(&mut Rows) + Send + 'static,
) -> Result {
    let tx: &mut MemoryTransaction = tx
        .downcast_mut()
        .ok_or("expected a transaction of the in-memory store")?;
    let rows = rows.clone();
    tx.on_commit(move || change(&mut rows.lock().unwrap_or_else(PoisonError::into_inner)));
    Ok(())
}

/// A custom handler parameter that writes to the tables. A handler can take any type that implements `FromDelivery`.
#[derive(Debug)]
pub struct Ledger {
    tables: State<Tables>,
    repository: String,
    row: LogRow,
}

impl<'p, E> FromDelivery<'p, E> for Ledger {
    /// Makes the bus fail to start unless `Tables` was passed to `provide`.
    const NEEDS: Needs = Needs::State(TypeRef::of::<Tables>());

    fn from_delivery(parts: &mut Parts<'p>) -> relaybus::Result<Self> {
        let context: &HandlerContext = parts.context();
        let latency = Timestamp::from(SystemTime::now()).since(context.stored_at());
        let row = LogRow {
            handler: context.handler().to_string(),
            event_id: context.event_id().to_string(),
            attempt: context.attempt().into(),
            latency: i64::try_from(latency.as_micros()).unwrap_or(i64::MAX),
            note: String::new(),
        };
        Ok(Self {
            tables: parts.state()?,
            repository: context.key().map(ToString::to_string).unwrap_or_default(),
            row,
        })
    }
}

impl Ledger {
    /// Increments the event's counter in `activity`, and writes `note` to `order_log`.
    pub async fn count(
        self,
        tx: &mut AnyTransaction,
        kind: &str,
        note: String,
    ) -> relaybus::Result {
        let counted = self.tables.count(tx, &self.repository, kind).await;
        counted.map_err(|source| Error::Handler { source })?;
        self.log(tx, note).await
    }

    /// Records in `order_log` that the handler has processed this event.
    pub async fn log(self, tx: &mut AnyTransaction, note: String) -> relaybus::Result {
        let logged = self.tables.log(tx, LogRow { note, ..self.row }).await;
        logged.map_err(|source| Error::Handler { source })
    }
}
