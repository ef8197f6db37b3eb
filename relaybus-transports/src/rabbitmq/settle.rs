//! Settles a batch of received messages: each goes to the inbox or to the dead-letter queue.
//!
//! **A message is acknowledged only when it is stored durably elsewhere**: after the inbox's commit, or after the
//! broker has confirmed its copy. A crash between the two steps causes a duplicate, which the inbox drops. A cumulative
//! acknowledgement covers every earlier message of the channel, so it is sent only when the whole batch is settled. The
//! next batch starts after that.
//!
//! The consumer holds a batch until it is stored. Requeueing it would count toward the delivery limit, so an outage
//! would dead-letter it.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::future::join_all;
use lapin::Channel;
use lapin::message::Delivery;
use lapin::options::{BasicAckOptions, BasicRejectOptions};
use relaybus::__private::Escaped;
use relaybus::Result;
use relaybus::clock::{Clock, SystemClock};
use relaybus::transport::Inbox;
use tokio_util::sync::CancellationToken;

use super::error::{MALFORMED, aborted, unavailable};
use super::message::{Outgoing, for_dead_letter, incoming, routing_key};
use super::options::RabbitMqOptions;
use super::publisher::Publishing;
use super::send::outcome;
use super::status::{Part, Status};
use super::topology::Topology;
use super::writer::{Address, Answer};
use crate::shared::background::{lock, sleep, within};
use crate::shared::batch::Batch;
use crate::shared::invalid::Invalid;
use crate::shared::wire::Wire;
use crate::shared::witnesses::Witnesses;

/// How often a waiting batch checks that its channel is still open.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
const WITNESS_INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct Settler {
    pub(super) options: Arc<RabbitMqOptions>,
    pub(super) topology: Topology,
    pub(super) wire: Wire,
    pub(super) inbox: Inbox,
    pub(super) publishing: Arc<Publishing>,
    pub(super) stopping: CancellationToken,
    pub(super) status: Arc<Status>,
    pub(super) witnesses: Witnesses,
}

impl Settler {
    /// Stores or dead-letters each message. Fails only if the transport stops or the channel closes.
    pub(super) async fn settle(&self, channel: &Channel, held: &[Delivery]) -> lapin::Result<()> {
        let stored = self.store(channel, held).await;
        self.status.report(Part::Inbox, None);
        let invalid: Vec<Invalid> = stored?;
        let copies = invalid
            .iter()
            .map(|why| self.dead_letter(channel, &held[why.index], why));
        join_all(copies)
            .await
            .into_iter()
            .collect::<lapin::Result<()>>()?;
        let is_valid = |index: &usize| invalid.iter().all(|why| why.index != *index);
        let Some(last) = (0..held.len()).rfind(is_valid) else {
            return Ok(());
        };
        channel
            .basic_ack(held[last].delivery_tag, BasicAckOptions { multiple: true })
            .await
    }

    /// Retries until the batch is stored, and returns its invalid messages.
    async fn store(&self, channel: &Channel, held: &[Delivery]) -> lapin::Result<Vec<Invalid>> {
        let now = SystemClock::default().now();
        let messages = held.iter().map(|delivery| incoming(delivery, now));
        let batch = Batch::decode(
            messages,
            |message| self.wire.decode(message),
            &self.inbox,
            MALFORMED,
        );
        let mut backoff = self.options.store_backoff;
        loop {
            let stored = match self.witnesses.may_share_check() {
                true => self
                    .witnesses
                    .store_unchecked(&batch, &self.inbox)
                    .await
                    .map(Some),
                false => self.witnesses.store(&batch, &self.inbox).await,
            };
            let error = match stored {
                Ok(Some(invalid)) => return Ok(invalid),
                Ok(None) => match self.report_loss().await {
                    Ok(()) => continue,
                    Err(error) => error,
                },
                Err(error) => error,
            };
            let (transport, messages) = (self.options.name.as_str(), held.len());
            tracing::warn!(transport, messages, error = %Escaped(&error), code = error.code(), "could not store received messages in the inbox");
            let problem = format!("received messages wait until the inbox stores them ({error})");
            self.status.report(Part::Inbox, Some(problem));
            self.wait(channel, backoff.next_wait()).await?;
        }
    }

    /// Notices a failover that no later batch reveals.
    pub(super) async fn watch_inbox(&self) -> ! {
        loop {
            sleep(WITNESS_INTERVAL).await;
            // After an error, the next check finds the same.
            if let Ok(false) = self.witnesses.are_stored(&self.inbox).await {
                drop(self.report_loss().await);
            }
        }
    }

    /// The broker has deleted the acknowledged messages, so only their senders can cure the loss.
    async fn report_loss(&self) -> Result<()> {
        if let Some(loss) = self.witnesses.describe_loss(&self.inbox).await? {
            lock(&self.status.loss).report(loss);
        }
        self.witnesses.forget();
        Ok(())
    }

    /// Sleeps for `delay`. Fails if the transport stops or the channel closes first.
    async fn wait(&self, channel: &Channel, delay: Duration) -> lapin::Result<()> {
        let ended = async {
            while channel.status().connected() {
                sleep(CHECK_INTERVAL).await;
            }
        };
        let cut_short = within(delay, self.stopping.run_until_cancelled(ended)).await;
        cut_short.map_or(Ok(()), |_| Err(aborted("it has released its batch")))
    }

    async fn dead_letter(
        &self,
        channel: &Channel,
        delivery: &Delivery,
        why: &Invalid,
    ) -> lapin::Result<()> {
        let (transport, tag) = (self.options.name.as_str(), delivery.delivery_tag);
        tracing::error!(
            transport,
            routing_key = routing_key(delivery),
            reason = why.reason,
            error_name = why.class.name,
            code = why.class.code,
            "dead-lettering a received message"
        );
        let mut backoff = self.options.store_backoff;
        while let Err(error) = self.copy(delivery, why).await {
            if self.topology.is_verified.load(Relaxed) {
                tracing::warn!(transport, error = %Escaped(&error), "could not copy a message to the dead-letter exchange: rejecting it, so the broker dead-letters it without the failure reason");
                return channel
                    .basic_reject(tag, BasicRejectOptions { requeue: false })
                    .await;
            }
            tracing::warn!(transport, error = %Escaped(&error), "could not copy a message to the dead-letter exchange: retrying");
            self.wait(channel, backoff.next_wait()).await?;
        }
        channel
            .basic_ack(tag, BasicAckOptions { multiple: false })
            .await
    }

    async fn copy(&self, delivery: &Delivery, why: &Invalid) -> Result<()> {
        let publisher = self.publishing.current()?;
        // Waiting here would block the consumer, which must drain the queue to end the broker's resource alarm.
        if publisher.link.is_blocked() {
            return Err(unavailable("the broker is currently blocking publishers"));
        }
        let to = Address {
            exchange: self.topology.dead_exchange.name.clone(),
            routing_key: self.topology.queue.clone(),
            mandatory: true,
        };
        let properties = for_dead_letter(delivery, why);
        let message = Outgoing::new(
            properties,
            delivery.data.clone(),
            publisher.link.frame_max(),
        )?;
        let answer = within(self.options.publish_timeout, publisher.send(&to, message)).await;
        outcome(answer.unwrap_or(Answer::Missing), &to)
    }
}
