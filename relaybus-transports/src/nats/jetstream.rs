//! Calls to JetStream. They are plain requests, because the client's typed API fails on a message with a malformed
//! header, and takes a duplicate without a sequence number for a confirmation.

use async_nats::HeaderMap;
use relaybus::{Error, Result};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::connection::Connection;
use super::error::{rejected, unavailable, unencodable, unexpected};
use super::subject::{fault_for_sending, stream_command};

/// The server's code for a message that exceeds its stream's limit.
const MESSAGE_TOO_LARGE: u64 = 10054;
/// The server's code for headers of more than 64 KiB.
const HEADERS_TOO_LARGE: u64 = 10097;

impl Connection {
    /// Sends a message, and succeeds only when a stream has stored it.
    pub(super) async fn append(
        &self,
        subject: &str,
        headers: HeaderMap,
        body: &[u8],
    ) -> Result<()> {
        if let Some(fault) = fault_for_sending(subject) {
            return Err(rejected(subject, fault));
        }
        self.check_before_sending(subject).await?;
        let response = self.request(subject, headers, body.to_vec()).await;
        if !matches!(response, Ok(Some(_))) {
            self.check_again(subject);
        }
        match response? {
            Some(response) => confirmation(subject, &response.payload),
            None => Err(rejected(
                subject,
                format!(
                    "its stream is missing, unreachable or has no leader, so check the servers and, if none has such a stream, create one with `{}`",
                    stream_command(subject)
                ),
            )),
        }
    }

    /// Calls the API. Returns `None` if the stream, the consumer or the message does not exist.
    pub(super) async fn call(&self, operation: &str, body: Option<Value>) -> Result<Option<Value>> {
        let subject = format!("$JS.API.{operation}");
        let body = body.map(|body| body.to_string()).unwrap_or_default();
        let response = self
            .request(&subject, HeaderMap::new(), body.into())
            .await?;
        let response = response.ok_or_else(|| {
            unavailable(format!(
                "JetStream does not respond to `{subject}`: wait for the cluster's leader, or connect to the servers that hold the stream, because a leaf node does not reach another JetStream domain; enable JetStream on a server only if none has it"
            ))
        })?;
        let response: Value =
            serde_json::from_slice(&response.payload).map_err(|_| unexpected(operation))?;
        let error = &response["error"];
        let failure = || format!("NATS rejected `{operation}` with {}", error["description"]);
        match error["code"].as_u64() {
            None => Ok(Some(response)),
            Some(404) => Ok(None),
            Some(400) => Err(Error::configuration(format!(
                "{}: check the settings of the stream and its consumers",
                failure()
            ))),
            Some(_) => Err(unavailable(format!(
                "{}: check the server's log if the error persists",
                failure()
            ))),
        }
    }

    /// Returns the name of the only stream that captures `subject`.
    pub(super) async fn stream_of(&self, subject: &str) -> Result<String> {
        let found = self.call("STREAM.NAMES", Some(json!({ "subject": subject })));
        let streams = &found.await?.unwrap_or_default()["streams"];
        match streams.as_array().map_or(&[][..], Vec::as_slice) {
            [Value::String(stream)] => Ok(stream.clone()),
            [] => Err(Error::configuration(format!(
                "no stream in this JetStream domain captures the subject `{subject}`, and relaybus cannot read a mirror, a sourced copy or only the result of a subject transform: receive a wildcard that matches the subject before and after its transform, connect to the servers that hold the original stream or, if there is none, create one with `{}`",
                stream_command(subject)
            ))),
            _ => Err(Error::configuration(format!(
                "the destination `{subject}` matches the streams {streams}: receive one destination per stream"
            ))),
        }
    }
}

/// A stream's response to a message.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Receipt {
    stream: Option<IgnoredAny>,
    seq: u64,
    error: Value,
}

fn confirmation(subject: &str, response: &[u8]) -> Result<()> {
    let Receipt { stream, seq, error } = serde_json::from_slice(response).unwrap_or_default();
    let description = &error["description"];
    if error["err_code"] == HEADERS_TOO_LARGE {
        Err(unencodable(
            subject,
            "its headers, which include its key, exceed JetStream's fixed limit of 64 KiB, so shorten the key or the headers",
        ))
    } else if error["err_code"] == MESSAGE_TOO_LARGE {
        Err(unencodable(
            subject,
            format!(
                "the stream reports {description}, so make it smaller or raise the stream's `max_msg_size`"
            ),
        ))
    } else if !error.is_null() {
        Err(rejected(
            subject,
            format!("the stream reports {description}, so check its limits and the server's log"),
        ))
    } else if stream.is_none() {
        Err(rejected(
            subject,
            format!(
                "a subscriber responded instead of a stream, so remove it or create the stream with `{}`",
                stream_command(subject)
            ),
        ))
    } else if seq > 0 {
        Ok(())
    } else {
        // A cluster reports a duplicate with the number 0 while the first copy is not yet replicated.
        Err(rejected(
            subject,
            "the stream has not stored an earlier copy yet, so it will be sent again",
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::confirmation;

    #[test]
    fn only_a_sequence_number_from_a_stream_confirms_a_send() {
        let retry = |response: &str| {
            let confirmed = confirmation("a", response.as_bytes());
            confirmed.map_err(|error| error.is_retryable())
        };
        assert_eq!(retry(r#"{"stream":"A","seq":1}"#), Ok(()));
        assert_eq!(retry(r#"{"stream":"A","seq":1,"duplicate":true}"#), Ok(()));
        assert_eq!(
            retry(r#"{"stream":"A","seq":0,"duplicate":true}"#),
            Err(true)
        );
        assert_eq!(
            retry(r#"{"stream":"A","seq":1,"error":{"code":503}}"#),
            Err(true)
        );
        assert_eq!(retry(r#"{"seq":1}"#), Err(true));
        assert_eq!(retry("thanks"), Err(true));
        assert_eq!(retry(r#"{"error":{"err_code":10054}}"#), Err(false));
    }
}
