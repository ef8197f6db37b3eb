//! The connection that publishes events, and copies of received messages for the dead-letter queue. It has
//! one writer task for each exchange and routing key.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt;
use lapin::ExchangeKind;
use relaybus::__private::Escaped;
use relaybus::{Error, Result};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use super::channels::Channels;
use super::connection::Link;
use super::error::unavailable;
use super::exchange::Exchange;
use super::message::Outgoing;
use super::options::RabbitMqOptions;
use super::queue::name;
use super::reconnect::Duty;
use super::writer::{Address, Answer, Request, Writer};
use crate::shared::background::{lock, sleep, spawn};

/// The number of messages that a writer can queue. Further sends wait for space.
const MAX_WAITING: usize = 1024;
/// At this number of writers, starting a new one evicts another.
const MAX_WRITERS: usize = 100;

/// The publishing side of a transport, across its connections.
pub(super) struct Publishing {
    options: Arc<RabbitMqOptions>,
    pub(super) exchange: Exchange,
    /// The current publisher, or the reason why there is none.
    current: Mutex<Result<Arc<Publisher>, String>>,
    /// The error for an `existing_exchange` that this connection has not found yet. The connection stays open
    /// meanwhile, because the consumer needs it for dead letters.
    missing_exchange: Mutex<Option<String>>,
    has_connected: AtomicBool,
}

impl Publishing {
    pub(super) fn new(options: Arc<RabbitMqOptions>) -> Result<Self> {
        let kind = (!options.is_existing_exchange).then_some(ExchangeKind::Topic);
        Ok(Self {
            exchange: Exchange::new(name(&options.exchange)?, kind),
            options,
            missing_exchange: Mutex::default(),
            has_connected: AtomicBool::new(false),
            current: Mutex::new(Err("the transport has not started".to_owned())),
        })
    }

    pub(super) fn current(&self) -> Result<Arc<Publisher>> {
        let current = lock(&self.current).clone();
        current.map_err(|why| unavailable(format!("not connected to RabbitMQ: {why}")))
    }

    /// Like `current`, but also fails while the exchange for events is missing.
    pub(super) fn for_events(&self) -> Result<Arc<Publisher>> {
        let publisher = self.current()?;
        let missing = lock(&self.missing_exchange).clone();
        missing.map_or(Ok(publisher), |why| Err(unavailable(why)))
    }

    async fn wait_for_exchange(&self, publisher: &Publisher) {
        let mut backoff = self.options.reconnect_backoff;
        while let Err(error) = self.for_events() {
            let wait: Duration = backoff.next_wait();
            tracing::warn!(transport = self.options.name, error = %Escaped(&error), ?wait, "cannot send events to RabbitMQ: retrying");
            sleep(wait).await;
            let _reserved = publisher.channels.reserve().await;
            let found = self.exchange.ensure(&publisher.link).await;
            *lock(&self.missing_exchange) = found.err().map(|error| error.to_string());
        }
    }
}

impl Duty for Publishing {
    const ROLE: &'static str = "publisher";
    type Session = Owned;

    async fn prepare(&self, link: &Arc<Link>) -> Result<Owned> {
        let fails_start: bool =
            self.options.fails_on_connect_error() && !self.has_connected.load(Relaxed);
        let may_wait: bool = self.exchange.is_foreign() && !fails_start;
        let missing: Option<String> = match self.exchange.ensure(link).await {
            Ok(()) => None,
            Err(error @ Error::Transport { .. }) if may_wait && link.is_up() => {
                Some(error.to_string())
            }
            Err(error) => {
                // Close the connection gracefully, because lapin logs several errors if it is dropped.
                link.close().await;
                return Err(error);
            }
        };
        *lock(&self.missing_exchange) = missing;
        self.has_connected.store(true, Relaxed);
        let publisher = Arc::new(Publisher {
            channels: Arc::new(Channels::new(link.channel_max())),
            link: link.clone(),
            exchange: self.exchange.clone(),
            options: self.options.clone(),
            writers: Mutex::default(),
            alone: tokio::sync::Mutex::default(),
            ended: CancellationToken::new(),
        });
        *lock(&self.current) = Ok(publisher.clone());
        Ok(Owned(publisher))
    }

    async fn serve(&self, link: &Link, session: Owned) -> Result<()> {
        let waiting = self
            .wait_for_exchange(&session.0)
            .then(|()| std::future::pending());
        tokio::select! {
            error = link.lost(&self.options.name) => Err(error),
            never = waiting => never,
        }
    }

    fn went_down(&self, why: &Error) {
        *lock(&self.current) = Err(why.to_string());
    }
}

/// A guard that disconnects the publisher on drop, even if running sends still hold references to it.
pub(super) struct Owned(Arc<Publisher>);

impl Drop for Owned {
    fn drop(&mut self) {
        self.0.ended.cancel();
        self.0.link.cut();
    }
}

/// One connection and its writers.
pub(super) struct Publisher {
    pub(super) link: Arc<Link>,
    channels: Arc<Channels>,
    pub(super) exchange: Exchange,
    pub(super) options: Arc<RabbitMqOptions>,
    writers: Mutex<HashMap<Address, mpsc::Sender<Request>>>,
    /// The idle writer task that `send_alone` reuses. It has no unconfirmed message.
    alone: tokio::sync::Mutex<Option<(Address, mpsc::Sender<Request>)>>,
    ended: CancellationToken,
}

impl Publisher {
    pub(super) async fn send(&self, to: &Address, message: Outgoing) -> Answer {
        submit(&self.writer(to), message).await
    }

    /// Sends a message on an otherwise idle channel, so that a channel error must concern this message.
    pub(super) async fn send_alone(&self, to: &Address, message: Outgoing) -> Answer {
        let mut idle = self.alone.lock().await;
        // Remove the writer from the cache while it is in use. If this send is cancelled, the next send then gets a new
        // channel.
        let fitting = idle.take().filter(|(address, _)| address == to);
        let (address, writer) = fitting.unwrap_or_else(|| (to.clone(), self.start_writer(to)));
        let answer = submit(&writer, message).await;
        *idle = Some((address, writer));
        answer
    }

    fn writer(&self, to: &Address) -> mpsc::Sender<Request> {
        let mut writers = lock(&self.writers);
        if let Some(writer) = writers.get(to) {
            return writer.clone();
        }
        if writers.len() >= MAX_WRITERS {
            // The evicted writer still finishes its queued messages.
            writers.extract_if(|_, _| true).next();
        }
        let writer = self.start_writer(to);
        writers.insert(to.clone(), writer.clone());
        writer
    }

    fn start_writer(&self, to: &Address) -> mpsc::Sender<Request> {
        let (sender, requests) = mpsc::channel(MAX_WAITING);
        let writer = Writer {
            link: self.link.clone(),
            channels: self.channels.clone(),
            address: to.clone(),
            exchange: (to.exchange == self.exchange.name).then(|| self.exchange.clone()),
            options: self.options.clone(),
        };
        spawn(
            self.ended
                .clone()
                .run_until_cancelled_owned(writer.work(requests)),
        );
        sender
    }
}

async fn submit(writer: &mpsc::Sender<Request>, message: Outgoing) -> Answer {
    let (answer, answered) = oneshot::channel();
    // A stopped writer drops the request.
    let _ = writer.send((message, answer)).await;
    answered.await.unwrap_or(Answer::Missing)
}
