//! Adds unfinished subscriptions and a removed delivery to the second store. `features.rs` runs it last, because any worker
//! would clear the mark.

use std::time::Duration;

use relaybus::admin::{Action, DeadLetters, HandlerId};
use relaybus::store::{EventStore, Intercepted, Interceptor, Part};
use relaybus::{BoxError, Envelope, Error, Handler, RelayBus};

use crate::features::act;
use crate::vocabulary::{Labelled, Loaded, Weighed, of_both_types};

type Result<T = ()> = std::result::Result<T, BoxError>;

/// Leaves the removed delivery `scales#weighed`, the handler `ledger`, which needs an answer about the event `labelled`, and the
/// mark of `trucks`, which is owed the event `loaded`.
pub async fn write<S: EventStore>(open: impl AsyncFn() -> Result<S>) -> Result {
    let api: RelayBus = RelayBus::builder(open().await?).build()?.any();
    api.publish_detached(Weighed {}).id("weighed").await?;
    api.publish_detached(Labelled {}).id("labelled").await?;
    api.publish_detached(Loaded {}).id("loaded").await?;
    // sleep: a new handler would get the events of the last second without being asked.
    tokio::time::sleep(Duration::from_secs(2)).await;

    let scales = Handler::new("scales", async |_: Envelope<Weighed>, _| {
        Err::<(), _>(Error::non_retryable("too heavy"))
    });
    let bus = RelayBus::builder(open().await?).handler(scales).build()?;
    bus.drain().await?;
    let selection: DeadLetters = DeadLetters::of(HandlerId::from_static("scales"));
    act(&api, Action::Discard { selection }).await?;

    let ledger = RelayBus::builder(open().await?).handler(of_both_types());
    assert!(ledger.build()?.drain().await.is_err());

    let trucks = Handler::new("trucks", async |_: Envelope<Loaded>, _| {});
    let bus = RelayBus::builder(Intercepted::new(open().await?, NoScans)).handler(trucks);
    assert!(bus.build()?.drain().await.is_err());
    Ok(())
}

/// Interrupts a catch-up.
struct NoScans;

impl Interceptor for NoScans {
    async fn call<'a, T: Send + 'a>(
        &'a self,
        _: Part,
        name: &'static str,
        work: impl Future<Output = relaybus::Result<T>> + Send + 'a,
    ) -> relaybus::Result<T> {
        match name {
            "scan_events" => Err(Error::store("interrupted", None)),
            _ => work.await,
        }
    }
}
