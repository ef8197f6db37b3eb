//! Generates AsyncAPI 3 documents, which describe the events that a service sends and receives in a language-neutral
//! format.

use std::collections::BTreeMap;

use schemars::generate::{SchemaGenerator, SchemaSettings};
use serde_json::{Map, Value, json};

use super::canonical::canonical;
use super::{DescribedCatalog, DescribedEvent, described};
use crate::catalog::{CatalogRole, CatalogRoute, Consume, Produce, Role, RoleKind};
use crate::transport::Route;

/// Builds an [AsyncAPI](https://www.asyncapi.com) 3.0 document for a service. The document lists the channels, the send
/// and receive operations on them, and each message with its wire name, headers and payload schema.
///
/// ```
/// # use relaybus::{catalog, catalog::{consume, produce}, Event}; use relaybus::catalog::schema::AsyncApi;
/// # #[derive(Event, serde::Serialize, serde::Deserialize, schemars::JsonSchema)] #[event("order.placed.v1")] struct OrderPlaced {}
/// # #[derive(Event, serde::Serialize, serde::Deserialize, schemars::JsonSchema)] #[event("order.shipped.v1")] struct OrderShipped {}
/// # #[catalog(schema)] enum OrderEvents { OrderPlaced(OrderPlaced), OrderShipped(OrderShipped) }
/// let document = AsyncApi::new("Orders", "1.2.0")
///     .description("Takes orders")
///     .sends(produce::<OrderEvents>().only::<(OrderPlaced,)>(), "orders")
///     .receives(consume::<OrderEvents>().only::<(OrderShipped,)>(), "shipments")
///     .to_json();
/// assert_eq!(document["operations"]["send_orders"]["action"], "send");
/// assert_eq!(document["components"]["messages"]["OrderShipped"]["name"], "order.shipped.v1");
/// ```
///
/// Payload schemas describe what consumers accept, so a field that may be absent when deserializing is not marked as
/// required. The documented headers depend on the selected [`MessageHeaders`]. [`AsyncApi::to_json`] sorts the keys of
/// its output.
#[derive(Debug)]
#[must_use = "call `to_json` to produce the document"]
pub struct AsyncApi {
    info: Map<String, Value>,
    headers: MessageHeaders,
    generator: SchemaGenerator,
    channels: BTreeMap<String, Channel>,
    messages: Vec<Message>,
}

/// Selects the message headers that an AsyncAPI document describes. Event attributes are sent as CloudEvents 1.0
/// binary-mode headers, whose names depend on the broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum MessageHeaders {
    /// Kafka headers such as `ce_id` and `ce_type`, with the ordering key as the record key. This is the default.
    #[default]
    Kafka,
    /// AMQP headers such as `cloudEvents:id` and `cloudEvents:type`.
    Amqp,
    /// The document does not describe headers. Use this with a custom codec.
    Undescribed,
    /// NATS headers such as `ce-id` and `ce-type`, whose values are percent-encoded.
    Nats,
}

#[derive(Debug)]
struct Channel {
    key: String,
    /// The keys of the messages for each action, which is `send` or `receive`.
    actions: BTreeMap<&'static str, Vec<String>>,
}

#[derive(Debug)]
struct Message {
    key: String,
    event_type: &'static str,
    wire: String,
    json: Value,
}

impl AsyncApi {
    /// Creates an empty document with the service's title and version.
    pub fn new(title: impl Into<String>, version: impl Into<String>) -> Self {
        let mut settings = SchemaSettings::draft07();
        settings.definitions_path = "/components/schemas".into();
        let mut info = Map::new();
        info.insert("title".to_owned(), json!(title.into()));
        info.insert("version".to_owned(), json!(version.into()));
        Self {
            info,
            headers: MessageHeaders::default(),
            generator: settings.into_generator(),
            channels: BTreeMap::new(),
            messages: Vec::new(),
        }
    }

    /// Creates a document for a single catalog, from the publisher's point of view. Each event is sent to its own
    /// channel, which is named after the event type.
    pub fn of_catalog<C: DescribedCatalog>(version: impl Into<String>) -> Self {
        let role: Role<C, Produce> = crate::catalog::produce();
        Self::new(C::NAME, version).route(&Route::catalog(role, ""))
    }

    /// Sets the description of the service, in Markdown.
    pub fn description(mut self, description: impl Into<String>) -> Self {
        self.info
            .insert("description".to_owned(), json!(description.into()));
        self
    }

    /// Selects the message headers to describe. Call this before adding events, because it affects only events that are
    /// added later. Defaults to [`MessageHeaders::Kafka`].
    pub fn headers(mut self, headers: MessageHeaders) -> Self {
        self.headers = headers;
        self
    }

    /// Records in the AsyncAPI document that the service sends a catalog's events to the topic or exchange
    /// `destination`. Pass `produce::<C>()` to select the events of the catalog `C`.
    pub fn sends<C: DescribedCatalog>(
        self,
        role: Role<C, Produce>,
        destination: impl Into<String>,
    ) -> Self {
        self.route(&Route::catalog(role, "").destination(destination))
    }

    /// Records in the AsyncAPI document that the service sends the events of `route`. The destinations and message
    /// names in the document are taken from the route.
    pub fn route<C: DescribedCatalog>(mut self, route: &CatalogRoute<C>) -> Self {
        for event in selected(route.role) {
            let wire: &str = route.wire_name(event.meta).unwrap_or(event.meta.event_type);
            let message: String = self.message(C::NAME, event, wire.to_owned());
            self.add("send", route.destination_of(event.meta), message);
        }
        self
    }

    /// Records in the AsyncAPI document that the service receives a catalog's events from the topic or queue
    /// `destination`. Pass `consume::<C>()` to select the events of the catalog `C`.
    pub fn receives<C: DescribedCatalog>(
        mut self,
        role: Role<C, Consume>,
        destination: impl Into<String>,
    ) -> Self {
        let destination: String = destination.into();
        for event in selected(role) {
            let message: String = self.message(C::NAME, event, event.wire_name().to_owned());
            self.add("receive", &destination, message);
        }
        self
    }

    /// Lists a message under an action of the channel at `address`.
    fn add(&mut self, action: &'static str, address: &str, message: String) {
        let taken = |key: &str| self.channels.values().any(|channel| channel.key == key);
        let (key, actions) = (unique(&usable_as_key(address), taken), BTreeMap::new());
        let channel = self.channels.entry(address.to_owned());
        let channel: &mut Channel = channel.or_insert(Channel { key, actions });
        let messages: &mut Vec<String> = channel.actions.entry(action).or_default();
        if !messages.contains(&message) {
            messages.push(message);
        }
    }

    /// The key of an event's message, which is made where there is none yet.
    fn message(&mut self, catalog: &str, event: DescribedEvent, wire: String) -> String {
        let is_same =
            |known: &&Message| known.event_type == event.meta.event_type && known.wire == wire;
        if let Some(known) = self.messages.iter().find(is_same) {
            return known.key.clone();
        }
        let taken = |key: &str| self.messages.iter().any(|known| known.key == key);
        let name = event.meta.name;
        let key = if taken(name) {
            unique(&usable_as_key(&format!("{catalog}.{name}")), taken)
        } else {
            name.to_owned()
        };
        let mut json = json!({
            "name": wire,
            "title": name,
            "contentType": "application/json",
            "payload": event.payload(&mut self.generator),
        });
        self.headers.describe(&mut json, &wire, event.described.key);
        self.messages.push(Message {
            key: key.clone(),
            event_type: event.meta.event_type,
            wire,
            json,
        });
        key
    }

    /// Returns the finished document as JSON.
    #[must_use]
    pub fn to_json(mut self) -> Value {
        let (mut channels, mut operations) = (Map::new(), Map::new());
        for (address, Channel { key, actions }) in &self.channels {
            let mut all: Map<String, Value> = Map::new();
            for (action, used) in actions {
                let mut messages: Vec<Value> = Vec::new();
                for name in used {
                    all.insert(name.clone(), reference(&["components", "messages", name]));
                    messages.push(reference(&["channels", key, "messages", name]));
                }
                let operation = json!({ "action": action, "channel": reference(&["channels", key]), "messages": messages });
                operations.insert(format!("{action}_{key}"), operation);
            }
            channels.insert(key.clone(), json!({ "address": address, "messages": all }));
        }
        let messages: Map<String, Value> = self
            .messages
            .into_iter()
            .map(|message| (message.key, message.json))
            .collect();
        canonical(&json!({
            "asyncapi": "3.0.0",
            "info": self.info,
            "defaultContentType": "application/json",
            "channels": channels,
            "operations": operations,
            "components": { "messages": messages, "schemas": self.generator.take_definitions(true) },
        }))
    }
}

/// The events that a role is about.
fn selected<C: DescribedCatalog, K: RoleKind>(
    role: Role<C, K>,
) -> impl Iterator<Item = DescribedEvent> {
    let role = CatalogRole::from(role);
    described::<C>().filter(move |event| role.events().any(|one| one.name == event.meta.name))
}

fn reference(path: &[&str]) -> Value {
    json!({ "$ref": format!("#/{}", path.join("/")) })
}

/// A key has letters, digits and `. _ -` only; a destination may have more.
fn usable_as_key(name: &str) -> String {
    let is_usable = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    name.replace(|c| !is_usable(c), "_")
}

fn unique(name: &str, taken: impl Fn(&str) -> bool) -> String {
    let numbered = (2..).map(|number| format!("{name}_{number}"));
    std::iter::once(name.to_owned())
        .chain(numbered)
        .find(|name| !taken(name))
        .unwrap_or_default()
}

impl MessageHeaders {
    fn describe(self, message: &mut Value, wire: &str, key: Option<&str>) {
        let (prefix, content_type) = match self {
            Self::Kafka => ("ce_", "content-type"),
            Self::Amqp => ("cloudEvents:", "cloudEvents:datacontenttype"),
            Self::Nats => ("ce-", "ce-datacontenttype"),
            Self::Undescribed => return,
        };
        let named = |name: &str| format!("{prefix}{name}");
        let text = json!({ "type": "string" });
        let constant = |value: &str| json!({ "type": "string", "const": value });
        let described = |text: &str| json!({ "type": "string", "description": text });
        let always = [
            (named("specversion"), constant("1.0")),
            (
                named("id"),
                described("the event's id, which stays the same if the event is sent again"),
            ),
            (named("type"), constant(wire)),
            (
                named("source"),
                described("the service that published the event"),
            ),
            (
                named("time"),
                json!({ "type": "string", "format": "date-time" }),
            ),
            (content_type.to_owned(), constant("application/json")),
        ];
        let required: Vec<String> = always.iter().map(|(name, _)| name.clone()).collect();
        let mut properties: Map<String, Value> = always.into_iter().collect();
        properties.insert(named("correlationid"), text.clone());
        properties.insert(named("causationid"), text.clone());
        if let Some(key) = key {
            let subject = described(&format!("the ordering key: {key}"));
            if self == Self::Kafka {
                message["bindings"] =
                    json!({ "kafka": { "key": subject, "bindingVersion": "0.5.0" } });
            }
            properties.insert(named("subject"), subject);
        }
        message["headers"] =
            json!({ "type": "object", "properties": properties, "required": required });
        message["correlationId"] =
            json!({ "location": format!("$message.header#/{}", named("correlationid")) });
    }
}
