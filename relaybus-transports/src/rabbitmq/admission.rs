//! Limits how many members of an ordered group subscribe to its queue at the same time.
//!
//! When a node closes its connections, the broker passes the first message to each inactive consumer in turn, and counts
//! each of them toward the delivery limit. That limit is an argument of the queue, which cannot be changed and which
//! earlier releases must declare identically. So the number of subscribers is kept below it instead.
//!
//! The broker does not reveal the number of inactive consumers. So an empty queue, `<queue>.relaybus-members`, is a
//! semaphore: a member consumes it, then reads its consumer count, and withdraws if the count is too high. The last
//! member to register sees all the others, so concurrent members cannot exceed the capacity.
//!
//! **Neither order nor progress depends on the semaphore.** The broker still chooses one active consumer. The
//! semaphore can be unavailable, and it counts the members on a crashed node until that node returns. So a member also
//! subscribes when it repeatedly finds messages in the queue and no consumer.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use lapin::options::BasicConsumeOptions;
use lapin::types::{FieldTable, ShortString};
use lapin::{Channel, Consumer};
use relaybus::__private::Escaped;

use super::connection::{Link, close_channel};
use super::error::{ACCESS_REFUSED, PRECONDITION_FAILED, is_token_expired, reply_code};
use super::options::RabbitMqOptions;
use super::topology::{ensure_queue, find_queue, name};
use crate::shared::background::{lock, pause, within};
use crate::shared::backoff::{Backoff, Jitter};

/// From this delivery limit on, the number of subscribers is not capped, because usual groups are smaller.
const AMPLE_LIMIT: u32 = 100;
/// The maximum delay between two attempts to subscribe. The delay is random, so that members do not retry together.
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// After this many consecutive checks that find messages and no consumer, a member ignores the semaphore.
const MAX_STALLED_CHECKS: u32 = 4;

pub(super) struct Admission {
    queue: ShortString,
    semaphore: ShortString,
    capacity: u32,
    timeout: Duration,
    /// Consecutive checks that found messages but no consumer. The count survives reconnects, because the broker closes
    /// a connection that consumes a damaged queue.
    stalled_checks: AtomicU32,
    /// This member's consumer on the semaphore queue. The broker cancels it when the connection ends.
    registration: Mutex<Option<(Consumer, Channel)>>,
}

impl Admission {
    /// Returns `None` if all members may subscribe.
    pub(super) fn of(options: &RabbitMqOptions, queue: &ShortString) -> Option<Self> {
        let limit: u32 = options.returns_allowed();
        if !options.keeps_order() || options.is_existing_queue || limit >= AMPLE_LIMIT {
            return None;
        }
        Some(Self {
            queue: queue.clone(),
            semaphore: name(&format!("{queue}.relaybus-members")).ok()?,
            // A node restart can cost a message one redelivery per subscriber, so a third of the delivery limit
            // tolerates three restarts. Any limit above 1 allows at least two subscribers, for failover.
            capacity: (limit / 3).max(limit.clamp(1, 2)),
            timeout: options.startup_timeout / 6,
            stalled_checks: AtomicU32::new(0),
            registration: Mutex::default(),
        })
    }

    /// Returns whether this member may subscribe now.
    pub(super) async fn try_enter(&self, link: &Link, channel: &Channel) -> lapin::Result<bool> {
        Ok(self.is_stalled(channel).await? || self.try_register(link).await?)
    }

    /// Waits until this member may subscribe.
    pub(super) async fn enter(&self, link: &Link, channel: &Channel) -> lapin::Result<()> {
        let mut delays = Backoff::new(MAX_CHECK_INTERVAL, MAX_CHECK_INTERVAL);
        delays.jitter = Jitter::Full;
        loop {
            pause(delays.next_wait()).await;
            if self.is_stalled(channel).await? {
                return Ok(());
            }
            let members: u32 = find_queue(channel, &self.semaphore).await?.consumer_count();
            if members < self.capacity && self.try_register(link).await? {
                return Ok(());
            }
        }
    }

    async fn is_stalled(&self, channel: &Channel) -> lapin::Result<bool> {
        // A quorum queue without a leader reports zero messages and zero consumers.
        let queue = find_queue(channel, &self.queue).await?;
        let is_stalled: bool = queue.message_count() > 0 && queue.consumer_count() == 0;
        let checks: u32 = if is_stalled {
            self.stalled_checks.load(Relaxed) + 1
        } else {
            0
        };
        self.stalled_checks
            .store(checks % MAX_STALLED_CHECKS, Relaxed);
        Ok(checks == MAX_STALLED_CHECKS)
    }

    async fn try_register(&self, link: &Link) -> lapin::Result<bool> {
        let is_admitted: bool = match within(self.timeout, self.register(link)).await {
            Some(Ok(is_admitted)) => is_admitted,
            Some(Err(error)) if is_token_expired(&error) => return Err(error),
            Some(Err(error))
                if matches!(
                    reply_code(&error),
                    Some(ACCESS_REFUSED | PRECONDITION_FAILED)
                ) =>
            {
                tracing::warn!(queue = self.semaphore.as_str(), error = %Escaped(&error), "cannot count the group's members, so a node's maintenance can dead-letter a message if they outnumber `delivery_limit`: let this user declare and read the queue");
                true
            }
            failed => {
                let error = failed
                    .and_then(Result::err)
                    .map_or("timed out".to_owned(), |error| error.to_string());
                tracing::warn!(
                    queue = self.semaphore.as_str(),
                    error = %Escaped(&error),
                    "cannot count the group's members, so this member subscribes only if messages wait without a consumer: delete the queue if this persists"
                );
                false
            }
        };
        if is_admitted {
            self.stalled_checks.store(0, Relaxed);
        }
        Ok(is_admitted)
    }

    async fn register(&self, link: &Link) -> lapin::Result<bool> {
        let mut channel: Channel = link.channel().await?;
        ensure_queue(link, &mut channel, &self.semaphore, FieldTable::default()).await?;
        let (tag, options) = (ShortString::default(), BasicConsumeOptions::default());
        let consumer = channel
            .basic_consume(self.semaphore.clone(), tag, options, FieldTable::default())
            .await?;
        // The count includes this member, so zero means that the queue did not respond.
        let members: u32 = find_queue(&channel, &self.semaphore)
            .await?
            .consumer_count();
        let is_admitted: bool = (1..=self.capacity).contains(&members);
        if is_admitted {
            *lock(&self.registration) = Some((consumer, channel));
        } else {
            close_channel(&channel).await;
        }
        Ok(is_admitted)
    }
}
