//! The exchange's Kafka. It knows no alarms: in their place it cannot be reached.

use std::sync::Arc;
use std::time::Duration;

use relaybus::transport::Transport;
use relaybus_servers::{Kafka, Process, Proxy};
use relaybus_transports::kafka::KafkaTransport;
use relaybus_transports::kafka::rdkafka::ClientConfig;
use relaybus_transports::kafka::rdkafka::admin::{
    AdminClient, AdminOptions, NewTopic, TopicReplication,
};

use super::broker::{Broker, Result};
use super::plan::{LEDGER, PAYMENTS, SIZE_LIMIT};

const PATIENCE: Duration = Duration::from_secs(60);

/// A broker of Kafka with six partitions for each service.
#[derive(Debug)]
pub struct OnKafka(Kafka);

impl OnKafka {
    fn settings(&self) -> ClientConfig {
        ClientConfig::new()
            .set("bootstrap.servers", self.0.brokers())
            .clone()
    }
}

impl Broker for OnKafka {
    const NAME: &'static str = "kafka";

    async fn start() -> Result<Self> {
        let broker = Self(Kafka::start()?);
        let admin: AdminClient<_> = broker.settings().create()?;
        let options = AdminOptions::new().operation_timeout(Some(PATIENCE / 2));
        for service in [LEDGER, PAYMENTS] {
            let (dead, limit) = (format!("{service}.dead"), SIZE_LIMIT.to_string());
            let topics = [
                NewTopic::new(service, 6, TopicReplication::Fixed(1))
                    .set("max.message.bytes", &limit),
                NewTopic::new(&dead, 1, TopicReplication::Fixed(1)),
            ];
            for created in admin.create_topics(&topics, &options).await? {
                created.map_err(|(_, error)| error)?;
            }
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

    async fn dead_letters(&self, service: &str) -> Result<i64> {
        let admin: AdminClient<_> = self.settings().create()?;
        let (_, end) = admin
            .inner()
            .fetch_watermarks(&format!("{service}.dead"), 0, PATIENCE)?;
        Ok(end)
    }
}
