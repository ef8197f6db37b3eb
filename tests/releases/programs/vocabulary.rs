//! The event types, the stubs and the listing that the writers of the second store share with the data tests.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use futures_util::future::BoxFuture;
use relaybus::event::Priority;
use relaybus::seal::Sealer;
use relaybus::store::{DeliveryQuery, EventQuery, EventStore};
use relaybus::transport::{Inbox, SendRequest, Transport};
use relaybus::{BoxError, Envelope, Event, Handler, RelayBus};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The prefix of the second store, which has scheduling and the data of the opt-in features.
pub(crate) const PREFIX: &str = "features_";
/// The scope under which the NATS transport saves a position: its group, its stream and its own name.
pub(crate) const POSITION_SCOPE: &str = "shipping ORDERS nats";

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
#[event("parcel.sent.v1")]
pub(crate) struct Parcel {}

#[derive(Event, Serialize, Deserialize)]
#[event("crate.weighed.v1")]
pub(crate) struct Weighed {}

#[derive(Event, Serialize, Deserialize)]
#[event("crate.labelled.v1")]
pub(crate) struct Labelled {}

#[derive(Event, Serialize, Deserialize)]
#[event("crate.loaded.v1")]
pub(crate) struct Loaded {}

/// A handler that needs an answer about past events, because only one of its types has another handler.
pub(crate) fn of_both_types() -> Handler {
    Handler::raw("ledger", [Weighed::TYPE, Labelled::TYPE], |_, _| async {})
}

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

/// Lets a route subscribe, and keeps a receiver's inbox. It carries no messages.
#[derive(Default)]
pub(crate) struct StubBroker(OnceLock<Inbox>);

impl Transport for StubBroker {
    fn name(&self) -> &str {
        "broker"
    }

    fn publish<'a>(&'a self, _: SendRequest<'a>) -> BoxFuture<'a, relaybus::Result> {
        unreachable!("the route has no delivery")
    }

    fn subscribe<'a>(&'a self, _: &'a [String], inbox: Inbox) -> BoxFuture<'a, relaybus::Result> {
        self.0.get_or_init(|| inbox);
        Box::pin(async { Ok(()) })
    }

    fn is_ready(&self) -> bool {
        true
    }

    fn close(&self) -> BoxFuture<'_, relaybus::Result> {
        Box::pin(async { Ok(()) })
    }

    fn force_close(&self) {}
}

/// Starts a bus that only receives, and returns it with the inbox that its transport got.
pub(crate) async fn receiver(store: impl EventStore) -> Result<(RelayBus, Inbox), BoxError> {
    let broker: Arc<StubBroker> = Arc::default();
    let bus = RelayBus::builder(store)
        .transport(broker.clone())
        .receive_from("broker", ["orders.>"])
        .build()?;
    bus.start().await?;
    Ok((bus.any(), broker.0.get().ok_or("no inbox")?.clone()))
}

/// A position in the format of the NATS transport.
pub(crate) fn position() -> Value {
    json!({
        "filter": "orders.>",
        "streamCreated": "2027-01-05T18:48:05.123456789Z",
        "sequence": 42,
        "time": 1_799_174_885_123_i64,
        "accounted": 40,
    })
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
