//! The options of the Kafka transport, and their checks.

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rdkafka::ClientContext;
use rdkafka::producer::FutureProducer;
use relaybus::codec::{CloudEvents, Codec};
use relaybus::{Error, Result};

use super::dead_letters::OnInvalid;
use super::producer::Producer;
use super::settings::Settings;
use crate::shared::backoff::Backoff;

/// The SASL mechanism for authenticating to the broker with a username and password.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Sasl {
    /// `PLAIN`. The password is sent in clear text, so use this mechanism with TLS.
    Plain,
    /// `SCRAM-SHA-256`. Requires the Cargo feature `kafka-tls`.
    ScramSha256,
    /// `SCRAM-SHA-512`. Requires the Cargo feature `kafka-tls`.
    ScramSha512,
}

/// The options of a Kafka transport. Call [`build`](Self::build) to create the transport.
#[derive(Clone)]
#[must_use]
pub struct KafkaOptions {
    pub(super) brokers: String,
    pub(super) name: String,
    pub(super) group: Option<String>,
    pub(super) from_beginning: bool,
    pub(super) codec: Arc<dyn Codec>,
    pub(super) on_invalid: OnInvalid,
    pub(super) batch_size: usize,
    pub(super) max_in_flight: Option<u8>,
    pub(super) publish_timeout: Duration,
    pub(super) startup_timeout: Duration,
    pub(super) close_timeout: Duration,
    pub(super) store_backoff: Backoff,
    pub(super) restart_backoff: Backoff,
    pub(super) settings: Settings,
    pub(super) producer: Option<Arc<Producer>>,
    pub(super) max_record_bytes: usize,
}

impl KafkaOptions {
    pub(super) fn new(brokers: String) -> Self {
        let options = Self {
            brokers: brokers.clone(),
            name: "kafka".to_owned(),
            group: None,
            from_beginning: true,
            codec: Arc::new(CloudEvents::Binary),
            on_invalid: OnInvalid::dead_letter(),
            batch_size: 200,
            max_in_flight: None,
            publish_timeout: Duration::from_secs(25),
            startup_timeout: Duration::from_secs(30),
            close_timeout: Duration::from_secs(5),
            store_backoff: Backoff::new(Duration::from_millis(200), Duration::from_secs(5)),
            restart_backoff: Backoff::new(Duration::from_secs(1), Duration::from_secs(30)),
            settings: Settings::default(),
            producer: None,
            max_record_bytes: 1_000_000,
        };
        options.set("bootstrap.servers", brokers)
    }

    /// Sets the name by which routes and subscriptions refer to this transport. Defaults to `kafka`.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = name.into();
        self
    }

    /// Sets the consumer group. Use the same group in all replicas of a service. A transport that only sends needs
    /// no group.
    pub fn group(mut self, group: impl Into<String>) -> Self {
        self.group = Some(group.into());
        self
    }

    /// Sets whether a new consumer group reads the records that its topics already have. Defaults to `true`.
    ///
    /// If `false`, the group commits the end offsets of each topic in which it has no offset yet, at startup. From then
    /// on it skips nothing: it reads a partition that is added later from the beginning.
    #[doc(alias = "auto.offset.reset")]
    pub fn from_beginning(mut self, from_beginning: bool) -> Self {
        self.from_beginning = from_beginning;
        self
    }

    /// Sets the codec that converts between events and records, for both sending and receiving. Defaults to
    /// CloudEvents in binary mode.
    pub fn codec(mut self, codec: impl Codec) -> Self {
        self.codec = Arc::new(codec);
        self
    }

    /// Sets what happens to a received record that cannot be decoded as an event, or that the store rejects
    /// permanently. Defaults to [`OnInvalid::dead_letter`].
    pub fn on_invalid(mut self, policy: OnInvalid) -> Self {
        self.on_invalid = policy;
        self
    }

    /// Sets the maximum number of received records that are stored in one database transaction. Defaults to 200.
    pub fn batch_size(mut self, records: usize) -> Self {
        self.batch_size = records;
        self
    }

    /// Sets the maximum number of in-flight produce requests per broker, from 1 to 5. Ordering is preserved with
    /// any of these values. Defaults to 5.
    pub fn max_in_flight(mut self, requests: u8) -> Self {
        self.max_in_flight = Some(requests);
        self
    }

    /// Sets how long a send waits for the broker's acknowledgement. Defaults to 25 s.
    ///
    /// The bus also has its own timeout for each send. This default is shorter, so that you see the transport's
    /// specific error instead of the bus's generic timeout error.
    pub fn publish_timeout(mut self, timeout: Duration) -> Self {
        self.publish_timeout = timeout;
        self
    }

    /// Sets how long startup waits for the consumer to join its group. Defaults to 30 s.
    pub fn startup_timeout(mut self, timeout: Duration) -> Self {
        self.startup_timeout = timeout;
        self
    }

    /// Sets the timeout for closing the transport gracefully. While it closes, the transport finishes pending sends,
    /// stores its current batch of received records and commits the final offsets. Defaults to 5 s.
    pub fn close_timeout(mut self, timeout: Duration) -> Self {
        self.close_timeout = timeout;
        self
    }

    /// Sets the initial and maximum backoff between attempts to store a batch of received records in the database. The
    /// same backoff applies when the [`OnInvalid`] action for an invalid record fails, such as copying it to a
    /// dead-letter topic. Defaults to 200 ms and 5 s.
    pub fn store_backoff(mut self, initial: Duration, max: Duration) -> Self {
        self.store_backoff = Backoff::new(initial, max);
        self
    }

    /// Sets the initial and maximum backoff before a consumer that failed fatally is replaced with a new one.
    /// Defaults to 1 s and 30 s.
    pub fn restart_backoff(mut self, initial: Duration, max: Duration) -> Self {
        self.restart_backoff = Backoff::new(initial, max);
        self
    }

    /// Enables TLS and trusts the system's certificate authorities. Requires the Cargo feature `kafka-tls`.
    pub fn tls(mut self) -> Self {
        self.settings.has_tls = true;
        self
    }

    /// Enables [TLS](Self::tls) and trusts the certificate authorities in this PEM file instead of the system's.
    pub fn tls_ca_file(self, file: impl AsRef<Path>) -> Self {
        self.tls()
            .set("ssl.ca.location", file.as_ref().to_string_lossy())
    }

    /// Enables [TLS](Self::tls) and presents this client certificate to the broker (mutual TLS). The certificate
    /// and the key are paths of PEM files.
    #[doc(alias = "mtls")]
    pub fn tls_identity(self, certificate: impl AsRef<Path>, key: impl AsRef<Path>) -> Self {
        self.tls()
            .set(
                "ssl.certificate.location",
                certificate.as_ref().to_string_lossy(),
            )
            .set("ssl.key.location", key.as_ref().to_string_lossy())
    }

    /// Authenticates to the broker with SASL, using this mechanism, username and password.
    pub fn sasl(
        mut self,
        mechanism: Sasl,
        user: impl Into<String>,
        password: impl Into<String>,
    ) -> Self {
        self.settings.has_sasl = true;
        let mechanism = match mechanism {
            Sasl::Plain => "PLAIN",
            Sasl::ScramSha256 => "SCRAM-SHA-256",
            Sasl::ScramSha512 => "SCRAM-SHA-512",
        };
        self.set("sasl.mechanism", mechanism)
            .set("sasl.username", user)
            .set("sasl.password", password)
    }

    /// Authenticates to the broker with OpenID Connect (SASL `OAUTHBEARER`). The client gets its tokens from
    /// `token_url` with the client credentials grant, and refreshes them. Requires the Cargo feature `kafka-oidc`.
    #[doc(alias = "oauth")]
    pub fn oidc(
        mut self,
        token_url: impl Into<String>,
        client_id: impl Into<String>,
        client_secret: impl Into<String>,
    ) -> Self {
        self.settings.has_sasl = true;
        self.set("sasl.mechanism", "OAUTHBEARER")
            .set("sasl.oauthbearer.method", "oidc")
            .set("sasl.oauthbearer.token.endpoint.url", token_url)
            .set("sasl.oauthbearer.client.id", client_id)
            .set("sasl.oauthbearer.client.secret", client_secret)
    }

    /// Sets a librdkafka property, such as `client.id`, for both the producers and the consumer.
    ///
    /// You cannot override the properties that the delivery guarantees depend on: `acks`, `retries`,
    /// `enable.idempotence`, `enable.gapless.guarantee`, `message.timeout.ms`, the producer's `message.max.bytes`,
    /// `delivery.report.only.error`, `transactional.id`, `enable.partition.eof`, `enable.auto.commit`,
    /// `enable.auto.offset.store`, `auto.offset.reset` and, with the new group protocol, the consumer's
    /// `statistics.interval.ms`. The transport ignores any other value and logs a warning. Set `max.in.flight` and
    /// `group.id` with the methods `max_in_flight` and `group`.
    pub fn set(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.settings.all.push((name.into(), value.into()));
        self
    }

    /// Like [`set`](Self::set), but only for the producers. An example is `compression.type`.
    pub fn producer_set(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.settings.producer.push((name.into(), value.into()));
        self
    }

    /// Like [`set`](Self::set), but only for the consumer. An example is `session.timeout.ms`.
    ///
    /// The consumer fetches 16 KiB per millisecond of its round trip to the brokers, but between 64 KiB and 1 MiB, or one
    /// larger record batch. It decompresses a fetch at once, so its memory use is about that size times your compression
    /// ratio and the number of brokers. `consumer_set("fetch.max.bytes", ..)` fixes the size.
    pub fn consumer_set(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.settings.consumer.push((name.into(), value.into()));
        self
    }

    /// Sends events and dead letters through the application's own producer, which must have `enable.idempotence=true`.
    /// The transport never flushes, purges or replaces this producer, so it cannot withdraw queued records after a
    /// failure. To preserve ordering, it therefore sends events with the same key one at a time.
    ///
    /// The broker may reject a whole batch because of one invalid record. The transport cannot identify that record,
    /// because it cannot make your producer send a record on its own. It therefore retries rejected events instead of
    /// dead-lettering them, and later events with the same key wait. Set an attempt limit on the route to keep them
    /// from waiting indefinitely.
    pub fn producer<C: ClientContext + 'static>(mut self, producer: FutureProducer<C>) -> Self {
        self.producer = Some(Arc::new(Producer::lent(producer)));
        self
    }

    /// Tells the transport the maximum record size that your topics accept, in bytes. Set it when you supply your own
    /// [producer](Self::producer). Defaults to 1,000,000.
    ///
    /// When the broker rejects a record as too large, the cause may be another record in the same batch. The
    /// transport therefore dead-letters the record only if it exceeds this limit.
    pub fn max_record_bytes(mut self, bytes: usize) -> Self {
        self.max_record_bytes = bytes;
        self
    }

    pub(super) fn check(&self) -> Result<()> {
        let tunes_producers = self.max_in_flight.is_some() || !self.settings.producer.is_empty();
        let needs_brokers = self.producer.is_none() || self.group.is_some();
        let faults = [
            (
                self.name.is_empty(),
                "an empty `name`: set a non-empty name",
            ),
            (
                needs_brokers && self.brokers.trim().is_empty(),
                "no brokers: specify at least one, as `host:9092`",
            ),
            (
                self.brokers.contains(['@', '/'])
                    || self.brokers.to_lowercase().contains("password="),
                "a URL as its broker list: write `host:9092,other:9092`, and configure security with `tls` and `sasl`",
            ),
            (
                self.group.as_deref() == Some(""),
                "an empty `group`: set a consumer group, such as the name of the service",
            ),
            (
                self.batch_size == 0,
                "a `batch_size` of 0: set it to at least 1",
            ),
            (
                matches!(self.max_in_flight, Some(0 | 6..)),
                "a `max_in_flight` outside the range that preserves ordering: set it to between 1 and 5",
            ),
            (
                self.publish_timeout.is_zero(),
                "a `publish_timeout` of 0: set a positive duration",
            ),
            (
                self.startup_timeout.is_zero(),
                "a `startup_timeout` of 0: set a positive duration",
            ),
            (
                self.producer.is_some() && tunes_producers,
                "a `producer` supplied by the application, so `producer_set` and `max_in_flight` cannot apply: configure these settings where you create the producer",
            ),
            (
                self.settings.has_tls && !cfg!(feature = "kafka-tls"),
                "no TLS support compiled in: enable the Cargo feature `kafka-tls`",
            ),
        ];
        if let Some((_, fault)) = faults.iter().find(|(is_so, _)| *is_so) {
            return Err(Error::configuration(format!(
                "the Kafka transport has {fault}"
            )));
        }
        self.store_backoff.check("store_backoff")?;
        self.restart_backoff.check("restart_backoff")
    }
}

impl fmt::Debug for KafkaOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KafkaOptions")
            .field("name", &self.name)
            .field("group", &self.group)
            .finish_non_exhaustive()
    }
}
