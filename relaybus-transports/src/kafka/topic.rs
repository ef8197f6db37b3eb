//! The state of a destination topic: its batch size, and whether it rejects records.
//!
//! The broker rejects a whole batch that exceeds the topic's limit, so the transport reads that limit before the first
//! send. If it lacks the permission, or the limit is lowered later, each rejection halves the batch size until batches
//! fit. None of this dead-letters an event, so an outdated limit only reduces throughput.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use rdkafka::ClientConfig;
use rdkafka::admin::{AdminClient, AdminOptions, ConfigResource, ResourceSpecifier};
use rdkafka::client::DefaultClientContext;
use tokio::sync::watch;

use super::close::{Client, Life};
use super::partition_faults::PartitionFaults;
use super::producer::ANSWER_TIME;
use super::unconfirmed_sends::Pending;

#[derive(Default)]
pub(super) struct Topic {
    /// `None` while the topic's limit is being read.
    batch_bytes: watch::Sender<Option<usize>>,
    /// Whether a rejection by this topic has stopped a producer, and the topic has accepted no record since.
    pub(super) is_refusing: AtomicBool,
    pub(super) pending: Pending,
    pub(super) faults: PartitionFaults,
}

impl Topic {
    pub(super) async fn batch_bytes(&self) -> usize {
        let mut bytes = self.batch_bytes.subscribe();
        let known = bytes.wait_for(Option::is_some).await;
        known.ok().and_then(|bytes| *bytes).unwrap_or(0)
    }

    /// Discards the batch size `bytes`, which was too large. Returns `true` to the first caller, which must then start
    /// [`Topic::measure`].
    pub(super) fn forget_size(&self, bytes: usize) -> bool {
        self.batch_bytes
            .send_if_modified(|known| known.take_if(|known| *known == bytes).is_some())
    }

    /// Reads the topic's settings, and chooses a batch size within both its limit and `at_most` bytes.
    pub(super) async fn measure(
        &self,
        name: &str,
        at_most: usize,
        config: &ClientConfig,
        life: &Life,
    ) {
        let settings = life
            .ended
            .run_until_cancelled(settings_of(name, config, life))
            .await
            .flatten();
        let setting = |name: &str| settings.as_ref()?.get(name)?.value.as_deref();
        if let Some(count) = setting("min.insync.replicas").and_then(|count| count.parse().ok()) {
            self.faults.min_in_sync.store(count, Relaxed);
        }
        if setting("cleanup.policy").is_some_and(|policy| policy.contains("compact")) {
            tracing::warn!(
                topic = name,
                "the Kafka topic is compacted, so a receiver that lags gets only the last event of each key: set `cleanup.policy=delete` unless that is enough"
            );
        }
        // Each batch size needs its own producer, so round down to a power of two.
        let bytes = match setting("max.message.bytes").and_then(|bytes| bytes.parse::<usize>().ok())
        {
            Some(limit) if limit < at_most => 1 << limit.max(1).ilog2(),
            _ => at_most,
        };
        self.batch_bytes.send_replace(Some(bytes));
    }
}

/// Reads the topic's configuration with a temporary client. A long-lived client would accumulate errors that nothing
/// reads.
async fn settings_of(topic: &str, config: &ClientConfig, life: &Life) -> Option<ConfigResource> {
    let admin: Client<AdminClient<DefaultClientContext>> = Client::new(config.create().ok()?, life);
    let options = AdminOptions::new().request_timeout(Some(ANSWER_TIME));
    let topics = [ResourceSpecifier::Topic(topic)];
    admin
        .describe_configs(&topics, &options)
        .await
        .ok()?
        .pop()?
        .ok()
}
