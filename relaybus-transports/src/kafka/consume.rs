//! Receiving: one loop, one batch at a time.
//!
//! **An offset is marked for commit only when each record before it is stored or put aside.** The client
//! commits nothing but these marks. What threatens that:
//!
//! - *The store fails.* The same batch is offered until it is taken; nothing behind it is looked at.
//! - *A record cannot be put aside.* Its partition is paused, so nothing behind it comes that could be
//!   marked. The consumer polls on: the other partitions flow, and it stays in its group. Giving the
//!   partition up ends the attempts, and the next owner meets the record again.
//! - *The process dies, or the group drops it, with a batch in hand.* The next owner starts at the last
//!   commit. Both may store the same stretch, each in order and from a point whose predecessors are
//!   stored, so each event is first stored in order. The inbox drops the rest.
//! - *The client cannot unpack some records,* and might go on behind them. The consumer is replaced and
//!   starts at the last commit again.

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{Abortable, BoxFuture, join_all};
use futures_util::stream::{FuturesUnordered, StreamExt, poll_fn};
use rdkafka::consumer::{Consumer as _, StreamConsumer};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode as Code};
use rdkafka::message::BorrowedMessage;
use rdkafka::{ClientConfig, Message as _};
use relaybus::transport::Inbox;
use relaybus::{Error, Result};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::close::Client;
use super::connection::{Connection, Way};
use super::dead_letters::DeadLetters;
use super::error::{INVALID_MESSAGE, check_topic, closed, join_timeout, unusable};
use super::lost_cluster::until_lost;
use super::message::message_of;
use super::rebalance::{InHand, Member, Partition, Stall, Status};
use crate::shared::background::{pause, spawn, within};
use crate::shared::backoff::Backoff;
use crate::shared::batch::Batch;
use crate::shared::gather::gather;
use crate::shared::invalid::Invalid;

/// How long all partitions wait for the dead letters of one. Pausing it throws away what was fetched.
const PAUSE_AFTER: Duration = Duration::from_secs(1);

type Consumer = Arc<Client<StreamConsumer<Member>>>;

/// What is left to do for a partition that is paused.
type Paused<'c> = BoxFuture<'c, ()>;

/// What a batch has of one partition, once its events are stored.
#[derive(Default)]
struct Stretch<'c> {
    invalid: Vec<(BorrowedMessage<'c>, Invalid)>,
    last_offset: i64,
}

/// Starts receiving, and waits until the consumer is in its group. If that fails or is dropped, no
/// consumer stays behind.
pub(super) async fn subscribe(
    connection: &Arc<Connection>,
    config: &ClientConfig,
    topics: &[String],
    inbox: Inbox,
) -> Result<watch::Receiver<Status>> {
    topics.iter().try_for_each(|topic| check_topic(topic))?;
    let subscription = Subscription {
        dead_letters: DeadLetters::new(&connection.options.on_invalid, topics)?,
        connection: connection.clone(),
        config: config.clone(),
        topics: topics.to_vec(),
        inbox,
        status: watch::Sender::default(),
        stop: connection.life.closing.child_token(),
    };
    let working = connection.life.work.one_more();
    connection.begin()?;
    let consumer = subscription.join()?;
    let mut status = subscription.status.subscribe();
    let unless_joined = subscription.stop.clone().drop_guard();
    spawn(async move {
        let ended = &subscription.connection.life.ended;
        ended.run_until_cancelled(subscription.run(consumer)).await;
        drop(working);
    });

    let (group, limit) = (
        config.get("group.id").unwrap_or_default(),
        connection.options.startup_timeout,
    );
    let answered = status.wait_for(|status| status.has_joined || status.forbidden.is_some());
    let forbidden = match within(limit, answered).await {
        Some(status) => status.map_err(|_| closed())?.forbidden.clone(),
        None => return Err(join_timeout(group, limit, &connection.health.cause())),
    };
    if let Some(reason) = forbidden {
        return Err(Error::configuration(format!(
            "Kafka rejected the consumer with `{reason}`: grant this user read access to the topics and the group `{group}`"
        )));
    }
    unless_joined.disarm();
    Ok(status)
}

struct Subscription {
    connection: Arc<Connection>,
    config: ClientConfig,
    topics: Vec<String>,
    inbox: Inbox,
    dead_letters: DeadLetters,
    status: watch::Sender<Status>,
    /// No batch and no attempt begins after it. The functions below then return `None`.
    stop: CancellationToken,
}

impl Subscription {
    fn join(&self) -> Result<Consumer> {
        let member = Member::new(self.connection.health.clone(), self.status.clone());
        let client = self.config.create_with_context(member).map_err(unusable)?;
        let consumer: Consumer = Arc::new(Client::new(client, &self.connection.life));
        let topics: Vec<&str> = self.topics.iter().map(String::as_str).collect();
        consumer.subscribe(&topics).map_err(unusable)?;
        Ok(consumer)
    }

    async fn run(&self, mut consumer: Consumer) -> Option<()> {
        let options = &self.connection.options;
        let mut backoff = options.restart_backoff;
        loop {
            let error = self.consume(&consumer, &mut backoff).await;
            consumer.context().leave();
            drop(consumer);
            let (error, wait) = (error?, backoff.next_wait());
            tracing::error!(transport = options.name, %error, ?wait, "the Kafka consumer failed and will be replaced with a new one");
            if error.rdkafka_error_code() == Some(Code::NotImplemented) {
                tracing::error!(
                    "cannot read zstd-compressed records: enable the Cargo feature `zstd` of `rdkafka`"
                );
            }
            self.stop.run_until_cancelled(pause(wait)).await?;
            consumer = self.insist(|| async { self.join() }).await?;
        }
    }

    /// Stores batch after batch, up to an error that this consumer does not get over.
    async fn consume(&self, consumer: &Consumer, restarts: &mut Backoff) -> Option<KafkaError> {
        let options = &self.connection.options;
        let mut stream = consumer.stream();
        let mut paused = FuturesUnordered::new();
        let mut lost = pin!(until_lost(consumer, &self.config, self.topics.first()));
        loop {
            let mut in_hand = None;
            let mut noted = poll_fn(|context| {
                let next = stream.poll_next_unpin(context);
                if next.is_ready() {
                    in_hand.get_or_insert_with(|| InHand::new(consumer));
                }
                next
            })
            .boxed();
            let polled = tokio::select! {
                biased;
                () = self.stop.cancelled() => break,
                error = &mut lost => return Some(error),
                Some(()) = paused.next() => continue,
                polled = gather(&mut noted, options.batch_size, bytes_of) => polled,
            };
            let (records, failure) = up_to_a_failure(polled);
            if !records.is_empty() {
                let mut settling = pin!(self.settle(consumer, records));
                // A user's callback for a paused partition may hold what the store waits for.
                let more = loop {
                    tokio::select! {
                        more = &mut settling => break more?,
                        Some(()) = paused.next() => {}
                    }
                };
                paused.extend(more);
                *restarts = options.restart_backoff;
            }
            if failure.is_some() {
                return failure;
            }
            // With a backlog that no handler wants, nothing above ever waits.
            tokio::task::consume_budget().await;
        }
        paused.collect::<()>().await;
        None
    }

    async fn settle<'c>(
        &'c self,
        consumer: &'c Consumer,
        records: Vec<BorrowedMessage<'c>>,
    ) -> Option<Vec<Paused<'c>>> {
        let messages = records.iter().map(message_of);
        let batch = Batch::decode(
            messages,
            &self.connection.wire,
            &self.inbox,
            INVALID_MESSAGE,
        );
        let invalid = self.insist(|| batch.store(&self.inbox)).await?;
        let ends = stretches(records, invalid)
            .into_iter()
            .map(|(partition, stretch)| self.finish_or_pause(consumer, partition, stretch));
        Some(join_all(ends).await.into_iter().flatten().collect())
    }

    async fn finish_or_pause<'c>(
        &'c self,
        consumer: &'c Consumer,
        partition: Partition,
        stretch: Stretch<'c>,
    ) -> Option<Paused<'c>> {
        let mut finishing = self.finish(consumer, partition.clone(), stretch).boxed();
        if within(PAUSE_AFTER, &mut finishing).await.is_some() {
            return None;
        }
        let client: &StreamConsumer<Member> = consumer;
        let Ok(until_revoked) = consumer.context().pause(client, &partition) else {
            finishing.await;
            return None;
        };
        Some(Box::pin(async move {
            if Abortable::new(finishing, until_revoked).await == Ok(Some(())) {
                consumer.context().resume(client, &partition);
            }
        }))
    }

    /// Puts the invalid records aside, and then marks the offset.
    async fn finish(
        &self,
        consumer: &Consumer,
        partition: Partition,
        stretch: Stretch<'_>,
    ) -> Option<()> {
        for (record, why) in &stretch.invalid {
            let put_aside = || async {
                let producer = self.connection.producer(Way::Alone)?;
                self.dead_letters.put_aside(record, why, &producer).await
            };
            self.insist(put_aside).await?;
        }
        let Partition { topic, number } = partition;
        if let Err(error) = consumer.store_offset(&topic, number, stretch.last_offset) {
            tracing::debug!(%error, "a partition was revoked before its batch was finished: the partition's next owner will receive the batch again");
        }
        Some(())
    }

    /// Repeats an attempt until it succeeds. A slow one is reported and not cut off: it may yet succeed.
    async fn insist<T, F: Future<Output = Result<T>>>(&self, attempt: impl Fn() -> F) -> Option<T> {
        let options = &self.connection.options;
        let mut backoff = options.store_backoff;
        let mut stall = None;
        loop {
            let mut running = pin!(attempt());
            let outcome = match within(options.publish_timeout, &mut running).await {
                Some(outcome) => outcome,
                None => {
                    stall.get_or_insert_with(|| Stall::new(&self.status));
                    tracing::warn!(
                        transport = options.name,
                        "receiving from Kafka is stalled: still waiting to store a batch or to dead-letter a record"
                    );
                    running.await
                }
            };
            match outcome {
                Ok(value) => return Some(value),
                Err(error) => {
                    stall.get_or_insert_with(|| Stall::new(&self.status));
                    let code = error.code();
                    tracing::warn!(transport = options.name, code, %error, "could not store or dead-letter records received from Kafka: retrying");
                }
            }
            self.stop
                .run_until_cancelled(pause(backoff.next_wait()))
                .await?;
        }
    }
}

fn bytes_of(polled: &KafkaResult<BorrowedMessage<'_>>) -> usize {
    polled.as_ref().map_or(0, BorrowedMessage::payload_len)
}

/// The client gets over the other errors by itself, and has reported them to `Health`.
fn up_to_a_failure(
    polled: Vec<KafkaResult<BorrowedMessage<'_>>>,
) -> (Vec<BorrowedMessage<'_>>, Option<KafkaError>) {
    let mut records = Vec::with_capacity(polled.len());
    for one in polled {
        match one {
            Ok(record) => records.push(record),
            Err(
                error @ (KafkaError::MessageConsumptionFatal(_)
                | KafkaError::MessageConsumption(
                    Code::Fatal | Code::BadCompression | Code::BadMessage | Code::NotImplemented,
                )),
            ) => return (records, Some(error)),
            Err(_) => {}
        }
    }
    (records, None)
}

/// `invalid` is in the order of the records.
fn stretches(
    records: Vec<BorrowedMessage<'_>>,
    invalid: Vec<Invalid>,
) -> BTreeMap<Partition, Stretch<'_>> {
    let mut stretches = BTreeMap::<_, Stretch<'_>>::new();
    let mut invalid = invalid.into_iter().peekable();
    for (index, record) in records.into_iter().enumerate() {
        let partition = Partition::new(record.topic(), record.partition());
        let stretch = stretches.entry(partition).or_default();
        stretch.last_offset = record.offset();
        let why = invalid.next_if(|why| why.index == index);
        stretch.invalid.extend(why.map(|why| (record, why)));
    }
    stretches
}
