//! Collections of this store from before dead letters had error ids.
//!
//! Their two indexes of due times tell of them. The ids are written first, then the new indexes are
//! built, and the old ones go last: `verify` refuses what is half done, and the next `setup` goes on.

use mongodb::bson::doc;
use relaybus::Result;
use relaybus::store::operate::ErrorId;

use crate::mongodb::connection::commands::rows;
use crate::mongodb::error::{NO_INDEX, code_in};
use crate::mongodb::inner::Inner;

const UPGRADING: &str = "upgrade the collections";
const BATCH: usize = 1_000;

impl Inner {
    pub(crate) async fn outdated_indexes(&self) -> Result<Vec<String>> {
        let indexes = self.indexes(self.server.outbox.name()).await?;
        let names = indexes
            .iter()
            .filter_map(|index| index.as_document()?.get_str("name").ok());
        Ok(names
            .filter(|name| ["due", "due_keyed"].contains(name))
            .map(str::to_owned)
            .collect())
    }

    pub(crate) async fn add_error_ids(&self) -> Result<()> {
        let mut commands = self.server.to(UPGRADING);
        let mut from = i64::MIN;
        loop {
            let next = self
                .server
                .query(doc! { "x": { "$gte": from }, "e": null, "h": { "$type": "string" } })
                .first(BATCH, doc! { "x": 1 })
                .then(doc! { "$project": { "h": 1, "x": 1, "err": 1 } });
            let mut changes = Vec::new();
            for row in rows(commands.ask(vec![next]).await?)? {
                if let Some((handler, died_at)) = row.handler.zip(row.died_at) {
                    from = died_at.as_micros();
                    let kind = ErrorId::of(&handler, &row.error.unwrap_or_default());
                    changes.push((
                        doc! { "_id": row.id, "x": from },
                        doc! { "$set": { "e": kind.0 } },
                    ));
                }
            }
            if changes.is_empty() {
                return Ok(());
            }
            commands.update(changes).await?;
        }
    }

    pub(crate) async fn drop_indexes(&self, names: Vec<String>) -> Result<()> {
        for name in names {
            let command = doc! { "dropIndexes": self.server.outbox.name(), "index": name };
            // Another process may have been faster.
            if let Err(error) = self.server.to(UPGRADING).write(command).await
                && code_in(&error) != Some(NO_INDEX)
            {
                return Err(error);
            }
        }
        Ok(())
    }
}
