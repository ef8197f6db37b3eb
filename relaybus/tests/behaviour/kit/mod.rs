//! What the behaviour tests share: events, a record of what happened, and buses on virtual time.

mod log;
mod probe;
mod transport;

pub(crate) use log::Logged;
pub(crate) use probe::{Fault, Probe, Take};
pub(crate) use transport::Broker;

use std::fmt::Debug;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use relaybus::bus::RelayBusBuilder;
use relaybus::store::{
    ClaimRequest, DeliveryQuery, DeliveryRecord, EventStore, HandlerSlots, SessionRequest,
    TurnRequest,
};
use relaybus::{
    Event, MemoryStore, RelayBus, RetryPolicy,
    clock::{Timestamp, VirtualClock},
    registry::HandlerId,
    retry::{Attempts, RetryOverrides},
};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

/// An event with an ordering key.
#[derive(Event, Serialize, Deserialize, Debug, Clone, PartialEq)]
#[event("order.placed.v1", key = order_id)]
pub(crate) struct Placed {
    pub(crate) order_id: String,
    pub(crate) number: u32,
}

/// A second event type that uses the same ordering keys.
#[derive(Event, Serialize, Deserialize, Debug, Clone, PartialEq)]
#[event("order.shipped.v1", key = order_id)]
pub(crate) struct Shipped {
    pub(crate) order_id: String,
}

/// An event without a key.
#[derive(Event, Serialize, Deserialize, Debug, Clone, PartialEq)]
#[event("note.v1")]
pub(crate) struct Note {
    pub(crate) text: String,
}

pub(crate) fn placed(order_id: &str, number: u32) -> Placed {
    Placed {
        order_id: order_id.to_owned(),
        number,
    }
}

pub(crate) fn shipped(order_id: &str) -> Shipped {
    Shipped {
        order_id: order_id.to_owned(),
    }
}

pub(crate) fn note(text: &str) -> Note {
    Note {
        text: text.to_owned(),
    }
}

pub(crate) const START: &str = "2026-01-01T00:00:00Z";

pub(crate) fn start_time() -> Timestamp {
    START.parse().unwrap()
}

/// A bus builder that uses tokio's clock, for tests that start with time paused.
pub(crate) fn builder<S: EventStore>(store: S) -> RelayBusBuilder<S> {
    RelayBus::builder(store)
        .source(relaybus::bus::DEFAULT_SOURCE)
        .clock(VirtualClock::starting_at(start_time()))
        .seed(7)
}

pub(crate) fn memory() -> RelayBusBuilder<MemoryStore> {
    builder(MemoryStore::new())
}

/// Returns the error message with which `build` fails.
pub(crate) fn refusal<S: EventStore>(builder: RelayBusBuilder<S>) -> String {
    let error = builder.build().map(drop).unwrap_err();
    assert_eq!(error.code(), "RELAYBUS_CONFIGURATION", "{error}");
    error.to_string()
}

/// A retry policy with short delays and at most `attempts` attempts.
pub(crate) fn soon(attempts: u32) -> RetryPolicy {
    RetryPolicy {
        attempts: Some(attempts),
        initial_delay: Duration::from_millis(1),
        max_delay: Duration::from_millis(2),
        ..RetryPolicy::default()
    }
}

pub(crate) fn limited(attempts: u32) -> RetryOverrides {
    RetryOverrides {
        attempts: Some(Attempts::Limited(attempts)),
        ..RetryOverrides::NONE
    }
}

/// Lets virtual time pass.
#[allow(
    clippy::disallowed_methods,
    reason = "virtual time passes only when it is waited for"
)]
pub(crate) async fn pass(duration: Duration) {
    tokio::time::sleep(duration).await; // sleep: virtual time, which passes only when it is waited for
}

pub(crate) const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

pub(crate) const fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

/// Waits for `future` with a two-hour timeout. In most tests, that time is virtual.
#[allow(clippy::disallowed_methods, reason = "a test that hangs must fail")]
pub(crate) async fn soon_or_fail<F: Future>(future: F) -> F::Output {
    tokio::time::timeout(secs(7200), future)
        .await
        .expect("it did not happen in two hours")
}

pub(crate) async fn deliveries<S: EventStore>(bus: &RelayBus<S>) -> Vec<DeliveryRecord> {
    bus.list_deliveries(&DeliveryQuery::all())
        .await
        .unwrap()
        .deliveries
}

/// Simulates a worker that claims the due deliveries of `handler` with a 30 s lease and then
/// crashes. Returns how many it claimed.
pub(crate) async fn crash_with_everything(
    store: &MemoryStore,
    now: Timestamp,
    handler: &str,
) -> usize {
    let handler = HandlerId::new(handler).unwrap();
    // The monotonic clock starts at the beginning of the test's virtual time.
    let monotonic = Timestamp::EPOCH.after(now.since(start_time()));
    let mut request = SessionRequest::new("doomed", vec![handler.clone()], secs(30), now);
    request.monotonic = monotonic;
    let mut session = store.parts().outbox.open_session(&request).await.unwrap();
    let slots = [HandlerSlots::new(handler, 10)];
    let mut turn = TurnRequest::new(now).claiming(ClaimRequest::new(&slots, 10, 20));
    turn.sweep = true;
    turn.monotonic = monotonic;
    let turn = session.turn(&turn).await.unwrap();
    turn.runs.iter().map(|run| run.deliveries.len()).sum()
}

/// An ordered record of observed values, shared between clones.
#[derive(Debug)]
pub(crate) struct Seen<T = String>(Arc<(Mutex<Vec<T>>, Notify)>);

impl<T> Default for Seen<T> {
    fn default() -> Self {
        Self(Arc::new((Mutex::new(Vec::new()), Notify::new())))
    }
}

impl<T> Clone for Seen<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T: Clone + Debug> Seen<T> {
    pub(crate) fn push(&self, what: impl Into<T>) {
        self.0.0.lock().unwrap().push(what.into());
        self.0.1.notify_waiters();
    }

    /// Like `push`, but returns a ready future, so that it can be a handler's whole body.
    pub(crate) fn handled(&self, what: impl Into<T>) -> std::future::Ready<()> {
        self.push(what);
        std::future::ready(())
    }

    pub(crate) fn all(&self) -> Vec<T> {
        self.0.0.lock().unwrap().clone()
    }

    pub(crate) fn count(&self) -> usize {
        self.0.0.lock().unwrap().len()
    }

    /// Waits until `count` values have been recorded.
    pub(crate) async fn until(&self, count: usize) {
        let reached = async {
            loop {
                let more = self.0.1.notified();
                if self.count() >= count {
                    return;
                }
                more.await;
            }
        };
        soon_or_fail(reached).await;
    }
}
