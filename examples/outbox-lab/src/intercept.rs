//! A transport that lets a scenario delay or fail a send before it reaches the broker.

use std::pin::Pin;

use relaybus::transport::{Inbox, SendRequest, Transport};
use relaybus::{Envelope, Result};
use relaybus_testing::InMemoryTransport;

type BoxFuture<'a> = Pin<Box<dyn Future<Output = Result<()>> + Send + 'a>>;

/// Awaits `before_send` for each event, and passes the request to `transport` unless that fails.
pub(crate) struct Intercept<F> {
    transport: InMemoryTransport,
    before_send: F,
}

impl<F> Intercept<F> {
    pub(crate) fn new<Fut>(transport: &InMemoryTransport, before_send: F) -> Self
    where
        F: Fn(&Envelope) -> Fut,
    {
        Self {
            transport: transport.clone(),
            before_send,
        }
    }
}

impl<F, Fut> Transport for Intercept<F>
where
    F: Fn(&Envelope) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Result<()>> + Send,
{
    fn name(&self) -> &str {
        self.transport.name()
    }

    fn connect(&self) -> BoxFuture<'_> {
        self.transport.connect()
    }

    fn publish<'a>(&'a self, request: SendRequest<'a>) -> BoxFuture<'a> {
        Box::pin(async move {
            for event in request.events {
                (self.before_send)(event).await?;
            }
            self.transport.publish(request).await
        })
    }

    fn subscribe<'a>(&'a self, destinations: &'a [String], inbox: Inbox) -> BoxFuture<'a> {
        self.transport.subscribe(destinations, inbox)
    }

    fn is_ready(&self) -> bool {
        self.transport.is_ready()
    }

    fn close(&self) -> BoxFuture<'_> {
        self.transport.close()
    }

    fn force_close(&self) {
        self.transport.force_close();
    }
}
