//! Detects a client that will never reach its cluster again.
//!
//! A broker that was frozen, or cut off from its controller, answers for a moment that the cluster has no
//! brokers. librdkafka then forgets them, and bootstraps again when the last is destroyed. A client may
//! hold on to that one forever, and reports nothing (librdkafka's issue 5301). It has to be replaced.

use std::sync::Arc;
use std::time::Duration;

use rdkafka::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer, StreamConsumer};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode as Code};
use rdkafka::metadata::Metadata;
use rdkafka::producer::{BaseProducer, Producer as _};

use super::close::{Client, on_a_thread};
use super::producer::{ANSWER_TIME, Producer};
use super::rebalance::Member;
use crate::shared::background::sleep;

pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The error of a client that has no broker connection. A slow broker causes a timeout instead.
const NO_BROKER: KafkaError = KafkaError::MetadataFetch(Code::BrokerTransportFailure);

/// Whether a client cannot reach any broker although a new one with the same settings can. Both closures request
/// metadata. It blocks.
fn is_lost(
    client: impl Fn() -> KafkaResult<Metadata>,
    newcomer: impl FnOnce() -> KafkaResult<Metadata>,
) -> bool {
    let has_none = || client().err() == Some(NO_BROKER);
    has_none() && newcomer().is_ok_and(|answer| !answer.brokers().is_empty()) && has_none()
}

/// Waits until the consumer is lost.
pub(super) async fn until_lost(
    consumer: &Arc<Client<StreamConsumer<Member>>>,
    config: &ClientConfig,
    topic: Option<&String>,
) -> KafkaError {
    loop {
        sleep(CHECK_INTERVAL).await;
        let (consumer, config, topic) = (consumer.clone(), config.clone(), topic.cloned());
        let checked = on_a_thread(move || {
            let topic = topic.as_deref();
            // This client never subscribes, so it causes no rebalance.
            let newcomer = || {
                config
                    .create::<BaseConsumer>()?
                    .fetch_metadata(topic, ANSWER_TIME)
            };
            is_lost(|| consumer.fetch_metadata(topic, ANSWER_TIME), newcomer)
        });
        if checked.await == Ok(true) {
            return NO_BROKER;
        }
    }
}

/// Stops the producer if it is lost. `config` has the settings of a producer.
pub(super) async fn stop_if_lost(producer: Arc<Producer>, config: ClientConfig) {
    let checked = on_a_thread(move || {
        let newcomer = || {
            let newcomer: BaseProducer = config.create()?;
            newcomer.client().fetch_metadata(None, ANSWER_TIME)
        };
        if is_lost(|| producer.fetch_metadata(), newcomer) {
            tracing::warn!(
                "a Kafka producer has lost its brokers and will be replaced with a new one"
            );
            producer.stop();
        }
    });
    _ = checked.await;
}
