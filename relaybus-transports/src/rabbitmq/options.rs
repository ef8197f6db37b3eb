//! The settings of the transport, and their checks.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use lapin::tcp::{OwnedIdentity, OwnedTLSConfig};
use relaybus::codec::{CloudEvents, Codec};
use relaybus::{Error, Result};

use super::connection::{Endpoint, Url};
use super::retry_queues::Tiers;
use crate::shared::backoff::Backoff;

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
    pub(super) prefetch: Option<u16>,
    pub(super) batch_size: usize,
    pub(super) delivery_limit: u32,
    pub(super) store_attempts: u32,
    pub(super) store_backoff: Backoff,
    pub(super) tiers: Tiers,
    pub(super) max_age: Duration,
    pub(super) reconnect: bool,
    pub(super) reconnect_backoff: Backoff,
    pub(super) redeclare_interval: Duration,
    pub(super) fail_on_connect_error: bool,
    pub(super) allow_unroutable: bool,
    pub(super) max_message_size: usize,
    pub(super) startup_timeout: Duration,
    pub(super) publish_timeout: Duration,
    pub(super) close_timeout: Duration,
}

impl RabbitMqOptions {
    /// The name that routes and subscriptions refer to. Defaults to `rabbitmq`.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = name.into();
        self
    }

    /// The durable topic exchange, which is declared when it is missing. Defaults to `relaybus`.
    pub fn exchange(mut self, exchange: impl Into<String>) -> Self {
        self.exchange = exchange.into();
        self
    }

    /// The consumer group: its members share the queue `<queue_prefix>.<group>`. A subscription needs
    /// this or [`queue`](Self::queue).
    pub fn group(mut self, group: impl Into<String>) -> Self {
        self.group = Some(group.into());
        self
    }

    /// What the queue of a group begins with. Defaults to `relaybus`.
    pub fn queue_prefix(mut self, prefix: impl Into<String>) -> Self {
        self.queue_prefix = prefix.into();
        self
    }

    /// The whole name of the queue, in place of prefix and group.
    pub fn queue(mut self, queue: impl Into<String>) -> Self {
        self.queue = Some(queue.into());
        self
    }

    /// The direct exchange of dead letters. Defaults to `<exchange>.dead`.
    pub fn dead_letter_exchange(mut self, exchange: impl Into<String>) -> Self {
        self.dead_letter_exchange = Some(exchange.into());
        self
    }

    /// The queue that keeps dead letters. Defaults to `<queue>.dead`.
    pub fn dead_letter_queue(mut self, queue: impl Into<String>) -> Self {
        self.dead_letter_queue = Some(queue.into());
        self
    }

    /// The format of messages, in both directions. Defaults to [`CloudEvents::Binary`].
    pub fn codec(mut self, codec: impl Codec) -> Self {
        self.codec = Arc::new(codec);
        self
    }

    /// Keeps the order of each key. Set it on the sender and on the receiver. Defaults to no.
    ///
    /// A sender then waits for the broker's confirm before it sends the next event of a key. Of a group,
    /// one member receives, one message at a time, and a message that cannot be stored holds up those
    /// behind it. A queue that exists cannot change between ordered and not.
    pub fn ordered(mut self, ordered: bool) -> Self {
        self.ordered = ordered;
        self
    }

    /// Messages that the consumer holds without having acknowledged them. Defaults to 500; it is 1 when
    /// ordered.
    pub fn prefetch(mut self, messages: u16) -> Self {
        self.prefetch = Some(messages);
        self
    }

    /// Most messages that are stored with one commit. Defaults to 250.
    pub fn batch_size(mut self, messages: usize) -> Self {
        self.batch_size = messages;
        self
    }

    /// How often a message may come back from a consumer that ended while it held it, before the broker
    /// makes it a dead letter. Defaults to 10. A queue that exists cannot change it.
    pub fn delivery_limit(mut self, returns: u32) -> Self {
        self.delivery_limit = returns;
        self
    }

    /// Attempts to store a batch before its messages wait for a redelivery. Defaults to 3.
    pub fn store_attempts(mut self, attempts: u32) -> Self {
        self.store_attempts = attempts;
        self
    }

    /// The waits between these attempts, which double. Defaults to 200 ms and 5 s.
    pub fn store_backoff(mut self, initial: Duration, max: Duration) -> Self {
        self.store_backoff = Backoff::new(initial, max);
        self
    }

    /// The waits between redeliveries, which double. Unless ordered, each is a queue at the broker.
    /// Defaults to 2 s and 5 min.
    pub fn redelivery_backoff(mut self, initial: Duration, max: Duration) -> Self {
        self.tiers = Tiers::new(initial, max);
        self
    }

    /// How long storing a message may fail before it is a dead letter. Defaults to 1 h.
    pub fn redelivery_max_age(mut self, age: Duration) -> Self {
        self.max_age = age;
        self
    }

    /// Whether lost connections are restored. Without it the transport is never ready again after a loss.
    /// Defaults to yes.
    pub fn reconnect(mut self, reconnect: bool) -> Self {
        self.reconnect = reconnect;
        self
    }

    /// The waits between attempts to connect, which double. Defaults to 500 ms and 30 s.
    pub fn reconnect_backoff(mut self, initial: Duration, max: Duration) -> Self {
        self.reconnect_backoff = Backoff::new(initial, max);
        self
    }

    /// How often a consumer declares its queues and bindings again. The broker tells nobody when they
    /// vanish with a deleted exchange. Defaults to 30 s.
    pub fn redeclare_interval(mut self, interval: Duration) -> Self {
        self.redeclare_interval = interval;
        self
    }

    /// Whether the start fails when the broker cannot be reached; else the transport goes on trying. A
    /// broker that refuses the user or a declaration fails the start either way. Defaults to yes.
    pub fn fail_on_connect_error(mut self, fail: bool) -> Self {
        self.fail_on_connect_error = fail;
        self
    }

    /// Whether an event that no queue is bound to counts as sent; the broker drops it. Defaults to no.
    pub fn allow_unroutable(mut self, allow: bool) -> Self {
        self.allow_unroutable = allow;
        self
    }

    /// The largest body that is sent. Set it to the broker's `max_message_size`. Defaults to 16 MiB, as
    /// RabbitMQ 4 does.
    pub fn max_message_size(mut self, bytes: usize) -> Self {
        self.max_message_size = bytes;
        self
    }

    /// The time for one attempt to connect and declare. Defaults to 30 s.
    pub fn startup_timeout(mut self, timeout: Duration) -> Self {
        self.startup_timeout = timeout;
        self
    }

    /// How long a send waits for its confirms. Defaults to 25 s: less than a route's timeout, whose error
    /// cannot name the cause.
    pub fn publish_timeout(mut self, timeout: Duration) -> Self {
        self.publish_timeout = timeout;
        self
    }

    /// How long closing waits for the batch in hand, for sends and for the broker, before it cuts the
    /// connections. Defaults to 30 s; a bus cuts them at its own deadline.
    pub fn close_timeout(mut self, timeout: Duration) -> Self {
        self.close_timeout = timeout;
        self
    }

    /// Authorities that are trusted beside the system's, in PEM. Needs `amqps://`.
    pub fn ca_certificates(mut self, pem: impl Into<String>) -> Self {
        self.endpoint.tls.cert_chain = Some(pem.into());
        self
    }

    /// The certificate that is shown to the broker and its unencrypted PKCS #8 key, both in PEM. Needs
    /// `amqps://`.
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
            prefetch: None,
            batch_size: 250,
            delivery_limit: 10,
            store_attempts: 3,
            store_backoff: Backoff::new(Duration::from_millis(200), Duration::from_secs(5)),
            tiers: Tiers::new(Duration::from_secs(2), Duration::from_secs(300)),
            max_age: Duration::from_secs(3600),
            reconnect: true,
            reconnect_backoff: Backoff::new(Duration::from_millis(500), Duration::from_secs(30)),
            redeclare_interval: Duration::from_secs(30),
            fail_on_connect_error: true,
            allow_unroutable: false,
            max_message_size: 16 << 20,
            startup_timeout: Duration::from_secs(30),
            publish_timeout: Duration::from_secs(25),
            close_timeout: Duration::from_secs(30),
        }
    }

    pub(super) fn prefetch_count(&self) -> u16 {
        self.prefetch.unwrap_or(if self.ordered { 1 } else { 500 })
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
            ("delivery_limit", self.delivery_limit == 0),
            ("store_attempts", self.store_attempts == 0),
            ("max_message_size", self.max_message_size == 0),
            ("redeclare_interval", self.redeclare_interval.is_zero()),
            ("startup_timeout", self.startup_timeout.is_zero()),
            ("publish_timeout", self.publish_timeout.is_zero()),
        ];
        if let Some((option, _)) = nothings.iter().find(|(_, is_nothing)| *is_nothing) {
            return Err(Error::configuration(format!(
                "`{option}` of the RabbitMQ transport is zero or empty: give it a value, or leave it out"
            )));
        }
        if self.ordered && self.prefetch_count() > 1 {
            return Err(Error::configuration(
                "`ordered` needs a `prefetch` of 1, because the broker may redeliver several messages in another order: leave `prefetch` out",
            ));
        }
        if !self.reconnect && !self.fail_on_connect_error {
            return Err(Error::configuration(
                "with neither `reconnect` nor `fail_on_connect_error` a service could start and never connect: leave one of them on",
            ));
        }
        Ok(())
    }
}

/// Without the URL and the key, which are secret.
impl fmt::Debug for RabbitMqOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RabbitMqOptions")
            .field("name", &self.name)
            .field("exchange", &self.exchange)
            .field("group", &self.group)
            .field("queue", &self.queue)
            .field("ordered", &self.ordered)
            .finish_non_exhaustive()
    }
}
