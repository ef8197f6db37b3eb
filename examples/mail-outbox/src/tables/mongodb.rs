//! The tables as MongoDB collections.
//!
//! Every write is an upsert, because a duplicate key error would abort the caller's transaction.

use mongodb::bson::{Document, doc, serialize_to_document};
use mongodb::{ClientSession, Collection, Cursor, IndexModel};
use relaybus::clock::Timestamp;
use relaybus::{AnyTransaction, RelayBus};
use relaybus_stores::mongodb::{MongoOptions, MongoStore};
use serde::de::DeserializeOwned;

use super::{KEYS_PER_PAGE, Query, Tables};
use crate::Result;
use crate::audit::Entry;
use crate::job::JobRef;
use crate::keys::Key;

pub(crate) struct MongoTables {
    audit: Collection<Entry>,
    keys: Collection<Key>,
}

pub(crate) async fn open(url: &str) -> Result<(MongoStore, MongoTables)> {
    let store: MongoStore = MongoOptions::new()
        .scheduling(true)
        .completion_history(true)
        .connect(url)
        .await?;
    let tables = MongoTables {
        audit: store.db().collection("mail_audit"),
        keys: store.db().collection("mail_keys"),
    };
    Ok((store, tables))
}

impl Tables for MongoTables {
    fn create<'a>(&'a self, _bus: &'a RelayBus) -> Query<'a> {
        Box::pin(async move {
            let index = |field: &str| IndexModel::builder().keys(doc! { field: 1 }).build();
            self.audit
                .create_indexes([index("job.id"), index("correlationId")])
                .await?;
            self.keys.create_index(index("deadline")).await?;
            Ok(())
        })
    }

    fn append<'a>(&'a self, tx: &'a mut AnyTransaction, entry: &'a Entry) -> Query<'a> {
        Box::pin(async move {
            let insert: Document = doc! { "$setOnInsert": serialize_to_document(entry)? };
            self.audit
                .update_one(doc! { "_id": entry.id() }, insert)
                .upsert(true)
                .session(session(tx)?)
                .await?;
            Ok(())
        })
    }

    fn entries_of_job<'a>(&'a self, job_id: &'a str) -> Query<'a, Vec<Entry>> {
        Box::pin(async move {
            let cursor = self.audit.find(doc! { "job.id": job_id }).await?;
            collect(cursor).await
        })
    }

    fn entries_of_correlation<'a>(&'a self, correlation_id: &'a str) -> Query<'a, Vec<Entry>> {
        Box::pin(async move {
            let filter: Document = doc! { "correlationId": correlation_id };
            let cursor = self.audit.find(filter).await?;
            collect(cursor).await
        })
    }

    fn reserve<'a>(&'a self, tx: &'a mut AnyTransaction, key: &'a Key) -> Query<'a, Option<Key>> {
        Box::pin(async move {
            // Of two concurrent reservations, the server aborts the second with a write conflict. The bus then runs
            // that handler again without counting an attempt.
            let insert: Document = doc! { "$setOnInsert": serialize_to_document(key)? };
            let existing: Option<Key> = self
                .keys
                .find_one_and_update(by_job(&key.job), insert)
                .upsert(true)
                .session(session(tx)?)
                .await?;
            Ok(existing)
        })
    }

    fn record_sent<'a>(&'a self, tx: &'a mut AnyTransaction, key: &'a Key) -> Query<'a> {
        Box::pin(async move {
            self.keys
                .replace_one(by_job(&key.job), key)
                .upsert(true)
                .session(session(tx)?)
                .await?;
            Ok(())
        })
    }

    fn release<'a>(&'a self, tx: &'a mut AnyTransaction, key: &'a Key) -> Query<'a> {
        Box::pin(async move {
            self.keys
                .delete_one(
                    doc! { "_id": key.job.unique_id(), "claim": key.claim, "receipt": null },
                )
                .session(session(tx)?)
                .await?;
            Ok(())
        })
    }

    fn key<'a>(&'a self, job: &'a JobRef) -> Query<'a, Option<Key>> {
        Box::pin(async move { Ok(self.keys.find_one(by_job(job)).await?) })
    }

    fn keys_with_deadline(&self, after: Timestamp, before: Timestamp) -> Query<'_, Vec<Key>> {
        Box::pin(async move {
            let cursor = self
                .keys
                .find(doc! { "deadline": { "$gt": after.as_micros(), "$lt": before.as_micros() } })
                .sort(doc! { "deadline": 1 })
                .limit(KEYS_PER_PAGE)
                .await?;
            collect(cursor).await
        })
    }

    fn delete_keys<'a>(&'a self, tx: &'a mut AnyTransaction, keys: &'a [Key]) -> Query<'a> {
        Box::pin(async move {
            let ids: Vec<String> = keys.iter().map(|key| key.job.unique_id()).collect();
            self.keys
                .delete_many(doc! { "_id": { "$in": ids } })
                .session(session(tx)?)
                .await?;
            Ok(())
        })
    }
}

fn session(tx: &mut AnyTransaction) -> relaybus::Result<&mut ClientSession> {
    tx.connection()
}

fn by_job(job: &JobRef) -> Document {
    doc! { "_id": job.unique_id() }
}

async fn collect<T: DeserializeOwned>(mut cursor: Cursor<T>) -> Result<Vec<T>> {
    let mut all: Vec<T> = Vec::new();
    while cursor.advance().await? {
        all.push(cursor.deserialize_current()?);
    }
    Ok(all)
}
