//! Kafka: a topic of eight partitions, and an idempotent producer as the bare client.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use rdkafka::ClientConfig;
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{FutureProducer, FutureRecord};
use relaybus::clock::{Clock, SystemClock};
use relaybus::codec::{Binding, CloudEvents, Codec, Message};
use relaybus::transport::Transport;
use relaybus::{BoxError, Envelope};
use relaybus_transports::kafka::{KafkaTransport, rdkafka};

use super::{Broker, IN_FLIGHT, address};
use crate::effort::{Effort, Watch};

pub(crate) struct Kafka {
    brokers: String,
    admin: AdminClient<DefaultClientContext>,
    producer: FutureProducer,
    topic: String,
}

impl Kafka {
    pub(crate) fn connect() -> Result<Self, BoxError> {
        let brokers = address("RELAYBUS_BENCH_KAFKA_BROKERS")?;
        let mut config = ClientConfig::new();
        config
            .set("bootstrap.servers", &brokers)
            .set("enable.idempotence", "true")
            .set("linger.ms", "1");
        Ok(Self {
            brokers,
            admin: config.create()?,
            producer: config.create()?,
            topic: String::new(),
        })
    }

    async fn send(&self, messages: &[Message<'_>]) -> Result<(), BoxError> {
        let mut flight = VecDeque::new();
        for (number, message) in messages.iter().enumerate() {
            let headers = message.headers.iter().map(|(key, value)| Header {
                key,
                value: Some(&**value),
            });
            let mut record = FutureRecord::to(&self.topic)
                .headers(headers.fold(OwnedHeaders::new(), OwnedHeaders::insert));
            (record.key, record.payload) = (message.key.as_deref(), message.body.as_deref());
            flight.push_back(
                self.producer
                    .send_result(record)
                    .map_err(|(error, _)| error)?,
            );
            while (flight.len() == IN_FLIGHT || number + 1 == messages.len())
                && let Some(oldest) = flight.pop_front()
            {
                oldest.await?.map_err(|(error, _)| error)?;
            }
        }
        Ok(())
    }
}

impl Broker for Kafka {
    const NAME: &'static str = "kafka";
    const EVENTS: usize = 40_000;

    async fn empty(&mut self) -> Result<String, BoxError> {
        self.clean().await?;
        self.topic = format!("bench-{}", SystemClock::default().now().as_micros());
        let topic = NewTopic::new(&self.topic, 8, TopicReplication::Fixed(1));
        for answer in self
            .admin
            .create_topics([&topic], &AdminOptions::new())
            .await?
        {
            answer.map_err(|(_, code)| code)?;
        }
        // It is made a moment before it has leaders.
        let is_led = || {
            self.admin
                .inner()
                .fetch_watermarks(&self.topic, 7, Duration::from_secs(1))
                .is_ok()
        };
        for _ in (0..100).take_while(|_| !is_led()) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Ok(self.topic.clone())
    }

    fn transport(&self) -> Result<Arc<dyn Transport>, BoxError> {
        Ok(Arc::new(
            KafkaTransport::builder(&self.brokers)
                .group(&self.topic)
                .batch_size(super::BATCH)
                .build()?,
        ))
    }

    async fn bare(&self, events: &[Envelope]) -> Result<Effort, BoxError> {
        let messages = events
            .iter()
            .map(|event| CloudEvents::Binary.encode(event, Binding::Kafka));
        let messages = messages.collect::<Result<Vec<_>, _>>()?;
        self.send(&messages[..1]).await?;
        let watch = Watch::machine();
        self.send(&messages).await?;
        Ok(watch.stop().each(events.len()))
    }

    async fn clean(&self) -> Result<(), BoxError> {
        if !self.topic.is_empty() {
            self.admin
                .delete_topics(&[&self.topic], &AdminOptions::new())
                .await?;
        }
        Ok(())
    }
}
