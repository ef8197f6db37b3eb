//! The exchanges, queues and bindings that the transport declares. It alters and removes none.

use lapin::options::{ExchangeDeclareOptions, QueueBindOptions, QueueDeclareOptions};
use lapin::types::{AMQPValue, FieldTable, ShortString};
use lapin::{Channel, ExchangeKind};
use relaybus::{Error, Result};

use super::connection::Link;
use super::error::{ACCESS_REFUSED, PRECONDITION_FAILED, cannot, reply_code};
use super::message::{short, text};
use super::options::RabbitMqOptions;

/// What a subscription needs at the broker.
#[derive(Clone)]
pub(super) struct Topology {
    exchange: ShortString,
    pub(super) queue: ShortString,
    arguments: FieldTable,
    pub(super) dead_exchange: ShortString,
    dead_queue: ShortString,
    /// With their delays in milliseconds.
    retry_queues: Vec<(u64, ShortString)>,
}

impl Topology {
    /// None when the options name no queue.
    pub(super) fn of(options: &RabbitMqOptions) -> Result<Option<Self>> {
        let of_group = |group| format!("{}.{group}", options.queue_prefix);
        let Some(queue) = options
            .queue
            .clone()
            .or(options.group.as_ref().map(of_group))
        else {
            return Ok(None);
        };
        let (exchange, queue) = (name(&options.exchange)?, name(&queue)?);
        let dead =
            |given: &Option<String>, of| name(given.as_ref().unwrap_or(&format!("{of}.dead")));
        let dead_exchange = dead(&options.dead_letter_exchange, &exchange)?;
        let dead_queue = dead(&options.dead_letter_queue, &queue)?;
        if dead_exchange == exchange || dead_queue == queue {
            return Err(Error::configuration(format!(
                "dead letters from `{queue}` would be routed back to the same queue: configure a separate dead-letter exchange and queue"
            )));
        }
        let mut arguments = passing_on(dead_exchange.as_str(), &queue);
        let limit = AMQPValue::LongLongInt(options.delivery_limit.into());
        arguments.insert("x-delivery-limit".into(), limit);
        let mut retry_queues = Vec::new();
        if options.ordered {
            arguments.insert("x-single-active-consumer".into(), AMQPValue::Boolean(true));
        } else {
            for delay in options.tiers.all() {
                retry_queues.push((delay, name(&format!("{queue}.retry.{delay}"))?));
            }
        }
        Ok(Some(Self {
            exchange,
            queue,
            arguments,
            dead_exchange,
            dead_queue,
            retry_queues,
        }))
    }

    /// None when messages wait in place.
    pub(super) fn retry_queue(&self, delay: u64) -> Option<&ShortString> {
        let tier = self.retry_queues.iter().find(|(tier, _)| *tier == delay);
        tier.map(|(_, queue)| queue)
    }

    /// Declares everything, on a new channel. Messages come last, when they have somewhere to go.
    pub(super) async fn declare(&self, link: &Link, patterns: &[ShortString]) -> Result<Channel> {
        let declaring = async {
            self.declare_dead_letters(link).await?;
            let channel = channel_to(link, &self.exchange, ExchangeKind::Topic).await?;
            bind(&channel, &self.dead_queue, &self.dead_exchange, &self.queue).await?;
            declare_queue(&channel, &self.queue, self.arguments.clone()).await?;
            for (delay, queue) in &self.retry_queues {
                let mut arguments = passing_on("", &self.queue);
                arguments.insert(
                    "x-message-ttl".into(),
                    AMQPValue::LongLongInt(delay.cast_signed()),
                );
                declare_queue(&channel, queue, arguments).await?;
            }
            for pattern in patterns {
                bind(&channel, &self.queue, &self.exchange, pattern).await?;
            }
            Ok(channel)
        };
        let declared = declaring.await;
        declared.map_err(|error| cannot(&format!("declare the queue `{}`", self.queue), &error))
    }

    async fn declare_dead_letters(&self, link: &Link) -> lapin::Result<()> {
        let channel = channel_to(link, &self.dead_exchange, ExchangeKind::Direct).await?;
        // Without a limit of its own, RabbitMQ 4 drops a dead letter that was looked at twenty times.
        let mut arguments = FieldTable::default();
        arguments.insert("x-delivery-limit".into(), AMQPValue::LongInt(i32::MAX));
        match declare_queue(&channel, &self.dead_queue, arguments).await {
            // It exists with arguments of its owner's choice.
            Err(error) if reply_code(&error) == Some(PRECONDITION_FAILED) => Ok(()),
            declared => declared,
        }
    }
}

/// The name of an exchange or a queue, or a pattern, from the user's settings.
pub(super) fn name(name: &str) -> Result<ShortString> {
    let fitting = short("a name", name).ok().filter(|name| !name.is_empty());
    fitting.ok_or_else(|| {
        Error::configuration(format!(
            "`{name}` is not a valid AMQP name: use 1 to 255 bytes without NUL characters"
        ))
    })
}

/// A new channel, once the exchange exists. A user who may not declare it can use one that is there.
pub(super) async fn channel_to(
    link: &Link,
    exchange: &ShortString,
    kind: ExchangeKind,
) -> lapin::Result<Channel> {
    let declare = |passive| {
        let (exchange, kind) = (exchange.clone(), kind.clone());
        let options = ExchangeDeclareOptions {
            passive,
            durable: true,
            ..Default::default()
        };
        async move {
            let channel = link.channel().await?;
            channel
                .exchange_declare(exchange, kind, options, FieldTable::default())
                .await?;
            Ok(channel)
        }
    };
    match declare(false).await {
        Err(error) if reply_code(&error) == Some(ACCESS_REFUSED) => {
            declare(true).await.or(Err(error))
        }
        declared => declared,
    }
}

/// The arguments of a queue that keeps what expires or is rejected until the next queue has it.
fn passing_on(exchange: &str, routing_key: &ShortString) -> FieldTable {
    let mut arguments = FieldTable::default();
    arguments
        .insert("x-dead-letter-exchange".into(), text(exchange))
        .insert(
            "x-dead-letter-routing-key".into(),
            text(routing_key.as_str()),
        )
        .insert("x-dead-letter-strategy".into(), text("at-least-once"))
        .insert("x-overflow".into(), text("reject-publish"));
    arguments
}

async fn declare_queue(
    channel: &Channel,
    queue: &ShortString,
    mut arguments: FieldTable,
) -> lapin::Result<()> {
    arguments.insert("x-queue-type".into(), text("quorum"));
    let options = QueueDeclareOptions {
        durable: true,
        ..Default::default()
    };
    let declared = channel.queue_declare(queue.clone(), options, arguments);
    declared.await.map(drop)
}

async fn bind(
    channel: &Channel,
    queue: &ShortString,
    exchange: &ShortString,
    pattern: &ShortString,
) -> lapin::Result<()> {
    let (queue, exchange, pattern) = (queue.clone(), exchange.clone(), pattern.clone());
    let (options, arguments) = (QueueBindOptions::default(), FieldTable::default());
    channel
        .queue_bind(queue, exchange, pattern, options, arguments)
        .await
}
