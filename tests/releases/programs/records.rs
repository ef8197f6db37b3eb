//! Adds the records that buses keep about a store to the second store. `features.rs` runs it.

use relaybus::admin::Action;
use relaybus::bus::RetentionOptions;
use relaybus::event::OrderingKey;
use relaybus::store::EventStore;
use relaybus::{BoxError, DeadLettered, Envelope, Error, Handler, RelayBus};

use crate::features::act;
use crate::vocabulary::{POSITION_SCOPE, Parcel, position, receiver};

type Result<T = ()> = std::result::Result<T, BoxError>;

pub async fn write<S: EventStore>(open: impl AsyncFn() -> Result<S>) -> Result {
    let api: RelayBus = RelayBus::builder(open().await?).build()?.any();
    adopt_and_announce(open().await?, &api).await?;
    record_retention(open().await?, &api).await?;
    act(&api, Action::erase_key(OrderingKey::new("forgotten")?)).await?;

    let (bus, inbox) = receiver(open().await?).await?;
    let memory = inbox.__memory().ok_or("no positions")?;
    memory
        .save_position(POSITION_SCOPE, "orders.>", position())
        .await?;
    bus.stop().await?;
    Ok(())
}

/// Leaves the dead letter `parcel-lost`, and its `DeadLettered` event.
async fn adopt_and_announce(store: impl EventStore, api: &RelayBus) -> Result {
    for (id, key) in [("parcel-lost", "parcels"), ("parcel-erased", "forgotten")] {
        api.publish_detached(Parcel {}).id(id).key(key).await?;
    }
    let couriers = Handler::new("couriers", async |event: Envelope<Parcel>, _| -> Result {
        match event.id.as_str() {
            "parcel-lost" => Err(Error::non_retryable("address is unknown").into()),
            _ => Ok(()),
        }
    });
    let alerts = Handler::new("alerts", async |_: Envelope<DeadLettered>, _| {});
    let bus = RelayBus::builder(store)
        .handler(couriers)
        .handler(alerts)
        .build()?;
    bus.drain().await?;
    Ok(())
}

/// Leaves the record `completed=36500d`, and the audit log entry of a cleared record.
async fn record_retention(store: impl EventStore, api: &RelayBus) -> Result {
    let retention = RetentionOptions::default().completed("36500d").dead("30d");
    let bus = RelayBus::builder(store)
        .source("keeper")
        .retention(retention)
        .build()?;
    bus.start().await?;
    bus.stop().await?;
    let setting: String = "dead=30d".to_owned();
    act(api, Action::ClearRetention { setting }).await
}
