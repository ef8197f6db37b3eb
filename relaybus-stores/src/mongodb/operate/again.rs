//! Reads what has become of deliveries, and adds a new delivery in place of a handled one.
//!
//! **Invariant:** an event has at most one unfinished or dead delivery for a handler. An event and its separate delivery document
//! are always read in one snapshot. Otherwise a publish or a removal between the two reads would look like a completion.
//!
//! - *A completion commits after the snapshot.* The step has seen the delivery unfinished, and skips it.
//! - *Another step, a publish, a removal or an erasure changes the event after the snapshot.* The step writes the event's document,
//!   so it conflicts and is retried.
//! - *A purge or an erasure has found the event finished.* The step increments the event's counter `g`, which both compare.
//! - *A worker repeats the completion of a separate delivery after the step.* The new delivery has the same `_id`, but a
//!   higher claim counter. Only the completion of an earlier rerun can match, from a worker that is frozen or has lost a response.

use std::collections::HashMap;

use mongodb::bson::doc;
use relaybus::store::operate::{DeliveryFacts, DeliveryOutcome, Sought};
use relaybus::store::{DeliveryId, ERASED_HEADERS, RERUN_CLAIMS};
use relaybus::{Result, clock::Timestamp, event::EventId, registry::HandlerId};

use super::Operator;
use super::changes::deliver;
use crate::mongodb::connection::commands::Commands;
use crate::mongodb::encoding::documents::{Row, event_id, separate_id, without_delivery};

impl Operator {
    pub(super) async fn read_facts(&self, sought: &[Sought]) -> Result<Vec<DeliveryFacts>> {
        facts(&mut self.admin_commands().in_snapshot_everywhere(), sought).await
    }
}

/// Makes the handled events look as if they never had the handler, and then delivers them to it. An erased event keeps the
/// handler, and loses only its entry in the completion history.
pub(super) async fn deliver_again(
    commands: &mut Commands<'_>,
    handler: &HandlerId,
    events: &[EventId],
    now: Timestamp,
) -> Result<usize> {
    let sought = |event: &EventId| (DeliveryId::new(handler.clone(), event.clone()), None);
    let found = facts(commands, &Vec::from_iter(events.iter().map(sought))).await?;
    let all = events.iter().zip(found);
    let handled = all.filter(|(_, facts)| facts.outcome() == DeliveryOutcome::Done);
    let handled = Vec::from_iter(handled.map(|(event, _)| event.clone()));
    let records = Vec::from_iter(handled.iter().map(|event| separate_id(event, handler)));
    let records = doc! { "_id": { "$in": records } };
    commands.delete(vec![records]).await?;
    let ids = Vec::from_iter(handled.iter().map(event_id));
    let embedded = doc! { "_id": { "$in": &ids }, "h": handler.as_str() };
    let intact = doc! { "_id": { "$in": &ids }, "hd": { "$ne": ERASED_HEADERS } };
    let forget = doc! { "$pull": { "hs": handler.as_str() }, "$inc": { "g": 1_i64 } };
    let changes = vec![(embedded, without_delivery()), (intact, forget)];
    commands.update(changes).await?;
    deliver(commands, handler, &handled, RERUN_CLAIMS, now).await
}

/// Reads the events' documents and the deliveries' separate ones with one command.
async fn facts(commands: &mut Commands<'_>, sought: &[Sought]) -> Result<Vec<DeliveryFacts>> {
    let ids = || sought.iter().map(|(id, _)| (id.event_id(), id.handler()));
    let both = ids().flat_map(|(event, handler)| [event_id(event), separate_id(event, handler)]);
    let mut found: HashMap<Option<EventId>, Vec<Row>> = HashMap::new();
    for row in commands.row_states(both.collect()).await? {
        found.entry(row.event_id.clone()).or_default().push(row);
    }
    let facts = ids().map(|(event, handler)| {
        let rows = || found.get(&Some(event.clone())).into_iter().flatten();
        let own = rows().find(|row| row.is_unfinished() && row.handler.as_ref() == Some(handler));
        DeliveryFacts {
            is_dead: own.map(|row| row.died_at.is_some()),
            is_listed: rows().any(|row| row.handlers.contains(handler)),
            is_removed: rows().any(|row| row.removed.contains(handler)),
            is_handed_over: rows().any(|row| row.handed_over.contains(handler)),
        }
    });
    Ok(facts.collect())
}
