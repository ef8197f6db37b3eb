//! Transports send events to a message broker and receive events from it.
//!
//! A [`Route`] sends events. The bus treats it like any other handler: its deliveries are claimed, retried and
//! dead-lettered in the same way, and a delivery succeeds when the broker confirms the message. A subscription receives
//! events and passes them to the [`Inbox`], which stores them and deduplicates them by id. The transport may
//! acknowledge a message only after the inbox has stored it.
//!
//! To write your own transport, implement [`Transport`], pass received events to the [`Inbox`], and use a
//! [codec](crate::codec) to encode and decode messages. Check the implementation with the contract test suite in
//! `relaybus-testing`.

mod inbox;
pub(crate) mod memory;
mod request;
mod route;
mod wire_type;

pub(crate) use crate::event::handler_id::ROUTE_PREFIX;
pub use inbox::{Inbox, Receive, ReceiveOutcome, Received};
pub use request::{Progress, SendRequest};
pub use route::{DEFAULT_ROUTE_TIMEOUT, Route};
pub use wire_type::{ApplyWireTypes, WireType};

use futures_util::future::BoxFuture;

use crate::error::{Error, Result};

/// A connection to a message broker. The trait can be used as `dyn Transport`.
#[doc(alias = "broker")]
pub trait Transport: Send + Sync + 'static {
    /// The name by which routes and subscriptions refer to this transport.
    fn name(&self) -> &str;

    /// The name of the messaging system for telemetry, such as `kafka` or `rabbitmq`. Defaults to the transport's name.
    fn system(&self) -> &str {
        self.name()
    }

    /// Connects to the broker, so that the transport can publish and reports itself as ready. At startup, the bus
    /// connects all of its transports, including those that only send, before it subscribes. Calling this method again
    /// must have no effect.
    ///
    /// The default implementation does nothing.
    ///
    /// # Errors
    /// An error from this method makes the bus fail to start.
    fn connect(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Whether the transport can send a run (several consecutive events with the same ordering key) in one request and
    /// keep their order even if the request fails. If one event fails, the events after it must either not be sent, or
    /// be sent again after it.
    ///
    /// Receivers then see the first copy of each event in commit order. After a crash, a sequence of events may be sent
    /// again in the same order, and the receiver's inbox discards the duplicates.
    ///
    /// A transport that makes no ordering guarantee may also return true.
    ///
    /// Defaults to false, which means that the next event of a key is sent only after the store has recorded the
    /// previous one as completed. The bus calls this method once, when it is built.
    fn takes_runs(&self) -> bool {
        false
    }

    /// Sends the request's events and completes when the broker has confirmed all of them.
    ///
    /// For each ordering key, the bus makes one request at a time, in commit order. The transport must not reorder the
    /// events. If the future is dropped, the attempt has failed: events that were not [confirmed](SendRequest::confirm)
    /// may have reached the broker, and will be sent again.
    ///
    /// # Errors
    /// Return the error of the first unconfirmed event. If the error is not retryable ([`crate::Error::is_retryable`]),
    /// the bus dead-letters that event, so such an error must not be caused by another event in the request.
    fn publish<'a>(&'a self, request: SendRequest<'a>) -> BoxFuture<'a, Result<()>>;

    /// Starts receiving from `destinations`. The transport passes events to [`Inbox::receive_all`] in the order they
    /// arrive, and acknowledges them only after that call has succeeded.
    fn subscribe<'a>(
        &'a self,
        destinations: &'a [String],
        inbox: Inbox,
    ) -> BoxFuture<'a, Result<()>>;

    /// Validates the wire names (the names that event types have in broker messages) and returns a function that
    /// applies them. If routes or catalogs declare wire names, the bus calls this method before any transport
    /// connects. If a receiving transport rejects the names, the bus calls it again with only those of its routes. An event type without a wire name is sent under its own name.
    ///
    /// The default implementation returns an error, because wire names need a codec that can map type names.
    ///
    /// # Errors
    /// Returns `RELAYBUS_WIRE_TYPES_UNSUPPORTED` if the transport cannot map names, already has names from another bus,
    /// or is already connected. Returns `RELAYBUS_WIRE_TYPE_COLLISION` if the names conflict with those configured in
    /// its codec.
    fn declare_wire_types(&self, names: &[WireType]) -> Result<ApplyWireTypes> {
        Err(Error::WireTypesUnsupported {
            message: format!(
                "the transport `{}` does not support wire names, which are declared for {} event types: use a codec that maps type names, or remove the wire names",
                self.name(),
                names.len()
            ),
        })
    }

    /// Whether the transport can publish and, if it has subscriptions, is receiving.
    fn is_ready(&self) -> bool;

    /// Describes what currently keeps the transport from sending or receiving, for operators. The text appears in
    /// `relaybus status` and in the health report, so it must not contain credentials. A transport that is ready can
    /// have a problem too, such as one topic of several that it may not read. Defaults to `None`.
    fn problem(&self) -> Option<String> {
        None
    }

    /// Shuts down gracefully: stops receiving, waits for in-flight messages, and closes the connections that the
    /// transport opened itself. This method must be idempotent.
    fn close(&self) -> BoxFuture<'_, Result<()>>;

    /// Immediately closes the connections that the transport opened itself, without waiting for in-flight messages.
    fn force_close(&self);
}
