//! RabbitMQ for the exchange test. The test blocks publishers by raising the memory alarm.

use std::sync::Arc;
use std::time::Duration;

use lapin::options::BasicGetOptions;
use lapin::{BasicProperties, Channel, Connection};
use relaybus::transport::Transport;
use relaybus_servers::rabbitmq::RabbitMq;
use relaybus_servers::{Process, Proxy};
use relaybus_transports::rabbitmq::{RabbitMqTransport, lapin};

use super::broker::{Broker, Result};
use super::plan::SIZE_LIMIT;

/// A RabbitMQ node behind a proxy.
#[derive(Debug)]
pub struct OnRabbitMq {
    node: RabbitMq,
    proxy: Proxy,
}

impl OnRabbitMq {
    async fn channel(&self) -> Result<Channel> {
        let connection = Connection::connect(&self.node.url(), Default::default()).await?;
        Ok(connection.create_channel().await?)
    }

    fn may_write(&self, pattern: &str) -> Result {
        self.node
            .control(&["set_permissions", "guest", ".*", pattern, ".*"])?;
        // A channel caches its permissions, so force a reconnect.
        self.proxy.cut();
        Ok(())
    }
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
            .name(Self::NAME)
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

    fn forbid(&self) -> Result {
        self.may_write("^$")
    }

    fn allow(&self) -> Result {
        self.may_write(".*")
    }

    async fn delete(&self, service: &str) -> Result {
        let (channel, queue) = (self.channel().await?, format!("relaybus.{service}"));
        channel
            .queue_delete(queue.into(), Default::default())
            .await?;
        Ok(())
    }

    async fn recreate(&self, _: &str) -> Result {
        Ok(())
    }

    async fn put_junk(&self, service: &str, body: &str) -> Result {
        let channel = self.channel().await?;
        channel.confirm_select(Default::default()).await?;
        let (exchange, properties) = ("relaybus".into(), BasicProperties::default());
        let sent = channel.basic_publish(
            exchange,
            service.into(),
            Default::default(),
            body.as_bytes(),
            properties,
        );
        let is_taken = sent.await?.await?.is_ack();
        Ok(is_taken.then_some(()).ok_or("the broker takes no junk")?)
    }

    async fn dead_letters(&self, service: &str) -> Result<Vec<String>> {
        let (channel, queue) = (self.channel().await?, format!("relaybus.{service}.dead"));
        let (take, mut bodies) = (BasicGetOptions { no_ack: true }, Vec::new());
        while let Some(got) = channel.basic_get(queue.as_str().into(), take).await? {
            bodies.push(String::from_utf8_lossy(&got.delivery.data).into_owned());
        }
        Ok(bodies)
    }
}
