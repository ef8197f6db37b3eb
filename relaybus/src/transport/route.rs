//! Routes: which events go where, and with which retry settings.

use std::time::Duration;

use super::wire_type::WireType;
use crate::error::Result;
use crate::event::{Event, EventType, HandlerId, HashedType, ROUTE_PREFIX, TakenType, TakenTypes};
use crate::registry::OnDead;
use crate::retry::{RetryOverrides, RetryPolicy};

/// The default for [`Route::timeout`].
pub const DEFAULT_ROUTE_TIMEOUT: Duration = Duration::from_secs(30);

/// Sends events of selected types to a destination, such as a topic or an exchange, through a transport.
///
/// All routes with the same transport and destination act as one handler, so events with the same ordering key stay in
/// order across event types. These routes must therefore have the same retry settings, timeout and `on_dead`.
///
/// ```
/// # use relaybus::{Event, transport::Route};
/// # use serde::{Deserialize, Serialize};
/// # #[derive(Event, Serialize, Deserialize)] #[event("order.placed.v1")] struct OrderPlaced {}
/// let route = Route::to("kafka", "orders").event::<OrderPlaced>();
/// assert_eq!(route.handler_id()?.as_str(), "relaybus.transport:kafka:orders");
/// # Ok::<(), relaybus::Error>(())
/// ```
#[doc(alias("relay", "forward"))]
#[derive(Clone, Debug)]
pub struct Route {
    pub(crate) transport: String,
    pub(crate) destination: String,
    pub(crate) events: TakenTypes,
    pub(crate) retry: RetryOverrides,
    pub(crate) timeout: Duration,
    pub(crate) on_dead: OnDead,
    /// The catalog that it is of.
    pub(crate) catalog: Option<&'static str>,
    /// Names of events on the wire.
    pub(crate) wire: Vec<WireType>,
}

impl Route {
    /// Creates a route to `destination` on the transport named `transport`. Add event types with [`Route::event`].
    pub fn to(transport: impl Into<String>, destination: impl Into<String>) -> Self {
        Self {
            transport: transport.into(),
            destination: destination.into(),
            events: TakenTypes::default(),
            retry: RetryOverrides::NONE,
            timeout: DEFAULT_ROUTE_TIMEOUT,
            on_dead: OnDead::Park,
            catalog: None,
            wire: Vec::new(),
        }
    }

    /// Adds the event type `E` to the route. Events that were stored under a former name of `E` are sent under its
    /// current name.
    #[must_use]
    pub fn event<E: Event>(mut self) -> Self {
        self.events
            .push(TakenType::routed(E::TYPE, &HashedType::of::<E>()));
        self
    }

    /// Adds an event type to the route by name.
    #[must_use]
    pub fn event_type(mut self, event_type: EventType) -> Self {
        self.events.push(TakenType::new(event_type, &[]));
        self
    }

    /// Overrides the route's retry settings. By default, attempts are unlimited, and the backoff starts at 1 second and
    /// doubles up to 5 minutes.
    #[must_use]
    pub fn retry(mut self, retry: RetryOverrides) -> Self {
        self.retry = retry;
        self
    }

    /// Sets the timeout for one send request. Defaults to 30 seconds.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Sets whether a dead letter blocks the later events of its ordering key. Defaults to [`OnDead::Park`].
    #[must_use]
    pub fn on_dead(mut self, on_dead: OnDead) -> Self {
        self.on_dead = on_dead;
        self
    }

    /// Returns the handler id under which this route's deliveries are stored. The bus treats a route as a handler that
    /// sends events to a broker.
    ///
    /// # Errors
    /// Returns `RELAYBUS_CONFIGURATION` if the transport name and destination do not form a valid handler id.
    pub fn handler_id(&self) -> Result<HandlerId> {
        let (transport, destination) = (&self.transport, &self.destination);
        HandlerId::new(format!("{ROUTE_PREFIX}{transport}:{destination}"))
    }

    pub(crate) fn policy(&self) -> RetryPolicy {
        RetryPolicy::route_default().overridden(&self.retry)
    }
}
