//! Reads published events back from the store.

use relaybus::store::EventQuery;
use relaybus::{Envelope, Event, RelayBus, store::EventStore};

/// Returns the events of type `E` that were published and committed, in order. Use it to test code that publishes
/// events, such as an HTTP endpoint, without registering a handler.
///
/// The function queries the store, so it works with every store and never returns events that were rolled back. The
/// result includes events that have already been handled.
///
/// ```
/// use relaybus::{Event, MemoryStore, RelayBus};
/// use relaybus_testing::published;
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Event, Serialize, Deserialize)]
/// #[event("order.placed.v1", key = order_id)]
/// struct OrderPlaced {
///     order_id: String,
/// }
///
/// // The endpoint, or any function that publishes.
/// async fn place_order(bus: &RelayBus<MemoryStore>, order_id: &str) -> relaybus::Result {
///     bus.publish_detached(OrderPlaced { order_id: order_id.to_owned() }).await?;
///     Ok(())
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> relaybus::Result {
/// let bus = RelayBus::builder(MemoryStore::new()).build()?;
/// place_order(&bus, "o-1").await?;
/// assert_eq!(published::<OrderPlaced>(&bus).await[0].payload.order_id, "o-1");
/// # Ok(())
/// # }
/// ```
///
/// # Panics
/// Panics if the store cannot be read, or if a stored event of this type cannot be decoded, for example
/// because its payload was erased.
///
/// # Cancel safety
/// The function only reads, so it is safe to drop the future.
#[allow(clippy::panic, reason = "a test that cannot go on fails")]
pub async fn published<E: Event>(bus: &RelayBus<impl EventStore>) -> Vec<Envelope<E>> {
    let mut all = Vec::new();
    let mut query = EventQuery::all().event_type(E::TYPE);
    loop {
        let page = bus.list_events(&query).await;
        let page =
            page.unwrap_or_else(|error| panic!("could not read the published events: {error}"));
        for event in page.events {
            let id = event.id.clone();
            all.push(
                bus.unseal(event)
                    .and_then(|event| event.decode())
                    .unwrap_or_else(|error| panic!("event `{id}` cannot be read: {error}")),
            );
        }
        match page.next {
            Some(next) => query = query.after(next),
            None => return all,
        }
    }
}
