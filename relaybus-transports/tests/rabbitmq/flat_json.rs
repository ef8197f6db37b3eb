//! The example of "Joining an existing system" in the manual, against a plain AMQP client that owns the exchange.

use std::sync::Arc;

use relaybus::bus::RelayBusBuilder;
use relaybus::codec::{Binding, Codec, Message, Refusal};
use relaybus::event::Headers;
use relaybus::store::EventStore;
use relaybus::{Envelope, Event, RelayBus, Route};
use relaybus_transports::rabbitmq::{RabbitMqOptions, RabbitMqTransport};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

#[derive(Event, Serialize, Deserialize)]
#[event("PriceChanged", key = product_id)]
#[serde(rename_all = "PascalCase")]
struct PriceChanged {
    product_id: u64,
    price: u64,
}

#[derive(Event, Serialize, Deserialize)]
#[event("OrderPaid", key = order_id)]
#[serde(rename_all = "PascalCase")]
struct OrderPaid {
    order_id: u64,
}

const TRACE_HEADERS: [&str; 2] = ["traceparent", "tracestate"];

struct FlatJson;

impl Codec for FlatJson {
    fn encode<'e>(&'e self, event: &'e Envelope, binding: Binding) -> Result<Message<'e>, Refusal> {
        let mut body: Map<String, Value> = serde_json::from_str(event.payload.as_str())?;
        body.insert("Id".into(), event.id.as_str().into());
        body.insert("CreationDate".into(), event.occurred_at.to_string().into());
        let mut message = Message::new(binding);
        message.body = Some(serde_json::to_vec(&body)?.into());
        // The transport recognizes an unroutable message by this id.
        message.properties.message_id = Some(event.id.as_str().into());
        for name in TRACE_HEADERS {
            if let Some(value) = event.headers.get(name) {
                message = message.with_header(name, value);
            }
        }
        Ok(message)
    }

    fn decode(&self, message: &Message<'_>) -> Result<Envelope, Refusal> {
        let text = message.text()?;
        let body: Value = serde_json::from_str(text)?;
        let id = body["Id"].as_str().ok_or("`Id` must be a string")?;
        // Without a time in RFC 3339, which includes a zone, the event gets that of the message.
        let time = body["CreationDate"].as_str().and_then(|at| at.parse().ok());
        let mut event = message.event(id, &message.destination, text, time)?;
        let trace = TRACE_HEADERS.map(|name| Some((name, message.header(name)?)));
        event.headers = Headers::new(trace.into_iter().flatten())?;
        Ok(event)
    }
}

fn rabbit_options(url: &str) -> RabbitMqOptions {
    RabbitMqTransport::builder(url)
        .existing_exchange("shop_events")
        .fail_on_connect_error(false) // Waits for the owner to declare the exchange.
        .group("billing")
        .codec(FlatJson)
}

/// Add a handler for `PriceChanged`, then build and start the bus.
fn billing<S: EventStore>(store: S, rabbit: RabbitMqTransport) -> RelayBusBuilder<S> {
    RelayBus::builder(store)
        .source("billing")
        .transport(Arc::new(rabbit))
        .route(Route::to("rabbitmq", OrderPaid::TYPE).event::<OrderPaid>())
        .receive_from("rabbitmq", [PriceChanged::TYPE])
}

mod tests {
    use std::sync::Mutex;
    use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

    use lapin::options::QueueDeclareOptions;
    use lapin::{BasicProperties, Channel, ExchangeKind};
    use relaybus::{BoxError, Handler, MemoryStore};
    use serde_json::json;

    use super::*;
    use crate::logs::Logs;
    use crate::rig::*;

    const TRACE: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    type Handled = Arc<Mutex<Vec<Envelope<PriceChanged>>>>;

    #[test]
    fn the_example_in_the_broker_guide_matches_this_file() {
        let (_, code) = include_str!("flat_json.rs").split_once("\n\n").unwrap();
        let (code, _) = code.split_once("\nmod tests").unwrap();
        let page = include_str!("../../../docs/recipes/joining.md");
        assert!(page.contains(&format!("```rust\n{code}```")));
    }

    #[test]
    fn a_json_error_does_not_quote_the_payload() {
        let refusal = Refusal::from(serde_json::from_str::<u32>(r#""secret""#).unwrap_err());
        assert_eq!(
            refusal.reason(),
            "unexpected JSON (invalid type: string, expected u32)"
        );
    }

    #[tokio::test]
    async fn events_keep_key_order_when_the_exchange_exists_before_the_bus_starts() {
        let (rig, logs) = (Rig::new(), Logs::capture());
        let owner = start_owner(&rig).await;
        let (bus, handled) = start_billing(&rig).await;
        assert!(bus.is_ready());
        exchange_events(&rig, &owner, &bus, &handled).await;
        assert_eq!(logs.errors_about(&rig), [""; 0]);
    }

    #[tokio::test]
    async fn events_keep_key_order_when_the_exchange_is_created_after_the_bus_starts() {
        let rig = Rig::new();
        let (bus, handled) = start_billing(&rig).await;
        assert!(!bus.is_ready());
        let owner = start_owner(&rig).await;
        until("the bus is ready", async || bus.is_ready()).await;
        exchange_events(&rig, &owner, &bus, &handled).await;
    }

    /// Declares a transient direct exchange, and a queue of the same name for `OrderPaid`.
    async fn start_owner(rig: &Rig) -> Channel {
        let (owner, name) = (rig.plain().await, || rig.exchange.as_str().into());
        let declared =
            owner.exchange_declare(name(), ExchangeKind::Direct, Default::default(), table([]));
        declared.await.unwrap();
        let exclusive = QueueDeclareOptions {
            exclusive: true,
            ..Default::default()
        };
        owner
            .queue_declare(name(), exclusive, table([]))
            .await
            .unwrap();
        let bound = owner.queue_bind(
            name(),
            name(),
            "OrderPaid".into(),
            Default::default(),
            table([]),
        );
        bound.await.unwrap();
        owner
    }

    /// Starts the billing service, and publishes one `OrderPaid`. Its `PriceChanged` handler fails once, at price 3.
    async fn start_billing(rig: &Rig) -> (RelayBus<MemoryStore>, Handled) {
        let rabbit = rabbit_options(&rig.url)
            .existing_exchange(&rig.exchange)
            .queue_prefix(&rig.exchange)
            .reconnect_backoff(SOON, SOON * 4);
        let (handled, has_failed) = (Handled::default(), AtomicBool::new(false));
        let prices = handled.clone();
        let handler = Handler::new("prices", move |event: Envelope<PriceChanged>, _| {
            if event.payload.price == 3 && !has_failed.swap(true, Relaxed) {
                return std::future::ready(Err(BoxError::from("not now")));
            }
            prices.lock().unwrap().push(event);
            std::future::ready(Ok(()))
        });
        let bus = billing(MemoryStore::new(), rabbit.build().unwrap());
        let bus = bus.handler(handler).build().unwrap();
        bus.start().await.unwrap();
        let paid = bus.publish_detached(OrderPaid { order_id: 7 }).id("paid-7");
        paid.header("traceparent", TRACE).await.unwrap();
        (bus, handled)
    }

    async fn exchange_events(
        rig: &Rig,
        owner: &Channel,
        bus: &RelayBus<MemoryStore>,
        handled: &Handled,
    ) {
        let name = || rig.exchange.as_str().into();
        rig.put_plain("PriceChanged", b"{", BasicProperties::default())
            .await;
        // Prices 9 and 10 are sent twice.
        for price in (1..=10).chain(9..=20) {
            let time = "2026-03-01T10:00:00.1234567Z";
            let body = json!({ "ProductId": 5, "Price": price, "Id": format!("p{price}"), "CreationDate": time }).to_string();
            let traced =
                BasicProperties::default().with_headers(table([("traceparent", text(TRACE))]));
            let sent = owner.basic_publish(
                name(),
                "PriceChanged".into(),
                Default::default(),
                body.as_bytes(),
                traced,
            );
            sent.await.unwrap();
        }
        until("all are handled", async || {
            handled.lock().unwrap().len() >= 20
        })
        .await;
        let events = std::mem::take(&mut *handled.lock().unwrap());
        let prices = Vec::from_iter(events.iter().map(|event| event.payload.price));
        assert_eq!(prices, Vec::from_iter(1..=20));
        assert_eq!(events[0].key.as_ref().unwrap(), "5");
        assert_eq!(events[0].headers.get("traceparent"), Some(TRACE));
        assert_eq!(
            events[0].occurred_at,
            "2026-03-01T10:00:00.123456Z".parse().unwrap()
        );
        assert_eq!(rig.take(&rig.queue(".dead"), 1).await[0].data, b"{");

        let mut paid = None;
        until("the owner has the event", async || {
            paid = owner.basic_get(name(), Default::default()).await.unwrap();
            paid.is_some()
        })
        .await;
        let paid = paid.unwrap().delivery;
        let body: Value = serde_json::from_slice(&paid.data).unwrap();
        let time = body["CreationDate"].as_str().unwrap();
        assert_eq!(
            body,
            json!({ "OrderId": 7, "Id": "paid-7", "CreationDate": time })
        );
        assert_eq!(header(&paid, "traceparent"), Some(text(TRACE)));
        bus.stop().await.unwrap();
    }
}
