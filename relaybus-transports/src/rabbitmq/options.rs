//! The settings of the transport, and their checks.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use lapin::tcp::{OwnedIdentity, OwnedTLSConfig};
use relaybus::codec::{CloudEvents, Codec};
use relaybus::{Error, Result};

use super::connection::{Endpoint, Url};
use super::retry_queues::Tiers;
use crate::shared::backoff::{Backoff, Jitter};

/// The default prefetch. `ordered_batches` always uses it, because members with different values would break the order.
/// If you change it, also change `BATCHES_MARKER` in `topology.rs`.
const PREFETCH: u16 = 500;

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
    pub(super) ordered: bool,
    pub(super) ordered_batches: bool,
    pub(super) is_existing_exchange: bool,
    pub(super) is_existing_queue: bool,
    pub(super) prefetch: Option<u16>,
    pub(super) batch_size: usize,
    pub(super) delivery_limit: Option<u32>,
    pub(super) store_attempts: u32,
    pub(super) store_backoff: Backoff,
    pub(super) tiers: Tiers,
    pub(super) max_age: Duration,
    pub(super) reconnect: bool,
    pub(super) reconnect_backoff: Backoff,
    pub(super) redeclare_interval: Option<Duration>,
    pub(super) fail_on_connect_error: bool,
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
    /// A missing exchange is treated like an unreachable broker: startup fails, unless
    /// [`fail_on_connect_error`](Self::fail_on_connect_error) is `false`, which makes the transport wait for it.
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
    /// The transport neither declares nor binds this queue, so the destinations in `receive_from` have no effect. It
    /// uses no retry queues: a message that cannot be stored waits in memory. The queue's own arguments decide what
    /// the broker does with a message that is redelivered too often, and `delivery_limit` has no effect.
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

    /// Sets whether events with the same key keep their order. Enable it on both the sender and the receiver.
    /// Defaults to `false`.
    ///
    /// When ordering is enabled, the sender waits for the broker to confirm each event before it sends the next one
    /// with the same key. On the receiving side, only one member of the consumer group is active. That member receives
    /// one message at a time, and a message that cannot be stored blocks the messages after it. You cannot change this
    /// option for an existing queue.
    pub fn ordered(mut self, ordered: bool) -> Self {
        self.ordered = ordered;
        self
    }

    /// Like [`ordered`](Self::ordered), but the active member receives and stores messages in batches, which is much
    /// faster. Defaults to `false`.
    ///
    /// The order survives a failover only if all members have the same prefetch, so the prefetch is fixed at 500. The
    /// queue is marked as batched, and the broker rejects a member that declares it without this option. You cannot
    /// change this option for an existing queue.
    ///
    /// RabbitMQ 4.3 handles its `consumer_timeout` (30 minutes) by passing only the expired messages to a standby,
    /// which would reorder a batch during a long database outage. With `ordered_batches`, the consumer therefore sets
    /// `x-consumer-timeout` to about 25 days, which overrides your policies. In exchange, the broker does not replace a
    /// stuck member that still sends heartbeats. RabbitMQ 4.3 is untested. RabbitMQ 4.2 ignores the argument: its
    /// timeout requeues all of a consumer's messages, which keeps their order.
    pub fn ordered_batches(mut self, ordered: bool) -> Self {
        self.ordered_batches = ordered;
        self
    }

    /// Sets the maximum number of unacknowledged messages that the consumer holds. Defaults to 500, or to 1 if the
    /// `ordered` option is enabled.
    pub fn prefetch(mut self, messages: u16) -> Self {
        self.prefetch = Some(messages);
        self
    }

    /// Sets the maximum number of received messages that are stored in one database transaction. Defaults to 250.
    pub fn batch_size(mut self, messages: usize) -> Self {
        self.batch_size = messages;
        self
    }

    /// Sets how many times the broker redelivers a message whose consumer crashed or disconnected without
    /// acknowledging it. After that, the broker dead-letters the message. Defaults to 10, or to 100 with
    /// `ordered_batches`. You cannot change this option for an existing queue.
    ///
    /// In an ordered group, a node's shutdown can count once per standby. If the limit is below 100, the transport
    /// therefore limits how many members subscribe at a time. It allows a third of the limit, which is three members
    /// for a limit of 10, and it allows two members if the limit is 2 to 5. The other members wait until a subscriber
    /// leaves. If all subscribers are lost at once, a waiting member needs a few more seconds to take over than a
    /// standby would.
    ///
    /// With a limit of 100 or more, or with an `existing_queue`, every member subscribes. Keep the number of members
    /// below the queue's delivery limit yourself.
    pub fn delivery_limit(mut self, returns: u32) -> Self {
        self.delivery_limit = Some(returns);
        self
    }

    /// Sets how many times the consumer tries to store a batch in the inbox before it schedules the messages for
    /// redelivery. Defaults to 3.
    pub fn store_attempts(mut self, attempts: u32) -> Self {
        self.store_attempts = attempts;
        self
    }

    /// Sets the initial and maximum delay between attempts to store a batch. By default, it doubles after each
    /// attempt. Defaults to 200 ms and 5 s.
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

    /// Sets the initial and maximum delay between redeliveries of a received message that could not be stored in the
    /// database. By default, it doubles each time. Without `ordered` or `ordered_batches`, messages wait in retry queues on
    /// the broker, with one queue for each delay. Defaults to 2 s and 5 min.
    pub fn redelivery_backoff(mut self, initial: Duration, max: Duration) -> Self {
        (self.tiers.0.next, self.tiers.0.max) = (initial, max);
        self
    }

    /// Sets the factor by which the [`redelivery_backoff`](Self::redelivery_backoff) grows. A smaller factor needs
    /// more retry queues, of which there can be 40. Defaults to 2.
    pub fn redelivery_factor(mut self, factor: f64) -> Self {
        self.tiers.0.factor = factor;
        self
    }

    /// Sets the jitter of the [`redelivery_backoff`](Self::redelivery_backoff). The result is rounded to the delay of
    /// a retry queue. Defaults to [`Jitter::Equal`].
    pub fn redelivery_jitter(mut self, jitter: Jitter) -> Self {
        self.tiers.0.jitter = jitter;
        self
    }

    /// Sets how long the transport keeps retrying a message that cannot be stored before it dead-letters the
    /// message. Defaults to 1 h.
    pub fn redelivery_max_age(mut self, age: Duration) -> Self {
        self.max_age = age;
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
    /// Rebinding costs the broker a replicated write per worker and pattern. Raise `redeclare_interval` if you have
    /// many of them, or if the exchange is never deleted.
    pub fn redeclare_interval(mut self, interval: Duration) -> Self {
        self.redeclare_interval = Some(interval);
        self
    }

    /// Sets whether startup fails when the broker is unreachable. If `false`, the transport starts anyway and keeps
    /// trying to connect. Startup always fails if the broker rejects the credentials or a declaration. Defaults to
    /// `true`.
    pub fn fail_on_connect_error(mut self, fail: bool) -> Self {
        self.fail_on_connect_error = fail;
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
            ordered: false,
            ordered_batches: false,
            is_existing_exchange: false,
            is_existing_queue: false,
            prefetch: None,
            batch_size: 250,
            delivery_limit: None,
            store_attempts: 3,
            store_backoff: Backoff::new(Duration::from_millis(200), Duration::from_secs(5)),
            tiers: Tiers(Backoff::new(
                Duration::from_secs(2),
                Duration::from_secs(300),
            )),
            max_age: Duration::from_secs(3600),
            reconnect: true,
            reconnect_backoff: Backoff::new(Duration::from_millis(500), Duration::from_secs(30)),
            redeclare_interval: None,
            fail_on_connect_error: true,
            allow_unroutable: false,
            max_message_size: 16 << 20,
            startup_timeout: Duration::from_secs(30),
            publish_timeout: Duration::from_secs(25),
            close_timeout: Duration::from_secs(30),
        }
    }

    pub(super) fn keeps_order(&self) -> bool {
        self.ordered || self.ordered_batches
    }

    /// Whether the transport can replace a connection whose token has expired.
    pub(super) fn renews_tokens(&self) -> bool {
        self.reconnect && matches!(self.endpoint.url, Url::Asked(_))
    }

    pub(super) fn redeclare_every(&self) -> Duration {
        self.redeclare_interval.unwrap_or(Duration::from_secs(30))
    }

    /// How often the consumer renews its queue's bindings to an `existing_exchange`. `None` if it has no such bindings.
    pub(super) fn rebind_every(&self) -> Option<Duration> {
        (self.is_existing_exchange && !self.is_existing_queue)
            .then(|| self.redeclare_interval.unwrap_or(Duration::from_secs(1)))
    }

    pub(super) fn prefetch_count(&self) -> u16 {
        let takes_one: bool = self.ordered && !self.ordered_batches;
        self.prefetch
            .unwrap_or(if takes_one { 1 } else { PREFETCH })
    }

    /// Returns the queue's delivery limit. The default is higher with `ordered_batches`, where each disconnect counts
    /// as a redelivery of every prefetched message.
    pub(super) fn returns_allowed(&self) -> u32 {
        self.delivery_limit
            .unwrap_or(if self.ordered_batches { 100 } else { 10 })
    }

    pub(super) fn check(&self) -> Result<()> {
        self.endpoint.check()?;
        self.store_backoff.check("store_backoff")?;
        self.reconnect_backoff.check("reconnect_backoff")?;
        self.tiers.check()?;
        let nothings = [
            ("name", self.name.is_empty()),
            ("group", self.group.as_deref() == Some("")),
            ("prefetch", self.prefetch == Some(0)),
            ("batch_size", self.batch_size == 0),
            ("delivery_limit", self.delivery_limit == Some(0)),
            ("store_attempts", self.store_attempts == 0),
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
        if self.ordered_batches && (self.prefetch.is_some() || self.is_existing_queue) {
            return Err(Error::configuration(
                "`ordered_batches` keeps the order only if all members have the same prefetch, which it ensures with a queue of its own: remove the options `prefetch` and `existing_queue`",
            ));
        }
        if self.ordered && self.prefetch > Some(1) {
            return Err(Error::configuration(
                "`ordered` requires a `prefetch` of 1, because the broker may redeliver several messages in a different order: remove the `prefetch` option, and use `ordered_batches` for more throughput",
            ));
        }
        if !self.reconnect && !self.fail_on_connect_error {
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
            .field("ordered", &self.keeps_order())
            .finish_non_exhaustive()
    }
}
