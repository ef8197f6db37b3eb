//! Buses on clones of one store: stopping one of them, gracefully or not, does not affect the others.

use std::time::Duration;

use relaybus::bus::HealthStatus;
use relaybus::{
    DispatcherOptions, Envelope, Event, Handler, HandlerContext, RelayBus, store::EventStore,
};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

#[derive(Event, Serialize, Deserialize)]
#[event("test.note.v1")]
struct Note {
    number: u32,
}

/// Returns a bus that relies on wake-ups instead of polls, and a channel with the numbers that it handles.
fn bus<S: EventStore>(store: S, handler: &str) -> (RelayBus<S>, UnboundedReceiver<u32>) {
    let (sender, handled) = unbounded_channel();
    let keep = Handler::new(handler, move |event: Envelope<Note>, _: HandlerContext| {
        let told = sender.send(event.payload.number);
        async move { told.map_err(|_| "nobody listens") }
    });
    let options = DispatcherOptions::default().poll_interval("600s");
    (
        RelayBus::builder(store)
            .durable_subscriptions(false)
            .dispatcher(options)
            .handler(keep)
            .build()
            .unwrap(),
        handled,
    )
}

async fn next(handled: &mut UnboundedReceiver<u32>) -> u32 {
    tokio::time::timeout(Duration::from_secs(30), handled.recv())
        .await
        .expect("it is handled")
        .unwrap()
}

/// Uses two running buses and one that was never started. Stopping the last bus must close the store.
pub(crate) async fn a_bus_that_stops_leaves_the_others<S: EventStore + Clone>(store: S) {
    let (last, _) = bus(store.clone(), "last");
    last.start().await.unwrap();
    for at_once in [false, true] {
        let ((idle, _), (one, _keep)) = (bus(store.clone(), "idle"), bus(store.clone(), "one"));
        let (other, mut handled) = bus(store.clone(), "other");
        one.start().await.unwrap();
        other.start().await.unwrap();
        idle.stop().await.unwrap();
        if at_once {
            one.stop_within(Duration::ZERO).await.unwrap();
        } else {
            assert!(one.stop().await.unwrap().graceful);
        }
        assert!(other.is_ready());
        other.publish_detached(Note { number: 1 }).await.unwrap();
        assert_eq!(
            next(&mut handled).await,
            1,
            "it publishes, wakes up and claims"
        );
        let work = async |tx: &mut S::Transaction| -> relaybus::Result<()> {
            other.publish(tx, Note { number: 2 }).await.map(drop)
        };
        other.transaction(work).await.unwrap();
        assert_eq!(next(&mut handled).await, 2, "it opens transactions");
        assert_eq!(other.health().await.status, HealthStatus::Up);
        assert!(other.stop().await.unwrap().graceful);
    }
    last.stop().await.unwrap();
    last.publish_detached(Note { number: 3 })
        .await
        .expect_err("the last one closes the store");
}
