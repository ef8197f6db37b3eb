//! The settings of the transport, and their checks.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use lapin::tcp::{OwnedIdentity, OwnedTLSConfig};
use relaybus::codec::{CloudEvents, Codec};
use relaybus::{Error, Result};

use super::connection::{Endpoint, Url};
use crate::shared::backoff::{Backoff, Jitter};

/// The settings of a [`RabbitMqTransport`](super::RabbitMqTransport).
#[derive(Clone)]
#[must_use]
pub struct RabbitMqOptions {
    pub(super) endpoint: Endpoint,
    pub(super) name: String,
    pub(super) exchange: String,
    pub(super) group: Option<String>,
    pub(super) queue_prefix: String,
    pub(super) queue: Option<String>,
    pub(super) dead_letter_exchange: Option<String>,
    pub(super) dead_letter_queue: Option<String>,
    pub(super) codec: Arc<dyn Codec>,
    pub(super) is_existing_exchange: bool,
    pub(super) is_existing_queue: bool,
    pub(super) prefetch: u16,
    pub(super) batch_size: usize,
    pub(super) store_backoff: Backoff,
    pub(super) reconnect: bool,
    pub(super) reconnect_backoff: Backoff,
    pub(super) redeclare_interval: Option<Duration>,
    fail_on_connect_error: Option<bool>,
    pub(super) allow_unroutable: bool,
    pub(super) max_message_size: usize,
    pub(super) startup_timeout: Duration,
    pub(super) publish_timeout: Duration,
    pub(super) close_timeout: Duration,
}

impl RabbitMqOptions {
    /// Sets the name by which routes and subscriptions refer to this transport. Defaults to `rabbitmq`.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = name.into();
        self
    }

    /// Sets the name of the durable topic exchange. The transport declares it if it does not exist, and otherwise
    /// uses it whatever its type is. Defaults to `relaybus`.
    pub fn exchange(mut self, exchange: impl Into<String>) -> Self {
        self.exchange = exchange.into();
        self.is_existing_exchange = false;
        self
    }

    /// Uses an exchange that is declared outside relaybus, whatever its type is. The transport never declares it. A
    /// consumer still declares its queues and its [dead-letter exchange](Self::dead_letter_exchange).
    ///
    /// A missing exchange is treated like an unreachable broker: [`fail_on_connect_error`](Self::fail_on_connect_error)
    /// decides whether startup fails or the transport waits for it.
    pub fn existing_exchange(mut self, exchange: impl Into<String>) -> Self {
        self.exchange = exchange.into();
        self.is_existing_exchange = true;
        self
    }

    /// Sets the consumer group. All members of a group share the queue `<queue_prefix>.<group>`. To subscribe, you
    /// must set either this option or [`queue`](Self::queue).
    pub fn group(mut self, group: impl Into<String>) -> Self {
        self.group = Some(group.into());
        self
    }

    /// Sets the prefix of the group's queue name. Defaults to `relaybus`.
    pub fn queue_prefix(mut self, prefix: impl Into<String>) -> Self {
        self.queue_prefix = prefix.into();
        self
    }

    /// Sets the full queue name, instead of deriving it from the prefix and the group.
    pub fn queue(mut self, queue: impl Into<String>) -> Self {
        self.queue = Some(queue.into());
        self
    }

    /// Consumes a classic or quorum queue that was declared outside relaybus, whatever its arguments are.
    ///
    /// The transport neither declares nor binds this queue, so the destinations in `receive_from` have no effect. Events
    /// keep their order only if the queue has `x-single-active-consumer`, or if the group has one member. The queue's own
    /// arguments decide what the broker does with a message that is redelivered too often.
    pub fn existing_queue(mut self, queue: impl Into<String>) -> Self {
        self.is_existing_queue = true;
        self.queue(queue)
    }

    /// Sets the name of the dead-letter exchange, which is a direct exchange. Defaults to `<exchange>.dead`.
    #[doc(alias = "dlx")]
    pub fn dead_letter_exchange(mut self, exchange: impl Into<String>) -> Self {
        self.dead_letter_exchange = Some(exchange.into());
        self
    }

    /// Sets the name of the dead-letter queue. Defaults to `<queue>.dead`.
    #[doc(alias = "dlq")]
    pub fn dead_letter_queue(mut self, queue: impl Into<String>) -> Self {
        self.dead_letter_queue = Some(queue.into());
        self
    }

    /// Sets the codec that converts between events and messages, for both sending and receiving. Defaults to
    /// [`CloudEvents::Binary`].
    pub fn codec(mut self, codec: impl Codec) -> Self {
        self.codec = Arc::new(codec);
        self
    }

    /// Sets the maximum number of unacknowledged messages that the consumer holds. Lower it for large messages.
    /// Defaults to 500.
    ///
    /// Give all members of a group the same value. A member that takes over with a lower one receives only a part of
    /// the requeued messages. If it stops before it has stored them, the broker puts that part behind the rest.
    pub fn prefetch(mut self, messages: u16) -> Self {
        self.prefetch = messages;
        self
    }

    /// Sets the maximum number of received messages that are stored in one database transaction. Defaults to 250.
    pub fn batch_size(mut self, messages: usize) -> Self {
        self.batch_size = messages;
        self
    }

    /// Sets the initial and maximum delay between attempts to store a batch. By default, it doubles after each
    /// attempt. The consumer holds the batch until it is stored. Defaults to 200 ms and 5 s.
    pub fn store_backoff(mut self, initial: Duration, max: Duration) -> Self {
        (self.store_backoff.next, self.store_backoff.max) = (initial, max);
        self
    }

    /// Sets the factor by which the [`store_backoff`](Self::store_backoff) grows. Defaults to 2.
    pub fn store_factor(mut self, factor: f64) -> Self {
        self.store_backoff.factor = factor;
        self
    }

    /// Sets the jitter of the [`store_backoff`](Self::store_backoff). Defaults to [`Jitter::Equal`].
    pub fn store_jitter(mut self, jitter: Jitter) -> Self {
        self.store_backoff.jitter = jitter;
        self
    }

    /// Sets whether the transport reconnects after losing a connection. If `false`, the transport never becomes
    /// ready again after a lost connection. Defaults to `true`.
    pub fn reconnect(mut self, reconnect: bool) -> Self {
        self.reconnect = reconnect;
        self
    }

    /// Sets the initial and maximum delay between connection attempts. By default, it doubles after each
    /// attempt. Defaults to 500 ms and 30 s. A consumer that binds to an [`existing_exchange`](Self::existing_exchange)
    /// waits no longer than its [`redeclare_interval`](Self::redeclare_interval).
    pub fn reconnect_backoff(mut self, initial: Duration, max: Duration) -> Self {
        (self.reconnect_backoff.next, self.reconnect_backoff.max) = (initial, max);
        self
    }

    /// Sets the factor by which the [`reconnect_backoff`](Self::reconnect_backoff) grows. Defaults to 2.
    pub fn reconnect_factor(mut self, factor: f64) -> Self {
        self.reconnect_backoff.factor = factor;
        self
    }

    /// Sets the jitter of the [`reconnect_backoff`](Self::reconnect_backoff). Defaults to [`Jitter::Equal`].
    pub fn reconnect_jitter(mut self, jitter: Jitter) -> Self {
        self.reconnect_backoff.jitter = jitter;
        self
    }

    /// Sets how often the consumer redeclares its queues and bindings. Deleting an exchange removes its bindings
    /// without notifying consumers, so redeclaring is how the consumer restores them. Defaults to 30 s, and to 1 s for
    /// the bindings to an [`existing_exchange`](Self::existing_exchange).
    ///
    /// A sender that has found its exchange missing waits one and a half intervals after the exchange is back, so that
    /// every running group has bound its queue. Give senders the longest interval of their receivers.
    ///
    /// Rebinding costs the broker a replicated write per worker and pattern. Raise `redeclare_interval` if you have
    /// many of them, or if the exchange is never deleted.
    pub fn redeclare_interval(mut self, interval: Duration) -> Self {
        self.redeclare_interval = Some(interval);
        self
    }

    /// Sets whether startup fails when the broker is unreachable. If `false`, the transport starts anyway and keeps
    /// trying to connect. Startup always fails if the broker rejects the credentials or a declaration. Defaults to
    /// `true` if a [`group`](Self::group) or a queue is set, or if [`reconnect`](Self::reconnect) is disabled. Otherwise
    /// the transport only sends, and its events can wait in the outbox.
    pub fn fail_on_connect_error(mut self, fail: bool) -> Self {
        self.fail_on_connect_error = Some(fail);
        self
    }

    /// Sets whether an event counts as sent when no queue is bound to its routing key. The broker discards such an
    /// event. Defaults to `false`, which makes the send fail.
    pub fn allow_unroutable(mut self, allow: bool) -> Self {
        self.allow_unroutable = allow;
        self
    }

    /// Sets the maximum size of a message body to send, in bytes. Set it to the broker's `max_message_size`.
    /// Defaults to 16 MiB, the default of RabbitMQ 4.
    pub fn max_message_size(mut self, bytes: usize) -> Self {
        self.max_message_size = bytes;
        self
    }

    /// Sets the timeout for one attempt to connect and to declare the exchanges and queues. Defaults to 30 s.
    ///
    /// With several URLs or [`builder_with`](super::RabbitMqTransport::builder_with), startup makes further attempts
    /// within this time, and one node may take a quarter of it to accept the connection.
    pub fn startup_timeout(mut self, timeout: Duration) -> Self {
        self.startup_timeout = timeout;
        self
    }

    /// Sets how long a send waits for its publisher confirms. Defaults to 25 s.
    ///
    /// The bus also has its own timeout for each send. This default is shorter, so that you see the transport's
    /// specific error instead of the bus's generic timeout error.
    pub fn publish_timeout(mut self, timeout: Duration) -> Self {
        self.publish_timeout = timeout;
        self
    }

    /// Sets the timeout for closing the transport gracefully. Defaults to 30 s. While it closes, the transport waits
    /// for received messages to be stored, for pending sends to finish and for the broker to respond. It drops its
    /// connections when this timeout or the bus's shutdown timeout expires, whichever comes first.
    pub fn close_timeout(mut self, timeout: Duration) -> Self {
        self.close_timeout = timeout;
        self
    }

    /// Adds certificate authorities, in PEM format, that are trusted in addition to the system's. Requires an
    /// `amqps://` URL.
    pub fn ca_certificates(mut self, pem: impl Into<String>) -> Self {
        self.endpoint.tls.cert_chain = Some(pem.into());
        self
    }

    /// Sets the client certificate for mutual TLS and its unencrypted PKCS #8 private key, both in PEM format.
    /// Requires an `amqps://` URL.
    #[doc(alias = "mtls")]
    pub fn client_certificate(
        mut self,
        chain: impl Into<Vec<u8>>,
        key: impl Into<Vec<u8>>,
    ) -> Self {
        let (pem, key) = (chain.into(), key.into());
        self.endpoint.tls.identity = Some(OwnedIdentity::PKCS8 { pem, key });
        self
    }

    pub(super) fn new(url: Url) -> Self {
        Self {
            endpoint: Endpoint {
                url,
                tls: OwnedTLSConfig::default(),
            },
            name: "rabbitmq".to_owned(),
            exchange: "relaybus".to_owned(),
            group: None,
            queue_prefix: "relaybus".to_owned(),
            queue: None,
            dead_letter_exchange: None,
            dead_letter_queue: None,
            codec: Arc::new(CloudEvents::Binary),
            is_existing_exchange: false,
            is_existing_queue: false,
            prefetch: 500,
            batch_size: 250,
            store_backoff: Backoff::new(Duration::from_millis(200), Duration::from_secs(5)),
            reconnect: true,
            reconnect_backoff: Backoff::new(Duration::from_millis(500), Duration::from_secs(30)),
            redeclare_interval: None,
            fail_on_connect_error: None,
            allow_unroutable: false,
            max_message_size: 16 << 20,
            startup_timeout: Duration::from_secs(30),
            publish_timeout: Duration::from_secs(25),
            close_timeout: Duration::from_secs(30),
        }
    }

    pub(super) fn queue_name(&self) -> Option<String> {
        let of_group = |group| format!("{}.{group}", self.queue_prefix);
        self.queue.clone().or(self.group.as_ref().map(of_group))
    }

    pub(super) fn fails_on_connect_error(&self) -> bool {
        self.fail_on_connect_error
            .unwrap_or(self.queue_name().is_some() || !self.reconnect)
    }

    pub(super) fn redeclare_every(&self) -> Duration {
        self.redeclare_interval.unwrap_or(Duration::from_secs(30))
    }

    /// How often the consumer renews its queue's bindings to an `existing_exchange`. `None` if it has no such bindings.
    pub(super) fn rebind_every(&self) -> Option<Duration> {
        (self.is_existing_exchange && !self.is_existing_queue).then(|| self.bind_interval())
    }

    /// How long the running groups need to bind their queues to an exchange that has been recreated.
    pub(super) fn rebind_time(&self) -> Duration {
        self.bind_interval().saturating_mul(3) / 2
    }

    fn bind_interval(&self) -> Duration {
        match self.redeclare_interval {
            None if self.is_existing_exchange => Duration::from_secs(1),
            _ => self.redeclare_every(),
        }
    }

    pub(super) fn check(&self) -> Result<()> {
        self.endpoint.check()?;
        self.store_backoff.check("store_backoff")?;
        self.reconnect_backoff.check("reconnect_backoff")?;
        let nothings = [
            ("name", self.name.is_empty()),
            ("group", self.group.as_deref() == Some("")),
            ("prefetch", self.prefetch == 0),
            ("batch_size", self.batch_size == 0),
            ("max_message_size", self.max_message_size == 0),
            ("redeclare_interval", self.redeclare_every().is_zero()),
            ("startup_timeout", self.startup_timeout.is_zero()),
            ("publish_timeout", self.publish_timeout.is_zero()),
        ];
        if let Some((option, _)) = nothings.iter().find(|(_, is_nothing)| *is_nothing) {
            return Err(Error::configuration(format!(
                "`{option}` of the RabbitMQ transport is zero or empty: set a value, or omit the option to use its default"
            )));
        }
        if !self.reconnect && !self.fails_on_connect_error() {
            return Err(Error::configuration(
                "`reconnect` and `fail_on_connect_error` are both disabled, so the service could start and never connect: enable at least one of them",
            ));
        }
        Ok(())
    }
}

/// Omits the URL and the private key, which are secret.
impl fmt::Debug for RabbitMqOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RabbitMqOptions")
            .field("name", &self.name)
            .field("exchange", &self.exchange)
            .field("group", &self.group)
            .field("queue", &self.queue)
            .finish_non_exhaustive()
    }
}
