//! A batch of received messages on its way into the inbox: decoded once, stored as often as it takes.
//!
//! After [`Batch::store`] has succeeded, each message is either stored or named as invalid. The transport
//! puts the invalid ones aside, and acknowledges only then.

use std::collections::HashMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures_util::FutureExt;
use relaybus::codec::Message;
use relaybus::event::EventType;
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
    /// Undecodable messages of a known type. They are invalid only if the service handles that type.
    undecodable: Vec<Undecodable>,
}

struct Undecodable {
    event_type: EventType,
    destination: Arc<str>,
    invalid: Invalid,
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
                    if let Some(event_type) = refusal.event_type().cloned() {
                        let destination: Arc<str> = destination.clone();
                        batch.undecodable.push(Undecodable {
                            event_type,
                            destination,
                            invalid,
                        });
                    } else {
                        inbox.invalid(&destination, &invalid.reason);
                        batch.malformed.push(invalid);
                    }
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
        // A panic would end the consumer's task, which nobody starts again.
        let storing = AssertUnwindSafe(self.store_unguarded(inbox));
        storing.catch_unwind().await.unwrap_or_else(|_| {
            let message = "could not store received events: see the panic in the log";
            Err(Error::store_retryable(message, "the store panicked"))
        })
    }

    async fn store_unguarded(&self, inbox: &Inbox) -> Result<Vec<Invalid>> {
        let mut is_ignored: HashMap<&EventType, bool> = HashMap::new();
        for Undecodable { event_type, .. } in &self.undecodable {
            if !is_ignored.contains_key(event_type) {
                is_ignored.insert(event_type, inbox.ignores(event_type).await?);
            }
        }
        let mut invalid: Vec<Invalid> = self.malformed.clone();
        if !self.events.is_empty() {
            let answers = inbox.receive_all(self.events.clone()).await?;
            for (place, answer) in self.places.iter().zip(answers) {
                invalid.extend(answer.err().map(|error| Invalid::refused(*place, &error)));
            }
        }
        for message in self
            .undecodable
            .iter()
            .filter(|message| !is_ignored[&message.event_type])
        {
            inbox.invalid(&message.destination, &message.invalid.reason);
            invalid.push(message.invalid.clone());
        }
        invalid.sort_by_key(|invalid| invalid.index);
        Ok(invalid)
    }
}
