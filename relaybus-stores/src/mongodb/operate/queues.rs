//! Counts each handler's deliveries for admin queries. The queries skip from handler to handler in the indexes, and
//! most of them read no documents.

use std::collections::BTreeMap;

use mongodb::bson::{Document, doc};
use relaybus::registry::HandlerId;
use relaybus::store::operate::{Count, Counting, Queue};
use relaybus::{Result, clock::Timestamp};

use super::Operator;
use super::listing::with_field;
use crate::mongodb::connection::commands::{Query, rows};
use crate::mongodb::encoding::documents::{PARKED, number_at};

impl Operator {
    pub(super) async fn read_queues(
        &self,
        counting: Counting,
        now: Timestamp,
    ) -> Result<Vec<Queue>> {
        let mut held = BTreeMap::<_, Vec<i64>>::new();
        for row in super::sessions::held(&mut self.admin_commands(), None).await? {
            held.entry(row.handler).or_default().push(row.due);
        }
        let mut queues = Vec::new();
        for (handler, fields) in self.handlers_with(&["u", "d", "e"]).await? {
            let held = held.remove(&Some(handler.clone())).unwrap_or_default();
            queues.push(
                self.queue(handler, &fields, &held, counting, now.as_micros())
                    .await?,
            );
        }
        Ok(queues)
    }

    /// Counts one handler's due, delayed and dead deliveries. A claim does not change a delivery's document, so the
    /// counts would include claimed deliveries. `held` lists their due times, to subtract them.
    async fn queue(
        &self,
        handler: HandlerId,
        fields: &[String],
        held: &[i64],
        counting: Counting,
        now: i64,
    ) -> Result<Queue> {
        let (mut commands, max) = self.counting(counting);
        let those = |field: &str, side: &str, bound: i64| doc! { "h": handler.as_str(), field: { side: bound } };
        let room = |found| max.saturating_add(held.len() as u64).saturating_sub(found);
        let (mut due, mut later, mut dead, mut oldest) = (0, 0, 0, Vec::new());
        for field in fields {
            if field == "e" {
                dead = commands
                    .count("errors", those(field, "$gte", i64::MIN), max)
                    .await?;
                continue;
            }
            let index = if field == "u" { "next" } else { "next_keyed" };
            due += commands
                .count(index, those(field, "$lte", now), room(due))
                .await?;
            let not_due = doc! { "h": handler.as_str(), field: { "$gt": now, "$ne": PARKED } };
            later += commands.count(index, not_due, room(later)).await?;
            let first =
                Query::outbox(those(field, "$lte", now)).top(held.len() + 1, doc! { field: 1 });
            oldest.push(first.then(doc! { "$project": { "_id": 0, field: 1 } }));
        }
        let oldest = rows(commands.fetch(oldest).await?)?;
        let held_due = held.iter().filter(|&&due| due <= now).count() as u64;
        let mut queue = Queue::new(handler);
        queue.waiting = Count::up_to(due.saturating_sub(held_due), max);
        queue.later = Count::up_to(later.saturating_sub(held.len() as u64 - held_due), max);
        if counting == Counting::Exact {
            queue.processing = held.len() as u64;
        }
        queue.dead = Count::up_to(dead, max);
        queue.oldest_due_at = earliest_except(oldest.iter().map(|row| row.due), held);
        Ok(queue)
    }

    /// Counts the handler's retries that are due after `after`. Retries with a key are counted in the index `failing`.
    /// No index singles out retries without a key, so the query reads the deliveries without a key that are due after
    /// `after`, and counts those that have had an attempt.
    pub(super) async fn read_retries(
        &self,
        handler: &HandlerId,
        after: Timestamp,
        counting: Counting,
    ) -> Result<Count> {
        let (mut commands, max) = self.counting(counting);
        let (handler, after) = (handler.as_str(), after.as_micros());
        let keyed = doc! { "h": handler, "d": { "$gt": after, "$ne": PARKED }, "a": { "$gt": 0 } };
        let keyed = Count::up_to(commands.count("failing", keyed, max).await?, max);
        let mut later = Query::outbox(doc! { "h": handler, "u": { "$gt": after } });
        if let Ok(max) = i64::try_from(max) {
            later = later.then(doc! { "$limit": max });
        }
        let sums = doc! { "_id": null, "read": { "$sum": 1 }, "retries": { "$sum": { "$cond": [{ "$gt": ["$a", 0] }, 1, 0] } } };
        let sums = commands
            .fetch_hinted("next", later.then(doc! { "$group": sums }))
            .await?;
        let sum = |name: &str| {
            sums.first()
                .and_then(|sums| number_at(sums, name))
                .map_or(0, i64::unsigned_abs)
        };
        Ok(keyed + Count::among(sum("retries"), sum("read"), max))
    }

    /// Finds the handlers that have deliveries in certain states. Each of `fields` names a document field that exists
    /// only in some states: `u` or `d` while a delivery has a due time (`u` without an ordering key, `d` with one), and
    /// `e` for a dead letter. Returns each handler with those of `fields` that its deliveries have.
    pub(super) async fn handlers_with(
        &self,
        fields: &[&str],
    ) -> Result<BTreeMap<HandlerId, Vec<String>>> {
        let mut queries = Vec::new();
        for &field in fields {
            let jumps = Query::outbox(with_field(field))
                .then(doc! { "$sort": { "h": 1 } })
                .then(doc! { "$group": { "_id": "$h" } });
            queries.push(jumps.then(doc! { "$set": { "field": field } }));
        }
        let mut handlers = BTreeMap::<_, Vec<_>>::new();
        for found in self.admin_commands().fetch(queries).await? {
            if let (Ok(handler), Ok(field)) = (found.get_str("_id"), found.get_str("field")) {
                handlers
                    .entry(HandlerId::stored(handler.to_owned()))
                    .or_default()
                    .push(field.to_owned());
            }
        }
        Ok(handlers)
    }

    pub(super) async fn read_completed(&self) -> Result<u64> {
        if !self.db.options.history {
            return Ok(0);
        }
        let count = self.count("history", with_field("z"), Counting::Exact);
        Ok(count.await?.number())
    }

    pub(super) async fn count(
        &self,
        index: &str,
        filter: Document,
        counting: Counting,
    ) -> Result<Count> {
        let (commands, max) = self.counting(counting);
        Ok(Count::up_to(commands.count(index, filter, max).await?, max))
    }
}

/// Returns the earliest of `times`, after removing one occurrence of each time in `held`. That is the oldest due time
/// of a delivery that no session has claimed.
fn earliest_except(times: impl Iterator<Item = i64>, held: &[i64]) -> Option<Timestamp> {
    let mut left = BTreeMap::<i64, i64>::new();
    times.for_each(|time| *left.entry(time).or_default() += 1);
    held.iter()
        .for_each(|&time| *left.entry(time).or_default() -= 1);
    let (least, _) = left.into_iter().find(|&(_, count)| count > 0)?;
    Some(Timestamp::from_micros(least))
}
