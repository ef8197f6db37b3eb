//! An ordered destination on either broker, and the transports that use it.

use std::sync::Arc;
use std::time::Duration;

use lapin::options::{ExchangeDeclareOptions, QueueBindOptions, QueueDeclareOptions};
use lapin::types::{AMQPValue, FieldTable};
use lapin::{Connection, ConnectionProperties, ExchangeKind};
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use relaybus::Envelope;
use relaybus::codec::Codec;
use relaybus::transport::{Inbox, Transport};
use relaybus_servers::{Service, kafka, rabbitmq};
use relaybus_testing::transport_suite::kit::{Listener, send_all, within};
use relaybus_transports::kafka::{KafkaTransport, OnInvalid};
use relaybus_transports::rabbitmq::RabbitMqTransport;

pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(90);
const MOMENT: Duration = Duration::from_millis(50);

pub(crate) struct Place {
    pub(crate) address: String,
    pub(crate) name: String,
}

impl Place {
    pub(crate) async fn both() -> [Self; 2] {
        [Self::kafka().await, Self::rabbitmq().await]
    }

    pub(crate) async fn kafka() -> Self {
        let place = Self::at(kafka::SERVICE);
        let admin: AdminClient<_> = rdkafka::ClientConfig::new()
            .set("bootstrap.servers", &place.address)
            .create()
            .unwrap();
        let topic = NewTopic::new(&place.name, 1, TopicReplication::Fixed(1));
        admin
            .create_topics([&topic], &AdminOptions::new())
            .await
            .unwrap();
        assert!(
            within(WAIT_TIMEOUT, || admin
                .inner()
                .fetch_watermarks(&place.name, 0, MOMENT * 10)
                .is_ok())
            .await
        );
        place
    }

    /// Creates a RabbitMQ destination: a routing key, and a queue that third-party clients read.
    pub(crate) async fn rabbitmq() -> Self {
        let place = Self::at(rabbitmq::SERVICE);
        let connection = Connection::connect(&place.address, ConnectionProperties::default())
            .await
            .unwrap();
        let channel = connection.create_channel().await.unwrap();
        let (exchange, queue, none) = (
            || "relaybus".into(),
            || format!("{}.peer", place.name).into(),
            FieldTable::default,
        );
        let durable = ExchangeDeclareOptions {
            durable: true,
            ..Default::default()
        };
        channel
            .exchange_declare(exchange(), ExchangeKind::Topic, durable, none())
            .await
            .unwrap();
        let mut expiring = none();
        expiring.insert("x-expires".into(), AMQPValue::LongInt(3_600_000));
        let durable = QueueDeclareOptions {
            durable: true,
            ..Default::default()
        };
        channel
            .queue_declare(queue(), durable, expiring)
            .await
            .unwrap();
        let key = place.name.as_str().into();
        channel
            .queue_bind(
                queue(),
                exchange(),
                key,
                QueueBindOptions::default(),
                none(),
            )
            .await
            .unwrap();
        connection.close(200, "OK".into()).await.unwrap();
        place
    }

    fn at(service: Service) -> Self {
        Self {
            address: service.shared().unwrap(),
            name: format!("interop-{:x}", fastrand::u64(..)),
        }
    }

    pub(crate) fn transport(&self, codec: impl Codec) -> Box<dyn Transport> {
        let group = format!("{}-{:x}", self.name, fastrand::u32(..));
        if self.address.starts_with("amqp") {
            let options = RabbitMqTransport::builder(&self.address)
                .group(group)
                .codec(codec);
            let options = options.reconnect_backoff(MOMENT, MOMENT);
            Box::new(options.build().unwrap())
        } else {
            let options = KafkaTransport::builder(&self.address)
                .group(group)
                .codec(codec);
            Box::new(
                options
                    .on_invalid(OnInvalid::skip())
                    .consumer_set("fetch.wait.max.ms", "50")
                    .build()
                    .unwrap(),
            )
        }
    }

    pub(crate) async fn send(&self, codec: impl Codec, events: &[Envelope]) {
        let transport = self.transport(codec);
        send_all(&*transport, &self.name, events).await;
        transport.close().await.unwrap();
    }

    pub(crate) async fn listen(&self, codec: impl Codec) -> (Box<dyn Transport>, Listener) {
        let (transport, heard) = (self.transport(codec), Listener::new(WAIT_TIMEOUT));
        let inbox = Inbox::new(Arc::new(heard.clone()), transport.name());
        transport.connect().await.unwrap();
        transport
            .subscribe(std::slice::from_ref(&self.name), inbox)
            .await
            .unwrap();
        (transport, heard)
    }

    /// Receives `count` messages with a new group. Returns the events, and the reasons for the invalid messages.
    pub(crate) async fn receive(
        &self,
        codec: impl Codec,
        count: usize,
        writing: impl Future,
    ) -> (Vec<Envelope>, Vec<String>) {
        let (transport, heard) = self.listen(codec).await;
        writing.await;
        let came = within(WAIT_TIMEOUT, || {
            heard.ids().len() + heard.invalid().len() >= count
        })
        .await;
        assert!(
            came,
            "there came {:?} and {:?}",
            heard.ids(),
            heard.invalid()
        );
        transport.close().await.unwrap();
        (
            heard.stored().into_iter().map(|one| one.event).collect(),
            heard.invalid(),
        )
    }
}
