//! Migrates the data that the TypeScript implementation of relaybus (the *TypeScript package*) stored in
//! `<prefix>events` and `<prefix>deliveries` into the outbox. Those two collections are only read.
//!
//! Each event is copied once, with its deliveries. No bus starts before all events are copied, because a new event
//! could overtake an older one with the same key that has not been copied yet.
//!
//! - *The process dies midway, or several processes start together.* Each batch commits together with a marker document
//!   that records the progress. Two transactions that write the marker conflict, and the loser reads it again. A slow
//!   process therefore cannot restore a delivery that a faster one has already copied and completed.
//! - *A document has an unexpected format.* The migration stops with an error that names it. No document is skipped.

mod convert;
mod json;

use std::time::Duration;

use mongodb::bson::{Bson, Document, RawDocumentBuf, doc};
use relaybus::store::StoreTransaction;
use relaybus::{Error, Result};

use super::Schema;
use crate::mongodb::connection::Collection;
use crate::mongodb::connection::commands::{Commands, Query};
use crate::mongodb::error::{UNAUTHORIZED, can_retry_transaction, code_in, malformed};
use crate::mongodb::transaction::Backoff;

const UPGRADING: &str = "copy the events of the TypeScript package";
/// `BATCH` is the maximum number of events that one transaction copies from the collections of the TypeScript
/// implementation into the outbox. The transaction stops earlier once the events exceed `BATCH_BYTES`.
const BATCH: usize = 200;
const BATCH_BYTES: usize = 4 << 20;
/// How long a process keeps retrying when its transaction conflicts with another process that is copying the same
/// events from the TypeScript implementation's collections.
const RETRY_TIMEOUT: Duration = Duration::from_secs(3_600);

/// Returns the `_id` of the document that records how far the migration from the TypeScript implementation has come. It
/// shares the collection `keys` with the ordering keys' counters, but cannot collide with them, because their `_id`s
/// are strings. It lacks the field by which idle counters expire, so it is never deleted.
fn marker_id() -> Bson {
    doc! { "upgrade": "typescript" }.into()
}

impl Schema {
    pub(crate) async fn upgrade(&self) -> Result<()> {
        let mut backoff = Backoff::new(RETRY_TIMEOUT);
        while self.must_upgrade().await? {
            match self.copy_batch().await {
                Ok(()) => backoff = Backoff::new(RETRY_TIMEOUT),
                Err(error) if can_retry_transaction(&error) && backoff.wait().await => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    pub(crate) async fn require_upgraded(&self) -> Result<()> {
        if self.must_upgrade().await? {
            return Err(Error::configuration(format!(
                "`{}` has events from the TypeScript package that have not been migrated yet: stop the TypeScript processes and call `setup`",
                self.db.connections.name_of(Collection::OLD_EVENTS)
            )));
        }
        Ok(())
    }

    async fn must_upgrade(&self) -> Result<bool> {
        let indexes = match self.indexes(Collection::OLD_DELIVERIES).await {
            // A database user with privileges only on this store's collections cannot read those of the TypeScript
            // implementation of relaybus. Skip the migration of their events.
            Err(error) if code_in(&error) == Some(UNAUTHORIZED) => return Ok(false),
            indexes => indexes?,
        };
        // The application may have its own collection with this name, so migrate it only if it has the index that the
        // TypeScript implementation of relaybus creates.
        let has_index = indexes
            .iter()
            .filter_map(|index| index.as_document()?.get_document("key").ok())
            .any(|key| key.keys().eq(["eventId", "handler"]));
        let mut commands = self.db.connections.commands(UPGRADING);
        if indexes.is_empty() || read_marker(&mut commands).await?.contains_key("done") {
            return Ok(false);
        }
        if !has_index {
            self.reject_unindexed_data(&mut commands).await?;
        }
        Ok(has_index)
    }

    /// Fails if `<prefix>deliveries` seems to hold deliveries from the TypeScript implementation of relaybus, but lacks
    /// the index by which the store recognizes that collection, so that they are not migrated. A restore from a backup
    /// can omit that index.
    async fn reject_unindexed_data(&self, commands: &mut Commands<'_>) -> Result<()> {
        let name: String = self.db.connections.name_of(Collection::OLD_DELIVERIES);
        let exists = doc! { "$exists": true };
        let sample = Query::on(Collection::OLD_DELIVERIES, doc! {})
            .then(doc! { "$limit": 1 })
            .then(doc! { "$match": { "eventId": &exists, "handler": &exists } });
        match commands.fetch(vec![sample]).await {
            Ok(found) if !found.is_empty() => Err(Error::configuration(format!(
                "`{name}` has deliveries from the TypeScript package but not its index, so they cannot be migrated and newer events would overtake them: \
                 run `db.getCollection('{name}').createIndex({{ eventId: 1, handler: 1 }})`, or rename the collection if they must not run"
            ))),
            Err(error) if code_in(&error) != Some(UNAUTHORIZED) => Err(error),
            _ => Ok(()),
        }
    }

    async fn copy_batch(&self) -> Result<()> {
        let mut transaction = self.transactions.begin_internal(None).await?;
        let mut commands = transaction.commands(UPGRADING);
        let mut marker = read_marker(&mut commands).await?;
        let events = commands.fetch(vec![self.next_events(&marker)]).await?;
        if events.is_empty() {
            marker.insert("done", true);
        }
        let (mut documents, mut bytes) = (Vec::new(), 0);
        for (event, number) in events
            .iter()
            .zip(marker.get_i64("copied").unwrap_or(0) + 1..)
        {
            let (id, converted) = convert::documents(event, number, &self.db.options)?;
            for document in &converted {
                documents.push(RawDocumentBuf::try_from(document).map_err(malformed)?);
            }
            marker.extend(doc! { "after": id.as_str(), "copied": number });
            bytes += event.as_bytes().len();
            if bytes > BATCH_BYTES {
                break;
            }
        }
        let advance = doc! { "q": { "_id": marker_id() }, "u": marker, "upsert": true };
        commands
            .write_all("update", Collection::KEYS, vec![advance])
            .await?;
        commands.insert(&documents).await?;
        Ok(transaction.commit().await?)
    }

    fn next_events(&self, marker: &Document) -> Query {
        let after = marker.get("after").cloned().unwrap_or(Bson::MinKey);
        let deliveries = doc! {
            "from": self.db.connections.name_of(Collection::OLD_DELIVERIES), "localField": "_id", "foreignField": "eventId",
            "as": "deliveries",
        };
        Query::on(Collection::OLD_EVENTS, doc! { "_id": { "$gt": after } })
            .top(BATCH, doc! { "_id": 1 })
            .then(doc! { "$lookup": deliveries })
    }
}

async fn read_marker(commands: &mut Commands<'_>) -> Result<Document> {
    let mut found = commands
        .by_ids(Collection::KEYS, vec![marker_id()], doc! {})
        .await?;
    let document = found.pop().unwrap_or_default();
    document.try_into().map_err(malformed)
}
