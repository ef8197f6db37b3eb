//! Reads one queue, one batch at a time.
//!
//! **The next member starts with the first message that is not stored.** Cancelling a consumer would let the next member
//! start while this one still holds a message. The reader closes the channel instead, which requeues the messages and
//! activates the next member in one step.
//!
//! **A message that lapin cannot parse is dead-lettered alone.** It ends the connection, which counts toward the delivery
//! limit of every prefetched message. The reader therefore continues with a prefetch of one. The queue puts the returned
//! message behind the other returned ones, which are then stored in order.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use futures_util::StreamExt;
use lapin::message::Delivery;
use lapin::options::{BasicConsumeOptions, BasicQosOptions};
use lapin::types::{FieldTable, ShortString};
use lapin::{Channel, Consumer, ErrorKind};

use super::connection::{Link, close_channel};
use super::error::aborted;
use super::settle::Settler;
use super::topology::CONSUMER_TIMEOUT;
use crate::shared::background::within;
use crate::shared::gather::gather;

pub(super) struct Reader {
    settler: Arc<Settler>,
    /// Whether the queue may still have a message that lapin cannot parse.
    is_isolating: AtomicBool,
    /// Whether the queue has rejected a consumer's timeout, as a classic queue does on RabbitMQ 4.3.
    rejects_timeout: AtomicBool,
}

impl Reader {
    pub(super) fn new(settler: Arc<Settler>) -> Self {
        Self {
            settler,
            is_isolating: AtomicBool::new(false),
            rejects_timeout: AtomicBool::new(false),
        }
    }

    /// A rejected timeout closes `channel`, which is then replaced.
    pub(super) async fn subscribe(
        &self,
        link: &Link,
        channel: &mut Channel,
        queue: &ShortString,
    ) -> lapin::Result<Consumer> {
        match self.try_subscribe(channel, queue).await {
            Err(error)
                if error
                    .to_string()
                    .contains(&format!("invalid arg '{}'", CONSUMER_TIMEOUT.0)) =>
            {
                self.rejects_timeout.store(true, Relaxed);
                *channel = link.channel().await?;
                self.try_subscribe(channel, queue).await
            }
            subscribed => subscribed,
        }
    }

    async fn try_subscribe(
        &self,
        channel: &Channel,
        queue: &ShortString,
    ) -> lapin::Result<Consumer> {
        let prefetch: u16 = if self.is_isolating.load(Relaxed) {
            1
        } else {
            self.settler.options.prefetch
        };
        channel
            .basic_qos(prefetch, BasicQosOptions::default())
            .await?;
        let (options, mut arguments) = (BasicConsumeOptions::default(), FieldTable::default());
        // A quorum queue may lack this argument. At a timeout, RabbitMQ 4.3 would pass only the expired messages to the
        // next member, which breaks the order.
        if !self.rejects_timeout.load(Relaxed) {
            arguments.insert(CONSUMER_TIMEOUT.0.into(), CONSUMER_TIMEOUT.1.into());
        }
        channel
            .basic_consume(queue.clone(), ShortString::default(), options, arguments)
            .await
            .inspect_err(|error| self.isolate_after(error))
    }

    /// Settles messages until it has `count`, none has arrived for `max_idle`, or the transport stops. Then it closes
    /// the channel, and returns whether it has reached `count`.
    pub(super) async fn read(
        &self,
        link: &Link,
        channel: &Channel,
        consumer: Consumer,
        mut count: u64,
        max_idle: Duration,
    ) -> lapin::Result<bool> {
        let (stopping, batch_size) = (&self.settler.stopping, self.settler.options.batch_size);
        let mut deliveries = consumer.fuse();
        // Dropping `deliveries` would cancel the consumer, so this guard closes the socket first.
        let _cut = CutIfOpen(link, channel);
        while count > 0 && !stopping.is_cancelled() {
            let next = within(max_idle, gather(&mut deliveries, batch_size, body_size));
            let Some(Some(batch)) = stopping.run_until_cancelled(next).await else {
                break;
            };
            let batch = batch.into_iter().collect::<lapin::Result<Vec<_>>>();
            let batch: Vec<Delivery> = batch.inspect_err(|error| self.isolate_after(error))?;
            let Some(last) = batch.last() else {
                return Err(aborted("the broker cancelled it"));
            };
            // The broker has requeued the messages of a closed channel. The next read returns the error.
            if !channel.status().connected() {
                continue;
            }
            match self.settler.settle(channel, &batch).await {
                Ok(()) => count = count.saturating_sub(batch.len() as u64),
                Err(_) if stopping.is_cancelled() || !channel.status().connected() => continue,
                Err(error) => return Err(error),
            }
            // The queue delivers all returned messages before a new one.
            if !last.redelivered && self.is_isolating.swap(false, Relaxed) {
                close_channel(channel).await;
                return Err(aborted("it is past a message that cannot be parsed"));
            }
        }
        close_channel(channel).await;
        Ok(count == 0)
    }

    fn isolate_after(&self, error: &lapin::Error) {
        if matches!(error.kind(), ErrorKind::ParsingError(_)) {
            self.is_isolating.store(true, Relaxed);
        }
    }
}

struct CutIfOpen<'l>(&'l Link, &'l Channel);

impl Drop for CutIfOpen<'_> {
    fn drop(&mut self) {
        if self.1.status().connected() || self.1.status().closing() {
            self.0.cut();
        }
    }
}

fn body_size(delivery: &lapin::Result<Delivery>) -> usize {
    delivery.as_ref().map_or(0, |delivery| delivery.data.len())
}
