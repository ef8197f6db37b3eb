//! The tables on SQLite.

use relaybus::clock::Timestamp;
use relaybus::{AnyTransaction, RelayBus};
use relaybus_stores::SqliteStore;
use sqlx::sqlite::SqliteRow;
use sqlx::{Row, SqliteConnection};

use super::{KEYS_PER_PAGE, Query, Tables};
use crate::Result;
use crate::audit::Entry;
use crate::job::JobRef;
use crate::keys::Key;

pub(crate) struct SqliteTables(SqliteStore);

pub(crate) async fn open(url: &str) -> Result<(SqliteStore, SqliteTables)> {
    let store: SqliteStore = SqliteStore::from_url(url)?
        .scheduling(true)
        .completion_history(true)
        .build()
        .await?;
    Ok((store.clone(), SqliteTables(store)))
}

impl Tables for SqliteTables {
    fn create<'a>(&'a self, bus: &'a RelayBus) -> Query<'a> {
        Box::pin(bus.transaction(async |tx| -> Result {
            sqlx::raw_sql(include_str!("schema.sql"))
                .execute(connection(tx)?)
                .await?;
            Ok(())
        }))
    }

    fn append<'a>(&'a self, tx: &'a mut AnyTransaction, entry: &'a Entry) -> Query<'a> {
        Box::pin(async move {
            sqlx::query("INSERT INTO mail_audit VALUES (?, ?, ?, ?) ON CONFLICT DO NOTHING")
                .bind(entry.id())
                .bind(&entry.job.id)
                .bind(&entry.correlation_id)
                .bind(serde_json::to_string(entry)?)
                .execute(connection(tx)?)
                .await?;
            Ok(())
        })
    }

    fn entries_of_job<'a>(&'a self, job_id: &'a str) -> Query<'a, Vec<Entry>> {
        Box::pin(self.entries("SELECT entry FROM mail_audit WHERE job_id = ?", job_id))
    }

    fn entries_of_correlation<'a>(&'a self, correlation_id: &'a str) -> Query<'a, Vec<Entry>> {
        let statement = "SELECT entry FROM mail_audit WHERE correlation_id = ?";
        Box::pin(self.entries(statement, correlation_id))
    }

    fn reserve<'a>(&'a self, tx: &'a mut AnyTransaction, key: &'a Key) -> Query<'a, Option<Key>> {
        Box::pin(async move {
            // The transaction holds SQLite's only write lock, so nobody can write between the two statements.
            let existing: Option<Key> = read_key(connection(tx)?, &key.job).await?;
            if existing.is_none() {
                write_key(connection(tx)?, key).await?;
            }
            Ok(existing)
        })
    }

    fn record_sent<'a>(&'a self, tx: &'a mut AnyTransaction, key: &'a Key) -> Query<'a> {
        Box::pin(async move { write_key(connection(tx)?, key).await })
    }

    fn release<'a>(&'a self, tx: &'a mut AnyTransaction, key: &'a Key) -> Query<'a> {
        Box::pin(async move {
            sqlx::query(
                "DELETE FROM mail_keys WHERE job_id = ? AND enqueued_at = ? AND claim = ? AND receipt IS NULL",
            )
            .bind(&key.job.id)
            .bind(key.job.enqueued_at.as_micros())
            .bind(key.claim)
            .execute(connection(tx)?)
            .await?;
            Ok(())
        })
    }

    fn key<'a>(&'a self, job: &'a JobRef) -> Query<'a, Option<Key>> {
        Box::pin(async move {
            let mut reader = self.0.reader().await?;
            read_key(&mut reader, job).await
        })
    }

    fn keys_with_deadline(&self, after: Timestamp, before: Timestamp) -> Query<'_, Vec<Key>> {
        Box::pin(async move {
            let mut reader = self.0.reader().await?;
            let rows: Vec<SqliteRow> = sqlx::query(
                "SELECT * FROM mail_keys WHERE deadline > ? AND deadline < ? ORDER BY deadline LIMIT ?",
            )
            .bind(after.as_micros())
            .bind(before.as_micros())
            .bind(KEYS_PER_PAGE)
            .fetch_all(&mut *reader)
            .await?;
            rows.iter().map(key_of).collect()
        })
    }

    fn delete_keys<'a>(&'a self, tx: &'a mut AnyTransaction, keys: &'a [Key]) -> Query<'a> {
        Box::pin(async move {
            for key in keys {
                sqlx::query("DELETE FROM mail_keys WHERE job_id = ? AND enqueued_at = ?")
                    .bind(&key.job.id)
                    .bind(key.job.enqueued_at.as_micros())
                    .execute(connection(tx)?)
                    .await?;
            }
            Ok(())
        })
    }
}

impl SqliteTables {
    async fn entries(&self, statement: &'static str, value: &str) -> Result<Vec<Entry>> {
        let mut reader = self.0.reader().await?;
        let rows: Vec<String> = sqlx::query_scalar(statement)
            .bind(value)
            .fetch_all(&mut *reader)
            .await?;
        rows.iter()
            .map(|json| Ok(serde_json::from_str(json)?))
            .collect()
    }
}

fn connection(tx: &mut AnyTransaction) -> relaybus::Result<&mut SqliteConnection> {
    tx.connection()
}

async fn read_key(connection: &mut SqliteConnection, job: &JobRef) -> Result<Option<Key>> {
    let row: Option<SqliteRow> =
        sqlx::query("SELECT * FROM mail_keys WHERE job_id = ? AND enqueued_at = ?")
            .bind(&job.id)
            .bind(job.enqueued_at.as_micros())
            .fetch_optional(connection)
            .await?;
    row.as_ref().map(key_of).transpose()
}

async fn write_key(connection: &mut SqliteConnection, key: &Key) -> Result {
    let receipt: Option<String> = key
        .receipt
        .as_ref()
        .map(serde_json::to_string)
        .transpose()?;
    sqlx::query("INSERT OR REPLACE INTO mail_keys VALUES (?, ?, ?, ?, ?)")
        .bind(&key.job.id)
        .bind(key.job.enqueued_at.as_micros())
        .bind(key.claim)
        .bind(key.deadline.as_micros())
        .bind(receipt)
        .execute(connection)
        .await?;
    Ok(())
}

fn key_of(row: &SqliteRow) -> Result<Key> {
    let receipt: Option<&str> = row.try_get("receipt")?;
    let enqueued_at: Timestamp = Timestamp::from_micros(row.try_get("enqueued_at")?);
    Ok(Key {
        job: JobRef::new(row.try_get("job_id")?, enqueued_at),
        claim: row.try_get("claim")?,
        deadline: Timestamp::from_micros(row.try_get("deadline")?),
        receipt: receipt.map(serde_json::from_str).transpose()?,
    })
}
