//! Reads from the priority and tenant queues of scheduled handlers. The dispatcher chooses the queues and remembers how
//! far it has read each.
//!
//! These queries must use the index `queued`, but cannot have index hints, because a dispatch cycle combines all its
//! queries into one command. They therefore sort by the queue name `q`. Only that index provides this order, so
//! MongoDB's query planner prefers it.

use mongodb::bson::{Bson, RawDocument, doc};
use relaybus::store::queues::{QueueClaim, QueueEntry, QueueId, QueueSearch, SEARCH_STEP};
use relaybus::{Result, clock::Timestamp};

use crate::mongodb::connection::commands::Query;
use crate::mongodb::dispatch::Sessions;
use crate::mongodb::dispatch::lease::session::MongoSession;
use crate::mongodb::encoding::documents::{id_of, long, number_at};

impl Sessions {
    /// Returns the first delivery of each queue whose name sorts after `after`. The server skips from queue to queue in
    /// the index, instead of reading every entry.
    pub(super) async fn first_of_queues(
        &self,
        session: &MongoSession,
        search: &QueueSearch,
        after: &QueueId,
    ) -> Result<Vec<QueueEntry>> {
        let mut commands = self.commands(session, "claim deliveries");
        let of = |queue: Bson| {
            let any = doc! { "$gte": i64::MIN };
            let filter = doc! { "h": search.handler.as_str(), "q": queue, "u": &any, "n": any };
            Query::outbox(filter).then(doc! { "$sort": { "h": 1, "q": 1, "u": 1 } })
        };
        let named = of(doc! { "$gt": after.as_str() }.into())
            .then(doc! { "$group": { "_id": "$q", "u": { "$first": "$u" } } })
            .top(SEARCH_STEP, doc! { "_id": 1 })
            .then(doc! { "$project": { "q": "$_id", "u": 1 } });
        let mut found = commands.fetch_hinted("queued", named).await?;
        // Deliveries in the default queue have no field `q`, so they need their own query.
        if *after < QueueId::default() {
            let first = of(Bson::Null)
                .then(doc! { "$limit": 1 })
                .then(doc! { "$project": { "u": 1 } });
            found.extend(commands.fetch_hinted("queued", first).await?);
        }
        let mut entries: Vec<QueueEntry> = found.iter().filter_map(|one| entry_in(one)).collect();
        entries.sort_by(|one, other| one.queue.cmp(&other.queue));
        entries.truncate(SEARCH_STEP);
        Ok(entries)
    }
}

/// Builds one query for each queue that the claim reads. Builds none if the handler is paused or the session claims
/// from none of its buckets.
pub(super) fn queue_reads(session: &MongoSession, claim: &QueueClaim, now: i64) -> Vec<Query> {
    let handler = session.handlers.get(&claim.handler).filter(|handler| {
        !handler.buckets.active().is_empty() && !session.paused.set.blocks(&claim.handler, None)
    });
    let Some(handler) = handler else {
        return Vec::new();
    };
    let held: Vec<Bson> = handler.held.unkeyed.values().map(id_of).collect();
    let reads = claim
        .reads
        .iter()
        .filter(|read| read.limit > 0)
        .map(|read| {
            let queue = (read.queue != QueueId::default()).then(|| read.queue.as_str());
            let from = read
                .after
                .map_or(i64::MIN, |(due_at, _)| due_at.as_micros());
            let mut filter = doc! {
                "h": claim.handler.as_str(), "q": queue, "u": { "$gte": from, "$lte": now },
                "l": { "$in": handler.active_buckets() }, "n": { "$gte": i64::MIN },
            };
            if !held.is_empty() {
                filter.insert("_id", doc! { "$nin": &held });
            }
            if !claim.skipped_tenants.is_empty() {
                filter.insert("tn", doc! { "$nin": &claim.skipped_tenants });
            }
            Query::outbox(filter).top(read.limit, doc! { "h": 1, "q": 1, "u": 1, "l": 1, "n": 1 })
        });
    reads.collect()
}

/// Builds the query for a handler's oldest due deliveries without a key, from which the dispatcher learns which
/// queues have work. The dispatcher can request several such searches, which share one command, so each result is
/// tagged with `index`, the number of its search.
pub(super) fn oldest_queued(search: &QueueSearch, index: usize, now: i64) -> Query {
    let fields =
        doc! { "_id": 0, "is": "queued", "search": { "$literal": long(index) }, "q": 1, "u": 1 };
    Query::outbox(doc! { "h": search.handler.as_str(), "u": { "$lte": now } })
        .top(SEARCH_STEP, doc! { "u": 1 })
        .then(doc! { "$project": fields })
}

pub(super) fn entry_in(document: &RawDocument) -> Option<QueueEntry> {
    let queue = document
        .get_str("q")
        .map(QueueId::stored)
        .unwrap_or_default();
    let due = Timestamp::from_micros(number_at(document, "u")?);
    Some(QueueEntry::new(queue, due))
}
