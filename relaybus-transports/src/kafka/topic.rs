//! What is known of a topic that is sent to: how large its batches may be, and whether it refuses records.
//!
//! The broker refuses a batch over the topic's limit as a whole. The limit is asked for before the first
//! send. Where that is not allowed, or the limit is lowered later, each refusal halves the batches until
//! they fit. None of this buries an event, so a limit that is out of date costs only speed.

use std::sync::atomic::AtomicBool;

use rdkafka::ClientConfig;
use rdkafka::admin::{AdminClient, AdminOptions, ResourceSpecifier};
use rdkafka::client::DefaultClientContext;
use tokio::sync::watch;

use super::close::{Client, Life};
use super::producer::ANSWER_TIME;
use super::unconfirmed_sends::Pending;

#[derive(Default)]
pub(super) struct Topic {
    /// `None` while the broker is asked.
    batch_bytes: watch::Sender<Option<usize>>,
    /// A refusal of it has stopped a producer, and it has taken no record since.
    pub(super) is_refusing: AtomicBool,
    pub(super) pending: Pending,
}

impl Topic {
    pub(super) async fn batch_bytes(&self) -> usize {
        let mut bytes = self.batch_bytes.subscribe();
        let known = bytes.wait_for(Option::is_some).await;
        known.ok().and_then(|bytes| *bytes).unwrap_or(0)
    }

    /// A batch of at most `bytes` was too large. Whether that is news: then the caller must have
    /// [`Topic::measure`] called.
    pub(super) fn forget_size(&self, bytes: usize) -> bool {
        self.batch_bytes
            .send_if_modified(|known| known.take_if(|known| *known == bytes).is_some())
    }

    /// Sets the size of batches to what the topic takes, and to `at_most` bytes.
    pub(super) async fn measure(
        &self,
        name: &str,
        at_most: usize,
        config: &ClientConfig,
        life: &Life,
    ) {
        let limit = life
            .ended
            .run_until_cancelled(limit_of(name, config, life))
            .await;
        // Each size has a producer, so there are few sizes.
        let bytes = match limit.flatten() {
            Some(limit) if limit < at_most => 1 << limit.max(1).ilog2(),
            _ => at_most,
        };
        self.batch_bytes.send_replace(Some(bytes));
    }
}

/// The client is not kept: nothing reads its errors, and they would pile up.
async fn limit_of(topic: &str, config: &ClientConfig, life: &Life) -> Option<usize> {
    let admin: Client<AdminClient<DefaultClientContext>> = Client::new(config.create().ok()?, life);
    let options = AdminOptions::new().request_timeout(Some(ANSWER_TIME));
    let topics = [ResourceSpecifier::Topic(topic)];
    let described = admin
        .describe_configs(&topics, &options)
        .await
        .ok()?
        .pop()?
        .ok()?;
    described
        .get("max.message.bytes")?
        .value
        .as_ref()?
        .parse()
        .ok()
}
