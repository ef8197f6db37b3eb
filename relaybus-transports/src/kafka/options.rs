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

/// How a user and a password are presented to the broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Sasl {
    /// `PLAIN`. The password travels as it is, so use it with TLS.
    Plain,
    /// `SCRAM-SHA-256`. It needs the feature `kafka-tls`.
    ScramSha256,
    /// `SCRAM-SHA-512`. It needs the feature `kafka-tls`.
    ScramSha512,
}

/// The options of a Kafka transport. [`build`](Self::build) makes it.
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

    /// The name that routes and subscriptions refer to. Defaults to `kafka`.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = name.into();
        self
    }

    /// The consumer group, the same in all replicas of a service. One that only sends needs none.
    pub fn group(mut self, group: impl Into<String>) -> Self {
        self.group = Some(group.into());
        self
    }

    /// Whether a partition without a committed offset is read from its first record. Defaults to yes.
    ///
    /// If not, it is read from its end each time it is assigned, until one of its records is stored. What
    /// was written between two such assignments is never received.
    pub fn from_beginning(mut self, from_beginning: bool) -> Self {
        self.from_beginning = from_beginning;
        self
    }

    /// What an event looks like as a record, in both directions. Defaults to CloudEvents in binary mode.
    pub fn codec(mut self, codec: impl Codec) -> Self {
        self.codec = Arc::new(codec);
        self
    }

    /// What becomes of a record that can never be stored. Defaults to [`OnInvalid::dead_letter`].
    pub fn on_invalid(mut self, policy: OnInvalid) -> Self {
        self.on_invalid = policy;
        self
    }

    /// Most received records that are stored with one commit. Defaults to 200.
    pub fn batch_size(mut self, records: usize) -> Self {
        self.batch_size = records;
        self
    }

    /// Requests that a producer has under way to one broker, 1 to 5. Order holds with each. Defaults to 5.
    pub fn max_in_flight(mut self, requests: u8) -> Self {
        self.max_in_flight = Some(requests);
        self
    }

    /// How long a send waits for the broker. Defaults to 25 s: less than a route's timeout, whose error
    /// cannot name the cause.
    pub fn publish_timeout(mut self, timeout: Duration) -> Self {
        self.publish_timeout = timeout;
        self
    }

    /// How long a start waits for the consumer to join its group. Defaults to 30 s.
    pub fn startup_timeout(mut self, timeout: Duration) -> Self {
        self.startup_timeout = timeout;
        self
    }

    /// How long closing waits for sends, for the batch in hand and for the last commit. Defaults to 5 s.
    pub fn close_timeout(mut self, timeout: Duration) -> Self {
        self.close_timeout = timeout;
        self
    }

    /// The first and the longest wait before a batch is offered to the store again, or an invalid
    /// record to its policy. Defaults to 200 ms and 5 s.
    pub fn store_backoff(mut self, initial: Duration, max: Duration) -> Self {
        self.store_backoff = Backoff::new(initial, max);
        self
    }

    /// The first and the longest wait before a consumer that cannot go on is replaced. Defaults to 1 s
    /// and 30 s.
    pub fn restart_backoff(mut self, initial: Duration, max: Duration) -> Self {
        self.restart_backoff = Backoff::new(initial, max);
        self
    }

    /// Connects by TLS, and trusts the system's authorities. It needs the feature `kafka-tls`.
    pub fn tls(mut self) -> Self {
        self.settings.has_tls = true;
        self
    }

    /// Connects by [TLS](Self::tls), and trusts the authorities of this PEM file instead.
    pub fn tls_ca_file(self, file: impl AsRef<Path>) -> Self {
        self.tls()
            .set("ssl.ca.location", file.as_ref().to_string_lossy())
    }

    /// Connects by [TLS](Self::tls), and shows the broker this certificate. Both are PEM files.
    pub fn tls_identity(self, certificate: impl AsRef<Path>, key: impl AsRef<Path>) -> Self {
        self.tls()
            .set(
                "ssl.certificate.location",
                certificate.as_ref().to_string_lossy(),
            )
            .set("ssl.key.location", key.as_ref().to_string_lossy())
    }

    /// Logs in as this user.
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

    /// A setting of librdkafka for producers and consumer, such as `client.id`. Those that the
    /// guarantees stand on keep the transport's values, and a warning says so.
    pub fn set(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.settings.all.push((name.into(), value.into()));
        self
    }

    /// As [`set`](Self::set), for producers only: `compression.type`, say.
    pub fn producer_set(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.settings.producer.push((name.into(), value.into()));
        self
    }

    /// As [`set`](Self::set), for the consumer only: `session.timeout.ms`, say.
    pub fn consumer_set(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.settings.consumer.push((name.into(), value.into()));
        self
    }

    /// Sends events and dead letters through a producer of the application, which must have
    /// `enable.idempotence=true`. The transport never flushes, purges or replaces it, and so sends the
    /// events of a key one by one.
    ///
    /// It cannot send a record in a batch of its own either. So one that the broker finds invalid is
    /// retried and holds up its key, unless the route has a limit of attempts.
    pub fn producer<C: ClientContext + 'static>(mut self, producer: FutureProducer<C>) -> Self {
        self.producer = Some(Arc::new(Producer::lent(producer)));
        self
    }

    /// With the application's [producer](Self::producer): the size limit of the topics, in bytes. A
    /// record that is refused for its size is buried only when it is larger than this, because a
    /// neighbour in its batch may have been the cause. Defaults to 1,000,000.
    pub fn max_record_bytes(mut self, bytes: usize) -> Self {
        self.max_record_bytes = bytes;
        self
    }

    pub(super) fn check(&self) -> Result<()> {
        let tunes_producers = self.max_in_flight.is_some() || !self.settings.producer.is_empty();
        let needs_brokers = self.producer.is_none() || self.group.is_some();
        let faults = [
            (self.name.is_empty(), "an empty `name`: give it one"),
            (
                needs_brokers && self.brokers.trim().is_empty(),
                "no brokers: name at least one, as `host:9092`",
            ),
            (
                self.brokers.contains(['@', '/']),
                "a URL for its brokers: write `host:9092,other:9092`, and use `tls` and `sasl`",
            ),
            (
                self.group.as_deref() == Some(""),
                "an empty `group`: name it after the service",
            ),
            (
                self.batch_size == 0,
                "a `batch_size` of 0: make it at least 1",
            ),
            (
                matches!(self.max_in_flight, Some(0 | 6..)),
                "a `max_in_flight` that cannot keep order: make it 1 to 5",
            ),
            (
                self.publish_timeout.is_zero(),
                "a `publish_timeout` of 0: make it longer",
            ),
            (
                self.startup_timeout.is_zero(),
                "a `startup_timeout` of 0: make it longer",
            ),
            (
                self.producer.is_some() && tunes_producers,
                "the application's `producer`, which `producer_set` and `max_in_flight` cannot change: set them where it is made",
            ),
            (
                self.settings.has_tls && !cfg!(feature = "kafka-tls"),
                "no TLS built in: switch on the feature `kafka-tls`",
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
