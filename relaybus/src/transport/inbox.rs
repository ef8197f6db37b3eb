//! The inbox, which stores the events that a transport receives.
//!
//! The inbox stores each event with one delivery per handler, and the transport then acknowledges the message.
//! Events are deduplicated by source and id, so a message that the broker redelivers is not stored again.

use std::fmt;
use std::sync::Arc;

use futures_util::future::BoxFuture;

use super::memory::InboxMemory;
use crate::error::Result;
use crate::event::{Envelope, EventType};

/// Stores and deduplicates the events that a transport receives from a broker. Cloning is cheap.
#[derive(Clone, Debug)]
pub struct Inbox {
    receiver: Arc<dyn Receive>,
    transport: Arc<str>,
}

/// The backend of an [`Inbox`]. The bus implements this trait, and transport tests can supply their own implementation.
pub trait Receive: fmt::Debug + Send + Sync + 'static {
    /// Stores events in order, as described for [`Inbox::receive_all`]. `transport` is the name of the transport that
    /// received them.
    fn receive_all<'a>(
        &'a self,
        transport: &'a str,
        batch: Vec<Received>,
    ) -> BoxFuture<'a, Result<Vec<Result<ReceiveOutcome>>>>;

    /// Reports a message that could not be decoded as an event.
    fn invalid(&self, transport: &str, destination: &str, reason: &str);

    /// Whether undecodable messages of this type are ignored, as described for [`Inbox::ignores`]. Defaults to false.
    fn ignores<'a>(&'a self, _event_type: &'a EventType) -> BoxFuture<'a, Result<bool>> {
        Box::pin(std::future::ready(Ok(false)))
    }

    /// Not public API. Where a transport records its positions.
    #[doc(hidden)]
    fn __memory(&self) -> Option<&dyn InboxMemory> {
        None
    }
}

/// An event received from a broker, with the destination that it came from.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Received {
    /// The event.
    pub event: Envelope,
    /// The topic or queue that the event came from.
    pub destination: Arc<str>,
}

impl Received {
    /// Creates a received event that came from the topic or queue `destination`.
    pub fn new(event: Envelope, destination: impl Into<Arc<str>>) -> Self {
        Self {
            event,
            destination: destination.into(),
        }
    }
}

/// What the inbox did with a received event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReceiveOutcome {
    /// The event was stored, with one delivery for each handler of this bus and each subscribed handler. An event that has
    /// no handler is stored too.
    Accepted,
    /// An event with this source and id was already stored.
    Duplicate,
    /// The event was not stored, because its type has no handler and the bus
    /// [drops such messages](crate::bus::RelayBusBuilder::drop_unhandled_messages).
    Ignored,
}

impl Inbox {
    /// Creates the inbox for the transport named `transport`. The inbox passes each event that the transport receives
    /// from its broker to `receiver`, which stores it.
    #[must_use]
    pub fn new(receiver: Arc<dyn Receive>, transport: &str) -> Self {
        Self {
            receiver,
            transport: transport.into(),
        }
    }

    /// Stores a batch of received events in order and in one commit, skipping duplicates. The transport must wait
    /// for this call to finish before it acknowledges the messages or passes in later ones.
    ///
    /// Returns one result per event. An error in this list means that the event can never be stored, either because it
    /// is invalid (`RELAYBUS_INVALID_ENVELOPE`) or because its id belongs to an event of another type
    /// (`RELAYBUS_EVENT_ID_CONFLICT`). The transport should dead-letter that message and acknowledge it with the
    /// others.
    ///
    /// # Errors
    /// If the call itself returns an error, the whole batch failed for a transient reason. The transport should retry
    /// with the same batch.
    ///
    /// # Cancel safety
    /// If the future is dropped, the events may still be stored. Receiving them again reports them as duplicates.
    pub async fn receive_all(&self, batch: Vec<Received>) -> Result<Vec<Result<ReceiveOutcome>>> {
        self.receiver.receive_all(&self.transport, batch).await
    }

    /// Stores one received event, like [`Inbox::receive_all`]. Prefer `receive_all` when several messages are waiting,
    /// because a whole batch needs only one commit.
    ///
    /// # Errors
    /// If the error is not retryable ([`crate::Error::is_retryable`]), this event can never be stored and the transport
    /// should dead-letter its message. Any other error is transient.
    ///
    /// # Cancel safety
    /// If the future is dropped, the event may still be stored. Receiving it again reports it as a duplicate.
    pub async fn receive(&self, received: Received) -> Result<ReceiveOutcome> {
        let answers = self.receive_all(vec![received]).await?;
        let answer = answers.into_iter().next();
        answer.unwrap_or(Ok(ReceiveOutcome::Ignored))
    }

    /// Returns whether the service has handlers, but none for any version of this type. A transport
    /// acknowledges an undecodable message of such a type instead of dead-lettering it.
    ///
    /// # Errors
    /// Returns the store's error if the subscriptions cannot be read. The transport should try again.
    ///
    /// # Cancel safety
    /// This method only reads from the store, so it is safe to cancel.
    pub async fn ignores(&self, event_type: &EventType) -> Result<bool> {
        self.receiver.ignores(event_type).await
    }

    /// Reports a message that could not be decoded, so that observers can count it.
    pub fn invalid(&self, destination: &str, reason: &str) {
        self.receiver.invalid(&self.transport, destination, reason);
    }

    /// Not public API. Where the transport records its positions.
    #[doc(hidden)]
    #[must_use]
    pub fn __memory(&self) -> Option<&dyn InboxMemory> {
        self.receiver.__memory()
    }
}
