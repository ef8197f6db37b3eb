//! Collections and indexes: creating them, and checking that they are there.
//!
//! The indexes of the outbox are partial, so a delivery that has completed is in none. Each query
//! of a claim implies the condition of exactly one of them, which leaves the planner no choice:
//! queries that share a command cannot name their index. Those that are for operators alone have
//! only deliveries that failed. The position `n` lets a page begin among many of one time.

use std::pin::pin;
use std::time::Duration;

use mongodb::bson::{Bson, Document, doc};
use relaybus::{Error, Result};

use super::connection::server::PATIENCE;
use super::error::{NO_COLLECTION, UNAUTHORIZED, code_in, malformed};
use super::inner::Inner;
use crate::background::within;
use crate::revision::{MINIMUM_READER, REVISION};

/// The counter of a key is deleted after a week without an event. The next one starts from the
/// clock, far beyond it.
const IDLE_KEY_SECONDS: i32 = 7 * 86_400;
/// An index that was dropped is built anew over everything that is stored.
const BUILD_LIMIT: Duration = Duration::from_secs(3_600);
/// A build that takes longer is logged.
const SLOW_BUILD: Duration = Duration::from_secs(5);

impl Inner {
    pub(super) async fn setup(&self) -> Result<()> {
        self.server.hello().await?;
        self.check_shard_keys().await?;
        let marker = self.schema_marker().await?;
        for (collection, _) in self.layout() {
            self.indexes(collection).await?;
        }
        self.check_collections_without_indexes().await?;
        if marker.is_some_and(|marker| marker.revision > REVISION) {
            return self.add_missing_indexes().await;
        }
        let outdated = self.outdated_indexes().await?;
        if !outdated.is_empty() {
            self.add_error_ids().await?;
        }
        for (collection, indexes) in self.layout() {
            self.create_indexes(collection, indexes).await?;
        }
        self.drop_indexes(outdated).await?;
        if marker.is_some_and(|marker| marker.revision < REVISION) {
            match self.raise_marker(MINIMUM_READER).await {
                // The collections are usable without the marker: see `schema_marker`.
                Err(error) if code_in(&error) == Some(UNAUTHORIZED) => {}
                raised => raised?,
            }
        }
        Ok(())
    }

    /// Under a newer revision, existing indexes keep their definitions. An optional one may still be missing.
    async fn add_missing_indexes(&self) -> Result<()> {
        for (collection, wanted) in self.layout() {
            let missing = self.missing_indexes(collection, wanted).await?;
            if !missing.is_empty() {
                self.create_indexes(collection, missing).await?;
            }
        }
        Ok(())
    }

    /// Also creates the collection, which would make concurrent transactions conflict if they did it.
    async fn create_indexes(&self, collection: &str, indexes: Vec<Document>) -> Result<()> {
        // By default the build waits for every voting member, and so for one that is down.
        let create =
            doc! { "createIndexes": collection, "indexes": indexes, "commitQuorum": "majority" };
        let mut commands = self.server.to("create the collections").within(BUILD_LIMIT);
        let mut building = pin!(commands.write(create));
        let mut wait: Duration = SLOW_BUILD;
        loop {
            if let Some(built) = within(wait, &mut building).await {
                return built.map(drop);
            }
            tracing::warn!(
                collection,
                "still building indexes, which takes long on a large collection and needs a majority of the replica set"
            );
            wait *= 2;
        }
    }

    async fn check_collections_without_indexes(&self) -> Result<()> {
        if self.options.scheduling {
            self.indexes(&self.server.rate_limits).await?;
        }
        match self.indexes(&self.server.meta).await {
            // A user that was created for release 0.2.0 may have no privileges on this collection.
            Err(error) if code_in(&error) == Some(UNAUTHORIZED) => Ok(()),
            listed => listed.map(drop),
        }
    }

    async fn missing_indexes(
        &self,
        collection: &str,
        mut wanted: Vec<Document>,
    ) -> Result<Vec<Document>> {
        let found = self.indexes(collection).await?;
        wanted.retain(|index| {
            let mut found = found.iter().filter_map(Bson::as_document);
            !found.any(|found| {
                ["name", "unique"]
                    .iter()
                    .all(|part| found.get(part) == index.get(part))
            })
        });
        Ok(wanted)
    }

    pub(super) async fn verify(&self) -> Result<()> {
        self.server.require_fit().await?;
        self.schema_marker().await?;
        self.check_collections_without_indexes().await?;
        for (collection, wanted) in self.layout() {
            if let Some(index) = self.missing_indexes(collection, wanted).await?.first() {
                return Err(Error::configuration(format!(
                    "the collection `{collection}` lacks its index `{}`: call `setup` first, or start a bus, which calls it",
                    index.get_str("name").unwrap_or_default()
                )));
            }
        }
        Ok(())
    }

    /// Lists the indexes. Rejects a collection with a default collation, which its index `_id_` shows.
    pub(super) async fn indexes(&self, collection: &str) -> Result<Vec<Bson>> {
        let indexes: Vec<Bson> = self.list_indexes(collection).await?;
        let has_collation = |index: &Document| {
            index.get_str("name").ok() == Some("_id_") && index.contains_key("collation")
        };
        if indexes
            .iter()
            .filter_map(Bson::as_document)
            .any(has_collation)
        {
            return Err(Error::configuration(format!(
                "the collection `{collection}` has a default collation, under which different keys and ids can count as equal: create it without a collation, and copy any documents into it"
            )));
        }
        Ok(indexes)
    }

    async fn list_indexes(&self, collection: &str) -> Result<Vec<Bson>> {
        let list = self.server.command(doc! { "listIndexes": collection });
        match self
            .server
            .call("list the indexes", PATIENCE, list.into_future())
            .await
        {
            Ok(answer) => answer
                .get_document("cursor")
                .and_then(|cursor| cursor.get_array("firstBatch"))
                .cloned()
                .map_err(malformed),
            Err(error) if code_in(&error) == Some(NO_COLLECTION) => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }

    fn layout(&self) -> [(&str, Vec<Document>); 6] {
        let failing = doc! {
            "name": "failing", "key": { "h": 1, "d": 1, "n": 1 },
            "partialFilterExpression": { "a": { "$gt": 0 }, "d": { "$exists": true } },
        };
        let mut outbox = vec![
            partial("next", &["h", "u", "l", "n"], &["u"]),
            partial("next_keyed", &["h", "d", "l", "n"], &["d"]),
            partial("order", &["h", "k", "n", "l"], &["k", "l"]),
            partial("dead", &["x"], &["x"]),
            partial("age", &["at", "n"], &["at"]),
            partial("errors", &["h", "e", "x", "n"], &["e"]),
            partial("dead_order", &["h", "n", "e", "x"], &["e", "n"]),
            failing,
        ];
        if self.options.history {
            outbox.push(partial("history", &["z", "h"], &["z", "h"]));
        }
        if self.options.scheduling {
            // Claims without queues have no condition on `n`, so the planner cannot take this index for them.
            outbox.push(partial("queued", &["h", "q", "u", "l", "n"], &["u", "n"]));
        }
        let idle =
            doc! { "name": "idle", "key": { "x": 1 }, "expireAfterSeconds": IDLE_KEY_SECONDS };
        [
            (self.server.outbox.name(), outbox),
            (&self.server.sessions, vec![unique("own", &["own"])]),
            (&self.server.keys, vec![idle]),
            (
                &self.server.pauses,
                vec![unique("target", &["h", "tenant", "k"])],
            ),
            (&self.server.actions, vec![unique("plan", &["plan"])]),
            (
                &self.server.reports,
                vec![unique("report", &["kind", "at", "name"])],
            ),
        ]
    }
}

/// An index of the documents that have these fields.
fn partial(name: &str, key: &[&str], having: &[&str]) -> Document {
    doc! { "name": name, "key": each(key, 1.into()), "partialFilterExpression": each(having, doc! { "$exists": true }.into()) }
}

fn unique(name: &str, key: &[&str]) -> Document {
    doc! { "name": name, "key": each(key, 1.into()), "unique": true }
}

fn each(fields: &[&str], value: Bson) -> Document {
    fields
        .iter()
        .map(|&field| (field.to_owned(), value.clone()))
        .collect()
}
