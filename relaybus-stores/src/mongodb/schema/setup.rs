//! Creates the collections and their indexes, and verifies that they exist.
//!
//! The outbox indexes are partial, so a completed delivery is in none of the indexes that claims use. A claim combines
//! its queries in one command, where they cannot have index hints. Each query is therefore written so that exactly one
//! partial index applies to it, which leaves the query planner no choice.
//!
//! The indexes that only admin queries use contain only failed deliveries, except for the optional index of completed
//! ones (`history`). Index keys include the event's position `n` as a tie-breaker, so that a page can begin in the
//! middle of many entries with the same time.

use std::sync::Arc;
use std::time::Duration;

use mongodb::bson::{Bson, Document, doc};
use relaybus::{Error, Result};

use super::Schema;
use crate::background::warn_while_slow;
use crate::mongodb::connection::Collection;
use crate::mongodb::connection::server::TIMEOUT;
use crate::mongodb::error::{NO_COLLECTION, UNAUTHORIZED, code_in, malformed};
use crate::optional_steps::Goal;
use crate::revision::REVISION;

/// The TTL of the counter document that numbers an ordering key's events: it is deleted after a week without an event.
/// That keeps the order, because the numbers are derived from the clock, so a new counter starts far above the old one.
const IDLE_KEY_SECONDS: i32 = 7 * 86_400;
/// The timeout of an index build. It is long because a dropped index must be rebuilt over all stored documents.
const INDEX_BUILD_TIMEOUT: Duration = Duration::from_secs(3_600);
/// The indexes that startup, publishing and claiming do not need. Without them, purges and admin queries are slower.
const OPTIONAL: [&str; 7] = [
    "dead",
    "unannounced",
    "age",
    "dead_order",
    "failing",
    "history",
    "idle",
];

impl Schema {
    pub(crate) async fn setup(self: &Arc<Self>, goal: Goal) -> Result<()> {
        self.db.connections.hello().await?;
        self.check_shard_keys().await?;
        let marker = self.schema_marker().await?;
        for (collection, _) in self.layout() {
            self.indexes(collection).await?;
        }
        self.check_collections_without_indexes().await?;
        let is_newer = marker.revision > REVISION;
        let (mut deferred, mut names) = (Vec::new(), Vec::new());
        for (collection, mut wanted) in self.layout() {
            let found = self.indexes(collection).await?;
            if is_newer {
                // A newer release set up these collections, so keep its index definitions and create only missing
                // indexes.
                wanted.retain(|index| is_missing(index, &found));
            }
            // On an existing collection, optional indexes are built in the background. A new one gets all indexes at
            // once.
            if goal == Goal::Usable && !found.is_empty() {
                let optional = wanted.extract_if(.., |index| is_optional(index));
                let missing = Vec::from_iter(optional.filter(|index| is_missing(index, &found)));
                names.extend(missing.iter().map(|index| name_of(index).to_owned()));
                deferred.push((collection, missing));
            }
            self.create_indexes(collection, wanted).await?;
        }
        if marker.is_behind(REVISION) {
            match self.raise_marker().await {
                // The database user may lack the privilege to write to `meta`, which records the schema revision.
                // Continue, because the store also works without that record.
                Err(error) if code_in(&error) == Some(UNAUTHORIZED) => {}
                raised => raised?,
            }
        }
        let schema = Arc::clone(self);
        let rest = async move {
            for (collection, indexes) in deferred {
                schema.create_indexes(collection, indexes).await?;
            }
            Ok(())
        };
        self.optional_steps.start(&names, Box::pin(rest)).await;
        let warn =
            || async { tracing::warn!("still copying the events of the TypeScript package") };
        warn_while_slow(Box::pin(self.upgrade()), warn).await
    }

    /// Builds the indexes, which also creates the collection if it is missing. If transactions created it implicitly
    /// instead, concurrent ones would conflict.
    async fn create_indexes(&self, collection: Collection, indexes: Vec<Document>) -> Result<()> {
        if indexes.is_empty() {
            return Ok(());
        }
        let collection: String = self.db.connections.name_of(collection);
        let names = Vec::from_iter(indexes.iter().map(name_of)).join(", ");
        // By default, an index build waits for every voting member, so it would hang while one member is down.
        let create =
            doc! { "createIndexes": &collection, "indexes": indexes, "commitQuorum": "majority" };
        let mut commands = self
            .db
            .connections
            .commands("create the collections")
            .with_timeout(INDEX_BUILD_TIMEOUT);
        let warn = || async {
            tracing::warn!(
                collection,
                indexes = names,
                "still building indexes, which takes long on a large collection, waits for its open transactions and needs a majority of the replica set"
            );
        };
        warn_while_slow(Box::pin(commands.write(create)), warn)
            .await
            .map(drop)
    }

    async fn check_collections_without_indexes(&self) -> Result<()> {
        if self.db.options.scheduling {
            self.indexes(Collection::RATE_LIMITS).await?;
        }
        match self.indexes(Collection::META).await {
            // A user that only publishes needs no more than `find` on it.
            Err(error) if code_in(&error) == Some(UNAUTHORIZED) => Ok(()),
            listed => listed.map(drop),
        }
    }

    /// Returns the expected indexes that do not exist, as `collection.index`. An index that is still being built counts
    /// as existing.
    pub(crate) async fn missing_index_names(&self) -> Result<Vec<String>> {
        let mut names = Vec::new();
        for (collection, wanted) in self.layout() {
            let found = self.indexes(collection).await?;
            let missing = wanted.iter().filter(|index| is_missing(index, &found));
            let collection: String = self.db.connections.name_of(collection);
            names.extend(missing.map(|index| format!("{collection}.{}", name_of(index))));
        }
        Ok(names)
    }

    pub(crate) async fn verify(&self) -> Result<()> {
        self.db.connections.require_supported().await?;
        self.schema_marker().await?;
        self.check_collections_without_indexes().await?;
        for (collection, wanted) in self.layout() {
            let found = self.indexes(collection).await?;
            let mut required = wanted.iter().filter(|index| !is_optional(index));
            let problem = match required.find(|index| is_missing(index, &found)) {
                _ if found.is_empty() => "does not exist".to_owned(),
                Some(index) => format!("lacks its index `{}`", name_of(index)),
                None => continue,
            };
            let flag: &str = if collection == Collection::TIMERS {
                " --timers"
            } else {
                ""
            };
            return Err(Error::configuration(format!(
                "the collection `{}` {problem}: call `setup`, or run `relaybus setup{flag}`",
                self.db.connections.name_of(collection)
            )));
        }
        Ok(())
    }

    /// Lists a collection's indexes. Fails if the collection has a default collation, under which different keys or ids
    /// could compare as equal. The built-in index `_id_` inherits that collation, and so reveals it.
    pub(crate) async fn indexes(&self, collection: Collection) -> Result<Vec<Bson>> {
        let collection: String = self.db.connections.name_of(collection);
        let list = doc! { "listIndexes": &collection };
        let listed = self.db.connections.run("list the indexes", TIMEOUT, list);
        let result = match listed.await {
            Err(error) if code_in(&error) == Some(NO_COLLECTION) => return Ok(Vec::new()),
            result => result?,
        };
        let cursor = result.get_document("cursor").map_err(malformed)?;
        let indexes: Vec<Bson> = cursor.get_array("firstBatch").map_err(malformed)?.clone();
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

    fn layout(&self) -> Vec<(Collection, Vec<Document>)> {
        let failing = doc! {
            "name": "failing", "key": { "h": 1, "d": 1, "n": 1 },
            "partialFilterExpression": { "a": { "$gt": 0 }, "d": { "$exists": true } },
        };
        let mut outbox = vec![
            partial("next", &["h", "u", "l", "n"], &["u"]),
            partial("next_keyed", &["h", "d", "l", "n"], &["d"]),
            partial("order", &["h", "k", "n", "l"], &["k", "l"]),
            partial("dead", &["x"], &["x"]),
            partial("unannounced", &["y", "x", "n"], &["x"]),
            partial("age", &["at", "n"], &["at"]),
            partial("errors", &["h", "e", "x", "n"], &["e"]),
            partial("dead_order", &["h", "n", "e", "x"], &["e", "n"]),
            failing,
        ];
        if self.db.options.history {
            outbox.push(partial("history", &["z", "h"], &["z", "h"]));
        }
        if self.db.options.scheduling {
            // Only claims from priority and tenant queues should use this index. The server considers a partial index
            // only for queries whose filter implies the index's condition. Every delivery has the field `n`, so
            // requiring `n` excludes no delivery, but it excludes the other claims' queries, which do not filter on
            // `n`.
            outbox.push(partial("queued", &["h", "q", "u", "l", "n"], &["u", "n"]));
        }
        let idle =
            doc! { "name": "idle", "key": { "x": 1 }, "expireAfterSeconds": IDLE_KEY_SECONDS };
        let mut layout = vec![
            (Collection::OUTBOX, outbox),
            (Collection::SESSIONS, vec![unique("own", &["own"])]),
            (Collection::KEYS, vec![idle]),
            (
                Collection::PAUSES,
                vec![unique("target", &["h", "tenant", "k"])],
            ),
            (
                Collection::ACTIONS,
                vec![
                    unique("plan", &["plan"]),
                    doc! { "name": "unfinished", "key": { "finished": 1, "_id": -1 }, "partialFilterExpression": { "finished": false } },
                ],
            ),
            (
                Collection::REPORTS,
                vec![unique("report", &["kind", "at", "name"])],
            ),
        ];
        if self.db.options.timers {
            let due = doc! { "name": "due", "key": { "d": 1, "_id": 1 } };
            layout.push((Collection::TIMERS, vec![due]));
        }
        layout
    }
}

fn name_of(index: &Document) -> &str {
    index.get_str("name").unwrap_or_default()
}

fn is_optional(index: &Document) -> bool {
    OPTIONAL.contains(&name_of(index))
}

fn is_missing(index: &Document, found: &[Bson]) -> bool {
    let mut found = found.iter().filter_map(Bson::as_document);
    !found.any(|found| {
        ["name", "unique"]
            .iter()
            .all(|part| found.get(part) == index.get(part))
    })
}

/// Returns the definition of a partial index on `key` that contains only the documents with all fields in `having`.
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
