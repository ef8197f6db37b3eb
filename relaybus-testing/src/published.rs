//! Reads published events back from the store.

use std::collections::HashMap;

use relaybus::clock::Timestamp;
use relaybus::event::EventId;
use relaybus::store::operate::EventSearch;
use relaybus::store::{EventQuery, MAX_PAGE};
use relaybus::{Envelope, Event, RelayBus, store::EventStore};

/// Returns the events of type `E` that were published and committed, in the order in which they were stored. Use it to test code that publishes
/// events, such as an HTTP endpoint, without registering a handler.
///
/// The function queries the store, so it works with every store and never returns events that were rolled back. The
/// result includes events that have already been handled. PostgreSQL orders events by the time of storing, and by id
/// within the same microsecond.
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
            None => break,
        }
    }
    let order = stored_order(bus.store()).await;
    let order =
        order.unwrap_or_else(|error| panic!("could not read the published events: {error}"));
    all.sort_by_key(|event| order.get(&event.id).copied());
    all
}

/// The place of each event in the order of storing.
async fn stored_order(store: &impl EventStore) -> relaybus::Result<HashMap<EventId, usize>> {
    let (backend, store) = (&store.parts().backend, &store.parts().admin);
    let (mut events, mut after): (Vec<(Timestamp, EventId)>, Option<String>) = (Vec::new(), None);
    loop {
        let page = store
            .events(EventSearch::Newest(after.as_deref()), MAX_PAGE)
            .await?;
        events.extend(
            page.items
                .into_iter()
                .map(|one| (one.stored_at, one.envelope.id)),
        );
        after = page.next;
        if after.is_none() {
            break;
        }
    }
    events.reverse();
    if !backend.capabilities().lists_newest_first {
        events.sort_by_key(|(stored_at, _)| *stored_at);
    }
    Ok(events.into_iter().map(|(_, id)| id).zip(0..).collect())
}
