//! Settles a batch of received messages: each goes to the inbox, a retry queue or the dead-letter queue.
//!
//! **A message is acknowledged only when it is stored durably elsewhere**: after the inbox's commit, or after the
//! broker has confirmed its copy. A crash between the two steps causes a duplicate, which the inbox drops. A cumulative
//! acknowledgement covers every earlier message of the channel, so it is sent only when the whole batch is settled. The
//! next batch starts after that.
//!
//! The consumer holds a message that it can neither store nor copy. Requeueing it would count toward the delivery
//! limit, so an outage would dead-letter it.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use lapin::message::Delivery;
use lapin::options::{BasicAckOptions, BasicRejectOptions};
use lapin::types::ShortString;
use lapin::{BasicProperties, Channel};
use relaybus::__private::Escaped;
use relaybus::clock::{Clock, SystemClock, Timestamp};
use relaybus::transport::Inbox;
use relaybus::{Error, Result};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::copy_headers;
use super::error::{MALFORMED, unavailable};
use super::message::{Outgoing, incoming, is_suspect, routing_key};
use super::options::RabbitMqOptions;
use super::publisher::Publishing;
use super::send::outcome;
use super::topology::Topology;
use super::writer::{Address, Answer};
use crate::shared::background::{lock, pause, within};
use crate::shared::batch::Batch;
use crate::shared::invalid::Invalid;
use crate::shared::wire::Wire;

/// How often a waiting batch checks that its channel is still open.
const LOOK_EVERY: Duration = Duration::from_millis(100);

pub(super) struct Settler {
    pub(super) options: Arc<RabbitMqOptions>,
    pub(super) topology: Topology,
    pub(super) wire: Wire,
    pub(super) inbox: Inbox,
    pub(super) publishing: Arc<Publishing>,
    pub(super) stopping: CancellationToken,
    /// The hash of the message that the consumer is retrying, and when storing it first failed. This survives
    /// reconnects, so that the broker's `consumer_timeout` cannot restart the `redelivery_max_age` period.
    pub(super) waiting: Mutex<Option<(u64, Timestamp)>>,
    /// The consumer locks this while it settles a batch, and the renewal of a token locks it between batches.
    pub(super) settling: tokio::sync::Mutex<()>,
    /// Whether the consumer's token expired before the current batch arrived, and has not been replaced yet.
    pub(super) awaits_token: AtomicBool,
    /// Notified whenever a consumer that awaits a token holds a message that it could neither store nor copy.
    pub(super) stuck: Notify,
}

impl Settler {
    /// Stores, retries or dead-letters each message. Returns early only if the transport stops or the channel closes.
    pub(super) async fn settle(&self, channel: &Channel, held: Vec<Delivery>) -> lapin::Result<()> {
        if !self.options.keeps_order() || held.len() == 1 {
            return self.settle_together(channel, held).await;
        }
        if !held.iter().any(is_suspect)
            && let Ok(invalid) = self.decode(&held).store(&self.inbox).await
        {
            return self.finish(channel, held, &invalid).await;
        }
        // Process the messages one at a time, so that waiting behind a failing message does not count toward
        // `redelivery_max_age`.
        for delivery in held {
            if self.stopping.is_cancelled() || !channel.status().connected() {
                break;
            }
            self.settle_together(channel, vec![delivery]).await?;
        }
        Ok(())
    }

    /// Dead-letters the invalid messages of a stored batch, and acknowledges the others.
    async fn finish(
        &self,
        channel: &Channel,
        held: Vec<Delivery>,
        invalid: &[Invalid],
    ) -> lapin::Result<()> {
        match self.bury_among(channel, held, invalid).await?.last() {
            Some(last) => {
                channel
                    .basic_ack(last.delivery_tag, BasicAckOptions { multiple: true })
                    .await
            }
            None => Ok(()),
        }
    }

    async fn settle_together(
        &self,
        channel: &Channel,
        mut held: Vec<Delivery>,
    ) -> lapin::Result<()> {
        let mut rounds = 0;
        while !held.is_empty() {
            let batch = self.decode(&held);
            let error = match self.store(channel, &batch).await {
                None => return Ok(()),
                Some(Ok(invalid)) => {
                    self.finish(channel, held, &invalid).await?;
                    break;
                }
                Some(Err(error)) => error,
            };
            held = self.bury_among(channel, held, batch.malformed()).await?;
            held = self.put_off(channel, held, &error).await?;
            let delay = Duration::from_millis(self.options.tiers.draw(rounds));
            if !held.is_empty() && self.hold(channel, delay).await.is_none() {
                return Ok(());
            }
            // The delay does not grow without a token, so that the batch moves on soon after the issuer returns.
            if !self.awaits_token.load(Relaxed) {
                rounds += 1;
            }
        }
        *lock(&self.waiting) = None;
        Ok(())
    }

    fn decode(&self, deliveries: &[Delivery]) -> Batch {
        let now = SystemClock::default().now();
        let messages = deliveries.iter().map(|delivery| incoming(delivery, now));
        Batch::decode(messages, &self.wire, &self.inbox, MALFORMED)
    }

    /// Tries to store the batch up to `store_attempts` times. Returns `None` if a backoff was interrupted.
    async fn store(&self, channel: &Channel, batch: &Batch) -> Option<Result<Vec<Invalid>>> {
        let mut backoff = self.options.store_backoff;
        for _ in 1..self.options.store_attempts {
            if let Ok(invalid) = batch.store(&self.inbox).await {
                return Some(Ok(invalid));
            }
            self.wait(channel, backoff.next_wait()).await?;
        }
        Some(batch.store(&self.inbox).await)
    }

    async fn hold(&self, channel: &Channel, delay: Duration) -> Option<()> {
        if self.awaits_token.load(Relaxed) {
            self.stuck.notify_waiters();
        }
        self.wait(channel, delay).await
    }

    /// Sleeps for `delay`. Returns `None` if the transport stops or the channel closes first.
    async fn wait(&self, channel: &Channel, delay: Duration) -> Option<()> {
        let ended = async {
            while channel.status().connected() {
                pause(LOOK_EVERY).await;
            }
        };
        let cut_short = within(delay, self.stopping.run_until_cancelled(ended)).await;
        cut_short.is_none().then_some(())
    }

    /// Moves messages that could not be stored to retry queues. Returns those that the consumer must keep holding.
    async fn put_off(
        &self,
        channel: &Channel,
        held: Vec<Delivery>,
        error: &Error,
    ) -> lapin::Result<Vec<Delivery>> {
        let (transport, messages) = (self.options.name.as_str(), held.len());
        tracing::warn!(transport, messages, error = %Escaped(&error), code = error.code(), "could not store received messages in the inbox");
        let now = SystemClock::default().now();
        // Without a token, the consumer may be unable to pass a message on to a healthy member, so no message ages.
        let may_age: bool = !self.awaits_token.load(Relaxed);
        lock(&self.waiting).take_if(|_| !may_age);
        let since = held
            .first()
            .map_or(now, |first| self.waits_since(first, now));
        let (old, young): (Vec<_>, Vec<_>) = held.into_iter().partition(|delivery| {
            let age = now.since(copy_headers::first_failure(delivery).unwrap_or(since));
            may_age && age >= self.options.max_age
        });
        for delivery in &old {
            if self.stopping.is_cancelled() || !channel.status().connected() {
                // No further batch follows, and closing the channel requeues the remaining messages.
                return Ok(Vec::new());
            }
            self.last_attempt(channel, delivery).await?;
        }
        let copied = join_all(
            young
                .iter()
                .map(|delivery| self.copy_for_retry(delivery, since)),
        )
        .await;
        let mut left = Vec::new();
        for (delivery, is_copied) in young.into_iter().zip(copied) {
            if is_copied {
                acknowledge(channel, &delivery).await?;
            } else {
                left.push(delivery);
            }
        }
        Ok(left)
    }

    fn waits_since(&self, first: &Delivery, now: Timestamp) -> Timestamp {
        // Identify the message by a hash of its content, because not every producer sets a message id.
        let (message, mut hasher) = (incoming(first, now), DefaultHasher::new());
        (message.properties.message_id, message.headers, message.body).hash(&mut hasher);
        let hash = hasher.finish();
        let mut waiting = lock(&self.waiting);
        waiting.take_if(|(other, _)| *other != hash);
        waiting.get_or_insert((hash, now)).1
    }

    /// Stores the message on its own, so that a message on which the store always fails cannot dead-letter the rest of
    /// its batch.
    async fn last_attempt(&self, channel: &Channel, delivery: &Delivery) -> lapin::Result<()> {
        let batch = self.decode(std::slice::from_ref(delivery));
        let invalid = batch.store(&self.inbox).await.unwrap_or_else(|error| {
            let last = Invalid::refused(0, &error);
            let reason = format!("not stored within {:?}: {error}", self.options.max_age);
            vec![Invalid::new(0, &reason, last.class)]
        });
        match invalid.first() {
            Some(why) => self.bury(channel, delivery, why).await,
            None => acknowledge(channel, delivery).await,
        }
    }

    /// Returns whether the message was copied to a retry queue.
    async fn copy_for_retry(&self, delivery: &Delivery, since: Timestamp) -> bool {
        let delay = self
            .options
            .tiers
            .draw(copy_headers::redeliveries(delivery));
        let Some(queue) = self.topology.retry_queue(delay) else {
            return false;
        };
        let properties = copy_headers::for_retry(delivery, since);
        let copied = self
            .copy(&ShortString::default(), queue, properties, delivery)
            .await;
        copied
            .inspect_err(|error| tracing::debug!(queue = %Escaped(&queue), error = %Escaped(&error), "could not copy a message to its retry queue: the consumer holds it until the next attempt"))
            .is_ok()
    }

    /// Dead-letters the invalid messages, and returns the others.
    async fn bury_among(
        &self,
        channel: &Channel,
        held: Vec<Delivery>,
        invalid: &[Invalid],
    ) -> lapin::Result<Vec<Delivery>> {
        if invalid.is_empty() {
            return Ok(held);
        }
        let (mut others, mut burials) = (Vec::new(), Vec::new());
        for (index, delivery) in held.into_iter().enumerate() {
            match invalid.iter().find(|why| why.index == index) {
                Some(why) => burials.push(async move { self.bury(channel, &delivery, why).await }),
                None => others.push(delivery),
            }
        }
        join_all(burials)
            .await
            .into_iter()
            .collect::<lapin::Result<()>>()?;
        Ok(others)
    }

    async fn bury(
        &self,
        channel: &Channel,
        delivery: &Delivery,
        why: &Invalid,
    ) -> lapin::Result<()> {
        let (transport, queue) = (self.options.name.as_str(), &self.topology.queue);
        tracing::error!(
            transport,
            routing_key = routing_key(delivery),
            reason = why.reason,
            error_name = why.class.name,
            code = why.class.code,
            "dead-lettering a received message"
        );
        let properties = copy_headers::for_dead_letters(delivery, why);
        let mut backoff = self.options.store_backoff;
        while let Err(error) = self
            .copy(
                &self.topology.dead_exchange.name,
                queue,
                properties.clone(),
                delivery,
            )
            .await
        {
            if self.topology.dead_letters_rejected_messages()
                && !self.publishing.awaits_token(&error)
            {
                tracing::warn!(transport, error = %Escaped(&error), "could not copy a message to the dead-letter exchange: rejecting it, so the broker dead-letters it without the failure reason");
                return channel
                    .basic_reject(delivery.delivery_tag, BasicRejectOptions { requeue: false })
                    .await;
            }
            tracing::warn!(transport, error = %Escaped(&error), "could not copy a message to the dead-letter exchange: retrying");
            if self.hold(channel, backoff.next_wait()).await.is_none() {
                // Return an error, so that the caller does not acknowledge the batch. That would lose this message,
                // which has no copy yet.
                return Err(std::io::Error::other(error.to_string()).into());
            }
        }
        acknowledge(channel, delivery).await
    }

    async fn copy(
        &self,
        exchange: &ShortString,
        routing_key: &ShortString,
        properties: BasicProperties,
        of: &Delivery,
    ) -> Result<()> {
        let publisher = self.publishing.current()?;
        // Waiting here would block the consumer, which must drain the queue to end the broker's resource alarm.
        if publisher.link.is_blocked() {
            return Err(unavailable("the broker is currently blocking publishers"));
        }
        let to = Address {
            exchange: exchange.clone(),
            routing_key: routing_key.clone(),
            mandatory: true,
        };
        let message = Outgoing::new(properties, of.data.clone(), publisher.link.frame_max())?;
        let sending = async { Some(publisher.queue(&to, vec![message]).await.pop()?.await) };
        let answer = within(self.options.publish_timeout, sending).await;
        outcome(answer.flatten().unwrap_or(Answer::Missing), &to)
    }
}

async fn acknowledge(channel: &Channel, delivery: &Delivery) -> lapin::Result<()> {
    channel
        .basic_ack(delivery.delivery_tag, BasicAckOptions { multiple: false })
        .await
}
