//! Kafka for the exchange test. Kafka has nothing like RabbitMQ's memory alarm, so `raise_alarm` makes the broker
//! unreachable instead.

use std::sync::Arc;
use std::time::Duration;

use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::consumer::{Consumer, StreamConsumer};
use rdkafka::producer::{FutureProducer, FutureRecord};
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};
use relaybus::transport::Transport;
use relaybus_servers::{Kafka, Process, Proxy};
use relaybus_transports::kafka::{KafkaTransport, rdkafka};

use super::broker::{Broker, Result};
use super::plan::{LEDGER, PAYMENTS, SIZE_LIMIT};

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// A broker of Kafka with six partitions for each service.
#[derive(Debug)]
pub struct OnKafka(Kafka);

impl OnKafka {
    fn settings(&self) -> ClientConfig {
        ClientConfig::new()
            .set("bootstrap.servers", self.0.brokers())
            .clone()
    }

    async fn create(&self, topic: NewTopic<'_>) -> Result {
        let admin: AdminClient<_> = self.settings().create()?;
        let options = AdminOptions::new().operation_timeout(Some(WAIT_TIMEOUT / 2));
        for created in admin.create_topics([&topic], &options).await? {
            created.map_err(|(_, error)| error)?;
        }
        Ok(())
    }

    fn change_rights(&self, change: &str) -> Result {
        let topics = format!("--topic {LEDGER} --topic {PAYMENTS}");
        Ok(self
            .0
            .acl(&format!("{change} --operation Write {topics}"))?)
    }
}

impl Broker for OnKafka {
    const NAME: &'static str = "kafka";

    async fn start() -> Result<Self> {
        let broker = Self(Kafka::guarded()?);
        for service in [LEDGER, PAYMENTS] {
            let dead = format!("{service}.dead");
            broker
                .create(NewTopic::new(&dead, 1, TopicReplication::Fixed(1)))
                .await?;
            broker.recreate(service).await?;
        }
        Ok(broker)
    }

    fn transport(address: &str, service: &str) -> Result<Arc<dyn Transport>> {
        let options = KafkaTransport::builder(address)
            .group(service)
            .publish_timeout(Duration::from_secs(2))
            .consumer_set("session.timeout.ms", "3000")
            .consumer_set("heartbeat.interval.ms", "200");
        Ok(Arc::new(options.build()?))
    }

    fn address(&self) -> String {
        self.0.proxied_brokers()
    }

    fn proxy(&self) -> &Proxy {
        self.0.proxy()
    }

    fn process(&mut self) -> &mut Process {
        self.0.process()
    }

    fn restart(&mut self) -> Result {
        Ok(self.0.restart()?)
    }

    fn raise_alarm(&self) -> Result {
        self.proxy().refuse();
        Ok(())
    }

    fn clear_alarm(&self) -> Result {
        self.proxy().resume();
        Ok(())
    }

    fn forbid(&self) -> Result {
        self.change_rights("--add")
    }

    fn allow(&self) -> Result {
        self.change_rights("--remove")
    }

    async fn delete(&self, service: &str) -> Result {
        let admin: AdminClient<_> = self.settings().create()?;
        for deleted in admin
            .delete_topics(&[service], &AdminOptions::new())
            .await?
        {
            deleted.map_err(|(_, error)| error)?;
        }
        // Kafka confirms a topic's deletion before it stops accepting records, so wait until the topic is gone.
        let is_there = || {
            admin
                .inner()
                .fetch_watermarks(service, 0, WAIT_TIMEOUT / 60)
                .is_ok()
        };
        while is_there() {
            super::run::delay(Duration::from_millis(100)).await;
        }
        Ok(())
    }

    async fn recreate(&self, service: &str) -> Result {
        let (topic, limit) = (
            NewTopic::new(service, 6, TopicReplication::Fixed(1)),
            SIZE_LIMIT.to_string(),
        );
        self.create(topic.set("max.message.bytes", &limit)).await
    }

    async fn put_junk(&self, service: &str, body: &str) -> Result {
        let producer: FutureProducer = self.settings().create()?;
        let record = FutureRecord::to(service).key(body).payload(body);
        producer
            .send(record, WAIT_TIMEOUT)
            .await
            .map_err(|(error, _)| error)?;
        Ok(())
    }

    async fn dead_letters(&self, service: &str) -> Result<Vec<String>> {
        let reader: StreamConsumer = self
            .settings()
            .set("group.id", "reader")
            .set("enable.auto.commit", "false")
            .create()?;
        let (topic, mut from) = (format!("{service}.dead"), TopicPartitionList::new());
        from.add_partition_offset(&topic, 0, Offset::Offset(0))?;
        reader.assign(&from)?;
        let mut bodies = Vec::new();
        for _ in 0..reader.fetch_watermarks(&topic, 0, WAIT_TIMEOUT)?.1 {
            let record = tokio::time::timeout(WAIT_TIMEOUT, reader.recv()).await??;
            bodies.push(String::from_utf8_lossy(record.payload().unwrap_or_default()).into_owned());
        }
        Ok(bodies)
    }
}
