//! Detects a consumer that will never reach its cluster again.
//!
//! A broker that was frozen, or cut off from its controller, answers for a moment that the cluster has no
//! brokers. librdkafka then forgets them, and bootstraps again when the last is destroyed. A consumer may
//! hold on to that one forever, and reports nothing (librdkafka's issue 5301). It has to be replaced.

use std::sync::Arc;
use std::time::Duration;

use rdkafka::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer, StreamConsumer};
use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};

use super::close::{Client, on_a_thread};
use super::producer::ANSWER_TIME;
use super::rebalance::Member;
use crate::shared::background::sleep;

const PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// The error of a client that has no broker connection. A slow broker causes a timeout instead.
const NO_BROKER: KafkaError = KafkaError::MetadataFetch(Code::BrokerTransportFailure);

/// Waits until the consumer cannot reach any broker although a new client with the same settings can.
pub(super) async fn until_lost(
    consumer: &Arc<Client<StreamConsumer<Member>>>,
    config: &ClientConfig,
    topic: Option<&String>,
) -> KafkaError {
    loop {
        sleep(PROBE_INTERVAL).await;
        let (consumer, config, topic) = (consumer.clone(), config.clone(), topic.cloned());
        let is_lost = on_a_thread(move || {
            let topic = topic.as_deref();
            let has_none = || consumer.fetch_metadata(topic, ANSWER_TIME).err() == Some(NO_BROKER);
            // This client never subscribes, so it causes no rebalance.
            let newcomer = || {
                config
                    .create::<BaseConsumer>()?
                    .fetch_metadata(topic, ANSWER_TIME)
            };
            has_none() && newcomer().is_ok_and(|answer| !answer.brokers().is_empty()) && has_none()
        });
        if is_lost.await == Ok(true) {
            return NO_BROKER;
        }
    }
}
