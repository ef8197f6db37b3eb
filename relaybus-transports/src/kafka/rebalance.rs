//! The consumer as a member of its group: taking partitions, and giving them up.
//!
//! The client calls back inside a poll, so a revocation can come while a batch is being gathered. It is
//! then put off until that batch is stored. Giving a partition up commits its offset, and the next
//! owner begins behind the batch. A partition that is paused is given up without its batch.

use std::collections::BTreeMap;
use std::sync::Mutex;

use futures_util::future::{AbortHandle, AbortRegistration};
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::{
    BaseConsumer, Consumer, ConsumerContext, RebalanceProtocol, StreamConsumer,
};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode as Code};
use rdkafka::types::RDKafkaRespErr;
use rdkafka::{ClientContext, Statistics, TopicPartitionList};
use tokio::sync::watch;

use super::health::Health;
use crate::shared::background::lock;

/// How a subscription is doing.
#[derive(Clone, Debug, Default)]
pub(super) struct Status {
    pub(super) has_joined: bool,
    /// Batches that cannot be stored for now, and records that cannot be put aside.
    pub(super) stalls: usize,
    /// What the broker has forbidden since the consumer last joined.
    pub(super) forbidden: Option<String>,
}

/// Counts among the stalls until it is dropped.
pub(super) struct Stall<'s>(&'s watch::Sender<Status>);

impl<'s> Stall<'s> {
    pub(super) fn new(status: &'s watch::Sender<Status>) -> Self {
        status.send_modify(|status| status.stalls += 1);
        Self(status)
    }
}

impl Drop for Stall<'_> {
    fn drop(&mut self) {
        self.0.send_modify(|status| status.stalls -= 1);
    }
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Partition {
    pub(super) number: i32,
    pub(super) topic: String,
}

impl Partition {
    pub(super) fn new(topic: &str, number: i32) -> Self {
        let topic = topic.to_owned();
        Self { number, topic }
    }

    fn as_list(&self) -> TopicPartitionList {
        let mut list = TopicPartitionList::new();
        list.add_partition(&self.topic, self.number);
        list
    }
}

pub(super) struct Member {
    health: Health,
    /// `None` once it is leaving: a successor may be there before it has left.
    status: Mutex<Option<watch::Sender<Status>>>,
    /// While a batch is in hand: the revocations that wait for it.
    put_off: Mutex<Option<Vec<TopicPartitionList>>>,
    /// With what ends the work that each waits for.
    paused: Mutex<BTreeMap<Partition, AbortHandle>>,
}

impl Member {
    pub(super) fn new(health: Health, status: watch::Sender<Status>) -> Self {
        Self {
            health,
            status: Mutex::new(Some(status)),
            put_off: Mutex::default(),
            paused: Mutex::default(),
        }
    }

    pub(super) fn leave(&self) {
        self.report(|status| status.has_joined = false);
        *lock(&self.status) = None;
    }

    /// No record of the partition comes until it is resumed. The result tells when it is given up before.
    pub(super) fn pause(
        &self,
        consumer: &impl Consumer<Self>,
        partition: &Partition,
    ) -> KafkaResult<AbortRegistration> {
        let list = partition.as_list();
        consumer.pause(&list)?;
        list.elements().iter().try_for_each(|one| one.error())?;
        let (handle, registration) = AbortHandle::new_pair();
        lock(&self.paused).insert(partition.clone(), handle);
        let (topic, partition) = (&partition.topic, partition.number);
        tracing::warn!(
            topic,
            partition,
            "a partition is paused until its invalid records have been dead-lettered"
        );
        Ok(registration)
    }

    /// It goes on behind the last record that was polled.
    pub(super) fn resume(&self, consumer: &impl Consumer<Self>, partition: &Partition) {
        let Some(work) = lock(&self.paused).remove(partition) else {
            return;
        };
        work.abort();
        let list = partition.as_list();
        log("resumed", &list, consumer.resume(&list));
    }

    fn report(&self, change: impl FnOnce(&mut Status)) {
        if let Some(status) = &*lock(&self.status) {
            status.send_modify(change);
        }
    }

    fn take(&self, consumer: &impl Consumer<Self>, partitions: &TopicPartitionList) {
        let taken = if is_cooperative(consumer) {
            consumer.incremental_assign(partitions)
        } else {
            consumer.assign(partitions)
        };
        self.report(|status| (status.has_joined, status.forbidden) = (taken.is_ok(), None));
        log("took", partitions, taken);
    }

    fn give_up(&self, consumer: &impl Consumer<Self>, partitions: &TopicPartitionList) {
        // The client would still have it paused when it is assigned again.
        for one in partitions.elements() {
            self.resume(consumer, &Partition::new(one.topic(), one.partition()));
        }
        let is_cooperative = is_cooperative(consumer);
        if !is_cooperative || consumer.assignment_lost() {
            self.report(|status| status.has_joined = false);
        }
        let given = if is_cooperative {
            consumer.incremental_unassign(partitions)
        } else {
            consumer.unassign()
        };
        log("released", partitions, given);
    }
}

fn is_cooperative(consumer: &impl Consumer<Member>) -> bool {
    matches!(
        consumer.rebalance_protocol(),
        RebalanceProtocol::Cooperative
    )
}

fn log(done: &str, partitions: &TopicPartitionList, outcome: KafkaResult<()>) {
    match outcome {
        Ok(()) => tracing::info!(
            count = partitions.count(),
            "the Kafka consumer {done} partitions"
        ),
        Err(error) => {
            tracing::warn!(%error, "the Kafka consumer could not update its partition assignment")
        }
    }
}

/// Puts revocations off until it is dropped.
pub(super) struct InHand<'c>(&'c StreamConsumer<Member>);

impl<'c> InHand<'c> {
    pub(super) fn new(consumer: &'c StreamConsumer<Member>) -> Self {
        *lock(&consumer.context().put_off) = Some(Vec::new());
        Self(consumer)
    }
}

impl Drop for InHand<'_> {
    fn drop(&mut self) {
        let member = self.0.context();
        let revoked = lock(&member.put_off).take();
        for partitions in revoked.iter().flatten() {
            member.give_up(self.0, partitions);
        }
    }
}

impl ConsumerContext for Member {
    fn rebalance(
        &self,
        consumer: &BaseConsumer<Self>,
        what: RDKafkaRespErr,
        partitions: &mut TopicPartitionList,
    ) {
        if what == RDKafkaRespErr::RD_KAFKA_RESP_ERR__ASSIGN_PARTITIONS {
            self.take(consumer, partitions);
        } else if let Some(put_off) = &mut *lock(&self.put_off) {
            put_off.push(partitions.clone());
        } else {
            self.give_up(consumer, partitions);
        }
    }
}

impl ClientContext for Member {
    fn log(&self, level: RDKafkaLogLevel, facility: &str, text: &str) {
        self.health.log(level, facility, text);
    }

    /// With `group.protocol=consumer` a member without partitions is never told that it has joined. It
    /// counts as joined when it is connected to the group's coordinator.
    fn stats(&self, statistics: Statistics) {
        if statistics.cgrp.is_some_and(|group| {
            group.state == "up" && ["init", "steady"].contains(&&*group.join_state)
        }) {
            self.report(|status| status.has_joined = true);
        }
    }

    fn error(&self, error: KafkaError, reason: &str) {
        if let Some(Code::GroupAuthorizationFailed | Code::TopicAuthorizationFailed) =
            error.rdkafka_error_code()
        {
            self.report(|status| status.forbidden = Some(reason.to_owned()));
        }
        self.health.error(error, reason);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rdkafka::mocking::MockCluster;

    use super::*;
    use crate::kafka::settings::Settings;
    use crate::shared::background::within;

    async fn poll_until(consumer: &StreamConsumer<Member>, is_so: impl Fn() -> bool) {
        for _ in (0..6000).take_while(|_| !is_so()) {
            within(Duration::from_millis(10), consumer.recv()).await;
        }
        assert!(is_so());
    }

    /// Gathering takes microseconds, which no test can hit from outside.
    #[tokio::test]
    async fn a_revocation_waits_for_the_batch_in_hand() {
        let cluster = MockCluster::new(1).unwrap();
        cluster.create_topic("orders", 2, 1).unwrap();
        let mut config = Settings::default().for_consumer("g", "earliest").unwrap();
        config.set("bootstrap.servers", cluster.bootstrap_servers());
        let member = Member::new(Health::new("kafka"), watch::Sender::default());
        let consumer: StreamConsumer<Member> = config.create_with_context(member).unwrap();
        let partitions = || consumer.assignment().unwrap().count();
        consumer.subscribe(&["orders"]).unwrap();
        poll_until(&consumer, || partitions() == 2).await;

        let in_hand = InHand::new(&consumer);
        consumer.unsubscribe();
        let put_off = || lock(&consumer.context().put_off).as_ref().map(Vec::len);
        poll_until(&consumer, || put_off() == Some(1)).await;
        assert_eq!(partitions(), 2);
        drop(in_hand);
        assert_eq!(partitions(), 0);
    }
}
