//! Implements `Transport` for RabbitMQ: startup, readiness and shutdown.

use std::fmt;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join};
use relaybus::transport::{ApplyWireTypes, Inbox, SendRequest, Transport, WireType};
use relaybus::{BoxError, Error, Result};
use tokio::sync::{OnceCell, OwnedRwLockReadGuard, RwLock};
use tokio_util::sync::CancellationToken;

use super::connection::Url;
use super::consume::Consuming;
use super::error::unavailable;
use super::old_queue::OldQueue;
use super::options::RabbitMqOptions;
use super::publisher::Publishing;
use super::queue::name;
use super::reconnect::Keeper;
use super::send::send;
use super::settle::Settler;
use super::status::{Part, Status};
use super::topology::Topology;
use crate::shared::background::{spawn, within};
use crate::shared::rejections::Rejections;
use crate::shared::subscription::subscribe_once;
use crate::shared::wire::Wire;
use crate::shared::witnesses::Witnesses;

/// A transport that sends events to a RabbitMQ exchange and receives events from one queue.
///
/// Clones share the same connections, and dropping the last clone disconnects.
#[derive(Clone)]
pub struct RabbitMqTransport(Arc<Inner>);

struct Inner {
    options: Arc<RabbitMqOptions>,
    wire: Wire,
    publishing: Arc<Publishing>,
    rejections: Rejections,
    started: OnceCell<()>,
    /// Only its task owns the consumer, because the consumer's inbox owns the bus, which owns this transport.
    consuming: OnceCell<Arc<Status>>,
    /// Sends and the consumer hold read locks. `close` waits for them by taking the write lock.
    work: Arc<RwLock<()>>,
    /// Cancelled when the transport stops accepting new work. It is a child of `ended`.
    stopping: CancellationToken,
    /// Cancelled to abort all tasks, which drops their connections.
    ended: CancellationToken,
}

impl RabbitMqTransport {
    /// Returns a builder for a transport that connects to a URL such as
    /// `amqp://user:password@host:5672/vhost?heartbeat=30`. An `amqps://` URL requires the Cargo feature
    /// `rabbitmq-tls`.
    ///
    /// For a cluster, separate the complete URLs of its nodes with commas. Each connection attempt uses the next one.
    pub fn builder(url: impl Into<String>) -> RabbitMqOptions {
        RabbitMqOptions::new(Url::Fixed(url.into()))
    }

    /// Like [`builder`](Self::builder), but calls `url` to get the URL before every connection attempt. Use this
    /// for rotating passwords and OAuth 2 tokens, or to discover the nodes of a cluster.
    ///
    /// If the password is a JSON Web Token with an `exp` claim, the transport also calls `url` at 80% of the token's
    /// remaining lifetime, and retries until it gets another token. It sends that token on each open connection, so
    /// neither sending nor receiving is interrupted. For a cluster, return all nodes on each call.
    ///
    /// The transport reconnects if the broker rejects the new token, or if the URL has changed in more than the token.
    /// If a token expires while `url` fails, sending and receiving can wait until it succeeds.
    pub fn builder_with<F>(url: impl Fn() -> F + Send + Sync + 'static) -> RabbitMqOptions
    where
        F: Future<Output = Result<String, BoxError>> + Send + 'static,
    {
        RabbitMqOptions::new(Url::Asked(Arc::new(move || url().boxed())))
    }

    /// Returns whether the publishing connection is open. Unlike [`Transport::is_ready`], this stays `true` while
    /// the broker blocks publishers and while the consumer is reconnecting.
    #[must_use]
    pub fn is_connected(&self) -> bool {
        let publisher = self.0.publishing.current();
        !self.0.ended.is_cancelled() && publisher.is_ok_and(|publisher| publisher.link.is_up())
    }

    /// Returns whether the transport is subscribed to its queue. Only one member of a group is active at a time,
    /// and the members on standby also return `true`.
    #[must_use]
    pub fn is_consuming(&self) -> bool {
        let consuming = self.0.consuming.get();
        !self.0.stopping.is_cancelled()
            && consuming.is_some_and(|status| status.is_healthy(Part::Connection))
    }
}

impl RabbitMqOptions {
    /// Creates the transport. It connects when its bus starts.
    ///
    /// # Errors
    /// `RELAYBUS_CONFIGURATION` when the URL, a name or a numeric option is invalid.
    pub fn build(self) -> Result<RabbitMqTransport> {
        self.check()?;
        let (options, ended) = (Arc::new(self), CancellationToken::new());
        let publishing = Arc::new(Publishing::new(options.clone())?);
        // Check the queues' names now, so that `build` rejects them.
        Topology::of(&options, &publishing.exchange, Vec::new())?;
        Ok(RabbitMqTransport(Arc::new(Inner {
            wire: Wire::new(options.codec.clone()),
            publishing,
            options,
            rejections: Rejections::default(),
            started: OnceCell::new(),
            consuming: OnceCell::new(),
            work: Arc::default(),
            stopping: ended.child_token(),
            ended,
        })))
    }
}

impl Transport for RabbitMqTransport {
    fn name(&self) -> &str {
        &self.0.options.name
    }

    fn system(&self) -> &'static str {
        "rabbitmq"
    }

    fn connect(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(self.0.unless_closed(self.0.connect()))
    }

    fn takes_runs(&self) -> bool {
        true
    }

    fn publish<'a>(&'a self, request: SendRequest<'a>) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let sent = within(self.0.options.publish_timeout, self.0.send(request)).await;
            sent.unwrap_or_else(|| Err(self.0.timed_out()))
        })
    }

    fn subscribe<'a>(
        &'a self,
        destinations: &'a [String],
        inbox: Inbox,
    ) -> BoxFuture<'a, Result<()>> {
        let subscribe = self.0.subscribe(destinations, inbox);
        let refusal = || {
            format!(
                "the transport `{}` consumes one queue and already has a subscription: list all destinations in one subscription",
                self.name()
            )
        };
        let once = subscribe_once(&self.0.consuming, subscribe, refusal);
        Box::pin(self.0.unless_closed(once))
    }

    fn declare_wire_types(&self, names: &[WireType]) -> Result<ApplyWireTypes> {
        self.0.wire.declare(self.name(), names)
    }

    fn is_ready(&self) -> bool {
        let is_receiving = |status: &Arc<Status>| status.is_healthy(Part::Move);
        self.is_connected()
            && !self.0.stopping.is_cancelled()
            && self.0.publishing.for_events().is_ok()
            && !self.0.is_blocked()
            && self.0.consuming.get().is_none_or(is_receiving)
    }

    fn problem(&self) -> Option<String> {
        if let Err(error) = self.0.publishing.for_events() {
            return Some(error.to_string());
        }
        if self.0.is_blocked() {
            return Some(
                "RabbitMQ is low on memory or disk space and blocks publishers".to_owned(),
            );
        }
        let of_consumer = self.0.consuming.get().and_then(|status| status.problem());
        let problems = of_consumer.into_iter().chain(self.0.rejections.problem());
        problems.reduce(|first, second| format!("{first}; {second}"))
    }

    fn close(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(self.0.close().map(Ok))
    }

    fn force_close(&self) {
        self.0.ended.cancel();
    }
}

impl Inner {
    async fn connect(&self) -> Result<()> {
        let start = || async {
            self.wire.settle();
            let keeper = Keeper::new(self.publishing.clone(), &self.options);
            let keeping = keeper.start(self.stopping.clone()).await?;
            spawn(self.ended.clone().run_until_cancelled_owned(keeping));
            Ok(())
        };
        self.started.get_or_try_init(start).await.copied()
    }

    async fn send(&self, request: SendRequest<'_>) -> Result<()> {
        let _work = self.begin_work()?;
        if !self.started.initialized() {
            Box::pin(self.unless_closed(self.connect())).await?;
        }
        let (publisher, destination) = (self.publishing.for_events()?, request.destination);
        let sent = send(&publisher, &self.wire, request).await;
        (self.rejections).note(destination, &sent, |_| publisher.link.is_up());
        sent
    }

    async fn subscribe(&self, destinations: &[String], inbox: Inbox) -> Result<Arc<Status>> {
        let work = self.begin_work()?;
        let exchange = &self.publishing.exchange;
        let patterns = Result::from_iter(destinations.iter().map(|pattern| name(pattern)))?;
        let Some(topology) = Topology::of(&self.options, exchange, patterns)? else {
            return Err(Error::configuration(format!(
                "the transport `{}` has no queue to consume from: set `group` or `queue`",
                self.options.name
            )));
        };
        self.connect().await?;
        let settler = Arc::new(Settler {
            options: self.options.clone(),
            topology,
            wire: self.wire.clone(),
            inbox,
            publishing: self.publishing.clone(),
            stopping: self.stopping.clone(),
            status: Arc::default(),
            witnesses: Witnesses::default(),
        });
        let (duty, status) = (Consuming::new(settler.clone()), settler.status.clone());
        let keeper = Keeper::new(Arc::new(duty), &self.options);
        let keeping = keeper.start(self.stopping.clone()).await?;
        let working = join(keeping, OldQueue::tend(settler)).map(|_| drop(work));
        spawn(self.ended.clone().run_until_cancelled_owned(working));
        Ok(status)
    }

    /// After the timeout, unconfirmed events stay in the outbox, and unacknowledged messages stay in their queue.
    async fn close(&self) {
        self.stopping.cancel();
        let _cut = self.ended.clone().drop_guard();
        let closing = self.ended.run_until_cancelled(async {
            let _alone = self.work.write().await;
            if let Ok(publisher) = self.publishing.current() {
                publisher.link.close().await;
            }
        });
        if within(self.options.close_timeout, closing).await.is_none() {
            tracing::warn!(
                transport = self.options.name,
                "the RabbitMQ transport did not close within its `close_timeout`: dropping the connections"
            );
        }
    }

    fn begin_work(&self) -> Result<OwnedRwLockReadGuard<()>> {
        let work = self.work.clone().try_read_owned().ok();
        work.filter(|_| !self.stopping.is_cancelled())
            .ok_or_else(|| self.closed())
    }

    async fn unless_closed(&self, starting: impl Future<Output = Result<()>>) -> Result<()> {
        let started = self.stopping.run_until_cancelled(starting).await;
        started.unwrap_or_else(|| Err(self.closed()))
    }

    fn closed(&self) -> Error {
        unavailable(format!("the transport `{}` is closed", self.options.name))
    }

    fn is_blocked(&self) -> bool {
        let publisher = self.publishing.current();
        publisher.is_ok_and(|publisher| publisher.link.is_blocked())
    }

    fn timed_out(&self) -> Error {
        let why = if self.is_blocked() {
            "the broker is low on memory or disk space and blocks publishers"
        } else {
            "check that the broker and its queues are available"
        };
        let limit = self.options.publish_timeout;
        unavailable(format!("RabbitMQ did not confirm within {limit:?}: {why}"))
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.ended.cancel();
    }
}

impl fmt::Debug for RabbitMqTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("RabbitMqTransport")
            .field(&self.0.options)
            .finish()
    }
}
