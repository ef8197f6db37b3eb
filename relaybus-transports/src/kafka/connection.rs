//! Creates the transport's producers on demand, replaces those that fail fatally, and probes whether the cluster is
//! reachable.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, Once};
use std::time::Duration;

use rdkafka::ClientConfig;
use relaybus::{Error, Result};
use tokio::sync::Notify;

use super::close::Life;
use super::error::{check_topic, closed};
use super::health::{Health, Reach};
use super::lost_cluster::{CHECK_INTERVAL, stop_if_lost};
use super::options::KafkaOptions;
use super::producer::Producer;
use super::topic::Topic;
use super::unconfirmed_sends::Load;
use crate::shared::background::{lock, sleep, spawn, within};
use crate::shared::wire::Wire;

/// The minimum time between two probes of the cluster.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// The time between two metadata requests while a partition is unavailable.
const RECHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The client's default of `batch.size`.
const BATCH_BYTES: usize = 1_000_000;

/// How a record is batched. The transport keeps a separate producer for each distinct `Way`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Way {
    /// In batches of at most this many bytes. The first rejected batch stops the producer.
    Batched(usize),
    /// In a batch of its own, so that a rejection concerns only this record and does not stop the producer.
    Alone,
}

/// The state that sends and the consumer share.
pub(super) struct Connection {
    pub(super) options: KafkaOptions,
    pub(super) wire: Wire,
    pub(super) health: Health,
    pub(super) life: Life,
    /// The limit on one topic's unacknowledged records.
    pub(super) share: Load,
    config: ClientConfig,
    producers: Mutex<HashMap<Way, Arc<Producer>>>,
    topics: Mutex<HashMap<String, Arc<Topic>>>,
    watching: Once,
}

impl Connection {
    pub(super) fn new(options: KafkaOptions) -> Result<Self> {
        let config = options
            .settings
            .for_producers(options.max_in_flight.unwrap_or(5))?;
        Ok(Self {
            share: Load::share_of(&config),
            config,
            wire: Wire::new(options.codec.clone()),
            health: Health::new(&options.name),
            life: Life::new(),
            options,
            producers: Mutex::default(),
            topics: Mutex::default(),
            watching: Once::new(),
        })
    }

    /// Waits for the result of the first probe. An unreachable cluster is not an error, because the outbox keeps the
    /// events.
    pub(super) async fn connect(self: &Arc<Self>) -> Result<()> {
        self.begin()?;
        self.producer(Way::Alone)?;
        let mut reach = self.health.reach.subscribe();
        let known = async { drop(reach.wait_for(|reach| *reach != Reach::Unknown).await) };
        let waiting = within(self.options.startup_timeout, known);
        self.life
            .closing
            .run_until_cancelled(waiting)
            .await
            .ok_or_else(closed)?;
        match &*self.health.reach.borrow() {
            Reach::Rejected(reason) => Err(Error::configuration(format!(
                "the connection to Kafka failed with `{reason}`: check the settings for SASL and TLS"
            ))),
            Reach::Unknown | Reach::Up | Reach::Down => Ok(()),
        }
    }

    /// Starts the task that checks whether the cluster is reachable. Every operation calls this, because `bus.drain`
    /// can send without calling `connect`.
    pub(super) fn begin(self: &Arc<Self>) -> Result<()> {
        if self.life.closing.is_cancelled() {
            return Err(closed());
        }
        self.watching.call_once(|| {
            self.wire.settle();
            let this = self.clone();
            spawn(async move { this.life.ended.run_until_cancelled(this.watch()).await });
        });
        Ok(())
    }

    async fn watch(&self) {
        let doubted = Notify::new();
        tokio::join!(self.watch_cluster(&doubted), self.watch_producers(&doubted));
    }

    /// Looks for lost producers after each sign of trouble. That is slow during an outage, so the probes do not wait for it.
    async fn watch_producers(&self, doubted: &Notify) {
        loop {
            doubted.notified().await;
            sleep(CHECK_INTERVAL).await;
            let producers = Vec::from_iter(lock(&self.producers).values().cloned());
            for producer in producers {
                stop_if_lost(producer, self.config_for(Way::Alone)).await;
            }
        }
    }

    async fn watch_cluster(&self, doubted: &Notify) {
        loop {
            retire_stopped(&mut lock(&self.producers));
            if self.probe().await.is_some() {
                self.health.answered();
            } else {
                self.health.unreachable();
                self.health.doubt.notify_one();
            }
            sleep(PROBE_INTERVAL).await;
            while within(RECHECK_INTERVAL, self.health.doubt.notified())
                .await
                .is_none()
            {
                // Poll while a partition is unavailable, because librdkafka does not report its recovery. This probe
                // does not affect readiness.
                if self.partition_problem().is_some() {
                    self.probe().await;
                }
            }
            doubted.notify_one();
        }
    }

    /// Fetches the cluster's metadata and updates the topics' faults. Returns `None` if no broker responds.
    async fn probe(&self) -> Option<()> {
        let metadata = self.producer(Way::Alone).ok()?.metadata().await?;
        for (name, topic) in lock(&self.topics).iter() {
            topic.faults.update(name, &metadata);
        }
        Some(())
    }

    /// Describes the unavailable partitions of the topics that the transport has sent to.
    pub(super) fn partition_problem(&self) -> Option<String> {
        let topics = lock(&self.topics);
        let mut problems =
            Vec::from_iter(topics.values().filter_map(|topic| topic.faults.problem()));
        problems.sort();
        (!problems.is_empty()).then(|| problems.join("; "))
    }

    pub(super) fn producer(&self, way: Way) -> Result<Arc<Producer>> {
        if let Some(lent) = &self.options.producer {
            return Ok(lent.clone());
        }
        let mut producers = lock(&self.producers);
        match producers.get(&way) {
            Some(producer) if producer.stopped().is_none() => return Ok(producer.clone()),
            _ if self.life.ended.is_cancelled() => return Err(closed()),
            _ => retire_stopped(&mut producers),
        }
        let producer = Arc::new(Producer::new(
            &self.config_for(way),
            &self.health,
            &self.life,
        )?);
        producers.insert(way, producer.clone());
        Ok(producer)
    }

    fn config_for(&self, way: Way) -> ClientConfig {
        let mut config = self.config.clone();
        match way {
            Way::Batched(bytes) => config.set("batch.size", bytes.to_string()),
            // Disable idempotence, which would make one rejected record fail the following ones. It also needs a write
            // permission, which a service that only receives may lack.
            Way::Alone => config
                .set("batch.num.messages", "1")
                .set("enable.idempotence", "false")
                .remove("enable.gapless.guarantee"),
        };
        config
    }

    pub(super) fn topic(self: &Arc<Self>, name: &str) -> Result<Arc<Topic>> {
        let mut topics = lock(&self.topics);
        if let Some(topic) = topics.get(name) {
            return Ok(topic.clone());
        }
        check_topic(name)?;
        let topic = topics.entry(name.to_owned()).or_default();
        if self.options.producer.is_none() {
            let wanted = self
                .config
                .get("batch.size")
                .and_then(|bytes| bytes.parse().ok());
            self.measure(name, topic, wanted.unwrap_or(BATCH_BYTES));
        }
        Ok(topic.clone())
    }

    /// Reads the topic's settings in a separate task, because the calling send may be cancelled while others wait for
    /// the result.
    pub(super) fn measure(self: &Arc<Self>, name: &str, topic: &Arc<Topic>, at_most: usize) {
        let (this, name, topic) = (self.clone(), name.to_owned(), topic.clone());
        spawn(async move {
            topic
                .measure(&name, at_most, &this.config_for(Way::Alone), &this.life)
                .await;
        });
    }

    /// Aborts the running work and drops the producers. Their unsent records are still in the outbox.
    pub(super) fn end(&self) {
        self.life.ended.cancel();
        lock(&self.producers).clear();
    }
}

fn retire_stopped(producers: &mut HashMap<Way, Arc<Producer>>) {
    for (_, producer) in producers.extract_if(|_, producer| producer.stopped().is_some()) {
        producer.retire();
    }
}
