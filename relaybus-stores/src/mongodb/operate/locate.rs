//! Admin queries for one event with its deliveries, and for how many deliveries of the same key are ahead of and behind
//! a delivery.

use std::collections::HashMap;

use mongodb::bson::doc;
use relaybus::Result;
use relaybus::event::EventId;
use relaybus::store::DeliveryId;
use relaybus::store::operate::{Chain, Counting, Delivery, Located};

use super::Operator;
use super::events::stored_event;
use super::sessions::held;
use crate::mongodb::connection::commands::{Query, rows};
use crate::mongodb::encoding::documents::{Row, event_id, separate_id};

impl Operator {
    pub(super) async fn read_located(&self, id: &EventId) -> Result<Option<Located>> {
        let mut commands = self.admin_commands();
        let mut found: Vec<Row> = commands.rows_by_id(vec![event_id(id)], doc! {}).await?;
        let Some(event) = found.first_mut().and_then(stored_event) else {
            return Ok(None);
        };
        let separate = event
            .handlers
            .iter()
            .map(|handler| separate_id(id, handler))
            .collect();
        found.extend(commands.row_states(separate).await?);
        found.retain(Row::is_unfinished);
        for row in &mut found {
            row.stored_at = Some(event.stored_at);
            let event_type = event.envelope.event_type.as_str();
            event_type.clone_into(&mut row.event_type);
        }
        let deliveries = self.deliveries(found).await?;
        Ok(Some(Located { event, deliveries }))
    }

    pub(super) async fn read_deliveries(&self, ids: &[DeliveryId]) -> Result<Vec<Delivery>> {
        let mut commands = self.admin_commands();
        let events = ids.iter().map(|id| event_id(id.event_id())).collect();
        let mut found: Vec<Row> = commands.row_states(events).await?;
        let separate = ids
            .iter()
            .map(|id| separate_id(id.event_id(), id.handler()))
            .collect();
        let mut separate: Vec<Row> = commands.row_states(separate).await?;
        let events: HashMap<_, &Row> = found.iter().map(|row| (&row.event_id, row)).collect();
        // For a delivery that is stored in its own document, copy the storage time and the event type from its event's
        // document. Drop the delivery if that event no longer exists.
        separate.retain_mut(|row| {
            let Some(event) = events.get(&row.event_id) else {
                return false;
            };
            row.stored_at = event.stored_at;
            row.event_type.clone_from(&event.event_type);
            true
        });
        found.extend(separate);
        found.retain(Row::is_unfinished);
        self.deliveries(found).await
    }

    pub(super) async fn read_chain(&self, delivery: &Delivery) -> Result<Option<Chain>> {
        let (handler, Some(key)) = (delivery.id.handler(), &delivery.key) else {
            return Ok(None);
        };
        let of_key = |side: &str, position: i64| {
            doc! { "h": handler.as_str(), "k": key.as_str(), "n": { side: position }, "l": { "$gte": 0 } }
        };
        let mut commands = self.admin_commands();
        let mut first = held(&mut commands, Some(handler)).await?;
        first.retain(|row| row.key == delivery.key);
        first.sort_by_key(|row| row.position);
        first.truncate(1);
        if first.is_empty() {
            let earliest = Query::outbox(of_key("$gte", i64::MIN)).top(1, doc! { "n": 1 });
            first = rows(commands.fetch_hinted("order", earliest).await?)?;
        }
        let Some(first) = self.deliveries(first).await?.pop() else {
            return Ok(None);
        };
        let count = |side| self.count("order", of_key(side, delivery.position), Counting::Bounded);
        let (ahead, behind) = (count("$lt").await?, count("$gt").await?);
        Ok(Some(Chain {
            first,
            ahead,
            behind,
        }))
    }
}
