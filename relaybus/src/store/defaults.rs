//! The default implementations of `requeue`, `statistics` and `backlog` in [`AdminStore`].
//!
//! The counts are exact, because these methods promise exact results. Callers that can use a bounded count call
//! [`AdminStore::queues`] themselves.

use std::collections::{BTreeMap, HashMap, HashSet};

use serde_json::json;

use super::admin::{DeliveryId, DeliveryStatus, HandlerBacklog, Requeued, Statistics};
use super::operate::{AdminStore, Answer, Change, Delivery, Queue, Step};
use crate::clock::Timestamp;
use crate::error::Result;
use crate::event::HandlerId;
use crate::task::Chance;
use crate::text::ascii_json;

/// The maximum number of deliveries that one query looks up, and that one transaction requeues.
const MAX_BATCH: usize = 500;
/// How many of the requeued deliveries an audit log entry lists.
const MAX_LISTED: usize = 10;

/// Counts all deliveries except the completed ones.
pub(super) fn statistics(queues: Answer<'_, Vec<Queue>>) -> Answer<'_, Statistics> {
    Box::pin(async move {
        let queues = queues.await?;
        let mut statistics = Statistics::default();
        for queue in &queues {
            statistics.pending += (queue.waiting + queue.later).number();
            statistics.processing += queue.processing;
            statistics.dead += queue.dead.number();
        }
        statistics.oldest_due_at = queues.iter().filter_map(|queue| queue.oldest_due_at).min();
        Ok(statistics)
    })
}

pub(super) fn backlog(queues: Answer<'_, Vec<Queue>>) -> Answer<'_, Vec<HandlerBacklog>> {
    Box::pin(async move {
        let mut backlog: Vec<HandlerBacklog> = queues
            .await?
            .into_iter()
            .map(|queue| HandlerBacklog {
                unfinished: (queue.waiting + queue.later).number() + queue.processing,
                handler: queue.handler,
            })
            .filter(|backlog| backlog.unfinished > 0)
            .collect();
        backlog.sort_unstable_by(|one, other| one.handler.cmp(&other.handler));
        Ok(backlog)
    })
}

pub(super) fn requeue<'a>(
    admin: &'a (impl AdminStore + ?Sized),
    ids: &'a [DeliveryId],
    now: Timestamp,
) -> Answer<'a, Vec<Requeued>> {
    Box::pin(async move {
        let mut results: HashMap<DeliveryId, Requeued> = HashMap::new();
        let mut dead: BTreeMap<HandlerId, Vec<Delivery>> = BTreeMap::new();
        for delivery in locate(admin, ids).await? {
            if delivery.status == DeliveryStatus::Dead {
                let handler = delivery.id.handler().clone();
                dead.entry(handler).or_default().push(delivery);
            } else {
                results.insert(delivery.id, Requeued::NotDead);
            }
        }
        for (handler, mut letters) in dead {
            // A worker may claim between two batches, so the earlier events of a key go first.
            letters.sort_by_key(|letter| letter.position);
            for batch in letters.chunks(MAX_BATCH) {
                results.extend(requeue_batch(admin, &handler, batch, now).await?);
            }
        }
        // An id that is listed twice is requeued once.
        let result_of = |id: &DeliveryId| match results.get_mut(id) {
            Some(result) => std::mem::replace(result, Requeued::NotDead),
            None => Requeued::Unknown,
        };
        Ok(ids.iter().map(result_of).collect())
    })
}

/// Returns those of the deliveries that are unfinished or dead-lettered, each once.
async fn locate(admin: &(impl AdminStore + ?Sized), ids: &[DeliveryId]) -> Result<Vec<Delivery>> {
    let mut wanted: HashSet<&DeliveryId> = ids.iter().collect();
    let mut found: Vec<Delivery> = Vec::new();
    for batch in ids.chunks(MAX_BATCH) {
        let located: Vec<Delivery> = admin.locate_deliveries(batch).await?;
        found.extend(located.into_iter().filter(|one| wanted.remove(&one.id)));
    }
    Ok(found)
}

/// Requeues dead letters in one transaction. The result omits deliveries that no longer exist.
async fn requeue_batch(
    admin: &(impl AdminStore + ?Sized),
    handler: &HandlerId,
    letters: &[Delivery],
    now: Timestamp,
) -> Result<Vec<(DeliveryId, Requeued)>> {
    let mut ids: Vec<DeliveryId> = letters.iter().map(|letter| letter.id.clone()).collect();
    let plan = format!("{:032x}", Chance::default().bits());
    // Each batch is a finished action, because an operator could not continue it without the list of ids.
    let step = Step {
        body: audit_entry(&plan, handler, &ids, now),
        plan,
        steps_before: 0,
        changes: vec![(
            Change::Requeue(letters.iter().map(|one| (one.clone(), now)).collect()),
            now,
        )],
        is_last: true,
        now,
    };
    let count = usize::try_from(admin.step(&step).await?.count).unwrap_or(usize::MAX);
    let mut missed: Vec<DeliveryId> = Vec::new();
    if count < ids.len() {
        // Another action changed some of them first. The store reports only how many this step changed, so the
        // deliveries that still exist are assumed to be those.
        let left = locate(admin, &ids).await?;
        let exists = |id: &DeliveryId| left.iter().any(|delivery| delivery.id == *id);
        ids.sort_by_cached_key(|id| !exists(id));
        missed.extend(ids.drain(count..).filter(exists));
    }
    let requeued = ids.into_iter().map(|id| (id, Requeued::Requeued));
    let missed = missed.into_iter().map(|id| (id, Requeued::NotDead));
    Ok(requeued.chain(missed).collect())
}

/// The body of the audit log entry, in the format that `admin::records::Progress` reads.
fn audit_entry(plan: &str, handler: &HandlerId, ids: &[DeliveryId], now: Timestamp) -> String {
    let (event, first) = match ids {
        [only] => (Some(only.event_id()), None),
        _ => (None, Some(ids.len())),
    };
    ascii_json(&json!({
        "plan": plan,
        "plannedAt": now,
        "action": {
            "do": "requeue",
            "selection": { "handler": handler, "event": event, "until": now },
            "first": first,
        },
        "planned": ids.len(),
        "actor": "application",
        "reason": "selected by id in a call to `requeue`",
        "at": now,
        "updatedAt": now,
        "selected": ids.len(),
        "tried": ids.iter().take(MAX_LISTED).collect::<Vec<&DeliveryId>>(),
    }))
}
