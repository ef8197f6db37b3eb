//! One producer of the client, ours or the application's: records go into its queue, answers come back.

use std::sync::Arc;
use std::time::Duration;

use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};
use rdkafka::metadata::Metadata;
use rdkafka::producer::{DeliveryFuture, FutureProducer, Producer as _, PurgeConfig};
use rdkafka::{ClientConfig, ClientContext};
use tokio::sync::Mutex;

use super::close::{Client, Life, on_a_thread};
use super::error::unusable;
use super::health::Health;
use super::message::Record;
use crate::shared::background::pause;

/// How often the first in line looks for room in a full queue.
const ROOM_INTERVAL: Duration = Duration::from_millis(5);
/// How long the cluster may take to answer a question.
pub(super) const ANSWER_TIME: Duration = Duration::from_secs(3);

pub(super) struct Producer {
    client: Client<Box<dyn Calls>>,
    line: Mutex<()>,
}

impl Producer {
    pub(super) fn new(
        config: &ClientConfig,
        health: &Health,
        life: &Life,
    ) -> relaybus::Result<Self> {
        let client = config
            .create_with_context(health.clone())
            .map_err(unusable)?;
        Ok(Self::of::<Health>(client, life))
    }

    /// One that no closing waits for.
    pub(super) fn lent<C: ClientContext + 'static>(client: FutureProducer<C>) -> Self {
        Self::of(client, &Life::new())
    }

    fn of<C: ClientContext + 'static>(client: FutureProducer<C>, life: &Life) -> Self {
        Self {
            client: Client::new(Box::new(client), life),
            line: Mutex::default(),
        }
    }

    /// Queues a record if there is room.
    pub(super) fn offer(&self, record: Record<'_>) -> Result<DeliveryFuture, Code> {
        self.client.offer(record)
    }

    /// Queues a record when there is room. However many wait, only one of them looks.
    pub(super) async fn queue<'m>(
        &self,
        record: impl Fn() -> Record<'m>,
    ) -> Result<DeliveryFuture, Code> {
        let mut first_in_line = None;
        loop {
            match self.offer(record()) {
                Err(Code::QueueFull) if first_in_line.is_some() => pause(ROOM_INTERVAL).await,
                Err(Code::QueueFull) => first_in_line = Some(self.line.lock().await),
                other => return other,
            }
        }
    }

    /// Why it has stopped for good, if it has.
    pub(super) fn stopped(&self) -> Option<Code> {
        self.client.stopped()
    }

    pub(super) async fn metadata(self: Arc<Self>) -> Option<Metadata> {
        on_a_thread(move || self.client.metadata()).await.ok()?
    }

    /// Sees to it that each record of a stopped producer is answered.
    pub(super) fn retire(self: Arc<Self>) {
        drop(on_a_thread(move || self.client.drain()));
    }
}

/// The broker's answer to a queued record.
pub(super) fn answer_of(delivered: <DeliveryFuture as Future>::Output) -> Result<(), Code> {
    let answer = delivered.map_err(|_| Code::PurgeQueue)?;
    let delivery = answer.map_err(|(error, _)| code_of(&error))?;
    // Without an offset it is the client's guess, and not the broker's word: see `send.rs`.
    if delivery.offset < 0 {
        return Err(Code::Inconsistent);
    }
    Ok(())
}

fn code_of(error: &KafkaError) -> Code {
    error.rdkafka_error_code().unwrap_or(Code::Unknown)
}

/// A `FutureProducer`, whatever its context. The last two block.
trait Calls: Send + Sync {
    fn offer(&self, record: Record<'_>) -> Result<DeliveryFuture, Code>;
    fn stopped(&self) -> Option<Code>;
    fn metadata(&self) -> Option<Metadata>;
    fn drain(&self);
}

impl<C: ClientContext + 'static> Calls for FutureProducer<C> {
    fn offer(&self, record: Record<'_>) -> Result<DeliveryFuture, Code> {
        self.send_result(record)
            .map_err(|(error, _)| code_of(&error))
    }

    fn stopped(&self) -> Option<Code> {
        self.client().fatal_error().map(|(code, _)| code)
    }

    fn metadata(&self) -> Option<Metadata> {
        // Asking about one topic would create it on some clusters.
        self.client().fetch_metadata(None, ANSWER_TIME).ok()
    }

    fn drain(&self) {
        // What is on the wire gets its true answer if that comes soon, and is then not sent twice.
        if self.flush(Duration::from_millis(500)).is_err() {
            self.purge(PurgeConfig::default().queue().inflight());
        }
    }
}
