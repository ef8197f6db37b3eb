//! The exchanges, queues and bindings that the transport declares.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use lapin::types::{AMQPValue, FieldTable, ShortString};
use lapin::{Channel, ExchangeKind};
use relaybus::__private::Escaped;
use relaybus::{Error, Result};

use super::connection::Link;
use super::error::{
    ACCESS_REFUSED, PRECONDITION_FAILED, cannot, is_missing, is_queue_down, reply_code,
};
use super::exchange::Exchange;
use super::message::text;
use super::options::RabbitMqOptions;
use super::queue::{ensure_queue, find_queue, name};
use super::successor::{Stage, Successor};
use crate::shared::background::{lock, sleep};

/// About 25 days, so that the broker does not requeue a batch during a database outage. The broker sets an Erlang timer
/// from this value without checking its range. RabbitMQ 4.2 reads it from the queue, and 4.3 also from the consumer.
pub(super) const CONSUMER_TIMEOUT: (&str, i64) = ("x-consumer-timeout", i32::MAX as i64);
/// Another waiting member holds the lock only while it binds.
const LOCK_ATTEMPTS: usize = 3;
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(200);

/// The exchanges and queues of one subscription.
pub(super) struct Topology {
    exchange: Exchange,
    patterns: Vec<ShortString>,
    /// The queue that the options name. It is also the routing key of the group's dead letters.
    pub(super) queue: ShortString,
    pub(super) successor: Successor,
    /// `None` for a queue that is declared and bound outside relaybus.
    arguments: Option<FieldTable>,
    /// Whether the broker has confirmed that the queue has these arguments, and so dead-letters a rejected message.
    pub(super) is_verified: AtomicBool,
    /// Whether `<queue>` turned out to have no consumer timeout. The broker would log every further rejection.
    lacks_timeout: AtomicBool,
    /// Whether this member has bound its patterns during [`Stage::Waiting`], or found the old queue being emptied.
    has_bound_in_wait: AtomicBool,
    pub(super) dead_exchange: Exchange,
    dead_queue: ShortString,
    /// The length of the dead-letter queue at the last check.
    dead_letters: AtomicU32,
}

impl Topology {
    /// None when the options name no queue.
    pub(super) fn of(
        options: &RabbitMqOptions,
        exchange: &Exchange,
        patterns: Vec<ShortString>,
    ) -> Result<Option<Self>> {
        let Some(queue) = options.queue_name() else {
            return Ok(None);
        };
        let queue = name(&queue)?;
        let dead =
            |given: &Option<String>, of| name(given.as_ref().unwrap_or(&format!("{of}.dead")));
        let dead_exchange = dead(&options.dead_letter_exchange, &exchange.name)?;
        let dead_queue = dead(&options.dead_letter_queue, &queue)?;
        if dead_exchange == exchange.name || dead_queue == queue {
            return Err(Error::configuration(format!(
                "dead letters from `{queue}` would be routed back to the same queue: configure a separate dead-letter exchange and queue"
            )));
        }
        Ok(Some(Self {
            exchange: exchange.clone(),
            patterns,
            successor: Successor::of(&queue)?,
            arguments: (!options.is_existing_queue).then(|| arguments(&dead_exchange, &queue)),
            queue,
            is_verified: AtomicBool::new(false),
            lacks_timeout: AtomicBool::new(false),
            has_bound_in_wait: AtomicBool::new(false),
            dead_exchange: Exchange::new(dead_exchange, Some(ExchangeKind::Direct)),
            dead_queue,
            dead_letters: AtomicU32::new(0),
        }))
    }

    /// The queue that the group binds and subscribes to.
    pub(super) fn current_queue(&self) -> &ShortString {
        if self.successor.stage() >= Stage::Waiting {
            &self.successor.name
        } else {
            &self.queue
        }
    }

    /// Declares the topology, and returns a new channel. The bindings come last, so that all queues exist before a
    /// message arrives. Binding to an `existing_exchange` is left to the caller, because that exchange may be missing.
    pub(super) async fn declare(&self, link: &Link) -> Result<Channel> {
        let is_bound_here: bool = self.arguments.is_some() && !self.exchange.is_foreign();
        if is_bound_here {
            self.exchange.ensure(link).await?;
        }
        let (queue, dead): (&ShortString, &str) = (&self.queue, self.dead_exchange.name.as_str());
        let explain = |error: lapin::Error| match reply_code(&error) {
            _ if self.arguments.is_none() && is_missing(&error) => Error::configuration(format!(
                "the queue `{queue}` does not exist ({error}): create it, or use `queue` instead of `existing_queue`"
            )),
            Some(ACCESS_REFUSED) if dead.starts_with("amq.") && dead.ends_with(".dead") => {
                Error::configuration(format!(
                    "cannot declare the dead-letter exchange `{dead}`, because RabbitMQ reserves names that start with `amq.`: set `dead_letter_exchange` to another name"
                ))
            }
            _ => cannot(&format!("declare the queue `{queue}`"), &error),
        };
        let mut channel: Channel = self.dead_exchange.channel(link).await.map_err(explain)?;
        match &self.arguments {
            Some(arguments) => self.declare_queue(link, &mut channel, arguments).await?,
            None => drop(find_queue(&channel, queue).await.map_err(explain)?),
        }
        // If RabbitMQ crashes within about a second of creating a quorum queue, it loses the newest queue and its
        // messages. So the dead-letter queue comes last.
        self.declare_dead_queue(link, &mut channel)
            .await
            .map_err(explain)?;
        if is_bound_here {
            self.bind(link, &channel).await.map_err(explain)?;
        }
        Ok(channel)
    }

    /// Declares `<queue>`, or its successor if the group has one or needs one.
    async fn declare_queue(
        &self,
        link: &Link,
        channel: &mut Channel,
        arguments: &FieldTable,
    ) -> Result<()> {
        let (queue, successor) = (&self.queue, &self.successor);
        let explain = |error: lapin::Error| cannot(&format!("declare the queue `{queue}`"), &error);
        let is_first: bool = successor.stage() == Stage::Unknown;
        if successor.stage() == Stage::InPlace
            || is_first && !successor.exists(link).await.map_err(explain)?
        {
            match self.ensure_in_place(link, channel, arguments).await {
                Err(error) if is_of_another_mode(&error) => {}
                Ok(false) if is_first => {
                    return Err(Error::configuration(format!(
                        "cannot check that the queue `{queue}` keeps its messages in order: grant this user the `configure` permission on it, or consume it as it is with `existing_queue`"
                    )));
                }
                declared => {
                    self.is_verified.store(declared.map_err(explain)?, Relaxed);
                    successor.advance(Stage::InPlace);
                    return Ok(());
                }
            }
        }
        let declaring = async {
            *channel = link.channel().await?;
            let is_verified =
                ensure_queue(link, channel, &successor.name, arguments.clone()).await?;
            self.is_verified.store(is_verified, Relaxed);
            if successor.stage() < Stage::Waiting {
                successor.check_permissions(link).await?;
                successor.survey(&link.channel().await?).await?;
            }
            Ok(())
        };
        declaring.await.map_err(|error: lapin::Error| {
            let new = &successor.name;
            match reply_code(&error) {
                Some(ACCESS_REFUSED) => Error::configuration(format!(
                    "the queue `{queue}` was declared by an earlier release, and the group cannot move to `{new}` ({error}): grant this user all three permissions on `{new}` and `{new}.lock`"
                )),
                _ => cannot(&format!("declare the queue `{new}`"), &error),
            }
        })
    }

    /// Declares `<queue>`. A queue of `ordered_batches` lacks the consumer timeout, which RabbitMQ compares since 4.3.2.
    async fn ensure_in_place(
        &self,
        link: &Link,
        channel: &mut Channel,
        arguments: &FieldTable,
    ) -> lapin::Result<bool> {
        let as_known = || {
            let mut arguments = arguments.inner().clone();
            if self.lacks_timeout.load(Relaxed) {
                arguments.remove(CONSUMER_TIMEOUT.0);
            }
            FieldTable::from(arguments)
        };
        match ensure_queue(link, channel, &self.queue, as_known()).await {
            Err(error) if differs_in(&error, CONSUMER_TIMEOUT.0) => {
                self.lacks_timeout.fetch_not(Relaxed);
                *channel = link.channel().await?;
                ensure_queue(link, channel, &self.queue, as_known()).await
            }
            declared => declared,
        }
    }

    /// Binds the patterns on `channel`. A waiting member binds them to the old queue, whose members may lack one of them.
    /// It must not while a new member empties that queue, or later messages would overtake the successor's.
    pub(super) async fn bind(&self, link: &Link, channel: &Channel) -> lapin::Result<()> {
        let successor: &Successor = &self.successor;
        if successor.stage() != Stage::Waiting {
            return self.bind_to(channel, self.current_queue()).await;
        }
        if self.has_bound_in_wait.load(Relaxed) {
            return Ok(());
        }
        for _ in 0..LOCK_ATTEMPTS {
            let locking: Channel = link.channel().await?;
            if successor.try_lock(&locking).await? {
                let bound = self.bind_read_queue(channel).await;
                successor.unlock(&locking).await.and(bound)?;
                break;
            }
            sleep(LOCK_RETRY_DELAY).await;
        }
        self.has_bound_in_wait.store(true, Relaxed);
        Ok(())
    }

    /// Under the lock, only a member of an earlier release can be reading the old queue.
    async fn bind_read_queue(&self, channel: &Channel) -> lapin::Result<()> {
        match find_queue(channel, &self.queue).await?.consumer_count() {
            0 => self.bind_to(channel, &self.successor.name).await,
            _ => self.bind_to(channel, &self.queue).await,
        }
    }

    async fn bind_to(&self, channel: &Channel, queue: &ShortString) -> lapin::Result<()> {
        for pattern in &self.patterns {
            self.exchange.bind(channel, queue, pattern).await?;
        }
        Ok(())
    }

    pub(super) async fn unbind_old_queue(&self, channel: &Channel) -> lapin::Result<()> {
        for pattern in &self.patterns {
            let (queue, exchange) = (self.queue.clone(), self.exchange.name.clone());
            channel
                .queue_unbind(queue, exchange, pattern.clone(), FieldTable::default())
                .await?;
        }
        Ok(())
    }

    /// A dead-letter queue whose node is down must not keep the valid messages from being consumed.
    async fn declare_dead_queue(&self, link: &Link, channel: &mut Channel) -> lapin::Result<()> {
        let queue: &str = self.dead_queue.as_str();
        match self.bind_dead_queue(link, channel).await {
            // Watch the dead-letter queue's length, because the broker does not notify consumers when it dead-letters a
            // message.
            Ok(messages) if self.dead_letters.swap(messages, Relaxed) < messages => {
                tracing::warn!(
                    queue,
                    messages,
                    "the dead-letter queue has unhandled messages: inspect and replay them; RabbitMQ itself moved those with an `x-death` header, usually at the delivery limit"
                );
            }
            Ok(_) => {}
            Err(error) if is_queue_down(&error) => {
                tracing::warn!(queue, error = %Escaped(&error), "the dead-letter queue is unavailable");
                *channel = link.channel().await?;
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Declares and binds the dead-letter queue, and returns its length.
    async fn bind_dead_queue(&self, link: &Link, channel: &mut Channel) -> lapin::Result<u32> {
        // With its default limit, RabbitMQ 4 drops a dead letter that has been inspected and requeued twenty times.
        let mut arguments = FieldTable::default();
        arguments.insert("x-delivery-limit".into(), AMQPValue::LongInt(i32::MAX));
        match ensure_queue(link, channel, &self.dead_queue, arguments).await {
            // The dead-letter queue already exists with other arguments, so use it as it is.
            Err(error) if reply_code(&error) == Some(PRECONDITION_FAILED) => {
                lock(&link.undeclarable).insert(self.dead_queue.clone());
                *channel = link.channel().await?;
            }
            declared => drop(declared?),
        }
        self.dead_exchange
            .bind(channel, &self.dead_queue, &self.queue)
            .await?;
        Ok(find_queue(channel, &self.dead_queue).await?.message_count())
    }
}

/// The arguments of a group's queue. Those that RabbitMQ 4.2 compares equal those of `ordered_batches` in earlier
/// releases, whose queues therefore stay in use.
fn arguments(dead_exchange: &ShortString, dead_key: &ShortString) -> FieldTable {
    let mut arguments = FieldTable::default();
    arguments
        .insert("x-dead-letter-exchange".into(), text(dead_exchange.as_str()))
        .insert("x-dead-letter-routing-key".into(), text(dead_key.as_str()))
        .insert("x-dead-letter-strategy".into(), text("at-least-once"))
        .insert("x-overflow".into(), text("reject-publish"))
        .insert("x-delivery-limit".into(), AMQPValue::LongLongInt(100))
        .insert("x-single-active-consumer".into(), AMQPValue::Boolean(true))
        .insert(CONSUMER_TIMEOUT.0.into(), CONSUMER_TIMEOUT.1.into())
        // No queue reaches this size. It makes the broker reject members of the earlier releases' other modes.
        .insert("x-max-length-bytes".into(), AMQPValue::LongLongInt((1 << 53) - 1));
    arguments
}

/// Whether the broker rejected a declaration because the queue has the arguments of an earlier release's other modes.
/// The error names the first difference, and another framework's queue already differs in its dead-letter exchange.
fn is_of_another_mode(error: &lapin::Error) -> bool {
    let arguments = ["x-max-length-bytes", "x-delivery-limit", CONSUMER_TIMEOUT.0];
    arguments.iter().any(|argument| differs_in(error, argument))
}

fn differs_in(error: &lapin::Error, argument: &str) -> bool {
    (error.to_string()).contains(&format!("inequivalent arg '{argument}'"))
}
