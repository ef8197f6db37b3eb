//! Builds librdkafka's configuration from three layers: the transport's defaults, the user's settings, and the fixed
//! settings that the guarantees require.

use rdkafka::ClientConfig;
use relaybus::Result;

use super::error::unusable;

type Layer<'a> = &'a [(&'a str, &'a str)];

const CLIENT_DEFAULTS: Layer<'_> = &[
    ("client.id", "relaybus"),
    ("reconnect.backoff.ms", "50"),
    ("reconnect.backoff.max.ms", "1000"),
    ("socket.keepalive.enable", "true"),
    // Use short intervals, so that new and missing topics are detected quickly.
    ("topic.metadata.refresh.interval.ms", "5000"),
    ("topic.metadata.propagation.max.ms", "1000"),
    // Keep cached metadata for 15 minutes. By default, it would expire after three of the short refresh intervals.
    ("metadata.max.age.ms", "900000"),
];

const PRODUCER_DEFAULTS: Layer<'_> = &[
    ("linger.ms", "1"),
    // Records stay queued through an outage. The client's default lets them grow to 1 GiB.
    ("queue.buffering.max.kbytes", "131072"),
    ("queue.buffering.max.messages", "100000"),
    // The Java client's partitioner. librdkafka's default maps keys to different partitions.
    ("partitioner", "murmur2_random"),
];

const PRODUCER_FIXED: Layer<'_> = &[
    ("acks", "all"),
    ("enable.idempotence", "true"),
    ("enable.gapless.guarantee", "true"),
    // A record that expired in the client would leave a gap in its key's events.
    ("message.timeout.ms", "0"),
    ("retries", "2147483647"),
    ("delivery.report.only.error", "false"),
    // Leave the size check to the broker.
    ("message.max.bytes", "100000000"),
];

const CONSUMER_DEFAULTS: Layer<'_> = &[
    ("auto.commit.interval.ms", "1000"),
    // Otherwise, fetching pauses for a second whenever the local queue was full.
    ("fetch.queue.backoff.ms", "10"),
    ("queued.max.messages.kbytes", "4096"),
];

/// With `group.protocol=consumer`, the broker controls these settings, and the client rejects them.
const CLASSIC_GROUP_DEFAULTS: Layer<'_> = &[
    ("partition.assignment.strategy", "cooperative-sticky"),
    // After a crash, a restarted service waits this long for its old session to expire. That must fit into
    // `startup_timeout`.
    ("session.timeout.ms", "20000"),
];

const CONSUMER_FIXED: Layer<'_> = &[
    // The client commits in the background, and only what we have marked as stored.
    ("enable.auto.commit", "true"),
    ("enable.auto.offset.store", "false"),
    ("enable.partition.eof", "false"),
    // `from_beginning` decides only where a new group starts: see `offsets.rs`.
    ("auto.offset.reset", "earliest"),
];

/// Aliases of the settings that the transport sets. The client applies settings in an arbitrary order, so either value
/// could win if both names were present.
const ALIASES: Layer<'_> = &[
    ("metadata.broker.list", "bootstrap.servers"),
    ("max.in.flight.requests.per.connection", "max.in.flight"),
    ("sasl.mechanisms", "sasl.mechanism"),
    ("queue.buffering.max.ms", "linger.ms"),
    ("message.send.max.retries", "retries"),
    ("request.required.acks", "acks"),
    ("delivery.timeout.ms", "message.timeout.ms"),
];

/// The user's settings. They contain secrets, so the type does not implement `Debug`.
#[derive(Clone, Default)]
pub(super) struct Settings {
    pub(super) all: Vec<(String, String)>,
    pub(super) producer: Vec<(String, String)>,
    pub(super) consumer: Vec<(String, String)>,
    pub(super) has_tls: bool,
    pub(super) has_sasl: bool,
}

impl Settings {
    pub(super) fn for_producers(&self, max_in_flight: u8) -> Result<ClientConfig> {
        let mut config = self.of_user(&self.producer);
        below(&mut config, PRODUCER_DEFAULTS);
        above(&mut config, PRODUCER_FIXED);
        above(
            &mut config,
            &[("max.in.flight", &max_in_flight.to_string())],
        );
        if config.get("transactional.id").is_some() {
            tracing::warn!(
                "ignoring `transactional.id`, because the transport does not use Kafka transactions"
            );
            config.remove("transactional.id");
        }
        checked(config)
    }

    pub(super) fn for_consumer(&self, group: &str) -> Result<ClientConfig> {
        let mut config = self.of_user(&self.consumer);
        // The client rejects a fetch size below this setting, which limits only producers.
        config.set("message.max.bytes", "1000");
        below(&mut config, CONSUMER_DEFAULTS);
        if has_new_protocol(&config) {
            above(&mut config, &[("statistics.interval.ms", "1000")]);
        } else {
            below(&mut config, CLASSIC_GROUP_DEFAULTS);
        }
        above(&mut config, CONSUMER_FIXED);
        above(&mut config, &[("group.id", group)]);
        checked(config)
    }

    fn of_user(&self, own: &[(String, String)]) -> ClientConfig {
        let mut config = ClientConfig::new();
        for (name, value) in self.all.iter().chain(own) {
            config.set(usual_name(name), value);
        }
        let protocol = match (self.has_sasl, self.has_tls) {
            (false, false) => "plaintext",
            (false, true) => "ssl",
            (true, false) => "sasl_plaintext",
            (true, true) => "sasl_ssl",
        };
        below(&mut config, &[("security.protocol", protocol)]);
        below(&mut config, CLIENT_DEFAULTS);
        config.set_log_level(rdkafka::config::RDKafkaLogLevel::Debug);
        config
    }
}

fn usual_name(name: &str) -> &str {
    // The client also accepts every topic-level setting with this prefix.
    let bare = name
        .strip_prefix("topic.")
        .filter(|rest| !rest.starts_with("metadata.") && *rest != "blacklist");
    let name = bare.unwrap_or(name);
    let alias = ALIASES.iter().find(|(other, _)| *other == name);
    alias.map_or(name, |(_, usual)| usual)
}

pub(super) fn has_new_protocol(config: &ClientConfig) -> bool {
    config.get("group.protocol") == Some("consumer")
}

fn below(config: &mut ClientConfig, defaults: Layer<'_>) {
    for &(name, value) in defaults {
        if config.get(name).is_none() {
            config.set(name, value);
        }
    }
}

fn above(config: &mut ClientConfig, fixed: Layer<'_>) {
    for &(name, value) in fixed {
        if config.get(name).is_some_and(|given| given != value) {
            tracing::warn!(
                setting = name,
                value,
                "ignoring a configured Kafka setting, because the delivery guarantees require the transport's own value"
            );
        }
        config.set(name, value);
    }
}

fn checked(config: ClientConfig) -> Result<ClientConfig> {
    config.create_native_config().map_err(unusable)?;
    Ok(config)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_required_kafka_setting_cannot_be_overridden_through_an_alias() {
        let given = [
            ("request.required.acks", "0"),
            ("topic.acks", "1"),
            ("delivery.timeout.ms", "5"),
            ("enable.auto.offset.store", "true"),
            ("queue.buffering.max.ms", "7"),
        ];
        let all = given
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into();
        let settings = Settings {
            all,
            ..Settings::default()
        };
        // Repeat the check, because the settings are applied in a random order.
        for _ in 0..20 {
            let native = settings
                .for_producers(5)
                .unwrap()
                .create_native_config()
                .unwrap();
            let values =
                ["acks", "message.timeout.ms", "linger.ms"].map(|name| native.get(name).unwrap());
            assert_eq!(values, ["-1", "0", "7"]);
        }
        let consumer = settings.for_consumer("billing").unwrap();
        assert_eq!(consumer.get("enable.auto.offset.store"), Some("false"));
    }
}
