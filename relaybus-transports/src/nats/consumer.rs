//! The durable consumer through which a group receives one destination.

use relaybus::__private::Escaped;
use relaybus::{Error, Result};
use serde_json::{Value, json};

use super::connection::Connection;
use super::error::unexpected;
use super::subject;

/// The server's limit.
const MAX_NAME_BYTES: usize = 255;

pub(super) struct Consumer {
    pub(super) group: String,
    pub(super) subject: String,
    pub(super) stream: String,
    pub(super) name: String,
}

/// The state of a consumer, as the server reports it.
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
        let stream = connection.stream_of(subject).await?;
        // In one stream, a wildcard could receive the dead letters and copy them again without end.
        let dead_letters = subject::of_dead_letters(group);
        if connection.stream_of(&dead_letters).await? == stream {
            return Err(Error::configuration(format!(
                "the stream `{stream}` captures both `{subject}` and the dead letters in `{dead_letters}`: give the dead letters a separate stream"
            )));
        }
        let operation = format!("STREAM.INFO.{stream}");
        let info = connection.call(&operation, None).await?;
        check_stream(
            &stream,
            &info.ok_or_else(|| unexpected(&operation))?["config"],
        )?;
        let consumer = Self {
            name: subject::consumer_name(group, subject),
            group: group.to_owned(),
            subject: subject.to_owned(),
            stream,
        };
        consumer.create(connection).await?;
        Ok(consumer)
    }

    async fn create(&self, connection: &Connection) -> Result<()> {
        let Self {
            stream,
            name,
            subject,
            ..
        } = self;
        let required = json!({
            "durable_name": name, "filter_subject": subject,
            "deliver_policy": "all", "ack_policy": "explicit", "max_deliver": -1,
        });
        let mut info = self.info(connection).await?;
        let operation = format!("CONSUMER.CREATE.{stream}.{name}.{subject}");
        if info.is_none() {
            tracing::info!(
                stream = %Escaped(stream),
                consumer = %Escaped(name),
                "creating the NATS consumer, which reads the stream from its beginning"
            );
            let request = json!({ "stream_name": stream, "config": required });
            info = connection.call(&operation, Some(request)).await?;
        }
        let config = &info.ok_or_else(|| unexpected(&operation))?["config"];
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

    /// Returns the progress and whether a pull request is waiting, or `None` if the consumer does not exist.
    pub(super) async fn progress(
        &self,
        connection: &Connection,
    ) -> Result<Option<(Progress, bool)>> {
        let Some(info) = self.info(connection).await? else {
            return Ok(None);
        };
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
        Ok(Some((progress, number("/num_waiting")? > 0)))
    }

    async fn info(&self, connection: &Connection) -> Result<Option<Value>> {
        let operation = format!("CONSUMER.INFO.{}.{}", self.stream, self.name);
        connection.call(&operation, None).await
    }
}

fn check_stream(stream: &str, config: &Value) -> Result<()> {
    if config["retention"] == "interest" {
        return Err(Error::configuration(format!(
            "the stream `{stream}` has `interest` retention, so it drops confirmed events while it has no consumer: create it with `limits` or `workqueue` retention"
        )));
    }
    if config["storage"] == "memory" {
        tracing::warn!(
            stream = %Escaped(stream),
            "the NATS stream is kept in memory, so a restart can lose unread events: use file storage"
        );
    }
    let limits = ["max_msgs", "max_bytes", "max_msgs_per_subject"];
    if config["discard"] == "old" && limits.iter().any(|limit| config[limit].as_i64() > Some(0)) {
        tracing::warn!(
            stream = %Escaped(stream),
            "the NATS stream discards unread events when it is full: set `discard: new`"
        );
    }
    Ok(())
}
