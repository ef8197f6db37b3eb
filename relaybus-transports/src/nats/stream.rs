//! A stream's state, and the settings with which it loses or hides events.

use relaybus::__private::Escaped;
use relaybus::clock::Timestamp;
use relaybus::{Error, Result};
use serde_json::{Value, json};

use super::connection::Connection;
use super::error::unexpected;
use super::subject;

/// A stream, as the server reports it.
pub(super) struct Stream {
    pub(super) name: String,
    pub(super) config: Value,
    /// Differs when the stream has been created again, and can also differ after a snapshot or an edit.
    pub(super) created: String,
    /// The sequence numbers of the first and the last message.
    pub(super) first: u64,
    pub(super) last: u64,
    /// The times of those messages, in milliseconds.
    pub(super) first_time: i64,
    pub(super) last_time: i64,
    pub(super) consumers: u64,
}

impl Connection {
    pub(super) async fn stream(&self, name: &str) -> Result<Stream> {
        let found = self.find_stream(name).await?;
        found.ok_or_else(|| unexpected(&format!("STREAM.INFO.{name}")))
    }

    /// Returns `None` if the stream does not exist, or the user may not read its settings.
    pub(super) async fn stream_if_permitted(&self, name: &str) -> Result<Option<Stream>> {
        let subject = format!("$JS.API.STREAM.INFO.{name}");
        let found = self.unless_denied(&subject, self.find_stream(name)).await;
        found.unwrap_or(Ok(None))
    }

    async fn find_stream(&self, name: &str) -> Result<Option<Stream>> {
        let operation = format!("STREAM.INFO.{name}");
        let parse = |info| Stream::parse(name, info).ok_or_else(|| unexpected(&operation));
        self.call(&operation, None).await?.map(parse).transpose()
    }

    /// Returns the time of a message in milliseconds, if the stream has it.
    pub(super) async fn time_of(&self, stream: &Stream, sequence: u64) -> Result<Option<i64>> {
        if sequence == 0 {
            return Ok(None);
        }
        let operation = format!("STREAM.MSG.GET.{}", stream.name);
        let found = self.call(&operation, Some(json!({ "seq": sequence })));
        Ok(found
            .await?
            .and_then(|found| millis(&found["message"]["time"])))
    }
}

fn millis(time: &Value) -> Option<i64> {
    time.as_str()?.parse().ok().map(Timestamp::as_millis)
}

impl Stream {
    fn parse(name: &str, mut info: Value) -> Option<Self> {
        let (config, state) = (info.get_mut("config")?.take(), &info["state"]);
        Some(Self {
            name: name.to_owned(),
            config,
            created: info["created"].as_str()?.to_owned(),
            first: state["first_seq"].as_u64()?,
            last: state["last_seq"].as_u64()?,
            first_time: millis(&state["first_ts"]).unwrap_or(0),
            last_time: millis(&state["last_ts"]).unwrap_or(0),
            consumers: state["consumer_count"].as_u64()?,
        })
    }

    pub(super) fn is_work_queue(&self) -> bool {
        self.config["retention"] == "workqueue"
    }

    /// Whether every message of the stream matches `filter`.
    pub(super) fn has_only(&self, filter: &str) -> bool {
        self.config["sources"].is_null() && self.subjects().all(|one| subject::covers(filter, one))
    }

    fn subjects(&self) -> impl Iterator<Item = &str> {
        let subjects = self.config["subjects"].as_array().into_iter().flatten();
        subjects.filter_map(Value::as_str)
    }

    /// Rejects a stream that drops a message while no consumer is interested in it.
    pub(super) fn check_retention(&self) -> Result<()> {
        if self.config["retention"] == "interest" {
            return Err(Error::configuration(format!(
                "the stream `{}` has `interest` retention, so it drops confirmed events while it has no consumer: create it with `limits` or `workqueue` retention",
                self.name
            )));
        }
        Ok(())
    }

    /// Rejects a stream that is meant to refuse new messages when it is full, but drops old ones.
    pub(super) fn check_limits(&self) -> Result<()> {
        let config = &self.config;
        if config["discard"] == "new"
            && config["max_msgs_per_subject"].as_i64() > Some(0)
            && config["discard_new_per_subject"] != true
        {
            return Err(Error::configuration(format!(
                "the stream `{}` has `max_msgs_per_subject`, which discards unread events despite `discard: new`: set `discard_new_per_subject`, or remove that limit",
                self.name
            )));
        }
        Ok(())
    }

    /// Rejects a stream that stores the messages for `filter` under subjects that do not match it.
    pub(super) fn check_transform(&self, filter: &str) -> Result<()> {
        let transform = &self.config["subject_transform"];
        let Some(target) = transform["dest"].as_str().filter(|dest| !dest.is_empty()) else {
            return Ok(());
        };
        let source = transform["src"].as_str().filter(|src| !src.is_empty());
        let source = source.unwrap_or(">");
        let mut captured = self.subjects().filter(|one| subject::overlap(one, filter));
        if (subject::covers(source, filter) || captured.all(|one| subject::covers(source, one)))
            && !subject::overlap(&subject::of_transform(target), filter)
        {
            return Err(Error::configuration(format!(
                "the stream `{}` transforms `{source}` to `{target}`, so no stored message matches `{filter}`: remove the transform, or receive a wildcard that matches both",
                self.name
            )));
        }
        Ok(())
    }

    /// Logs the risks that an operator may have accepted.
    pub(super) fn warn(&self) {
        let config = &self.config;
        if config["storage"] == "memory" {
            tracing::warn!(
                stream = %Escaped(&self.name),
                "the NATS stream is kept in memory, so a restart can lose unread events: use file storage"
            );
        }
        let limits = ["max_msgs", "max_bytes", "max_msgs_per_subject"];
        if config["discard"] == "old" && limits.iter().any(|limit| config[limit].as_i64() > Some(0))
        {
            tracing::warn!(
                stream = %Escaped(&self.name),
                "the NATS stream discards unread events when it is full: set `discard: new`, and `discard_new_per_subject` for a limit per subject"
            );
        }
    }
}
