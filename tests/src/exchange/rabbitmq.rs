//! The exchange's RabbitMQ. Its alarm is the one of memory.

use std::sync::Arc;
use std::time::Duration;

use relaybus::transport::Transport;
use relaybus_servers::rabbitmq::RabbitMq;
use relaybus_servers::{Process, Proxy};
use relaybus_transports::rabbitmq::RabbitMqTransport;
use relaybus_transports::rabbitmq::lapin::Connection;
use relaybus_transports::rabbitmq::lapin::options::QueueDeclareOptions;

use super::broker::{Broker, Result};
use super::plan::SIZE_LIMIT;

/// A node of RabbitMQ with ordered queues.
#[derive(Debug)]
pub struct OnRabbitMq {
    node: RabbitMq,
    proxy: Proxy,
}

impl Broker for OnRabbitMq {
    const NAME: &'static str = "rabbitmq";

    async fn start() -> Result<Self> {
        let node = RabbitMq::start(&format!("max_message_size = {SIZE_LIMIT}"))?;
        let proxy = Proxy::start(&format!("127.0.0.1:{}", node.port()))?;
        Ok(Self { node, proxy })
    }

    fn transport(address: &str, service: &str) -> Result<Arc<dyn Transport>> {
        let options = RabbitMqTransport::builder(address)
            .group(service)
            .ordered(true)
            .publish_timeout(Duration::from_secs(2))
            .reconnect_backoff(Duration::from_millis(50), Duration::from_millis(500));
        Ok(Arc::new(options.build()?))
    }

    fn address(&self) -> String {
        format!("amqp://127.0.0.1:{}?heartbeat=2", self.proxy.port())
    }

    fn proxy(&self) -> &Proxy {
        &self.proxy
    }

    fn process(&mut self) -> &mut Process {
        self.node.process()
    }

    fn restart(&mut self) -> Result {
        Ok(self.node.restart()?)
    }

    fn raise_alarm(&self) -> Result {
        Ok(self.node.raise_alarm()?)
    }

    fn clear_alarm(&self) -> Result {
        Ok(self.node.clear_alarm()?)
    }

    async fn dead_letters(&self, service: &str) -> Result<i64> {
        let connection = Connection::connect(&self.node.url(), Default::default()).await?;
        let channel = connection.create_channel().await?;
        let look = QueueDeclareOptions {
            passive: true,
            ..Default::default()
        };
        let name = format!("relaybus.{service}.dead");
        let queue = channel.queue_declare(name.into(), look, Default::default());
        Ok(queue.await?.message_count().into())
    }
}
