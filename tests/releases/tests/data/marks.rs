//! The current code continues the subscriptions that an earlier release left unfinished, and knows its removed deliveries.
//!
//! They are in each dump's store for opt-in features. `programs/marks.rs` created them.

use relaybus::admin::{Action, DeliveryId, HandlerId};
use relaybus::event::EventId;
use relaybus::store::EventStore;
use relaybus::{DeliveryOutcome, Envelope, Handler, RelayBus};

use crate::features::vocabulary::{Loaded, of_both_types};
use crate::scenario::act;

/// Whether the dumps of `release` have this data.
pub(crate) fn are_in(release: &str) -> bool {
    let numbers = release.split('.').map(|part| part.parse::<u32>().unwrap());
    numbers.ge([0, 13, 0])
}

pub(crate) async fn run(store: impl EventStore + Clone) {
    let weighed: EventId = EventId::new("weighed").unwrap();
    let removed = [(
        DeliveryId::new(HandlerId::from_static("scales"), weighed),
        None,
    )];
    let facts = store.parts().admin.delivery_facts(&removed).await.unwrap();
    assert_eq!(facts[0].outcome(), DeliveryOutcome::Removed);

    let trucks = Handler::new("trucks", async |_: Envelope<Loaded>, _| {});
    let bus = RelayBus::builder(store.clone()).handler(trucks);
    let bus: RelayBus = bus.build().unwrap().any();
    assert_eq!(bus.drain().await.unwrap(), 1);

    let ledger = RelayBus::builder(store).handler(of_both_types());
    let ledger: RelayBus = ledger.build().unwrap().any();
    let error: String = ledger.drain().await.unwrap_err().to_string();
    assert!(error.contains("relaybus backfill ledger"), "{error}");
    let (handler, since) = (HandlerId::from_static("ledger"), None);
    act(&ledger, Action::Backfill { handler, since }).await;
    assert_eq!(ledger.drain().await.unwrap(), 2);
}
