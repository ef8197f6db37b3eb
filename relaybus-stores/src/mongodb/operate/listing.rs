//! Lists deliveries and events.
//!
//! A delivery's document does not record that it is being processed, so that status is derived from the session
//! documents, which list their claimed deliveries. Caller input reaches a query only as a value in a filter, never as
//! an operator or a field name, so it cannot inject query syntax.

use std::collections::HashMap;

use mongodb::bson::spec::BinarySubtype;
use mongodb::bson::{Binary, Bson, Document, doc};
use relaybus::Result;
use relaybus::event::EventType;
use relaybus::store::{
    DeliveryCursor, DeliveryId, DeliveryPage, DeliveryQuery, DeliveryRecord, DeliveryStatus,
    EventPage, EventQuery, Lease, MAX_PAGE,
};

use super::Operator;
use super::events::without_large_bodies;
use crate::mongodb::connection::commands::{Query, id_parts, rows};
use crate::mongodb::dispatch::lease::document::{epoch_of, peers};
use crate::mongodb::encoding::documents::{PARKED, Row, event_id, id_of};

const LISTING: &str = "list what is stored";

type Processing = HashMap<DeliveryId, Lease>;

/// Returns a filter for the deliveries that have a certain numeric field. `time` is the field's name: `u` or `d` (the
/// due time without or with an ordering key), `x` (time of dead-lettering), `z` (time of completion) or `e` (error
/// group).
///
/// The ranges exclude no handler and no value. They only serve to let the server answer the query from the partial
/// index on that field.
pub(crate) fn with_field(time: &str) -> Document {
    doc! { "h": { "$gte": "" }, time: { "$gte": i64::MIN } }
}

impl Operator {
    pub(crate) async fn deliveries_page(&self, query: &DeliveryQuery) -> Result<DeliveryPage> {
        let limit = query.limit.clamp(1, MAX_PAGE);
        let processing = self.processing().await?;
        let mut commands = self.db.connections.commands(LISTING);
        let mut found = Vec::new();
        let queries = self.listed(query, limit, &processing);
        for row in rows(commands.fetch(queries).await?)? {
            found.extend(
                record(row, &processing)
                    .filter(|(_, one)| query.status.is_none_or(|status| status == one.status)),
            );
        }
        found.sort_by(|a, b| (a.0, &a.1.id).cmp(&(b.0, &b.1.id)));
        found.dedup_by(|a, b| a.1.id == b.1.id);
        let mut page = DeliveryPage::of(found, limit);
        let ids = page
            .deliveries
            .iter()
            .map(|one| event_id(one.id.event_id()))
            .collect();
        let events = commands.row_states(ids).await?;
        let stored: HashMap<_, _> = events
            .into_iter()
            .filter_map(|row| row.event_id.zip(row.stored_at))
            .collect();
        for one in &mut page.deliveries {
            one.stored_at = stored.get(one.id.event_id()).copied().unwrap_or(one.due_at);
        }
        Ok(page)
    }

    /// Builds one query for each requested delivery state. Each returns the first matches in list order, at least one
    /// more than `limit`, so that the caller can detect a further page.
    fn listed(
        &self,
        query: &DeliveryQuery,
        mut limit: usize,
        processing: &Processing,
    ) -> Vec<Query> {
        let history = self.db.options.history.then(|| with_field("z"));
        let states: Vec<Document> = match query.status {
            None => ["u", "d", "x"]
                .map(with_field)
                .into_iter()
                .chain(history)
                .collect(),
            Some(DeliveryStatus::Pending) => {
                limit += processing.len();
                vec![
                    with_field("u"),
                    doc! { "h": { "$gte": "" }, "d": { "$gte": i64::MIN, "$ne": PARKED } },
                ]
            }
            Some(DeliveryStatus::Processing) => {
                let parts = id_parts(processing.values().map(id_of).collect()).into_iter();
                parts
                    .map(|ids| doc! { "_id": { "$in": ids }, "l": { "$exists": true } })
                    .collect()
            }
            Some(DeliveryStatus::Dead) => vec![with_field("x")],
            Some(DeliveryStatus::Completed) => history.into_iter().collect(),
        };
        let first = |state| {
            Query::outbox(doc! { "$and": conditions(query, state) })
                .top(limit + 1, doc! { "n": 1, "h": 1 })
                .then(doc! { "$project": { "p": 0, "hd": 0 } })
        };
        states.into_iter().map(first).collect()
    }

    async fn processing(&self) -> Result<Processing> {
        let mut commands = self.db.connections.commands(LISTING);
        let mut processing = Processing::new();
        for session in peers(&mut commands).await? {
            for held in session.in_flight(&mut commands).await? {
                let lease = held.row.lease(epoch_of(&session.lease.owner));
                processing.extend(lease.map(|lease| (lease.delivery_id(), lease)));
            }
        }
        Ok(processing)
    }

    pub(crate) async fn events_page(&self, query: &EventQuery) -> Result<EventPage> {
        let limit = query.limit.clamp(1, MAX_PAGE);
        // A MongoDB range comparison matches only values of the same BSON type, so the two id types need separate
        // queries: string ids are listed first, then UUIDs.
        let uuids = doc! { "$gte": Binary { subtype: BinarySubtype::Uuid, bytes: vec![0; 16] } };
        let ranges = match query.after.as_ref().map(event_id) {
            Some(uuid @ Bson::Binary(_)) => vec![doc! { "$gt": uuid }],
            Some(text) => vec![doc! { "$gt": text }, uuids],
            None => vec![doc! { "$gte": "" }, uuids],
        };
        let mut events = Vec::new();
        for range in ranges {
            let mut filter = doc! { "_id": range, "p": { "$type": "string" } };
            if let Some(event_type) = &query.event_type {
                filter.insert("t", event_type.as_str());
            }
            if events.len() <= limit {
                let page = Query::outbox(filter)
                    .top(limit + 1 - events.len(), doc! { "_id": 1 })
                    .then(without_large_bodies(limit));
                let mut found = rows(
                    self.db
                        .connections
                        .commands(LISTING)
                        .fetch(vec![page])
                        .await?,
                )?;
                events.extend(found.iter_mut().filter_map(Row::take_event));
            }
        }
        Ok(EventPage::of(events, limit))
    }
}

fn conditions(query: &DeliveryQuery, state: Document) -> Vec<Document> {
    let mut all = vec![state];
    if let Some(handler) = &query.handler {
        all.push(doc! { "h": handler.as_str() });
    }
    if let Some(name) = &query.event_type {
        all.push(doc! { "t": name.as_str() });
    }
    if let Some(key) = &query.key {
        all.push(doc! { "$or": [{ "k": key.as_str() }, { "ko": key.as_str() }] });
    }
    if let Some(DeliveryCursor { position, handler }) = &query.after {
        all.push(doc! { "$or": [{ "n": { "$gt": position } }, { "n": position, "h": { "$gt": handler.as_str() } }] });
    }
    all
}

/// Converts a document into its position and its delivery record. The record's `stored_at` is a placeholder, which
/// the caller replaces with the time from the event's document.
fn record(row: Row, processing: &Processing) -> Option<(i64, DeliveryRecord)> {
    let id = row.delivery_id()?;
    let (due_at, is_parked) = (row.shown_due_at(), row.is_parked());
    let lease = processing
        .get(&id)
        .filter(|_| row.bucket.is_some() && !is_parked);
    let mut record = DeliveryRecord::new(id, EventType::stored(row.event_type), due_at, due_at);
    record.status = match (lease, row.bucket, row.died_at) {
        (Some(_), ..) => DeliveryStatus::Processing,
        (None, _, Some(_)) => DeliveryStatus::Dead,
        (None, Some(_), None) => DeliveryStatus::Pending,
        (None, None, None) => DeliveryStatus::Completed,
    };
    record.token = lease.map(|lease| lease.token.to_string());
    record.key = row.key.or(row.unordered_key);
    record.is_parked = is_parked;
    record.attempts = row.attempts;
    record.ended_at = row.died_at.or(row.completed_at);
    record.last_error = row.error;
    Some((row.position, record))
}
