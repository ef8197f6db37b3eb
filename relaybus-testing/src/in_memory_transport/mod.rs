//! An in-memory transport that records sent events and can simulate outages. It receives events from the test itself,
//! or from other transports of the same broker.

mod broker;
mod consumer;
mod transport;
mod whole;

pub use broker::InMemoryBroker;

use std::collections::VecDeque;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use relaybus::codec::{Binding, Codec, Message};
use relaybus::event::EventType;
use relaybus::transport::{Inbox, ReceiveOutcome, Received, WireType};
use relaybus::{Envelope, Error, Result};
use tokio::sync::watch;

use consumer::Consuming;
use whole::Whole;

/// An in-memory transport for tests, which records the events that the bus sends. Clones are cheap and share the same
/// transport.
///
/// A catalog or route can give an event type a different name on the broker, called its wire name. If a bus declares
/// wire names, the transport rejects wire names from any other bus, so give each bus its own transport. Use
/// [`InMemoryTransport::wire_name`] to look up an event type's wire name.
///
/// A standalone transport receives only the events that the test [delivers](InMemoryTransport::deliver) to it.
/// Transports that share an [`InMemoryBroker`] also receive each other's events.
///
/// ```
/// use std::sync::Arc;
/// use relaybus::{Event, MemoryStore, RelayBus, Route};
/// use relaybus_testing::InMemoryTransport;
///
/// #[derive(Event, serde::Serialize, serde::Deserialize)]
/// #[event("order.placed.v1")]
/// struct OrderPlaced {}
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), relaybus::Error> {
/// let transport = InMemoryTransport::new("kafka");
/// let bus = RelayBus::builder(MemoryStore::new())
///     .source("orders")
///     .transport(Arc::new(transport.clone()))
///     .route(Route::to("kafka", "orders").event::<OrderPlaced>())
///     .build()?;
/// bus.publish_detached(OrderPlaced {}).await?;
/// bus.drain().await?;
/// assert_eq!(transport.published_to("orders")[0].event_type, OrderPlaced::TYPE);
/// # Ok(())
/// # }
/// ```
#[doc(alias("MockTransport", "FakeTransport"))]
#[derive(Clone, Debug)]
pub struct InMemoryTransport(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    name: String,
    group: String,
    broker: InMemoryBroker,
    /// Its number among the transports of the broker.
    member: usize,
    state: Mutex<State>,
    /// The number of events that have reached the broker, for `wait_for_publishes`.
    confirmed: watch::Sender<usize>,
}

struct State {
    codec: Arc<dyn Codec>,
    takes_runs: bool,
    published: Vec<Published>,
    outages: VecDeque<Outage>,
    subscriptions: Vec<Subscription>,
    dead: Vec<Published>,
    /// Names on the wire, once a bus has given some.
    wire: Option<Vec<WireType>>,
    was_used: bool,
    is_away: bool,
    is_closed: bool,
}

struct Subscription {
    destinations: Vec<String>,
    inbox: Inbox,
    consuming: Consuming,
}

/// What happens to a send instead of being confirmed.
#[derive(Clone, Copy)]
enum Outage {
    Away,
    Refused,
    /// The broker stores the message, but the sender does not receive the acknowledgement.
    Unacknowledged,
}

impl fmt::Debug for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("State")
            .field("published", &self.published.len())
            .field("is_closed", &self.is_closed)
            .finish_non_exhaustive()
    }
}

/// An event together with the destination that it was sent to.
#[derive(Clone, Debug, PartialEq)]
pub struct Published {
    /// The topic, exchange or queue.
    pub destination: String,
    /// The event.
    pub event: Envelope,
}

impl InMemoryBroker {
    /// Creates a transport called `name` that is connected to this broker. `group` is its consumer group: only one
    /// transport in a group receives each message.
    #[must_use]
    pub fn transport(
        &self,
        name: impl Into<String>,
        group: impl Into<String>,
    ) -> InMemoryTransport {
        InMemoryTransport::member(self.clone(), self.join(), name.into(), group.into())
    }
}

impl InMemoryTransport {
    /// Creates a standalone transport with its own broker. Routes and subscriptions refer to it by `name`.
    #[must_use]
    pub fn new(name: impl Into<String>) -> Self {
        InMemoryBroker::new().transport(name, "")
    }

    fn member(broker: InMemoryBroker, member: usize, name: String, group: String) -> Self {
        let state = State {
            codec: Arc::new(Whole::default()),
            takes_runs: false,
            published: Vec::new(),
            outages: VecDeque::new(),
            subscriptions: Vec::new(),
            dead: Vec::new(),
            wire: None,
            was_used: false,
            is_away: false,
            is_closed: false,
        };
        Self(Arc::new(Shared {
            name,
            group,
            broker,
            member,
            state: Mutex::new(state),
            confirmed: watch::Sender::new(0),
        }))
    }

    /// Uses `codec` to convert between events and messages, which are laid out as Kafka records. The default codec
    /// preserves every field of an event, with timestamps in microseconds.
    #[must_use]
    pub fn with_codec(self, codec: impl Codec) -> Self {
        self.lock().codec = Arc::new(codec);
        self
    }

    /// Makes the transport accept a batch of events with the same ordering key in one send, like the Kafka transport.
    /// By default, it accepts one event per send.
    #[must_use]
    pub fn with_runs(self) -> Self {
        self.lock().takes_runs = true;
        self
    }

    /// Returns every event that reached the broker, in order. This includes events whose
    /// [acknowledgement was lost](InMemoryTransport::lose_next_acknowledgements).
    #[must_use]
    pub fn published(&self) -> Vec<Published> {
        self.lock().published.clone()
    }

    /// Returns the events that were sent to `destination`, in order.
    #[must_use]
    pub fn published_to(&self, destination: &str) -> Vec<Envelope> {
        let state = self.lock();
        let here = state
            .published
            .iter()
            .filter(|published| published.destination == destination);
        here.map(|published| published.event.clone()).collect()
    }

    /// Returns the name under which `event_type` is sent to the broker (its wire name). This is the name that a catalog
    /// or route declared, or the event type itself if none was declared.
    #[must_use]
    pub fn wire_name(&self, event_type: &EventType) -> String {
        let state = self.lock();
        let mut names = state.wire.iter().flatten();
        names
            .find(|wire| wire.event_type == *event_type)
            .map_or_else(|| event_type.to_string(), |wire| wire.name.clone())
    }

    /// Waits until a total of at least `count` events have reached the broker.
    ///
    /// # Cancel safety
    /// Dropping the future has no side effects.
    pub async fn wait_for_publishes(&self, count: usize) {
        let mut confirmed = self.0.confirmed.subscribe();
        // The sender lives in `self`, so this ends only when there are as many.
        let _ = confirmed
            .wait_for(|confirmed| *confirmed >= count)
            .await
            .is_ok();
    }

    /// Makes the next `count` sends fail with a retryable error, as they would during a broker outage.
    pub fn fail_next_publishes(&self, count: usize) {
        self.interrupt(Outage::Away, count);
    }

    /// Makes the next `count` sends fail with a permanent error, as they would if the broker rejected a message as too
    /// large.
    pub fn refuse_next_publishes(&self, count: usize) {
        self.interrupt(Outage::Refused, count);
    }

    /// Loses the acknowledgements of the next `count` sends: the broker stores each message, but the send fails with a
    /// retryable error. A route then sends the event again, so the broker holds a duplicate. Use this method to test
    /// that a consumer deduplicates.
    ///
    /// This method, [`fail_next_publishes`](Self::fail_next_publishes) and
    /// [`refuse_next_publishes`](Self::refuse_next_publishes) take effect in the order in which they were called. A
    /// send during a [broker outage](InMemoryBroker::set_away) counts toward `count`, but stores nothing.
    #[doc(alias("lost ack", "duplicate"))]
    pub fn lose_next_acknowledgements(&self, count: usize) {
        self.interrupt(Outage::Unacknowledged, count);
    }

    fn interrupt(&self, outage: Outage, count: usize) {
        let outages = std::iter::repeat_n(outage, count);
        self.lock().outages.extend(outages);
    }

    /// Sets whether the transport reports itself as ready, for testing health checks. By default, it is ready until it
    /// is closed.
    pub fn set_ready(&self, ready: bool) {
        self.lock().is_away = !ready;
    }

    /// Returns `true` if the bus has closed the transport.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.lock().is_closed
    }

    /// Returns the transport's dead-letter queue: events passed to `deliver` that failed with a permanent error.
    #[must_use]
    pub fn dead_letters(&self) -> Vec<Published> {
        self.lock().dead.clone()
    }

    /// Simulates the broker delivering `event` to every subscriber of `destination`. Each subscriber gets a copy that
    /// was encoded and decoded by the codec. After a retryable failure, the event is redelivered up to
    /// `max_redeliveries` times. After a permanent failure, it is added to the transport's dead-letter queue.
    ///
    /// Returns one outcome per subscriber, in the order in which they subscribed.
    ///
    /// # Errors
    /// Returns `RELAYBUS_CONFIGURATION` if `destination` has no subscribers. Otherwise, returns the last error of the
    /// first subscriber that did not accept the event.
    ///
    /// # Cancel safety
    /// If the future is dropped, the event may already be stored. Delivering it again then counts as a duplicate.
    pub async fn deliver(
        &self,
        destination: &str,
        event: &Envelope,
        max_redeliveries: usize,
    ) -> Result<Vec<ReceiveOutcome>> {
        let inboxes = self.inboxes_of(destination);
        if inboxes.is_empty() {
            let message = format!(
                "no bus has subscribed to `{destination}` on this in-memory transport: start a bus with a subscription to it first"
            );
            return Err(Error::configuration(message));
        }
        let codec = self.lock().codec.clone();
        let mut message = codec.encode(event, Binding::Kafka)?;
        message.destination = destination.into();
        message.timestamp = message.timestamp.or(Some(event.occurred_at));
        let mut outcomes = Vec::new();
        for inbox in inboxes {
            let outcome =
                self.deliver_to(&inbox, codec.as_ref(), &message, event, max_redeliveries);
            outcomes.push(outcome.await?);
        }
        Ok(outcomes)
    }

    async fn deliver_to(
        &self,
        inbox: &Inbox,
        codec: &dyn Codec,
        message: &Message<'_>,
        event: &Envelope,
        max_redeliveries: usize,
    ) -> Result<ReceiveOutcome> {
        let mut redeliveries = 0;
        loop {
            let received = Received::new(codec.decode(message)?, &*message.destination);
            let error = match inbox.receive(received).await {
                Ok(outcome) => return Ok(outcome),
                Err(error) => error,
            };
            if !error.is_retryable() {
                let dead = Published {
                    destination: message.destination.to_string(),
                    event: event.clone(),
                };
                self.lock().dead.push(dead);
                return Err(error);
            }
            if redeliveries == max_redeliveries {
                return Err(error);
            }
            redeliveries += 1;
        }
    }

    fn inboxes_of(&self, destination: &str) -> Vec<Inbox> {
        let state = self.lock();
        let here = state
            .subscriptions
            .iter()
            .filter(|one| one.destinations.iter().any(|name| name == destination));
        here.map(|subscription| subscription.inbox.clone())
            .collect()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
