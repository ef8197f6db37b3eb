//! What the bus does with the in-memory transport.

use futures_util::future::BoxFuture;
use relaybus::codec::Binding;
use relaybus::transport::{ApplyWireTypes, Inbox, SendRequest, Transport, WireType};
use relaybus::{Envelope, Error, Result};

use super::consumer::Consumer;
use super::{InMemoryTransport, Outage, Published, Subscription};

impl InMemoryTransport {
    fn send(&self, destination: &str, event: &Envelope) -> Result<()> {
        let mut state = self.lock();
        if state.is_closed {
            return Err(self.error("is closed: start it again", true));
        }
        let outage: Option<Outage> = state.outages.pop_front();
        match outage {
            Some(Outage::Refused) => {
                return Err(self.error("permanently rejected this event: change the event", false));
            }
            Some(Outage::Unacknowledged) | None if !self.0.broker.is_away() => {}
            Some(Outage::Away | Outage::Unacknowledged) | None => {
                return Err(self.error("is temporarily unavailable: try again", true));
            }
        }
        let codec = state.codec.clone();
        let message = codec.encode(event, Binding::Kafka).map_err(|refusal| {
            self.error(&format!("cannot encode this event: {refusal}"), false)
        })?;
        state.was_used = true;
        state.published.push(Published {
            destination: destination.to_owned(),
            event: event.clone(),
        });
        let count = state.published.len();
        drop(state);
        let member = Some(self.0.member);
        self.0
            .broker
            .push(member, destination, message.into_owned());
        self.0.confirmed.send_replace(count);
        if matches!(outage, Some(Outage::Unacknowledged)) {
            return Err(self.error("received no acknowledgement: send the event again", true));
        }
        Ok(())
    }

    fn error(&self, what: &str, retryable: bool) -> Error {
        let message = format!("the in-memory transport `{}` {what}", self.0.name);
        Error::Transport {
            message,
            code: "RELAYBUS_IN_MEMORY_PUBLISH",
            retryable,
            source: None,
        }
    }
}

impl Transport for InMemoryTransport {
    fn name(&self) -> &str {
        &self.0.name
    }

    fn connect(&self) -> BoxFuture<'_, Result<()>> {
        self.lock().is_closed = false;
        Box::pin(async { Ok(()) })
    }

    fn takes_runs(&self) -> bool {
        self.lock().takes_runs
    }

    fn publish<'a>(&'a self, request: SendRequest<'a>) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            for event in request.events {
                self.send(request.destination, event)?;
                request.confirm(1);
            }
            Ok(())
        })
    }

    fn subscribe<'a>(
        &'a self,
        destinations: &'a [String],
        inbox: Inbox,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let mut state = self.lock();
            let consumer = Consumer {
                broker: self.0.broker.clone(),
                group: self.0.group.clone(),
                member: self.0.member,
                topics: destinations.to_vec(),
                inbox: inbox.clone(),
                codec: state.codec.clone(),
            };
            state.subscriptions.push(Subscription {
                destinations: destinations.to_vec(),
                inbox,
                consuming: consumer.start(),
            });
            (state.was_used, state.is_closed) = (true, false);
            Ok(())
        })
    }

    fn declare_wire_types(&self, names: &[WireType]) -> Result<ApplyWireTypes> {
        let state = self.lock();
        let refusal = match (&state.wire, state.was_used) {
            (Some(_), _) => Some(
                "already has the wire names of another bus (the names of its events on the broker), so it cannot be shared: give each bus its own transport",
            ),
            (None, true) => Some(
                "was used before it was given wire names (the names of the events on the broker): register it with the bus before using it",
            ),
            (None, false) => None,
        };
        if let Some(refusal) = refusal {
            let message = format!("the in-memory transport `{}` {refusal}", self.0.name);
            return Err(Error::WireTypesUnsupported { message });
        }
        let codec = state.codec.with_wire_types(names)?;
        let (this, names) = (self.clone(), names.to_vec());
        Ok(Box::new(move || {
            let mut state = this.lock();
            (state.codec, state.wire) = (codec, Some(names));
        }))
    }

    fn is_ready(&self) -> bool {
        let state = self.lock();
        !state.is_away && !state.is_closed && !self.0.broker.is_away()
    }

    fn close(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async {
            let subscriptions = {
                let mut state = self.lock();
                state.is_closed = true;
                std::mem::take(&mut state.subscriptions)
            };
            for subscription in subscriptions {
                subscription.consuming.end().await;
            }
            self.0.broker.leave(self.0.member);
            Ok(())
        })
    }

    fn force_close(&self) {
        let mut state = self.lock();
        state.is_closed = true;
        for subscription in state.subscriptions.drain(..) {
            subscription.consuming.abort();
        }
        drop(state);
        self.0.broker.leave(self.0.member);
    }
}
