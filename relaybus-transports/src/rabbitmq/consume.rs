//! The connection that consumes: one batch at a time, until the transport stops or the broker ends it.
//!
//! **When ordered, the next member begins with the first message that is not stored.** A consumer is never
//! cancelled, which would let the next one begin while this one holds a message. Its channel is closed,
//! which gives the message back and hands the queue over in one step.
//!
//! **A message that kills its consumer takes no neighbour along.** The broker counts each such end against
//! all messages that were held, so a whole prefetch would reach the delivery limit together. A new
//! connection therefore takes messages singly for as long as they have come back repeatedly.

use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::StreamExt;
use lapin::Channel;
use lapin::message::Delivery;
use lapin::options::{BasicConsumeOptions, BasicGetOptions, BasicQosOptions};
use lapin::types::{FieldTable, ShortString};
use relaybus::{Error, Result};

use super::connection::{Link, REPLY_SUCCESS};
use super::error::unavailable;
use super::message::{DELIVERY_COUNT, number};
use super::reconnect::Duty;
use super::settle::Settler;
use crate::shared::background::pause;
use crate::shared::gather::gather;

/// A message that has come back so often is taken singly. Once is any restart of a service.
const SUSPECT_RETURNS: u64 = 2;

pub(super) struct Consuming {
    settler: Settler,
    patterns: Vec<ShortString>,
    is_up: AtomicBool,
}

impl Duty for Consuming {
    const ROLE: &'static str = "consumer";
    type Session = (Link, Channel);

    async fn prepare(&self, link: Link) -> Result<Self::Session> {
        let channel = self.settler.topology.declare(&link, &self.patterns).await?;
        self.is_up.store(true, Ordering::Release);
        Ok((link, channel))
    }

    async fn serve(&self, (link, channel): Self::Session) -> Result<()> {
        let ended = tokio::select! {
            ended = self.consume(&channel) => ended,
            never = self.redeclare(&link) => match never {},
        };
        if self.settler.stopping.is_cancelled() {
            link.close().await;
            return Ok(());
        }
        let why = ended.map_or_else(
            |error| error.to_string(),
            |()| "the broker cancelled it".to_owned(),
        );
        let queue = &self.settler.topology.queue;
        Err(unavailable(format!(
            "the consumer of `{queue}` has ended ({why})"
        )))
    }

    fn went_down(&self, _: &Error) {
        self.is_up.store(false, Ordering::Release);
    }
}

impl Consuming {
    pub(super) fn new(settler: Settler, patterns: Vec<ShortString>) -> Self {
        Self {
            settler,
            patterns,
            is_up: AtomicBool::new(false),
        }
    }

    pub(super) fn is_up(&self) -> bool {
        self.is_up.load(Ordering::Acquire)
    }

    async fn consume(&self, channel: &Channel) -> lapin::Result<()> {
        let Settler {
            options,
            stopping,
            topology,
            ..
        } = &self.settler;
        if options.prefetch_count() > 1 {
            self.take_suspects(channel).await?;
        }
        channel
            .basic_qos(options.prefetch_count(), BasicQosOptions::default())
            .await?;
        let (queue, tag) = (topology.queue.clone(), ShortString::default());
        let consumer = channel.basic_consume(
            queue,
            tag,
            BasicConsumeOptions::default(),
            FieldTable::default(),
        );
        let mut deliveries = consumer.await?.fuse();
        loop {
            let batch = tokio::select! {
                biased;
                // The broker answers when it has dealt with the acknowledgements before.
                () = stopping.cancelled() => return channel.close(REPLY_SUCCESS, "OK".into()).await,
                batch = gather(&mut deliveries, options.batch_size, body_size) => batch,
            };
            let batch = batch.into_iter().collect::<lapin::Result<Vec<_>>>()?;
            if batch.is_empty() {
                return Ok(());
            }
            // What a channel held when it ended is another member's by now. Its reason is still to come.
            if channel.status().connected()
                && let Err(error) = self.settler.settle(channel, batch).await
                && channel.status().connected()
            {
                return Err(error);
            }
        }
    }

    async fn take_suspects(&self, channel: &Channel) -> lapin::Result<()> {
        let queue = &self.settler.topology.queue;
        while !self.settler.stopping.is_cancelled()
            && let Some(got) = channel
                .basic_get(queue.clone(), BasicGetOptions::default())
                .await?
        {
            let returns: u64 = number(&got.delivery, DELIVERY_COUNT).unwrap_or(0);
            self.settler.settle(channel, vec![got.delivery]).await?;
            if returns < SUSPECT_RETURNS {
                break;
            }
        }
        Ok(())
    }

    /// A consumer hears when its queue is deleted, and not when anything else is.
    async fn redeclare(&self, link: &Link) -> Infallible {
        let options = &self.settler.options;
        loop {
            pause(options.redeclare_interval).await;
            if let Err(error) = self.settler.topology.declare(link, &self.patterns).await {
                tracing::warn!(transport = options.name, %error, "queues or bindings may be missing");
            }
        }
    }
}

fn body_size(delivery: &lapin::Result<Delivery>) -> usize {
    delivery.as_ref().map_or(0, |delivery| delivery.data.len())
}
