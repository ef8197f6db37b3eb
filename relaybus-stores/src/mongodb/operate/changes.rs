//! The changes that admin actions make to deliveries. Each action returns the number of affected deliveries.
//!
//! Each change runs in a transaction (a *step*) that first reads and checks the delivery. The write then filters only
//! by `_id`, and need not repeat the checks: if the delivery has changed since the read, the write fails with a write
//! conflict.

use std::collections::HashMap;
use std::time::Duration;

use mongodb::bson::{Bson, Document, RawDocumentBuf, doc};
use relaybus::event::{EventId, Headers};
use relaybus::registry::HandlerId;
use relaybus::store::operate::{Change, Delivery};
use relaybus::{Result, clock::Timestamp};

use super::sessions::holders_of;
use crate::mongodb::connection::Collection;
use crate::mongodb::connection::commands::{Commands, id_parts};
use crate::mongodb::dispatch::settle::{dead_letter_update, park_update};
use crate::mongodb::encoding::documents::{
    Row, bucket_of, due_field, event_id, lane, queue_fields, separate_id,
};
use crate::mongodb::error::malformed;
use crate::mongodb::retention::removal::remove_unhandled;

pub(super) async fn requeue(
    commands: &mut Commands<'_>,
    letters: &[(Delivery, Timestamp)],
    now: Timestamp,
) -> Result<usize> {
    let named = letters.iter().map(|(letter, _)| letter).collect();
    let mut changes = Vec::new();
    let found = unchanged(commands, named).await?;
    for (row, (letter, due_at)) in found.into_iter().zip(letters) {
        if let Some(row) = row.filter(is_dead) {
            let update = requeue_update(letter.id.event_id(), &row, *due_at, now);
            changes.push((doc! { "_id": &row.id }, update));
        }
    }
    commands.update(changes).await
}

pub(super) async fn discard(
    commands: &mut Commands<'_>,
    deliveries: &[Delivery],
    has_status: fn(&Row) -> bool,
) -> Result<usize> {
    let found = unchanged(commands, deliveries.iter().collect());
    let rows = found.await?.into_iter().flatten().filter(has_status);
    remove_unhandled(commands, rows.collect()).await
}

/// Applies [`Change::RunNow`] and [`Change::GiveUp`], with as many commands for a page of them as for one. A longer transaction
/// could conflict at every try, because workers claim the retries that become due meanwhile.
pub(super) async fn change_retries(
    commands: &mut Commands<'_>,
    changes: &[(Change, Timestamp)],
) -> Result<usize> {
    let named = changes.iter().filter_map(|(change, _)| retry_of(change));
    let found = unchanged(commands, named.collect()).await?;
    let mut updates = Vec::new();
    for (row, &(ref change, now)) in found.into_iter().zip(changes) {
        let Some(row) = row.filter(is_pending) else {
            continue;
        };
        let due: &str = due_field(row.key.as_ref());
        let update = match change {
            Change::GiveUp(one, error, true) => park_update(one.id.handler(), row.due, error, now),
            Change::GiveUp(one, error, _) => dead_letter_update(one.id.handler(), due, error, now),
            _ if row.due <= now.as_micros() => continue,
            _ => {
                doc! { "$set": { due: now.as_micros() }, "$unset": { "y": 1 }, "$inc": { "c": 1_i64 } }
            }
        };
        updates.push((doc! { "_id": row.id }, update));
    }
    commands.update(updates).await
}

/// The delivery of a change that [`change_retries`] applies.
pub(super) fn retry_of(change: &Change) -> Option<&Delivery> {
    match change {
        Change::RunNow(one) | Change::GiveUp(one, ..) => Some(one),
        _ => None,
    }
}

pub(super) async fn deliver(
    commands: &mut Commands<'_>,
    handler: &HandlerId,
    events: &[EventId],
    claims: i64,
    now: Timestamp,
) -> Result<usize> {
    let ids = events.iter().map(event_id).collect();
    let fields = doc! { "n": 1, "t": 1, "k": 1, "ko": 1, "b": 1, "hs": 1, "da": 1, "hd": 1 };
    let (mut deliveries, mut gains) = (Vec::new(), Vec::new());
    for found in commands.by_ids(Collection::OUTBOX, ids, fields).await? {
        let mut row = Row::read(&found).map_err(malformed)?;
        let accepts: bool = !row.is_erased() && !row.handlers.contains(handler);
        let Some(event) = row.event_id.filter(|_| accepts) else {
            continue;
        };
        // The join of the first delivery has given the event a key and a later position. A new delivery joins on its own,
        // and a microsecond keeps it ahead of the events with the same due time that have not moved yet.
        let has_moved: bool = row.unordered_key.is_some() && row.key.take().is_some();
        let lead = Duration::from_micros(has_moved.into());
        let due_at = row.delayed_until.map_or(now, |at| at.before(lead));
        let bucket = i32::from(bucket_of(lane(
            &event,
            row.key.as_ref().or(row.unordered_key.as_ref()),
        )));
        let mut pending = doc! { due_field(row.key.as_ref()): due_at.as_micros(), "l": bucket };
        if due_at > now {
            pending.insert("y", true);
        }
        if claims > 0 {
            pending.insert("c", claims);
        }
        let mut shared = Document::try_from(found).map_err(malformed)?;
        shared.remove("hs");
        shared.remove("da");
        if has_moved {
            shared.remove("k");
        }
        if let (Some(Bson::String(headers)), None) = (shared.remove("hd"), &row.key) {
            let (queue, tenant) = queue_fields(&Headers::stored(headers));
            if let Some(queue) = queue {
                pending.insert("q", queue.as_str());
            }
            if let Some(tenant) = tenant {
                pending.insert("tn", tenant);
            }
        }
        let shared = RawDocumentBuf::try_from(&shared).map_err(malformed)?;
        deliveries.push(copy_for(shared, &event, handler, pending)?);
        gains.push(row.id);
    }
    commands.insert(&deliveries).await?;
    let gain = |ids| {
        (
            doc! { "_id": { "$in": ids } },
            doc! { "$push": { "hs": handler.as_str() } },
        )
    };
    commands
        .update(id_parts(gains).into_iter().map(gain).collect())
        .await
}

/// Reads the current document of each delivery. An entry is `None` if the delivery's position or claim counter has
/// changed since the admin query returned it, or if a session holds it.
async fn unchanged(
    commands: &mut Commands<'_>,
    deliveries: Vec<&Delivery>,
) -> Result<Vec<Option<Row>>> {
    let mut ids = Vec::new();
    for Delivery { id, .. } in &deliveries {
        let separate = separate_id(id.event_id(), id.handler());
        ids.extend([event_id(id.event_id()), separate]);
    }
    let found = commands.row_states(ids).await?;
    let holders = holders_of(commands, &found).await?;
    // Compare the position (the number that orders stored events) too. If an event was purged and published again
    // under the same id, only its new position may distinguish it from the one that the operator selected.
    let mut free: HashMap<_, _> = found
        .into_iter()
        .filter(|row| holders.of(row).is_none())
        .filter_map(|row| Some(((row.delivery_id()?, row.position, row.claims), row)))
        .collect();
    Ok(deliveries
        .iter()
        .map(|one| free.remove(&(one.id.clone(), one.position, one.claims)))
        .collect())
}

pub(super) fn is_dead(row: &Row) -> bool {
    row.died_at.is_some()
}

pub(super) fn is_pending(row: &Row) -> bool {
    row.bucket.is_some() && !is_dead(row)
}

/// Returns the update that makes a dead letter pending and resets its attempt count.
fn requeue_update(event: &EventId, row: &Row, due_at: Timestamp, now: Timestamp) -> Document {
    let bucket = i32::from(bucket_of(lane(event, row.key.as_ref())));
    let mut pending = doc! { due_field(row.key.as_ref()): due_at.as_micros(), "l": bucket };
    let mut unset = doc! { "x": 1, "e": 1, "v": 1, "pv": 1, "a": 1 };
    if due_at > now {
        pending.insert("y", true);
    } else {
        unset.insert("y", 1);
    }
    doc! { "$set": pending, "$unset": unset, "$inc": { "c": 1_i64 } }
}

/// Builds the document for a delivery of `event` to `handler` that is stored separately from the event. It has the
/// fields of `original`, overridden by those of `changed`.
pub(super) fn copy_for(
    original: RawDocumentBuf,
    event: &EventId,
    handler: &HandlerId,
    changed: Document,
) -> Result<RawDocumentBuf> {
    let mut copy = Document::try_from(original).map_err(malformed)?;
    copy.extend(doc! { "_id": separate_id(event, handler), "h": handler.as_str() });
    copy.extend(changed);
    RawDocumentBuf::try_from(&copy).map_err(malformed)
}
