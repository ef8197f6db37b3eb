//! Handles records that can never be stored. The offset advances past such a record only after it has been handled.

use std::collections::HashMap;
use std::fmt;
use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use rdkafka::Message as _;
use rdkafka::error::RDKafkaErrorCode as Code;
use rdkafka::message::{BorrowedHeaders, BorrowedMessage, Header};
use relaybus::codec::Message;
use relaybus::{BoxError, Error, Result};

use super::error::{callback_failed, check_topic, refused};
use super::message::{Record, message_of};
use super::producer::{Producer, answer_of};
use super::size::check_size;
use crate::shared::invalid::Invalid;

/// What the consumer does with a Kafka record that cannot be decoded as an event, or whose event the inbox rejects
/// permanently: copy the record to a dead-letter topic, pass it to a callback, or skip it.
///
/// If the copy to the dead-letter topic or the callback fails, it is retried until it succeeds, and the record's
/// partition is blocked meanwhile. Invalid records from different partitions are processed concurrently. A crash or a
/// rebalance can interrupt a copy or callback at any point. The copy or callback is then repeated, even if it had
/// already succeeded.
#[doc(alias = "dlq", alias = "poison message")]
#[derive(Clone)]
pub struct OnInvalid(Policy);

#[derive(Clone)]
enum Policy {
    Copy(Arc<dyn Fn(&str) -> String + Send + Sync>),
    Call(Arc<Callback>),
    Skip,
}

type Callback = dyn Fn(InvalidMessage) -> BoxFuture<'static, Result<(), BoxError>> + Send + Sync;

/// A received Kafka record that cannot be decoded as an event or is permanently rejected by the store, together with
/// the reason.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct InvalidMessage {
    /// The record, with its topic and position.
    pub message: Message<'static>,
    /// Why the record is invalid.
    pub reason: String,
    /// The code of the error, such as `RELAYBUS_KAFKA_INVALID_MESSAGE`.
    pub code: &'static str,
}

impl OnInvalid {
    /// Copies each invalid record to the dead-letter topic `<topic>.dead`, and adds headers with the reason and the
    /// record's origin.
    #[must_use]
    pub fn dead_letter() -> Self {
        Self::dead_letter_by(|topic| format!("{topic}.dead"))
    }

    /// Copies the invalid records of all topics to this one dead-letter topic.
    pub fn dead_letter_to(topic: impl Into<String>) -> Self {
        let topic = topic.into();
        Self::dead_letter_by(move |_| topic.clone())
    }

    /// Copies each invalid record to the dead-letter topic that `name` returns for its source topic. `name` is called
    /// once per topic, at startup.
    pub fn dead_letter_by(name: impl Fn(&str) -> String + Send + Sync + 'static) -> Self {
        Self(Policy::Copy(Arc::new(name)))
    }

    /// Passes each invalid record to `callback`, and discards it once the callback returns `Ok`.
    pub fn call<F>(callback: impl Fn(InvalidMessage) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<(), BoxError>> + Send + 'static,
    {
        Self(Policy::Call(Arc::new(move |invalid| {
            callback(invalid).boxed()
        })))
    }

    /// Discards each invalid record and logs a warning.
    #[must_use]
    pub fn skip() -> Self {
        Self(Policy::Skip)
    }
}

impl fmt::Debug for OnInvalid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.0 {
            Policy::Copy(_) => "dead letter",
            Policy::Call(_) => "callback",
            Policy::Skip => "skip",
        })
    }
}

/// Applies the `OnInvalid` policy to the invalid records of the subscribed topics.
pub(super) struct DeadLetters {
    policy: OnInvalid,
    /// The dead-letter topic of each source topic.
    targets: HashMap<String, String>,
}

impl DeadLetters {
    pub(super) fn new(policy: &OnInvalid, topics: &[String]) -> Result<Self> {
        let mut targets = HashMap::new();
        if let Policy::Copy(name) = &policy.0 {
            for topic in topics {
                let target = name(topic);
                check_topic(&target)?;
                if topics.contains(&target) {
                    return Err(Error::configuration(format!(
                        "the subscription reads `{target}`, which is also the dead-letter topic of `{topic}`, so invalid records would loop: read the dead-letter topic with a separate transport"
                    )));
                }
                targets.insert(topic.clone(), target);
            }
        }
        Ok(Self {
            policy: policy.clone(),
            targets,
        })
    }

    /// Tries once to dead-letter an invalid record, pass it to the callback or skip it, as `OnInvalid` specifies.
    pub(super) async fn put_aside(
        &self,
        record: &BorrowedMessage<'_>,
        why: &Invalid,
        producer: &Producer,
    ) -> Result<()> {
        if let Some(target) = self.targets.get(record.topic()) {
            let send = |why| async move {
                answer_of(producer.queue(|| copy_of(record, why, target)).await?.await)
            };
            let sent = match send(Some(why)).await {
                // The added headers can exceed the size limit, so retry without them. The log has the same information.
                Err(Code::MessageSizeTooLarge) => send(None).await,
                sent => sent,
            };
            sent.map_err(|code| refused(target, code))?;
        } else if let Policy::Call(callback) = &self.policy.0 {
            let invalid = InvalidMessage {
                message: message_of(record).into_owned(),
                reason: why.reason.clone(),
                code: why.class.code,
            };
            let called = AssertUnwindSafe(async { callback(invalid).await })
                .catch_unwind()
                .await;
            called
                .map_err(|_| callback_failed("the callback panicked"))?
                .map_err(callback_failed)?;
        }
        tracing::warn!(
            topic = record.topic(),
            partition = record.partition(),
            offset = record.offset(),
            error_name = why.class.name,
            code = why.class.code,
            reason = why.reason,
            policy = ?self.policy,
            "a record can never be stored in the inbox and was handled by the `on_invalid` policy"
        );
        Ok(())
    }
}

fn copy_of<'m>(
    record: &'m BorrowedMessage<'_>,
    why: Option<&Invalid>,
    topic: &'m str,
) -> Record<'m> {
    let mut headers = record
        .headers()
        .map(BorrowedHeaders::detach)
        .unwrap_or_default();
    if let Some(why) = why {
        let (partition, offset) = (record.partition().to_string(), record.offset().to_string());
        for (key, value) in why.headers(record.topic(), &partition, &offset) {
            headers = headers.insert(Header {
                key,
                value: Some(value),
            });
        }
    }
    Record {
        topic,
        partition: None,
        key: record.key(),
        // No topic could take the value of an oversized record. The headers say where it is.
        payload: record
            .payload()
            .filter(|_| check_size(&message_of(record)).is_ok()),
        // Omit the original timestamp. If it is old, Kafka's retention could delete the copy at once.
        timestamp: None,
        headers: Some(headers),
    }
}
