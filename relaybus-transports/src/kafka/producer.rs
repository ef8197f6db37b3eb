//! Wraps a librdkafka producer, which belongs to the transport or to the application.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode as Code};
use rdkafka::metadata::Metadata;
use rdkafka::producer::{DeliveryFuture, FutureProducer, Producer as _, PurgeConfig};
use rdkafka::{ClientConfig, ClientContext};
use tokio::sync::Mutex;

use super::close::{Client, Life, on_a_thread};
use super::error::unusable;
use super::health::Health;
use super::message::Record;
use crate::shared::background::sleep;

/// How often a blocked send checks the full producer queue for space.
const ROOM_INTERVAL: Duration = Duration::from_millis(5);
/// The timeout of a metadata or offset request.
pub(super) const ANSWER_TIME: Duration = Duration::from_secs(3);

pub(super) struct Producer {
    client: Client<Box<dyn Calls>>,
    line: Mutex<()>,
    /// See `lost_cluster.rs`.
    is_lost: AtomicBool,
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

    /// Wraps the application's producer. Closing the transport does not wait for it.
    pub(super) fn lent<C: ClientContext + 'static>(client: FutureProducer<C>) -> Self {
        Self::of(client, &Life::new())
    }

    fn of<C: ClientContext + 'static>(client: FutureProducer<C>, life: &Life) -> Self {
        Self {
            client: Client::new(Box::new(client), life),
            line: Mutex::default(),
            is_lost: AtomicBool::new(false),
        }
    }

    /// Queues a record if there is room.
    pub(super) fn offer(&self, record: Record<'_>) -> Result<DeliveryFuture, Code> {
        let queued = self.client.offer(record);
        // Check afterwards, because a record that is queued after the purge would never get a delivery report.
        match self.is_lost.load(SeqCst) {
            true => Err(Code::PurgeQueue),
            false => queued,
        }
    }

    /// Waits for space and queues a record. Only the first waiting send polls the queue.
    pub(super) async fn queue<'m>(
        &self,
        record: impl Fn() -> Record<'m>,
    ) -> Result<DeliveryFuture, Code> {
        let mut first_in_line = None;
        loop {
            match self.offer(record()) {
                Err(Code::QueueFull) if first_in_line.is_some() => sleep(ROOM_INTERVAL).await,
                Err(Code::QueueFull) => first_in_line = Some(self.line.lock().await),
                other => return other,
            }
        }
    }

    /// Returns the producer's fatal error, if it has one.
    pub(super) fn stopped(&self) -> Option<Code> {
        let lost = self.is_lost.load(SeqCst).then_some(Code::AllBrokersDown);
        lost.or_else(|| self.client.stopped())
    }

    /// Stops a producer that has lost its brokers, and fails its records. It blocks.
    pub(super) fn stop(&self) {
        self.is_lost.store(true, SeqCst);
        self.client.drain();
    }

    /// It blocks.
    pub(super) fn fetch_metadata(&self) -> KafkaResult<Metadata> {
        self.client.metadata()
    }

    pub(super) async fn metadata(self: Arc<Self>) -> Option<Metadata> {
        on_a_thread(move || self.fetch_metadata()).await.ok()?.ok()
    }

    /// Ensures that every record of a stopped producer gets a delivery report.
    pub(super) fn retire(self: Arc<Self>) {
        drop(on_a_thread(move || self.client.drain()));
    }
}

/// Converts a delivery report to a result.
pub(super) fn answer_of(delivered: <DeliveryFuture as Future>::Output) -> Result<(), Code> {
    let answer = delivered.map_err(|_| Code::PurgeQueue)?;
    let delivery = answer.map_err(|(error, _)| code_of(&error))?;
    // Treat a success without an offset as a failure, because the broker never acknowledged it. See `send.rs`.
    if delivery.offset < 0 {
        return Err(Code::Inconsistent);
    }
    Ok(())
}

fn code_of(error: &KafkaError) -> Code {
    error.rdkafka_error_code().unwrap_or(Code::Unknown)
}

/// A `FutureProducer` with its context type erased. `metadata` and `drain` block.
trait Calls: Send + Sync {
    fn offer(&self, record: Record<'_>) -> Result<DeliveryFuture, Code>;
    fn stopped(&self) -> Option<Code>;
    fn metadata(&self) -> KafkaResult<Metadata>;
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

    fn metadata(&self) -> KafkaResult<Metadata> {
        // Request all topics, because some clusters create a missing topic when a request names it.
        self.client().fetch_metadata(None, ANSWER_TIME)
    }

    fn drain(&self) {
        // Wait briefly for the acknowledgements of in-flight records, so that they are not sent twice.
        if self.flush(Duration::from_millis(500)).is_err() {
            self.purge(PurgeConfig::default().queue().inflight());
        }
    }
}
