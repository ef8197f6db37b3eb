//! The durable consumer through which a group receives one destination.

use std::time::Duration;

use relaybus::__private::Escaped;
use relaybus::{Error, Result};
use serde_json::{Value, json};

use super::connection::Connection;
use super::error::{unavailable, unexpected};
use super::stream::Stream;
use super::subject;

/// The server's limit.
const MAX_NAME_BYTES: usize = 255;

#[derive(Clone)]
pub(super) struct Consumer {
    pub(super) group: String,
    pub(super) subject: String,
    pub(super) stream: String,
    pub(super) name: String,
}

/// The state of a consumer, as the server reports it.
pub(super) struct State {
    pub(super) progress: Progress,
    /// Whether a pull request is waiting.
    pub(super) is_pulled: bool,
    /// The number of matching messages that the server has not delivered yet.
    pub(super) undelivered: u64,
    pub(super) limits: Limits,
}

impl State {
    pub(super) fn is_drained(&self) -> bool {
        self.undelivered == 0 && self.progress.unacknowledged == 0
    }
}

/// The most that a pull may ask for. The server rejects any other pull.
pub(super) struct Limits {
    pub(super) messages: usize,
    pub(super) bytes: usize,
    pub(super) expiry: Duration,
}

/// The part of the state that only the group's members change.
#[derive(Clone, PartialEq)]
pub(super) struct Progress {
    /// Differs when the consumer has been deleted and created again.
    pub(super) created: Value,
    /// The number of deliveries so far, which is the consumer sequence number of the last one.
    pub(super) deliveries: u64,
    /// All unacknowledged messages lie within these stream sequence numbers.
    pub(super) range: (u64, u64),
    pub(super) unacknowledged: u64,
}

impl Consumer {
    /// Rejects destinations that are invalid, or whose consumers could overtake each other.
    pub(super) fn check_destinations(group: &str, destinations: &[&str]) -> Result<()> {
        for (index, one) in destinations.iter().enumerate() {
            let is_long = subject::consumer_name(group, one).len() > MAX_NAME_BYTES;
            let too_long = is_long.then_some("its consumer's name would exceed 255 bytes, so shorten the destination or the group");
            if let Some(fault) = subject::fault(one).or(too_long) {
                return Err(Error::configuration(format!(
                    "cannot receive from the NATS destination `{one}`: {fault}"
                )));
            }
            if let Some(other) = destinations[..index]
                .iter()
                .find(|other| subject::overlap(one, other))
            {
                return Err(Error::configuration(format!(
                    "the NATS destinations `{other}` and `{one}` overlap, so events could be stored out of order: receive each subject through one destination"
                )));
            }
        }
        Ok(())
    }

    /// Finds and checks the streams, and creates the consumer unless it exists.
    pub(super) async fn declare(
        connection: &Connection,
        group: &str,
        subject: &str,
    ) -> Result<Self> {
        let stream = Self::locate(connection, subject).await?;
        // In one stream, a wildcard could receive the dead letters and copy them again without end.
        let dead_letters = subject::of_dead_letters(group);
        let dead_stream = connection.stream_of(&dead_letters).await?;
        if dead_stream == stream.name {
            return Err(Error::configuration(format!(
                "the stream `{dead_stream}` captures both `{subject}` and the dead letters in `{dead_letters}`: give the dead letters a separate stream"
            )));
        }
        stream.check_retention()?;
        stream.check_limits()?;
        stream.warn();
        if let Some(dead_stream) = connection.stream_if_permitted(&dead_stream).await? {
            dead_stream.check_retention()?;
            dead_stream.check_limits()?;
        }
        let consumer = Self {
            name: subject::consumer_name(group, subject),
            group: group.to_owned(),
            subject: subject.to_owned(),
            stream: stream.name,
        };
        consumer.create(connection).await?;
        Ok(consumer)
    }

    /// Returns the stream that stores the messages which are sent to `subject`.
    pub(super) async fn locate(connection: &Connection, subject: &str) -> Result<Stream> {
        let name = connection.stream_of(subject).await?;
        let stream = connection.stream(&name).await?;
        stream.check_transform(subject)?;
        Ok(stream)
    }

    pub(super) async fn create(&self, connection: &Connection) -> Result<()> {
        if self.state(connection).await?.is_some() {
            return Ok(());
        }
        let Self {
            stream,
            name,
            subject,
            ..
        } = self;
        tracing::info!(
            stream = %Escaped(stream),
            consumer = %Escaped(name),
            "creating the NATS consumer, which reads the messages that the group has not stored"
        );
        let operation = format!("CONSUMER.CREATE.{stream}.{name}.{subject}");
        let request = json!({ "stream_name": stream, "config": self.required() });
        let info = connection.call(&operation, Some(request)).await?;
        self.check(&info.ok_or_else(|| unexpected(&operation))?["config"])
    }

    fn required(&self) -> Value {
        json!({
            "durable_name": self.name, "filter_subject": self.subject,
            "deliver_policy": "all", "ack_policy": "explicit", "max_deliver": -1,
        })
    }

    fn check(&self, config: &Value) -> Result<()> {
        let (Self { stream, name, .. }, required) = (self, self.required());
        let mut settings = required.as_object().into_iter().flatten();
        let differing = settings.find(|(setting, value)| config[setting] != **value);
        let unfit = (differing.map(|(setting, _)| setting.as_str()))
            .or((config["headers_only"] == true).then_some("headers_only"))
            .or(config["deliver_subject"]
                .is_string()
                .then_some("deliver_subject"));
        unfit.map_or(Ok(()), |setting| {
            Err(Error::configuration(format!(
                "the existing consumer `{name}` has `{setting}` set to {}, with which events could be lost: delete it with `nats consumer rm {stream} '{name}'`, or use another group",
                config[setting]
            )))
        })
    }

    /// Fails unless this is still the consumer that `progress` describes, and therefore the same stream.
    pub(super) async fn check_same(
        &self,
        connection: &Connection,
        progress: &Progress,
    ) -> Result<()> {
        let current = self.state(connection).await?;
        if current.is_none_or(|current| current.progress.created != progress.created) {
            return Err(unavailable(
                "the consumer was deleted, so the stream will be read again",
            ));
        }
        Ok(())
    }

    /// Returns `None` if the consumer does not exist, and fails if its settings could lose events.
    pub(super) async fn state(&self, connection: &Connection) -> Result<Option<State>> {
        let operation = format!("CONSUMER.INFO.{}.{}", self.stream, self.name);
        let Some(info) = connection.call(&operation, None).await? else {
            return Ok(None);
        };
        self.check(&info["config"])?;
        let number = |path: &str| {
            let number = info.pointer(path).and_then(Value::as_u64);
            number.ok_or_else(|| unexpected("CONSUMER.INFO"))
        };
        let progress = Progress {
            created: info["created"].clone(),
            deliveries: number("/delivered/consumer_seq")?,
            range: (
                number("/ack_floor/stream_seq")?.saturating_add(1),
                number("/delivered/stream_seq")?,
            ),
            unacknowledged: number("/num_ack_pending")?,
        };
        let limit = |name: &str| {
            let limit = info["config"][name].as_u64().filter(|limit| *limit > 0);
            limit.unwrap_or(u64::MAX)
        };
        let size = |name: &str| usize::try_from(limit(name)).unwrap_or(usize::MAX);
        Ok(Some(State {
            progress,
            is_pulled: number("/num_waiting")? > 0,
            undelivered: number("/num_pending")?,
            limits: Limits {
                messages: size("max_batch"),
                bytes: size("max_bytes"),
                expiry: Duration::from_nanos(limit("max_expires")),
            },
        }))
    }
}
