//! Deletes deliveries that a transaction has read. If one has changed since, the transaction conflicts.

use mongodb::bson::{Document, doc};
use relaybus::{Result, store::RERUN_CLAIMS};

use crate::mongodb::connection::commands::{Commands, id_parts};
use crate::mongodb::encoding::documents::{Row, event_id, without_delivery};

/// Deletes deliveries that were not handled, and records that with their events.
pub(crate) async fn remove_unhandled(commands: &mut Commands<'_>, rows: Vec<Row>) -> Result<usize> {
    let record = |row: &Row| {
        let (event, handler) = (event_id(row.event_id.as_ref()?), row.handler.as_ref()?);
        Some((
            doc! { "_id": event },
            doc! { "$addToSet": { "rm": handler.as_str() } },
        ))
    };
    let records: Vec<(Document, Document)> = (rows.iter().filter(|row| row.claims < RERUN_CLAIMS))
        .filter_map(record)
        .collect();
    commands.update(records).await?;
    remove(commands, rows).await
}

/// Deletes deliveries but keeps their events. If a delivery has its own document, that document is deleted. If it is
/// embedded in its event's document, only the delivery's fields are removed.
pub(crate) async fn remove(commands: &mut Commands<'_>, rows: Vec<Row>) -> Result<usize> {
    let filters = |rows: Vec<Row>| -> Vec<Document> {
        let parts = id_parts(rows.into_iter().map(|row| row.id).collect());
        parts
            .into_iter()
            .map(|ids| doc! { "_id": { "$in": ids } })
            .collect()
    };
    let (separate, events) = rows.into_iter().partition(Row::is_separate);
    let changes = filters(events)
        .into_iter()
        .map(|filter| (filter, without_delivery()))
        .collect();
    Ok(commands.update(changes).await? + commands.delete(filters(separate)).await?)
}
