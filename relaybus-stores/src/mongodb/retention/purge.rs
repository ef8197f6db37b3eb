//! Retention: deletes old dead letters, and old events whose deliveries have all completed.
//!
//! A purge works in steps. Each step examines one batch of old events, and the next step resumes after that batch.
//! Events that must be kept therefore cannot block the purge of later ones, and no step reads a whole backlog.
//!
//! - *A concurrent publish adds a handler to the event.* That extends the event's list of handlers, and the delete
//!   matches only if the list still has the length that the purge read.
//! - *A delivery is concurrently reassigned to another handler.* That increments the event's hand-over counter, which
//!   the delete also compares.
//! - *Another purge deletes the event first, and its id is published again.* The delete repeats the age condition, so
//!   it does not match the new event.
//! - *A dead letter is concurrently requeued.* Dead letters are deleted in a transaction, which then conflicts.
//! - *A step is interrupted.* Completed deliveries are deleted before their event, so a later step finds the event
//!   again.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use mongodb::bson::{Bson, Document, doc};
use relaybus::store::{PurgeRequest, Purged, StoreTransaction};
use relaybus::{Result, clock::Timestamp};

use super::Retention;
use super::removal::remove_unhandled;
use crate::mongodb::connection::commands::{Commands, Query, id_parts, rows};
use crate::mongodb::connection::lock;
use crate::mongodb::encoding::documents::{Row, long, separate_id};
use crate::mongodb::transaction::retry_conflicts;

/// Where a purge resumes: the storage time and the position (the number that orders stored events) of the last event
/// that it examined. `None` starts from the oldest event.
pub(crate) type PurgeCursor = Option<(i64, i64)>;

/// Keeps a purge from deleting an event too early when the event's completion time is unknown.
///
/// Retention counts from an event's last completion. But if a delivery with its own document completes within this time
/// after its event was stored, the document is deleted, unless the completion history is kept. A purge then cannot know
/// when the delivery completed. It assumes the latest possible time, and deletes no event before its storage time plus
/// this slack plus the retention period.
pub(crate) const COMPLETION_SLACK: Duration = Duration::from_secs(3_600);

impl Retention {
    pub(crate) async fn purge_once(&self, request: &PurgeRequest) -> Result<Purged> {
        let (mut of_dead, mut of_events) = (*request, *request);
        (of_dead.completed_before, of_events.dead_before) = (None, None);
        let mut dead = Purged::default();
        if of_dead.dead_before.is_some() {
            dead = retry_conflicts(|| self.purge_in_transaction(&of_dead)).await?;
        }
        if dead.more {
            return Ok(dead);
        }
        let mut commands = self.db.connections.commands("purge");
        let (mut purged, cursor) = self.purge_by(&mut commands, &of_events).await?;
        self.set_cursor(cursor);
        purged.dead = dead.dead;
        Ok(purged)
    }

    async fn purge_in_transaction(&self, request: &PurgeRequest) -> Result<Purged> {
        let mut transaction = self.transactions.begin_internal(None).await?;
        let mut commands = transaction.commands("purge");
        let (purged, _) = self.purge_by(&mut commands, request).await?;
        transaction.commit().await?;
        Ok(purged)
    }

    /// Purges one batch of old dead letters and events. Also returns the cursor at which the next batch starts. The
    /// caller stores it only after the deletes have committed, so that a rolled-back batch is not skipped.
    pub(crate) async fn purge_by(
        &self,
        commands: &mut Commands<'_>,
        request: &PurgeRequest,
    ) -> Result<(Purged, PurgeCursor)> {
        let mut cursor = *lock(&self.purge_cursor);
        let limit = request.limit.clamp(1, self.db.options.purge_batch);
        let mut purged = Purged::default();
        if let Some(cutoff) = request.dead_before {
            purge_dead(commands, cutoff, limit, &mut purged).await?;
        }
        if let Some(cutoff) = request.completed_before.filter(|_| !purged.more) {
            let mut events = old_events(commands, cursor, cutoff, limit).await?;
            cursor = events
                .get(limit - 1)
                .and_then(|row| Some((row.stored_at?.as_micros(), row.position)));
            events.retain(|row| !(request.spares_waiting && row.handlers.is_empty()));
            purge_events(commands, events, cutoff, &mut purged).await?;
            purged.more = cursor.is_some();
        }
        Ok((purged, cursor))
    }
}

async fn purge_dead(
    commands: &mut Commands<'_>,
    cutoff: Timestamp,
    limit: usize,
    purged: &mut Purged,
) -> Result<()> {
    let old = doc! { "$lt": cutoff.as_micros() };
    let query = Query::outbox(doc! { "x": old, "l": null }).top(limit, doc! { "x": 1 });
    let only_ids = query.then(doc! { "$project": { "_id": 1, "h": 1, "c": 1 } });
    let dead = rows(commands.fetch(vec![only_ids]).await?)?;
    purged.more = dead.len() == limit;
    purged.dead = remove_unhandled(commands, dead).await? as u64;
    Ok(())
}

async fn old_events(
    commands: &mut Commands<'_>,
    after: PurgeCursor,
    cutoff: Timestamp,
    limit: usize,
) -> Result<Vec<Row>> {
    let (at, position) = after.unwrap_or((i64::MIN, i64::MIN));
    let old = cutoff.before(COMPLETION_SLACK).as_micros();
    let filter = doc! { "at": { "$gte": at, "$lt": old }, "$nor": [{ "at": at, "n": { "$lte": position } }] };
    let query = Query::outbox(filter).top(limit, doc! { "at": 1, "n": 1 });
    let fields = doc! { "at": 1, "n": 1, "hs": 1, "g": 1, "h": 1, "l": 1, "x": 1, "z": 1, "da": 1 };
    let projected = query.then(doc! { "$project": fields });
    rows(commands.fetch(vec![projected]).await?)
}

async fn purge_events(
    commands: &mut Commands<'_>,
    mut events: Vec<Row>,
    cutoff: Timestamp,
    purged: &mut Purged,
) -> Result<()> {
    let stays = |row: &Row| row.is_unfinished() || row.completed_at >= Some(cutoff);
    // A delivery that joins its key gets a new position, so its slack begins when it is due.
    let is_recent = |event: &Row| {
        event.delayed_until >= Some(cutoff.before(COMPLETION_SLACK))
            && event.handlers.len() > usize::from(event.completed_at.is_some())
    };
    events.retain(|event| !stays(event) && !is_recent(event));
    let ids = events.iter().flat_map(separate_ids).collect();
    let mut separate = commands.row_states(ids).await?;
    let kept: HashSet<_> = separate
        .iter()
        .filter(|row| stays(row))
        .map(|row| row.event_id.clone())
        .collect();
    events.retain(|row| !kept.contains(&row.event_id));
    separate.retain(|row| !kept.contains(&row.event_id));
    purged.records = events
        .iter()
        .chain(&separate)
        .filter(|row| row.handler.is_some())
        .count() as u64;
    let mut deletes = Vec::new();
    for ids in id_parts(separate.iter().map(|row| row.id.clone()).collect()) {
        deletes.push(doc! { "_id": { "$in": ids }, "z": { "$lt": cutoff.as_micros() } });
    }
    let old = doc! { "$lt": cutoff.before(COMPLETION_SLACK).as_micros() };
    for mut filter in unchanged(events) {
        filter.insert("at", &old);
        deletes.push(filter);
    }
    let deleted = commands.delete(deletes).await?;
    purged.events = deleted.saturating_sub(separate.len()) as u64;
    Ok(())
}

/// Returns filters that match these events, unless one has gained a handler or had a hand-over since it was read.
pub(super) fn unchanged(events: Vec<Row>) -> impl Iterator<Item = Document> {
    let mut groups: BTreeMap<(usize, Option<i64>), Vec<Bson>> = BTreeMap::new();
    for event in events {
        let version = (event.handlers.len(), event.hand_overs);
        groups.entry(version).or_default().push(event.id);
    }
    groups.into_iter().map(|((count, hand_overs), ids)| {
        doc! { "_id": { "$in": ids }, "hs": { "$size": long(count) }, "g": hand_overs }
    })
}

pub(crate) fn separate_ids(event: &Row) -> Vec<Bson> {
    let handlers = event.handlers.iter();
    handlers
        .filter_map(|handler| Some(separate_id(event.event_id.as_ref()?, handler)))
        .collect()
}
