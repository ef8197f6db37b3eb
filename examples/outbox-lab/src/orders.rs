//! The order service. It saves orders and sends their events to the broker, with or without the outbox.

use std::sync::Arc;
use std::time::Duration;

use relaybus::codec::{Binding, Message};
use relaybus::retry::{Attempts, RetryOverrides};
use relaybus::transport::Transport;
use relaybus::{DispatcherOptions, Envelope, RelayBus, Route};
use relaybus_testing::InMemoryBroker;

use crate::events::{OrderPaid, OrderPlaced, OrderShipped};
use crate::lab::Lab;
use crate::{Result, tables};

/// The name of the service's transport.
pub const BROKER: &str = "broker";
/// The topic that receives all events.
pub const TOPIC: &str = "orders";
/// The number of sends that one started relay can have in flight.
pub(crate) const SEND_CONCURRENCY: usize = 5;

/// Opens an order service whose route, the relay, sends to `transport`. The route makes up to `attempts` attempts per
/// event, and waits at most 10 ms between them.
///
/// # Errors
/// Returns the database's error.
pub async fn open(
    lab: &mut Lab,
    name: &'static str,
    transport: impl Transport,
    attempts: Attempts,
) -> Result<RelayBus> {
    let route: Route = Route::to(BROKER, TOPIC)
        .event::<OrderPlaced>()
        .event::<OrderPaid>()
        .event::<OrderShipped>()
        .retry(RetryOverrides {
            attempts: Some(attempts),
            initial_delay: Some(Duration::from_millis(1)),
            max_delay: Some(Duration::from_millis(10)),
            ..RetryOverrides::NONE
        });
    let dispatcher: DispatcherOptions = DispatcherOptions::default()
        .poll_interval("50ms")
        .send_concurrency(SEND_CONCURRENCY);
    lab.service(name, |bus| {
        bus.transport(Arc::new(transport))
            .route(route)
            .dispatcher(dispatcher)
    })
    .await
}

/// Saves an order and publishes its event in one transaction. This is the outbox pattern.
///
/// # Errors
/// Returns the database's error.
pub async fn place(bus: &RelayBus, order: OrderPlaced) -> Result {
    let mut transaction = bus.begin().await?;
    tables::insert_order(transaction.store_transaction(), &order).await?;
    bus.publish(transaction.store_transaction(), order).await?;
    Ok(transaction.commit().await?)
}

/// Saves an order without an event: one half of a dual write.
pub(crate) async fn save(bus: &RelayBus, order: &OrderPlaced) -> Result {
    let mut transaction = bus.begin().await?;
    tables::insert_order(transaction.store_transaction(), order).await?;
    Ok(transaction.commit().await?)
}

/// Sends an event straight to the broker: the other half of a dual write.
pub(crate) fn send_directly(broker: &InMemoryBroker, order: &OrderPlaced) -> Result {
    let mut message: Message<'_> = Message::new(Binding::Kafka);
    message.body = Some(serde_json::to_vec(order)?.into());
    broker.put(TOPIC, message);
    Ok(())
}

/// Lists events by order and type, as in `o7:OrderPlaced o7:OrderPaid`.
#[must_use]
pub fn describe(events: &[Envelope]) -> String {
    let names: Vec<String> = events
        .iter()
        .map(|event| format!("{}:{}", order_id(event), event.event_type))
        .collect();
    names.join(" ")
}

pub(crate) fn order_id(event: &Envelope) -> &str {
    event.key.as_ref().map_or("", |key| key.as_str())
}
