//! The event types, the sealer and the listing that `features.rs` shares with the data tests.

use std::collections::BTreeMap;

use relaybus::event::Priority;
use relaybus::seal::Sealer;
use relaybus::store::{DeliveryQuery, EventQuery};
use relaybus::{BoxError, Envelope, Event, RelayBus};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The prefix of the second store, which has scheduling and the data of the opt-in features.
pub(crate) const PREFIX: &str = "features_";

#[derive(Event, Serialize, Deserialize)]
#[event("account.changed.v1")]
pub(crate) struct Changed {}

#[derive(Event, Serialize, Deserialize)]
#[event("call.requested.v1")]
pub(crate) struct Call {}

#[derive(Event, Serialize, Deserialize)]
#[event("mail.requested.v1", priority = priority, tenant = account)]
pub(crate) struct Mail {
    pub(crate) priority: Priority,
    pub(crate) account: String,
}

#[derive(Event, Serialize, Deserialize)]
#[event("note.added.v1")]
pub(crate) struct Note {}

#[derive(Event, Serialize, Deserialize)]
#[event("secret.stored.v1")]
pub(crate) struct Secret {
    pub(crate) word: String,
}

#[derive(Event, Serialize, Deserialize)]
#[event("text.requested.v1", tenant = account)]
pub(crate) struct Text {
    pub(crate) account: String,
}

/// Seals the payload of a [`Secret`] by writing it backwards.
pub(crate) struct Mirror;

impl Sealer for Mirror {
    fn seal(&self, event: &Envelope) -> Result<Option<String>, BoxError> {
        let is_secret: bool = event.event_type.as_str() == "secret.stored.v1";
        Ok(is_secret.then(|| event.payload.as_str().chars().rev().collect()))
    }

    fn open(&self, _: &Envelope, sealed: &str) -> Result<String, BoxError> {
        Ok(sealed.chars().rev().collect())
    }
}

/// Describes everything in the store, with one value for each item.
pub(crate) async fn listing(bus: &RelayBus) -> Result<Vec<Value>, BoxError> {
    let mut lines: Vec<Value> = Vec::new();
    for event in bus.list_events(&EventQuery::all()).await?.events {
        lines.push(json!({
            "event": event.id.as_str(),
            "type": event.event_type.as_str(),
            "source": &*event.source,
            "headers": event.headers.iter().collect::<BTreeMap<_, _>>(),
            "payload": event.payload.as_str(),
        }));
    }
    for record in bus.list_deliveries(&DeliveryQuery::all()).await?.deliveries {
        lines.push(json!({
            "delivery": record.id.to_string(),
            "key": record.key,
            "status": format!("{:?}", record.status),
            "attempts": record.attempts,
            "due_at": record.due_at.to_string(),
            "last_error": record.last_error,
        }));
    }
    for one in bus.admin().subscriptions().await? {
        lines.push(json!({
            "subscription": one.handler,
            "type": one.event_type,
            "is_ready": one.is_ready,
            "seen_at": one.seen_at.to_string(),
        }));
    }
    for limit in bus.admin().rate_limits().await? {
        let until: String = limit.until.to_string();
        lines.push(json!({ "rate_limit": limit.handler, "tenant": limit.tenant, "until": until }));
    }
    for held in bus.admin().held_keys(None, None, 100).await?.items {
        let (first, behind): (String, u64) = (held.first.id.to_string(), held.behind.number());
        lines.push(json!({ "blocked_key": held.key, "first": first, "behind": behind }));
    }
    for pause in bus.admin().pauses().await? {
        lines.push(json!({ "pause": pause.target.handler, "reason": pause.reason }));
    }
    for record in bus.admin().actions(None, 100).await? {
        lines.push(json!({
            "action": record.number,
            "do": serde_json::to_value(&record.action)?["do"],
            "handlers": record.action.handlers(),
            "count": record.count,
            "unsubscribed": record.unsubscribed,
            "is_finished": record.is_finished,
        }));
    }
    Ok(lines)
}
