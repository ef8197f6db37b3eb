//! Checks the shard keys of the store's collections.
//!
//! # Invariant
//!
//! A claim sees all deliveries that one transaction has stored, or none, whichever shards hold them.
//!
//! Risks on a sharded cluster, and how each is prevented:
//! - *One shard responds before a commit and another after it*, which would leave a gap in a key's run. Runs are
//!   therefore read in one snapshot.
//! - *A delivery is visible before its event*, and would be dead-lettered. Events are therefore read in a later
//!   snapshot than their deliveries.
//! - *Documents move between shards while several deliveries are completed*, so the write could miss one. Such
//!   completions are therefore written in a transaction.
//! - *An update changes a field of the shard key*, which MongoDB rejects, or *two shards store the same `_id`*. The bus
//!   therefore fails to start with any shard key but `_id`.

use mongodb::bson::{Document, doc};
use relaybus::__private::Escaped;
use relaybus::{Error, Result};

use super::Schema;
use crate::mongodb::connection::server::TIMEOUT;
use crate::mongodb::connection::{Collection, PRIMARY};

impl Schema {
    pub(crate) async fn check_shard_keys(&self) -> Result<()> {
        let timers = self.db.options.timers.then_some(Collection::TIMERS);
        let always = [Collection::OUTBOX, Collection::KEYS];
        for collection in always.into_iter().chain(timers) {
            let collection: String = self.db.connections.name_of(collection);
            let Some(key) = self.shard_key(&collection).await else {
                continue;
            };
            if !key.keys().eq(["_id"]) {
                return Err(Error::configuration(format!(
                    "the collection `{collection}` has the shard key `{key}`, under which ids are unique only within a shard and updates can fail: reshard it by `{{ _id: \"hashed\" }}`"
                )));
            }
        }
        Ok(())
    }

    /// Reads the collection's shard key from the database `config`. Returns `None` if the collection is not sharded or
    /// the read fails, for example because the user lacks the privilege.
    async fn shard_key(&self, collection: &str) -> Option<Document> {
        let connections = &self.db.connections;
        if !connections.is_sharded() {
            return None;
        }
        let config = connections.database().client().database("config");
        let catalog = config.collection::<Document>("collections");
        let found = catalog
            .find_one(doc! { "_id": format!("{}.{collection}", connections.database().name()) });
        let found = found.selection_criteria(PRIMARY).into_future();
        match connections.call("read a shard key", TIMEOUT, found).await {
            Ok(found) => found?.get_document("key").ok().cloned(),
            Err(error) => {
                tracing::debug!(error = %Escaped(&error), collection, "could not check the shard key");
                None
            }
        }
    }
}
