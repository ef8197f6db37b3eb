//! RabbitMQ: the quorum queue of a group, and one channel with confirms as the bare client.

use std::sync::Arc;

use futures_util::{StreamExt, TryStreamExt, stream};
use lapin::options::{
    BasicPublishOptions, ConfirmSelectOptions, QueueDeleteOptions, QueuePurgeOptions,
};
use lapin::types::{AMQPValue, FieldTable};
use lapin::{BasicProperties, Channel, Confirmation, Connection, ConnectionProperties};
use relaybus::codec::{Binding, CloudEvents, Codec};
use relaybus::transport::Transport;
use relaybus::{BoxError, Envelope};
use relaybus_transports::rabbitmq::{RabbitMqTransport, lapin};

use super::counted::Counted;
use super::{Broker, IN_FLIGHT, address};
use crate::effort::{Effort, Watch};

pub(crate) struct RabbitMq {
    url: String,
    /// The routing key, and the name of the queue.
    queue: String,
    channel: Channel,
    _connection: Connection,
}

impl RabbitMq {
    pub(crate) async fn connect() -> Result<Self, BoxError> {
        let url = address("RELAYBUS_BENCH_AMQP_URL")?;
        let connection = Connection::connect(&url, ConnectionProperties::default()).await?;
        let channel = connection.create_channel().await?;
        channel
            .confirm_select(ConfirmSelectOptions::default())
            .await?;
        let queue = format!("bench-{}", std::process::id());
        let broker = Self {
            url,
            queue,
            channel,
            _connection: connection,
        };
        let declaring = broker.transport()?;
        declaring
            .subscribe(
                std::slice::from_ref(&broker.queue),
                Counted::new(None, 0).inbox(),
            )
            .await?;
        declaring.close().await?;
        Ok(broker)
    }

    pub(super) fn with_default_options(&self) -> Result<Arc<dyn Transport>, BoxError> {
        let options = RabbitMqTransport::builder(&self.url).queue(&self.queue);
        Ok(Arc::new(options.build()?))
    }

    async fn send(&self, event: &Envelope, properties: BasicProperties) -> Result<(), BoxError> {
        let options = BasicPublishOptions {
            mandatory: true,
            immediate: false,
        };
        let (key, body) = (
            self.queue.as_str().into(),
            event.payload.as_str().as_bytes(),
        );
        match self
            .channel
            .basic_publish("relaybus".into(), key, options, body, properties)
            .await?
            .await?
        {
            Confirmation::Ack(None) => Ok(()),
            other => Err(format!("the broker answers {other:?}").into()),
        }
    }
}

fn properties_of(event: &Envelope) -> Result<BasicProperties, BoxError> {
    let mut headers = FieldTable::default();
    for (name, value) in CloudEvents::Binary.encode(event, Binding::Amqp)?.headers {
        headers.insert(
            name.as_ref().into(),
            AMQPValue::LongString(value.into_owned().into()),
        );
    }
    Ok(BasicProperties::default()
        .with_headers(headers)
        .with_delivery_mode(2)
        .with_content_type("application/json".into())
        .with_message_id(event.id.as_str().into())
        .with_type(event.event_type.as_str().into())
        .with_app_id((*event.source).into())
        .with_correlation_id((*event.correlation_id).into()))
}

impl Broker for RabbitMq {
    const NAME: &'static str = "rabbitmq";
    const EVENTS: usize = 20_000;

    async fn empty(&mut self) -> Result<String, BoxError> {
        self.channel
            .queue_purge(self.queue.as_str().into(), QueuePurgeOptions::default())
            .await?;
        Ok(self.queue.clone())
    }

    fn transport(&self) -> Result<Arc<dyn Transport>, BoxError> {
        let options = RabbitMqTransport::builder(&self.url)
            .queue(&self.queue)
            .batch_size(super::BATCH)
            .prefetch(2_000);
        Ok(Arc::new(options.build()?))
    }

    async fn bare(&self, events: &[Envelope]) -> Result<Effort, BoxError> {
        let properties = events
            .iter()
            .map(properties_of)
            .collect::<Result<Vec<_>, _>>()?;
        let watch = Watch::machine();
        let sends = events
            .iter()
            .zip(properties)
            .map(|(event, properties)| self.send(event, properties));
        stream::iter(sends)
            .buffer_unordered(IN_FLIGHT)
            .try_collect::<()>()
            .await?;
        Ok(watch.stop().each(events.len()))
    }

    async fn clean(&self) -> Result<(), BoxError> {
        for queue in [self.queue.clone(), format!("{}.dead", self.queue)] {
            self.channel
                .queue_delete(queue.into(), QueueDeleteOptions::default())
                .await?;
        }
        Ok(())
    }
}
