//! Transports: how events leave for a broker and arrive from one.
//!
//! A route is a handler like any other: its deliveries are claimed, retried and buried the same
//! way, and it succeeds when the broker has taken responsibility for the message. A subscription
//! hands what it receives to the [`Inbox`], which stores the event once by its id; only then may
//! the transport acknowledge.
//!
//! To write one, implement [`Transport`] and hand what arrives to the [`Inbox`]; messages are made and
//! read by a [codec](crate::codec). The contract suite of `relaybus-testing` tells whether it is right.

mod inbox;
mod request;
mod route;
mod wire_type;

pub use inbox::{Inbox, Receive, ReceiveOutcome, Received};
pub use request::{Progress, SendRequest};
pub(crate) use route::ROUTE_PREFIX;
pub use route::{DEFAULT_ROUTE_TIMEOUT, Route, route_handler_id};
pub use wire_type::{ApplyWireTypes, WireType};

use futures_util::future::BoxFuture;

use crate::error::{Error, Result};

/// A connection to a broker. Usable as `dyn Transport`.
pub trait Transport: Send + Sync + 'static {
    /// The name that routes and subscriptions refer to.
    fn name(&self) -> &str;

    /// The messaging system, for telemetry: `kafka`, `rabbitmq`. Defaults to the name.
    fn system(&self) -> &str {
        self.name()
    }

    /// Connects, so that it can publish and says that it is ready. A bus that starts connects all its
    /// transports, also those that it only sends with, and before it subscribes. Connecting again
    /// changes nothing.
    ///
    /// Defaults to nothing.
    ///
    /// # Errors
    /// Whatever keeps the service from starting.
    fn connect(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Whether it takes several events of a key at once, and keeps their order however that ends: what
    /// stands behind an event that failed is not sent, or is sent again behind it.
    ///
    /// Receivers then see the first appearance of each event in the order of commits. After a crash a
    /// stretch may be repeated, in its order; the inbox drops it.
    ///
    /// A transport that promises its users no order may say yes too.
    ///
    /// Defaults to no: then the next event of a key is sent when the store knows that the one before is
    /// done. The bus asks once, when it is built.
    fn takes_runs(&self) -> bool {
        false
    }

    /// Sends events and resolves when the broker has confirmed all of them.
    ///
    /// Sends of one key come one at a time, in commit order; a transport must not reorder what it was
    /// given. Dropping the future is a failed attempt: what was not
    /// [confirmed](SendRequest::confirm) may have been sent, and is sent again.
    ///
    /// # Errors
    /// That of the first event that was not confirmed. One that is not retryable
    /// ([`crate::Error::is_retryable`]) sends it to the dead letters, so it must be about this event
    /// and not about its neighbours.
    fn publish<'a>(&'a self, request: SendRequest<'a>) -> BoxFuture<'a, Result<()>>;

    /// Starts receiving from `destinations`. What arrives goes to [`Inbox::receive_all`] in its order,
    /// and is acknowledged only after that resolved.
    fn subscribe<'a>(
        &'a self,
        destinations: &'a [String],
        inbox: Inbox,
    ) -> BoxFuture<'a, Result<()>>;

    /// Checks the names under which it is to send and recognize events, and returns what applies
    /// them. It is called once a bus, before anything connects, when routes or catalogs give names;
    /// events without one travel under their type.
    ///
    /// Defaults to a refusal: only a codec that maps type names can take them.
    ///
    /// # Errors
    /// `RELAYBUS_WIRE_TYPES_UNSUPPORTED` when it cannot map names, has names of another bus
    /// or is connected already; `RELAYBUS_WIRE_TYPE_COLLISION` when they clash with those
    /// that its codec has.
    fn declare_wire_types(&self, names: &[WireType]) -> Result<ApplyWireTypes> {
        Err(Error::WireTypesUnsupported {
            message: format!(
                "the transport `{}` cannot map the names of {} event types on the wire: give it a codec with names, or take them out",
                self.name(),
                names.len()
            ),
        })
    }

    /// Whether it can publish and, once subscribed, receives.
    fn is_ready(&self) -> bool;

    /// Stops receiving, waits for what is in flight and disconnects what the transport connected
    /// itself. Idempotent.
    fn close(&self) -> BoxFuture<'_, Result<()>>;

    /// Disconnects at once what the transport connected itself.
    fn force_close(&self);
}
