//! The collection `rate_limits`. Each document limits a handler, or one tenant of a handler, until the time in its
//! field `until`.

use mongodb::bson::{Document, RawDocument, doc};
use relaybus::store::{RateLimit, Settlement};
use relaybus::{Result, clock::Timestamp, registry::HandlerId};

use crate::mongodb::connection::Collection;
use crate::mongodb::connection::commands::{Commands, Query};
use crate::mongodb::encoding::documents::number_at;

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
