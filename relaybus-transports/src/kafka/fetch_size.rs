//! Chooses how much the consumer fetches at a time.
//!
//! librdkafka decompresses a whole fetch at once, before it checks the size of its queue, and records can shrink a
//! thousandfold. A fetch must therefore be small. But the client makes only one fetch per broker and round trip, so a
//! distant broker needs larger ones. The broker returns a batch whole, even if it exceeds the size.

use std::time::Duration;

use rdkafka::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};

use super::close::on_a_thread;
use super::connection::Connection;
use super::producer::ANSWER_TIME;
use crate::shared::background::now;

const SETTING: &str = "fetch.max.bytes";
const MIN_BYTES: u128 = 64 << 10;
const MAX_BYTES: u128 = 1 << 20;
/// The bytes for each millisecond of a round trip, which makes 16 MB per second.
const BYTES_PER_MILLISECOND: u128 = 16 << 10;
/// The first request also connects, and a busy machine can delay any.
const REQUESTS: usize = 5;

/// Returns `config` with a fetch size, unless the user has set one.
pub(super) async fn with_fetch_size(
    connection: &Connection,
    config: &ClientConfig,
    topics: &[String],
) -> ClientConfig {
    let mut config: ClientConfig = config.clone();
    if config.get(SETTING).is_none() {
        let mut measured = None;
        if let Some(topic) = topics
            .first()
            .cloned()
            .filter(|_| connection.health.is_up())
        {
            let config: ClientConfig = config.clone();
            measured = on_a_thread(move || round_trip(config, &topic))
                .await
                .ok()
                .flatten();
        }
        let bytes = measured.unwrap_or_default().as_millis() * BYTES_PER_MILLISECOND;
        config.set(SETTING, bytes.clamp(MIN_BYTES, MAX_BYTES).to_string());
    }
    config
}

/// The shortest of a few requests for one topic's metadata. It blocks. A producer's request could create the topic.
fn round_trip(mut config: ClientConfig, topic: &str) -> Option<Duration> {
    config.remove("group.id").remove("group.instance.id");
    let client: BaseConsumer = config.create().ok()?;
    let request = |_| {
        let began = now();
        client.fetch_metadata(Some(topic), ANSWER_TIME).ok()?;
        Some(now() - began)
    };
    (0..REQUESTS).map_while(request).min()
}
