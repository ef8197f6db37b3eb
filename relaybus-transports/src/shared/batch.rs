//! A batch of received messages on its way into the inbox: decoded once, stored as often as it takes.
//!
//! After [`Batch::store`] has succeeded, each message is either stored or named as invalid. The transport
//! puts the invalid ones aside, and acknowledges only then.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures_util::FutureExt;
use relaybus::codec::Message;
use relaybus::transport::{Inbox, Received};
use relaybus::{Error, Result};

use super::invalid::{ErrorClass, Invalid};
use super::wire::Wire;

#[derive(Default)]
pub(crate) struct Batch {
    events: Vec<Received>,
    /// For each event, the place of its message.
    places: Vec<usize>,
    malformed: Vec<Invalid>,
}

impl Batch {
    /// Decodes messages in their order. Observers hear of those that are no events, which get the
    /// class `malformed`.
    pub(crate) fn decode<'m>(
        messages: impl IntoIterator<Item = Message<'m>>,
        wire: &Wire,
        inbox: &Inbox,
        malformed: ErrorClass,
    ) -> Self {
        let mut batch = Self::default();
        let mut destination: Arc<str> = Arc::default();
        for (index, message) in messages.into_iter().enumerate() {
            if *destination != *message.destination {
                destination = message.destination.as_ref().into();
            }
            match wire.decode(&message) {
                Ok(event) => {
                    batch.events.push(Received::new(event, destination.clone()));
                    batch.places.push(index);
                }
                Err(refusal) => {
                    let invalid = Invalid::new(index, refusal.reason(), malformed);
                    inbox.invalid(&destination, &invalid.reason);
                    batch.malformed.push(invalid);
                }
            }
        }
        batch
    }

    /// The messages that are no events, in their order.
    #[cfg(feature = "rabbitmq")]
    pub(crate) fn malformed(&self) -> &[Invalid] {
        &self.malformed
    }

    /// One attempt to store the events. Gives the messages that can never be stored, in their order.
    /// An error is of the moment and for the whole batch.
    pub(crate) async fn store(&self, inbox: &Inbox) -> Result<Vec<Invalid>> {
        let mut invalid = self.malformed.clone();
        if self.events.is_empty() {
            return Ok(invalid);
        }
        // A panic would end the consumer's task, which nobody starts again.
        let storing = AssertUnwindSafe(async { inbox.receive_all(self.events.clone()).await });
        let answers = storing.catch_unwind().await.unwrap_or_else(|_| {
            let message = "could not store received events: see the panic in the log";
            Err(Error::store_retryable(message, "the store panicked"))
        })?;
        for (place, answer) in self.places.iter().zip(answers) {
            invalid.extend(answer.err().map(|error| Invalid::refused(*place, &error)));
        }
        invalid.sort_by_key(|invalid| invalid.index);
        Ok(invalid)
    }
}
