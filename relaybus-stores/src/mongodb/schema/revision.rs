//! The schema revision. One document in `meta` records the revision of the collections.

use mongodb::bson::doc;
use relaybus::Result;

use super::Schema;
use crate::mongodb::connection::Collection;
use crate::mongodb::connection::commands::Query;
use crate::mongodb::encoding::documents::number_at;
use crate::mongodb::error::meta_error;
use crate::revision::{FIRST_RECORDED, MINIMUM_READER, REVISION, SchemaVersion};

const READING: &str = "read the schema revision";

impl Schema {
    /// Reads the schema revision of the collections, and fails if this code is too old for it. Collections that release
    /// 0.2.0 created have no revision document, and count as that release's revision.
    pub(crate) async fn schema_marker(&self) -> Result<SchemaVersion> {
        let connections = &self.db.connections;
        let query = Query::on(Collection::META, doc! { "_id": "schema" });
        let found = connections.commands(READING).fetch(vec![query]).await;
        let found = found.map_err(|error| meta_error(connections, error))?;
        let field = |name: &str| number_at(found.first()?, name);
        let version = field("version").unwrap_or(FIRST_RECORDED);
        let marker = SchemaVersion::new(version, field("revision"));
        let meta: String = connections.name_of(Collection::META);
        marker.require_reader(REVISION, &format!("the collections beside `{meta}`"))?;
        Ok(marker)
    }

    /// Records this code's schema revision and the oldest revision that may start on these
    /// collections. A higher stored value is kept.
    pub(crate) async fn raise_marker(&self) -> Result<()> {
        let raise = doc! { "$max": { "version": MINIMUM_READER, "revision": REVISION } };
        let update = doc! { "q": { "_id": "schema" }, "u": raise, "upsert": true };
        let command =
            doc! { "update": self.db.connections.name_of(Collection::META), "updates": [update] };
        let mut commands = self.db.connections.commands("record the schema revision");
        commands.write(command).await.map(|_| ())
    }
}
