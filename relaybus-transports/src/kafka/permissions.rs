//! Finds the topics that the consumer cannot read.
//!
//! Joining a group needs no permission on its topics. The client reports a rejected fetch once, without the topic, and
//! does not report when fetches succeed again. A short-lived consumer therefore fetches from the end of each topic.

use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode as Code};
use rdkafka::types::RDKafkaRespErr;
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use tokio::sync::watch;

use relaybus::__private::Escaped;

use super::close::on_a_thread;
use super::producer::ANSWER_TIME;
use super::rebalance::Status;
use super::settings::has_new_protocol;
use crate::shared::background::sleep;

/// The time between two checks while there is a problem.
const RECHECK_INTERVAL: Duration = Duration::from_secs(3);

/// The topics that the consumer cannot read. A topic whose broker did not respond counts as readable.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Access {
    forbidden: Vec<String>,
    /// The topics that do not exist. Filled only if no topic is readable and `group.protocol=consumer`: with the
    /// classic protocol, such a consumer does not join its group.
    missing: Vec<String>,
    /// Whether there is a problem, and every topic is forbidden or missing.
    pub(super) reads_nothing: bool,
}

impl Access {
    /// Checks which of `topics` the consumer can read. Returns `None` if no broker responded.
    pub(super) async fn check(config: &ClientConfig, topics: &[String]) -> Option<Self> {
        let (config, topics) = (config.clone(), topics.to_vec());
        let checked = on_a_thread(move || {
            let (mut forbidden, mut missing, mut unanswered) = (Vec::new(), Vec::new(), 0);
            for topic in &topics {
                match fetch(&config, topic)
                    .err()
                    .and_then(|error| error.rdkafka_error_code())
                {
                    Some(Code::TopicAuthorizationFailed) => forbidden.push(topic.clone()),
                    Some(Code::UnknownTopicOrPartition) => missing.push(topic.clone()),
                    Some(Code::OperationTimedOut | Code::BrokerTransportFailure) => unanswered += 1,
                    _ => {}
                }
            }
            let has_none = forbidden.len() + missing.len() == topics.len();
            if !(has_none && has_new_protocol(&config)) {
                missing.clear();
            }
            (unanswered < topics.len()).then_some(Self {
                reads_nothing: has_none && forbidden.len() + missing.len() > 0,
                forbidden,
                missing,
            })
        });
        checked.await.ok().flatten()
    }

    pub(super) fn forbids(&self, topic: &str) -> bool {
        self.forbidden.iter().any(|own| own == topic)
    }

    /// Missing topics alone do not fail the start, because they may be created later.
    pub(super) fn fails_start(&self) -> bool {
        self.reads_nothing && !self.forbidden.is_empty()
    }

    pub(super) fn problem(&self) -> Option<String> {
        let (forbidden, missing) = (self.forbidden.join("`, `"), self.missing.join("`, `"));
        if !forbidden.is_empty() {
            return Some(format!(
                "Kafka rejects fetches from `{forbidden}`: grant this user read access"
            ));
        }
        (!missing.is_empty())
            .then(|| format!("Kafka has no topic `{missing}`: create it, or correct the name"))
    }
}

/// Rechecks the topics' read permissions whenever `doubts_access` is set, and repeats until no problem is left. Never
/// returns.
pub(super) async fn watch(
    config: &ClientConfig,
    topics: &[String],
    status: &watch::Sender<Status>,
) {
    let mut changes: watch::Receiver<Status> = status.subscribe();
    loop {
        drop(
            changes
                .wait_for(|status| status.doubts_access || status.access != Access::default())
                .await,
        );
        status.send_modify(|status| status.doubts_access = false);
        let checked = Access::check(config, topics).await;
        if let Some(access) = &checked
            && *access != status.borrow().access
        {
            match access.problem() {
                Some(problem) => tracing::warn!("{problem}", problem = Escaped(&problem)),
                None => tracing::info!("the Kafka consumer can read its topics again"),
            }
        }
        status.send_modify(|status| status.record_access(checked));
        sleep(RECHECK_INTERVAL).await;
    }
}

/// Tries a blocking fetch from the topic. Its consumer never subscribes or commits, so the group is unaffected.
fn fetch(config: &ClientConfig, topic: &str) -> KafkaResult<()> {
    let mut config: ClientConfig = config.clone();
    config
        .set("enable.partition.eof", "true")
        .set("enable.auto.commit", "false")
        .set("fetch.wait.max.ms", "1")
        .remove("group.instance.id");
    let consumer: BaseConsumer = config.create()?;
    let metadata = consumer.fetch_metadata(Some(topic), ANSWER_TIME)?;
    let error: Option<RDKafkaRespErr> = metadata.topics().first().and_then(|topic| topic.error());
    if let Some(error) = error {
        return Err(KafkaError::MetadataFetch(error.into()));
    }
    let mut end = TopicPartitionList::new();
    end.add_partition_offset(topic, 0, Offset::End)?;
    consumer.assign(&end)?;
    consumer.poll(ANSWER_TIME).transpose().map(drop)
}
