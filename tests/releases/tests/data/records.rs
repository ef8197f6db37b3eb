//! The current code obeys the records that an earlier release's buses kept about their store.
//!
//! They are in each dump's store for opt-in features. `programs/records.rs` created them.

use relaybus::admin::{DeliveryId, HandlerId, RetentionRecord};
use relaybus::event::{EventId, OrderingKey};
use relaybus::store::{EventQuery, EventStore};
use relaybus::{DeadLettered, Envelope, Event, Handler, RelayBus};
use serde_json::Value;

use crate::features::vocabulary::{POSITION_SCOPE, Parcel, position, receiver};

/// Whether the dumps of `release` have these records.
pub(crate) fn are_in(release: &str) -> bool {
    let numbers = release.split('.').map(|part| part.parse::<u32>().unwrap());
    numbers.ge([0, 12, 0])
}

pub(crate) async fn run(store: impl EventStore + Clone) {
    let bus: RelayBus = RelayBus::builder(store.clone())
        .handler(Handler::new("couriers", async |_: Envelope<Parcel>, _| {}))
        .handler(Handler::new(
            "alerts",
            async |_: Envelope<DeadLettered>, _| {},
        ))
        .build()
        .unwrap()
        .any();
    check_retention(&bus).await;
    check_announcement(&bus).await;

    let key: OrderingKey = OrderingKey::new("forgotten").unwrap();
    let events = bus.admin().timeline(&key, None).await.unwrap().events;
    let erased: Vec<bool> = events.iter().map(|event| event.is_erased).collect();
    assert_eq!(erased, [true]);

    let (receiver, inbox) = receiver(store).await.unwrap();
    let memory = inbox.__memory().unwrap();
    let positions: Vec<Value> = memory.positions(POSITION_SCOPE).await.unwrap();
    assert_eq!(positions, [position()]);
    receiver.stop().await.unwrap();
}

async fn check_retention(bus: &RelayBus) {
    let records: Vec<RetentionRecord> = bus.admin().overview().await.unwrap().retention;
    let longest = records.iter().find(|one| one.service == "keeper").unwrap();
    assert_eq!(
        (longest.setting.as_str(), longest.applies),
        ("completed=36500d", true)
    );
}

/// The stored cursor is before the death, so `drain` lists that death again, and must derive the id that the release did.
async fn check_announcement(bus: &RelayBus) {
    let lost: EventId = EventId::new("parcel-lost").unwrap();
    assert_eq!(bus.drain().await.unwrap(), 0);
    let events: Vec<Envelope> = bus.list_events(&EventQuery::all()).await.unwrap().events;
    let letters: Vec<DeadLettered> = events
        .iter()
        .filter(|event| event.event_type == DeadLettered::TYPE)
        .map(|event| event.decode::<DeadLettered>().unwrap().payload)
        .filter(|letter| letter.event_id == lost)
        .collect();
    assert_eq!(letters.len(), 1, "{letters:?}");
    assert!(letters[0].error.message.contains("address is unknown"));

    let dead: DeliveryId = DeliveryId::new(HandlerId::from_static("couriers"), lost);
    bus.requeue(&[dead]).await.unwrap();
    assert_eq!(bus.drain().await.unwrap(), 1);
}
