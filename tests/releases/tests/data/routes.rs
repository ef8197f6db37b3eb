//! The backfill of a route continues from the record that an earlier release stored.

use std::sync::Arc;

use relaybus::admin::{ActionRecord, Actor};
use relaybus::event::EventType;
use relaybus::store::EventStore;
use relaybus::{Envelope, RelayBus, Route};
use relaybus_testing::InMemoryTransport;

/// Resumes a stored backfill, which must send the service's own event `refund-missed` to the broker, but not another
/// source's `refund-received`.
pub(crate) async fn continue_backfill(store: impl EventStore) {
    let broker: Arc<InMemoryTransport> = Arc::new(InMemoryTransport::new("broker"));
    let refunds: EventType = EventType::from_static("refund.issued.v1");
    let bus = RelayBus::builder(store)
        .transport(broker.clone())
        .source("shop")
        .route(Route::to("broker", "refunds").event_type(refunds))
        .build()
        .unwrap();
    let backfill: ActionRecord = bus
        .admin()
        .continue_action(6, &Actor::new("test"))
        .await
        .unwrap();
    assert_eq!((backfill.count, backfill.is_finished), (1, true));

    bus.drain().await.unwrap();
    let sent: Vec<Envelope> = broker.published_to("refunds");
    let ids: Vec<&str> = sent.iter().map(|event| event.id.as_str()).collect();
    assert_eq!(ids, ["refund-missed", "refund-routed"]);
}
