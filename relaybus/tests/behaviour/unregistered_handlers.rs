//! The bus warns about handlers that are linked but not registered, because they would miss their events.

use relaybus::{Event, RelayBus, bus::UnroutedEvents, consumer, handlers};
use serde::{Deserialize, Serialize};

use crate::kit::{Logged, memory, refusal};

#[derive(Event, Serialize, Deserialize)]
#[event("parcel.sent.v1")]
struct ParcelSent {}

#[derive(Event, Serialize, Deserialize)]
#[event("parcel.lost.v1")]
struct ParcelLost {}

#[consumer(ParcelSent, id = "parcels.mail")]
async fn mail(_: ParcelSent) {}

#[consumer(ParcelSent, id = "parcels.count")]
async fn count(_: ParcelSent) {}

#[consumer(ParcelLost, id = "parcels.search")]
async fn search(_: ParcelLost) {}

async fn warnings(bus: RelayBus<relaybus::MemoryStore>) -> Vec<String> {
    let log = Logged::capture();
    bus.start().await.unwrap();
    bus.stop().await.unwrap();
    log.with("parcel")
}

#[tokio::test(start_paused = true)]
async fn startup_warns_about_an_unregistered_handler_even_if_the_event_has_another_handler() {
    let warned = warnings(memory().handlers(handlers![mail]).build().unwrap()).await;
    assert_eq!(warned.len(), 1, "{warned:?}");
    for part in [
        "parcels.count",
        "unregistered_handlers.rs:",
        "parcel.sent.v1",
        "`.handlers(",
        "`.leave_out([\"parcels.count\"])`",
    ] {
        assert!(warned[0].contains(part), "{part} in {warned:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_handler_left_out_on_purpose_is_neither_reported_nor_discovered() {
    for names in ["parcels.count", "parcels.*", "*"] {
        let warned = warnings(
            memory()
                .handlers(handlers![mail])
                .leave_out([names])
                .build()
                .unwrap(),
        )
        .await;
        assert_eq!(warned.len(), 0, "{names}: {warned:?}");
    }
    let bus = memory()
        .handlers(handlers![mail, count])
        .leave_out(["parcels.count"])
        .build()
        .unwrap();
    assert_eq!(bus.handlers().len(), 1);
    let message = refusal(memory().leave_out(["parcels.cuont"]));
    assert!(
        message.contains("`parcels.cuont`, which is not linked"),
        "{message}"
    );
}

#[tokio::test(start_paused = true)]
async fn the_warning_for_an_unhandled_event_names_its_unregistered_handler() {
    let log = Logged::capture();
    let bus = memory().handlers(handlers![mail]).build().unwrap();
    bus.publish_detached(ParcelLost {}).await.unwrap();
    let warned = log.with("no handler and no route");
    assert!(
        warned[0].contains("`parcels.search` (") && warned[0].contains("unregistered_handlers.rs:"),
        "{warned:?}"
    );

    let bus = memory()
        .handlers(handlers![mail])
        .unrouted_events(UnroutedEvents::Reject)
        .build()
        .unwrap();
    let refused = bus
        .publish_detached(ParcelLost {})
        .await
        .unwrap_err()
        .to_string();
    assert!(refused.contains("`parcels.search` ("), "{refused}");
}
