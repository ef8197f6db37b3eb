//! The format of the in-memory transport: everything of an event, to the microsecond.

use std::collections::BTreeMap;
use std::sync::Arc;

use relaybus::clock::Timestamp;
use relaybus::codec::{Binding, Codec, Message, Refusal};
use relaybus::event::{Headers, OrderingKey};
use relaybus::transport::WireType;
use relaybus::{Envelope, Result};
use serde_json::{Value, json};

/// Payload and headers travel as the text they are.
#[derive(Clone, Debug, Default)]
pub(super) struct Whole {
    /// Names on the wire by event type.
    names: BTreeMap<String, String>,
}

impl Codec for Whole {
    fn encode<'e>(&'e self, event: &'e Envelope, binding: Binding) -> Result<Message<'e>, Refusal> {
        let event_type = event.event_type.as_str();
        let body = json!({
            "id": event.id.as_str(),
            "type": self.names.get(event_type).map_or(event_type, String::as_str),
            "source": &*event.source,
            "key": event.key.as_ref().map(OrderingKey::as_str),
            "payload": event.payload.as_str(),
            "headers": event.headers.as_json(),
            "correlationId": &*event.correlation_id,
            "causationId": event.causation_id.as_deref(),
            "occurredAt": event.occurred_at.as_micros(),
        });
        let mut message = Message::new(binding);
        message.body = Some(body.to_string().into_bytes().into());
        Ok(message)
    }

    fn decode(&self, message: &Message<'_>) -> Result<Envelope, Refusal> {
        let body: Value = serde_json::from_str(message.text()?)
            .map_err(|_| Refusal::new("the message body is not JSON"))?;
        let text = |name: &str| body[name].as_str();
        let required = |name: &str| {
            text(name)
                .ok_or_else(|| Refusal::new(format!("the message has no string field `{name}`")))
        };
        let wire_name = required("type")?;
        let named = self.names.iter().find(|(_, name)| *name == wire_name);
        let event_type = named.map_or(wire_name, |(event_type, _)| event_type);
        let occurred_at = body["occurredAt"].as_i64().map(Timestamp::from_micros);
        let payload = required("payload")?;
        let mut event = message.event(required("id")?, event_type, payload, occurred_at)?;
        event.source = required("source")?.into();
        event.key = text("key").map(|key| OrderingKey::stored(key.to_owned()));
        event.headers = Headers::stored(required("headers")?.to_owned());
        event.correlation_id = required("correlationId")?.into();
        event.causation_id = text("causationId").map(Into::into);
        Ok(event)
    }

    fn with_wire_types(&self, names: &[WireType]) -> Result<Arc<dyn Codec>> {
        let names = names
            .iter()
            .map(|wire| (wire.event_type.to_string(), wire.name.clone()));
        Ok(Arc::new(Self {
            names: names.collect(),
        }))
    }
}
