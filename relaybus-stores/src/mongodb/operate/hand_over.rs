//! The hand-over action, which reassigns the deliveries of one handler to another.
//!
//! The first delivery of an event is normally stored in the event's document, and is updated in place. Any other has
//! its own document with the handler in its `_id`, so it is copied and then deleted.
//!
//! A concurrent purge must notice a hand-over and keep the event. Each hand-over therefore increments the event's
//! counter `g`, which the purge compares. Comparing the event's list of handlers would not be enough, because a second
//! hand-over can restore the original list.
//!
//! No worker may claim the deliveries during the hand-over. A claim does not write a delivery, so no write conflict
//! would reveal it. The hand-over's transaction therefore locks all buckets of the old handler: it inserts and deletes
//! a dummy session document that owns them, and a unique index allows only one owner per bucket. If a session has
//! acquired one of the buckets since the transaction's snapshot, the transaction conflicts and is retried. A session
//! that tries to acquire one after the insert waits for the commit.

use std::collections::HashSet;

use mongodb::bson::{Document, RawDocumentBuf, doc, oid::ObjectId};
use relaybus::Result;
use relaybus::registry::HandlerId;

use super::changes::copy_for;
use crate::mongodb::connection::Collection;
use crate::mongodb::connection::commands::{Commands, Query};
use crate::mongodb::dispatch::lease::document::{bucket_id, peers};
use crate::mongodb::encoding::documents::{BUCKETS, Row, event_id, separate_id};
use crate::mongodb::error::malformed;
use crate::mongodb::retention::removal::remove;

/// Reassigns up to `limit` deliveries from the handler `from` to `to`, and returns how many it removed from `from`,
/// including duplicates that it deleted because `to` already had the event. Returns `None`, and changes nothing,
/// while any session runs the handler `from`.
pub(super) async fn hand_over(
    commands: &mut Commands<'_>,
    from: &HandlerId,
    to: &HandlerId,
    limit: usize,
) -> Result<Option<usize>> {
    // If both are the same handler, every delivery would look like a duplicate for `to` and would be deleted.
    if from == to {
        return Ok(Some(0));
    }
    let sessions = peers(commands).await?;
    if sessions.iter().any(|peer| peer.handlers.contains(from)) {
        return Ok(None);
    }
    hold_buckets(commands, from).await?;
    let next = next_to_hand_over(commands, from, limit.max(1)).await?;
    // Find out which of these events the new handler `to` already has. The event's document lists its handlers, but
    // another program may have deleted that document. So also look for a separate delivery document of `to`. If one
    // existed unnoticed, inserting the reassigned delivery would fail, because both have the same `_id`.
    let events = next.iter().filter_map(|(row, _)| row.event_id.as_ref());
    let ids = events
        .flat_map(|event| [event_id(event), separate_id(event, to)])
        .collect();
    let (mut had, mut changes) = (HashSet::new(), Vec::new());
    for known in commands.row_states(ids).await? {
        if !known.is_separate() {
            let update = hand_over_update(&known, from, to);
            changes.push((doc! { "_id": &known.id }, update));
        }
        if known.is_separate() || known.handlers.contains(to) {
            had.extend(known.event_id);
        }
    }
    let (mut affected, mut copies, mut removed) = (0, Vec::new(), Vec::new());
    for (row, document) in next {
        let Some(event) = &row.event_id else {
            continue;
        };
        affected += 1;
        let moved = doc! { "h": to.as_str(), "c": row.claims.saturating_add(1) };
        if had.contains(event) {
            removed.push(row);
        } else if row.is_separate() {
            copies.push(copy_for(document, event, to, moved)?);
            removed.push(row);
        } else {
            changes.push((doc! { "_id": row.id }, doc! { "$set": moved }));
        }
    }
    commands.update(changes).await?;
    remove(commands, removed).await?;
    commands.insert(&copies).await?;
    Ok(Some(affected))
}

async fn hold_buckets(commands: &mut Commands<'_>, handler: &HandlerId) -> Result<()> {
    let (sessions, id) = (Collection::SESSIONS, ObjectId::new());
    let all: Vec<_> = (0..)
        .take(BUCKETS)
        .map(|bucket| bucket_id(handler, bucket))
        .collect();
    let take = doc! { "_id": id, "own": all };
    let release = vec![doc! { "q": { "_id": id }, "limit": 1 }];
    commands.insert_one(sessions, take).await?;
    commands.write_all("delete", sessions, release).await?;
    Ok(())
}

/// Returns up to `limit` pending or dead deliveries of `from`. For each key, the earliest pending deliveries come
/// first, so that a partial hand-over preserves the key's order.
async fn next_to_hand_over(
    commands: &mut Commands<'_>,
    from: &HandlerId,
    limit: usize,
) -> Result<Vec<(Row, RawDocumentBuf)>> {
    let any = doc! { "$gte": i64::MIN };
    let mut next = Vec::new();
    for (index, mut filter, order) in [
        ("next", doc! { "u": &any }, doc! { "u": 1 }),
        (
            "order",
            doc! { "k": { "$gte": "" }, "l": &any },
            doc! { "k": 1, "n": 1 },
        ),
        ("dead_order", doc! { "e": &any, "n": &any }, doc! { "n": 1 }),
    ] {
        filter.insert("h", from.as_str());
        let first = Query::outbox(filter)
            .top(limit, order)
            .then(doc! { "$unset": ["p", "hd"] });
        for document in commands.fetch_hinted(index, first).await? {
            let row = Row::read(&document).map_err(malformed)?;
            // A dead letter that parks its key is found twice: by key (the index `order`) and among the dead
            // letters (`dead_order`). Take it only from `order`, so that it moves in its key's order.
            if index == "order" || !row.is_parked() {
                next.push((row, document));
            }
        }
    }
    next.sort_by_key(|(row, _)| row.position);
    next.truncate(limit);
    Ok(next)
}

fn hand_over_update(event: &Row, from: &HandlerId, to: &HandlerId) -> Document {
    let others = event.handlers.iter().filter(|id| ![from, to].contains(id));
    let handlers: Vec<&str> = others.chain([to]).map(HandlerId::as_str).collect();
    doc! { "$set": { "hs": handlers }, "$addToSet": { "ho": from.as_str() }, "$inc": { "g": 1_i64 } }
}
