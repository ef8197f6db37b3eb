//! The MongoDB version of the example's tables: three collections in the store's database.

use mongodb::bson::{Document, Timestamp, doc};
use mongodb::{ClientSession, Collection, Database};
use relaybus::AnyTransaction;
use relaybus_stores::mongodb::{MongoOptions, MongoStore, MongoTransaction};

use crate::tables::{LogRow, Result, Rows, WebhookRow};

/// MongoDB replaces an empty timestamp with an increasing one on insert, so it serves as a sequence number.
const NEXT_NUMBER: Timestamp = Timestamp {
    time: 0,
    increment: 0,
};

/// Whether a URL names a MongoDB server.
pub fn is_url(url: &str) -> bool {
    url.starts_with("mongodb://")
}

/// Opens the store and the collections in the URL's database, which defaults to `quickstart`.
pub async fn open(url: &str) -> Result<(MongoStore, Collections)> {
    let client = mongodb::Client::with_uri_str(url).await?;
    let database = client
        .default_database()
        .unwrap_or_else(|| client.database("quickstart"));
    let store = MongoOptions::new()
        .database(database.name())
        .with_client(client)?;
    Ok((store, Collections(database)))
}

#[derive(Clone, Debug)]
pub struct Collections(Database);

impl Collections {
    pub fn database_name(&self) -> &str {
        self.0.name()
    }

    /// Creates the collections in advance, because transactions that create one implicitly conflict with each other.
    pub async fn create(&self) -> Result {
        let existing = self.0.list_collection_names().await?;
        for name in ["webhooks", "activity", "order_log"] {
            if !existing.iter().any(|other| other == name) {
                self.0.create_collection(name).await?;
            }
        }
        Ok(())
    }

    pub async fn add_webhook(&self, tx: &mut AnyTransaction, row: WebhookRow) -> Result {
        let row = doc! {
            "_id": row.event_id, "n": NEXT_NUMBER, "line": row.line,
            "repository": row.repository, "type": row.kind,
        };
        self.named("webhooks")
            .insert_one(row)
            .session(session(tx)?)
            .await?;
        Ok(())
    }

    pub async fn count(&self, tx: &mut AnyTransaction, repository: &str, kind: &str) -> Result {
        let counted = doc! { "_id": { "repository": repository, "type": kind } };
        self.named("activity")
            .update_one(counted, doc! { "$inc": { "events": 1_i64 } })
            .upsert(true)
            .session(session(tx)?)
            .await?;
        Ok(())
    }

    pub async fn log(&self, tx: &mut AnyTransaction, row: LogRow) -> Result {
        let row = doc! {
            "n": NEXT_NUMBER, "handler": row.handler, "event_id": row.event_id,
            "attempt": row.attempt, "latency": row.latency, "note": row.note,
        };
        self.named("order_log")
            .insert_one(row)
            .session(session(tx)?)
            .await?;
        Ok(())
    }

    pub async fn read(&self, tx: &mut AnyTransaction) -> Result<Rows> {
        let text = |row: &Document, field| row.get_str(field).map(str::to_owned);
        let mut rows = Rows::default();
        for row in self.all("webhooks", tx).await? {
            rows.webhooks.push(WebhookRow {
                event_id: text(&row, "_id")?,
                line: row.get_i64("line")?,
                repository: text(&row, "repository")?,
                kind: text(&row, "type")?,
            });
        }
        for row in self.all("activity", tx).await? {
            let id = row.get_document("_id")?;
            let counted = (text(id, "repository")?, text(id, "type")?);
            rows.activity.insert(counted, row.get_i64("events")?);
        }
        for row in self.all("order_log", tx).await? {
            rows.log.push(LogRow {
                handler: text(&row, "handler")?,
                event_id: text(&row, "event_id")?,
                attempt: row.get_i64("attempt")?,
                latency: row.get_i64("latency")?,
                note: text(&row, "note")?,
            });
        }
        Ok(rows)
    }

    async fn all(&self, name: &str, tx: &mut AnyTransaction) -> Result<Vec<Document>> {
        let (collection, session) = (self.named(name), session(tx)?);
        let find = collection.find(doc! {}).sort(doc! { "n": 1 });
        let (mut cursor, mut all) = (find.session(&mut *session).await?, Vec::new());
        while let Some(row) = cursor.next(session).await {
            all.push(row?);
        }
        Ok(all)
    }

    fn named(&self, name: &str) -> Collection<Document> {
        self.0.collection(name)
    }
}

fn session(tx: &mut AnyTransaction) -> Result<&mut ClientSession> {
    let tx: &mut MongoTransaction = tx
        .downcast_mut()
        .ok_or("expected a transaction of the MongoDB store")?;
    Ok(tx)
}
