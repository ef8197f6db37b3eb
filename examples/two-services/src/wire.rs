//! An in-process transport that replaces a broker. It confirms a message once every subscriber has stored it.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures_util::future::BoxFuture;
use relaybus::{
    Envelope, Error, Result,
    transport::{Inbox, Received, SendRequest, Transport},
};

/// An in-process connection between services. Each service uses its own endpoint as its transport.
#[derive(Clone, Debug, Default)]
pub struct Wire(Arc<Mutex<Subscriptions>>);

#[derive(Debug, Default)]
struct Subscriptions {
    endpoints: usize,
    all: Vec<Subscription>,
}

#[derive(Clone, Debug)]
struct Subscription {
    endpoint: usize,
    destinations: Vec<String>,
    inbox: Inbox,
}

/// One service's transport, which is connected to the other endpoints of the same [`Wire`].
#[derive(Debug)]
pub struct Endpoint {
    number: usize,
    wire: Wire,
}

impl Wire {
    /// Creates an endpoint for one service.
    #[must_use]
    pub fn endpoint(&self) -> Endpoint {
        let mut subscriptions = self.lock();
        subscriptions.endpoints += 1;
        Endpoint {
            number: subscriptions.endpoints,
            wire: self.clone(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Subscriptions> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn inboxes(&self, destination: &str) -> Vec<Inbox> {
        let subscriptions = self.lock();
        let matching = subscriptions
            .all
            .iter()
            .filter(|one| one.destinations.iter().any(|name| name == destination));
        matching
            .map(|subscription| subscription.inbox.clone())
            .collect()
    }

    async fn send(&self, destination: &str, event: &Envelope) -> Result {
        let inboxes = self.inboxes(destination);
        if inboxes.is_empty() {
            // The error is retryable, because the other service may not have subscribed yet.
            return Err(Error::Transport {
                message: format!("no service subscribes to `{destination}`"),
                code: "RELAYBUS_ERROR",
                retryable: true,
                source: None,
            });
        }
        for inbox in inboxes {
            inbox
                .receive(Received::new(event.clone(), destination))
                .await?;
        }
        Ok(())
    }
}

impl Transport for Endpoint {
    fn name(&self) -> &str {
        "wire"
    }

    fn publish<'a>(&'a self, request: SendRequest<'a>) -> BoxFuture<'a, Result> {
        Box::pin(async move {
            for event in request.events {
                self.wire.send(request.destination, event).await?;
                request.confirm(1);
            }
            Ok(())
        })
    }

    fn subscribe<'a>(&'a self, destinations: &'a [String], inbox: Inbox) -> BoxFuture<'a, Result> {
        let subscription = Subscription {
            endpoint: self.number,
            destinations: destinations.to_vec(),
            inbox,
        };
        self.wire.lock().all.push(subscription);
        Box::pin(async { Ok(()) })
    }

    fn is_ready(&self) -> bool {
        true
    }

    fn close(&self) -> BoxFuture<'_, Result> {
        self.force_close();
        Box::pin(async { Ok(()) })
    }

    fn force_close(&self) {
        self.wire
            .lock()
            .all
            .retain(|subscription| subscription.endpoint != self.number);
    }
}
