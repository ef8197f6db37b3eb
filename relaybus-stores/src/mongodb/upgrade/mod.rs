//! Taking over what the TypeScript edition has stored in `<prefix>events` and `<prefix>deliveries`.
//! Those collections are only read.
//!
//! Each event is copied once, with its deliveries, and no bus starts before all are: a later event
//! of a key would overtake one that is not copied yet.
//!
//! - *The process dies half-way, or several start together.* A batch commits together with a marker
//!   that says how far the copy is. Two that write it conflict, and the loser reads it again. So
//!   nobody brings back a delivery that a faster process has completed meanwhile.
//! - *A document is not as expected.* The upgrade stops there and names it. Nothing is left out.

mod convert;
mod first_layout;
mod json;

use std::time::Duration;

use mongodb::bson::{Bson, Document, RawDocumentBuf, doc};
use relaybus::__private::Escaped;
use relaybus::store::StoreTransaction;
use relaybus::{Error, Result};

use super::connection::commands::{Commands, Query};
use super::connection::transaction::Tries;
use super::error::{code_in, malformed, may_run_again};
use super::inner::Inner;

const UPGRADING: &str = "copy the events of the TypeScript package";
const UNAUTHORIZED: i32 = 13;
/// Events of one transaction, and the bytes after which it takes no more.
const BATCH: usize = 200;
const BATCH_BYTES: usize = 4 << 20;
/// How long a process waits for another one that copies.
const PATIENCE: Duration = Duration::from_secs(3_600);

/// The marker lies among the counters of keys. No key has this `_id`, and it never expires.
fn marker_id() -> Bson {
    doc! { "upgrade": "typescript" }.into()
}

impl Inner {
    pub(super) async fn upgrade(&self) -> Result<()> {
        let mut tries = Tries::within(PATIENCE);
        while self.must_upgrade().await? {
            match self.copy_batch().await {
                Ok(()) => tries = Tries::within(PATIENCE),
                Err(error) if may_run_again(&error) && tries.again().await => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    pub(super) async fn require_upgraded(&self) -> Result<()> {
        if self.must_upgrade().await? {
            return Err(Error::configuration(format!(
                "`{}` has events from the TypeScript package that have not been migrated yet: stop the TypeScript processes and call `setup`",
                self.old("events")
            )));
        }
        Ok(())
    }

    fn old(&self, name: &str) -> String {
        format!("{}{name}", self.options.prefix)
    }

    async fn must_upgrade(&self) -> Result<bool> {
        let indexes = match self.indexes(&self.old("deliveries")).await {
            // A user whose rights are those of this store's collections alone.
            Err(error) if code_in(&error) == Some(UNAUTHORIZED) => return Ok(false),
            indexes => indexes?,
        };
        // The name alone may be that of a collection of the application.
        let has_index = indexes
            .iter()
            .filter_map(|index| index.as_document()?.get_document("key").ok())
            .any(|key| key.keys().eq(["eventId", "handler"]));
        let mut commands = self.server.to(UPGRADING);
        if indexes.is_empty() || self.marker(&mut commands).await?.contains_key("done") {
            return Ok(false);
        }
        if !has_index {
            self.warn_about_missing_index(&mut commands).await;
        }
        Ok(has_index)
    }

    /// A restore can leave out the index by which the store recognizes the TypeScript data.
    async fn warn_about_missing_index(&self, commands: &mut Commands<'_>) {
        let (name, exists) = (self.old("deliveries"), doc! { "$exists": true });
        let sample = Query::on(&name, doc! {})
            .then(doc! { "$limit": 1 })
            .then(doc! { "$match": { "eventId": &exists, "handler": &exists } });
        // A check that fails must not prevent the start.
        let found = commands.ask(vec![sample]).await.unwrap_or_default();
        if !found.is_empty() {
            tracing::warn!(
                "`{name}` has deliveries from the TypeScript package but not its index, so they are not migrated and newer events overtake them: \
                 run `db.getCollection('{name}').createIndex({{ eventId: 1, handler: 1 }})` and restart",
                name = Escaped(&name)
            );
        }
    }

    async fn marker(&self, commands: &mut Commands<'_>) -> Result<Document> {
        let mut found = commands
            .by_ids(&self.server.keys, vec![marker_id()], doc! {})
            .await?;
        found
            .pop()
            .unwrap_or_default()
            .try_into()
            .map_err(malformed)
    }

    async fn copy_batch(&self) -> Result<()> {
        let mut transaction = self.begin_own(None).await?;
        let mut commands = self.server.to(UPGRADING).inside(&mut transaction);
        let mut marker = self.marker(&mut commands).await?;
        let events = commands
            .ask(vec![self.next_events(&self.old("events"), &marker)])
            .await?;
        if events.is_empty() {
            marker.insert("done", true);
        }
        let (mut documents, mut bytes) = (Vec::new(), 0);
        for (event, number) in events
            .iter()
            .zip(marker.get_i64("copied").unwrap_or(0) + 1..)
        {
            let (id, converted) = convert::documents(event, number, &self.options)?;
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
            .each("update", &self.server.keys, vec![advance])
            .await?;
        commands.insert(&documents).await?;
        Ok(transaction.commit().await?)
    }

    fn next_events<'a>(&self, collection: &'a str, marker: &Document) -> Query<'a> {
        let after = marker.get("after").cloned().unwrap_or(Bson::MinKey);
        let stages = vec![doc! { "$match": { "_id": { "$gt": after } } }];
        let deliveries = doc! {
            "from": self.old("deliveries"), "localField": "_id", "foreignField": "eventId",
            "as": "deliveries",
        };
        Query { collection, stages }
            .first(BATCH, doc! { "_id": 1 })
            .then(doc! { "$lookup": deliveries })
    }
}
