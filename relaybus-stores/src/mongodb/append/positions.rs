//! Assigns positions: the numbers that order stored events. Within one ordering key, they follow the commit order.
//!
//! A position is derived from the current time. Clocks can disagree, so each key also has a document in the collection
//! `keys` that holds its last position. The publishing transaction raises its new positions above that value, and
//! updates the document. Only one of two overlapping transactions can write that document, so the one that succeeds has
//! seen every earlier commit for the key.

use std::collections::{BTreeMap, HashMap};

use mongodb::bson::{Bson, doc};
use relaybus::event::OrderingKey;
use relaybus::{Result, clock::Timestamp};

use super::Publisher;
use super::plan::Plan;
use crate::mongodb::connection::commands::Commands;
use crate::mongodb::connection::{Collection, lock, random_byte};
use crate::mongodb::encoding::documents::{long, number_at, position_at};
use crate::mongodb::error::malformed;

/// The positions (the numbers that order stored events) of one ordering key's events in a batch. `first` and `last` are
/// derived from the clock. `raise` is added to each position, so that all exceed the key's stored counter, which is the
/// position of its previous event.
struct Span {
    first: i64,
    last: i64,
    raise: i64,
}

impl Publisher {
    pub(super) async fn assign_positions(
        &self,
        commands: &mut Commands<'_>,
        plan: &mut Plan<'_>,
        now: Timestamp,
    ) -> Result<()> {
        // Each ordering key has a counter document, which this transaction locks by updating it. The `BTreeMap` makes
        // all batches update the counters in the same order. If two concurrent batches have the same keys, the batch
        // that locks the first counter therefore gets the others too. On a sharded cluster, each of the two batches can
        // still lock a counter on a different shard. Both then fail, and retry after random delays.
        let mut spans = BTreeMap::new();
        let first = self.reserve(plan.events.len(), now);
        for (position, event) in (first..)
            .zip(&mut plan.events)
            .filter(|(_, event)| event.is_new)
        {
            event.position = position;
            if let Some(key) = event.key.clone() {
                spans
                    .entry(key)
                    .or_insert(Span {
                        first: position,
                        last: 0,
                        raise: 0,
                    })
                    .last = position;
            }
        }
        if spans.len() > 1 {
            self.advance_counters(commands, &mut spans).await?;
        } else if let Some((key, span)) = spans.iter_mut().next() {
            self.advance_counter(commands, key, span).await?;
        }
        for event in plan.events.iter_mut().filter(|event| event.is_new) {
            event.position += event
                .key
                .as_ref()
                .and_then(|key| spans.get(key))
                .map_or(0, |span| span.raise);
        }
        Ok(())
    }

    pub(crate) fn reserve(&self, count: usize, now: Timestamp) -> i64 {
        let mut next = lock(&self.next_position);
        let first = (position_at(now) + i64::from(random_byte())).max(*next);
        *next = first + long(count);
        first
    }

    async fn advance_counter(
        &self,
        commands: &mut Commands<'_>,
        key: &OrderingKey,
        span: &mut Span,
    ) -> Result<()> {
        let last = doc! { "$max": [{ "$add": ["$n", span.last - span.first + 1] }, span.last] };
        let count = doc! {
            "findAndModify": self.db.connections.name_of(Collection::KEYS), "query": { "_id": key.as_str() },
            "update": [{ "$set": { "n": last, "x": "$$NOW" } }], "upsert": true, "new": true,
        };
        let result = commands.write(count).await?;
        let last = result
            .get_document("value")
            .and_then(|counter| counter.get_i64("n"));
        span.raise = last.map_err(malformed)? - span.last;
        Ok(())
    }

    async fn advance_counters(
        &self,
        commands: &mut Commands<'_>,
        spans: &mut BTreeMap<OrderingKey, Span>,
    ) -> Result<()> {
        let ids = spans.keys().map(|key| Bson::from(key.as_str())).collect();
        let found = commands
            .by_ids(Collection::KEYS, ids, doc! { "n": 1 })
            .await?;
        let counters: HashMap<&str, i64> = found
            .iter()
            .filter_map(|counter| Some((counter.get_str("_id").ok()?, number_at(counter, "n")?)))
            .collect();
        let mut statements = Vec::with_capacity(spans.len());
        for (key, span) in spans {
            span.raise = counters
                .get(key.as_str())
                .map_or(0, |last| (last + 1 - span.first).max(0));
            let change =
                doc! { "$set": { "n": span.last + span.raise }, "$currentDate": { "x": true } };
            statements.push(doc! { "q": { "_id": key.as_str() }, "u": change, "upsert": true });
        }
        commands
            .update_in_any_order(Collection::KEYS, statements)
            .await
    }
}
