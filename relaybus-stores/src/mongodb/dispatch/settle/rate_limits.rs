//! The collection `rate_limits`. Each document limits a handler, or one tenant of a handler, until the time in its
//! field `until`.
//!
//! Rate limits are not stored in the collection `pauses`, because a worker that still runs relaybus 0.2.0 would read
//! such a document as a permanent pause of the whole handler.

use mongodb::bson::{Document, RawDocument, doc};
use relaybus::store::{RateLimit, Settlement};
use relaybus::{Result, clock::Timestamp, registry::HandlerId};

use crate::mongodb::connection::Collection;
use crate::mongodb::connection::commands::{Commands, Query};
use crate::mongodb::dispatch::Sessions;
use crate::mongodb::encoding::documents::number_at;
use crate::mongodb::error::{UNAUTHORIZED, code_in};

impl Sessions {
    /// Lists the stored rate limits for an operator. If scheduling is off, the operator's database user may lack access
    /// to this collection, so an authorization error yields an empty list.
    pub(crate) async fn list_rate_limits(&self) -> Result<Vec<RateLimit>> {
        let mut commands = self.db.connections.commands("list rate limits");
        match commands.fetch(vec![all_rate_limits()]).await {
            Ok(found) => Ok(found.iter().filter_map(|one| rate_limit_in(one)).collect()),
            Err(error) if !self.db.options.scheduling && code_in(&error) == Some(UNAUTHORIZED) => {
                Ok(Vec::new())
            }
            Err(error) => Err(error),
        }
    }

    /// Deletes a handler's rate limits, and returns how many it had.
    pub(crate) async fn end_rate_limits(
        &self,
        commands: &mut Commands<'_>,
        handler: &HandlerId,
    ) -> Result<usize> {
        // `commands` runs in an admin action's transaction, and the database user may lack access to this collection.
        // Check for limits outside that transaction first, because an authorization error inside it would abort it.
        let limits = self.list_rate_limits().await?;
        if !limits.iter().any(|limit| limit.handler == *handler) {
            return Ok(0);
        }
        let all = doc! { "q": { "_id.h": handler.as_str() }, "limit": 0 };
        commands
            .write_all("delete", Collection::RATE_LIMITS, vec![all])
            .await
    }
}

/// Stores the rate limits that these settlements carry, and deletes expired ones.
pub(crate) async fn add_rate_limits(
    commands: &mut Commands<'_>,
    settlements: &[Settlement],
    now: Timestamp,
) -> Result<()> {
    let limits = settlements
        .iter()
        .filter_map(|settlement| settlement.rate_limit.as_ref());
    let upserts: Vec<Document> = limits
        .map(|limit| {
            let id = doc! { "h": limit.handler.as_str(), "t": limit.tenant_text() };
            doc! { "q": { "_id": id }, "u": { "$max": { "until": limit.until.as_micros() } }, "upsert": true }
        })
        .collect();
    if upserts.is_empty() {
        return Ok(());
    }
    let expired = doc! { "q": { "until": { "$lt": now.as_micros() } }, "limit": 0 };
    commands
        .write_all("delete", Collection::RATE_LIMITS, vec![expired])
        .await?;
    commands
        .write_all("update", Collection::RATE_LIMITS, upserts)
        .await
        .map(drop)
}

pub(crate) fn all_rate_limits() -> Query {
    Query::on(Collection::RATE_LIMITS, doc! {}).then(doc! { "$set": { "is": "limit" } })
}

pub(crate) fn rate_limit_in(document: &RawDocument) -> Option<RateLimit> {
    let id = document.get_document("_id").ok()?;
    let handler = HandlerId::stored(id.get_str("h").ok()?.to_owned());
    let until = Timestamp::from_micros(number_at(document, "until")?);
    Some(RateLimit::new(handler, id.get_str("t").ok()?, until))
}
