//! Reads what has become of deliveries, and adds a new delivery in place of a handled one.
//!
//! **Invariant:** an event has at most one unfinished or dead delivery for a handler. An event and its separate delivery document
//! are always read in one snapshot. Otherwise a publish or a removal between the two reads would look like a completion.
//!
//! - *A completion commits after the snapshot.* The step has seen the delivery unfinished, and skips it.
//! - *Another step, a publish, a removal or an erasure changes the event after the snapshot.* The step writes the event's document,
//!   so it conflicts and is retried.
//! - *A purge or an erasure has found the event finished.* The step increments the event's counter `g`, which both compare, also in
//!   release 0.12.0.
//! - *A worker repeats the completion of a separate delivery after the step.* The new delivery has the same `_id`, so that completes
//!   it if the claim counters are equal too. It takes a worker that is frozen, or has lost a response, from before the step.

use std::collections::HashMap;

use mongodb::bson::{Bson, doc};
use relaybus::store::DeliveryId;
use relaybus::store::operate::{DeliveryFacts, DeliveryOutcome, Sought};
use relaybus::{Result, clock::Timestamp, event::EventId, registry::HandlerId};

use super::Operator;
use crate::mongodb::connection::commands::{Commands, rows};
use crate::mongodb::encoding::documents::{Row, event_id, separate_id, without_delivery};

/// The documents of each event.
type Found = HashMap<EventId, Vec<Row>>;

impl Operator {
    pub(super) async fn read_facts(&self, sought: &[Sought]) -> Result<Vec<DeliveryFacts>> {
        let ids = Vec::from_iter(sought.iter().map(|(id, _)| id));
        let mut commands = self.admin_commands().in_snapshot_everywhere();
        let found: Found = self.documents_of(&mut commands, &ids, None).await?;
        Ok(ids.iter().map(|id| facts(&found, id)).collect())
    }

    /// Makes the handled events look as if they never had the handler, and then delivers them to it.
    pub(super) async fn deliver_again(
        &self,
        commands: &mut Commands<'_>,
        handler: &HandlerId,
        events: &[EventId],
        now: Timestamp,
    ) -> Result<usize> {
        let ids = events
            .iter()
            .map(|event| DeliveryId::new(handler.clone(), event.clone()));
        let ids: Vec<DeliveryId> = ids.collect();
        let found: Found = (self.documents_of(commands, &Vec::from_iter(&ids), Some("hd"))).await?;
        let (mut handled, mut records, mut embedded) = (Vec::new(), Vec::new(), Vec::new());
        for (event, rows) in &found {
            let outcome = facts(&found, &DeliveryId::new(handler.clone(), event.clone())).outcome();
            if outcome == DeliveryOutcome::Done && !rows.iter().any(Row::is_erased) {
                handled.push(event.clone());
                for row in rows {
                    match row.is_separate() {
                        true => records.push(row.id.clone()),
                        false if row.handler.as_ref() == Some(handler) => {
                            embedded.push(row.id.clone())
                        }
                        false => {}
                    }
                }
            }
        }
        let among = |ids: Vec<Bson>| doc! { "_id": { "$in": ids } };
        let forget = doc! { "$pull": { "hs": handler.as_str() }, "$inc": { "g": 1_i64 } };
        let all = among(handled.iter().map(event_id).collect());
        commands.delete(vec![among(records)]).await?;
        (commands.update(vec![(among(embedded), without_delivery()), (all, forget)])).await?;
        self.deliver(commands, handler, &handled, now).await
    }

    /// Reads the events' documents and the deliveries' separate ones with one command, including the field `also`.
    async fn documents_of(
        &self,
        commands: &mut Commands<'_>,
        ids: &[&DeliveryId],
        also: Option<&str>,
    ) -> Result<Found> {
        let both = |id: &&DeliveryId| {
            [
                event_id(id.event_id()),
                separate_id(id.event_id(), id.handler()),
            ]
        };
        let fields = ["hs", "rm", "ho", "h", "l", "x"].into_iter().chain(also);
        let fields = fields.map(|name| (name.to_owned(), 1.into())).collect();
        let (outbox, ids) = (
            self.db.connections.outbox().name(),
            ids.iter().flat_map(both),
        );
        let mut found = Found::new();
        for row in rows(commands.by_ids(outbox, ids.collect(), fields).await?)? {
            if let Some(event) = row.event_id.clone() {
                found.entry(event).or_default().push(row);
            }
        }
        Ok(found)
    }
}

fn facts(found: &Found, id: &DeliveryId) -> DeliveryFacts {
    let (rows, handler) = (
        || found.get(id.event_id()).into_iter().flatten(),
        id.handler(),
    );
    let present = rows().find(|row| row.is_unfinished() && row.handler.as_ref() == Some(handler));
    DeliveryFacts {
        is_dead: present.map(|row| row.died_at.is_some()),
        is_listed: rows().any(|row| row.handlers.contains(handler)),
        is_removed: rows().any(|row| row.removed.contains(handler)),
        is_handed_over: rows().any(|row| row.handed_over.contains(handler)),
    }
}
