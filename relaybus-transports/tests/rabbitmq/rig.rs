//! The test fixture: unique exchange and queue names, a proxy in front of the broker, and a plain client.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use lapin::message::Delivery;
use lapin::options::{BasicGetOptions, QueueDeclareOptions};
use lapin::types::{AMQPValue, FieldTable};
use lapin::uri::AMQPUri;
use lapin::{BasicProperties, Channel, Connection};
use relaybus::codec::Message;
use relaybus::transport::{Inbox, Transport};
use relaybus::{Envelope, Error};
use relaybus_servers::wait::Wait;
use relaybus_servers::{Proxy, rabbitmq};
use relaybus_testing::transport_suite::TransportFactory;
use relaybus_testing::transport_suite::kit::{Listener, event, send};
use relaybus_transports::rabbitmq::{RabbitMqOptions, RabbitMqTransport};

pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(90);
pub(crate) const SOON: Duration = Duration::from_millis(50);
pub(crate) const NEVER: Duration = Duration::from_secs(3600);
pub(crate) const THERE: &str = "orders.placed";
pub(crate) const UNAVAILABLE: &str = "RELAYBUS_RABBITMQ_UNAVAILABLE";
pub(crate) const LIMIT_EXCEEDED: &str = "RELAYBUS_RABBITMQ_AMQP_LIMIT_EXCEEDED";

pub(crate) struct Rig {
    pub(crate) direct: String,
    /// The URL that connects through the proxy.
    pub(crate) url: String,
    pub(crate) proxy: Proxy,
    /// The exchange's name, which is also the prefix of the queue names.
    pub(crate) exchange: String,
    groups: Mutex<BTreeSet<String>>,
}

impl Rig {
    pub(crate) fn new() -> Self {
        Self::at(&rabbitmq::SERVICE.shared().unwrap())
    }

    pub(crate) fn at(url: &str) -> Self {
        let authority = url.parse::<AMQPUri>().unwrap().authority;
        let address = format!("{}:{}", authority.host, authority.port);
        assert!(
            url.contains(&address),
            "write the port into the broker's URL"
        );
        let proxy = Proxy::start(&address).unwrap();
        Self {
            direct: url.to_owned(),
            url: url.replace(&address, &format!("127.0.0.1:{}", proxy.port())),
            proxy,
            exchange: format!("test-{:x}", fastrand::u64(..)),
            groups: Mutex::new(["billing".to_owned()].into()),
        }
    }

    /// The options for the group `billing`, with short backoffs.
    pub(crate) fn options(&self) -> RabbitMqOptions {
        self.options_at(&self.url)
    }

    pub(crate) fn options_at(&self, url: &str) -> RabbitMqOptions {
        self.configure(RabbitMqTransport::builder(url))
    }

    pub(crate) fn configure(&self, options: RabbitMqOptions) -> RabbitMqOptions {
        options
            .exchange(&self.exchange)
            .queue_prefix(&self.exchange)
            .group("billing")
            .store_backoff(SOON / 10, SOON)
            .reconnect_backoff(SOON, SOON * 4)
    }

    /// The name of the `billing` queue, followed by `suffix`.
    pub(crate) fn queue(&self, suffix: &str) -> String {
        format!("{}.billing{suffix}", self.exchange)
    }

    /// The channel of each frame that contains `bytes`, among those that the proxy has recorded on its newest
    /// connection.
    pub(crate) fn frames_with(&self, bytes: &[u8]) -> Vec<u16> {
        let (sent, mut channels) = (self.proxy.recorded().pop().unwrap(), Vec::new());
        // The protocol header has eight bytes. A frame has a type, a channel, a size, a payload and an end marker.
        let mut rest = sent.get(8..).unwrap_or_default();
        while let Some((&[_, high, low, ref size @ ..], tail)) = rest.split_first_chunk::<7>()
            && let Some((payload, next)) =
                tail.split_at_checked(u32::from_be_bytes(*size) as usize + 1)
        {
            if payload.windows(bytes.len()).any(|part| part == bytes) {
                channels.push(u16::from_be_bytes([high, low]));
            }
            rest = next;
        }
        channels
    }

    /// A channel that does not go through the proxy.
    pub(crate) async fn plain(&self) -> Channel {
        let connection = Connection::connect(&self.direct, Default::default()).await;
        let channel = connection.unwrap().create_channel().await.unwrap();
        channel.confirm_select(Default::default()).await.unwrap();
        channel
    }

    pub(crate) async fn put_plain(&self, key: &str, body: &[u8], properties: BasicProperties) {
        let (channel, exchange) = (self.plain().await, self.exchange.as_str().into());
        let sent =
            channel.basic_publish(exchange, key.into(), Default::default(), body, properties);
        assert!(sent.await.unwrap().await.unwrap().is_ack());
    }

    /// Declares and binds the `billing` queue with a plain client. Without `x-queue-type`, it is a classic queue.
    pub(crate) async fn plain_queue(&self, arguments: FieldTable) {
        let (channel, queue) = (self.plain().await, self.queue(""));
        let options = QueueDeclareOptions {
            durable: true,
            ..Default::default()
        };
        channel
            .queue_declare(queue.into(), options, arguments)
            .await
            .unwrap();
        self.bind(&channel).await;
    }

    pub(crate) async fn bind(&self, channel: &Channel) {
        let (queue, exchange) = (self.queue("").into(), self.exchange.as_str().into());
        let bound =
            channel.queue_bind(queue, exchange, THERE.into(), Default::default(), table([]));
        bound.await.unwrap();
    }

    pub(crate) async fn delete_queue(&self, suffix: &str) {
        let (channel, queue) = (self.plain().await, self.queue(suffix));
        channel
            .queue_delete(queue.into(), Default::default())
            .await
            .unwrap();
    }

    /// The numbers of ready messages and of consumers of the `billing` queue with this suffix.
    pub(crate) async fn counts(&self, channel: &Channel, suffix: &str) -> (u32, u32) {
        let passive = QueueDeclareOptions {
            passive: true,
            ..Default::default()
        };
        let found = channel.queue_declare(self.queue(suffix).into(), passive, table([]));
        let queue = found.await.unwrap();
        (queue.message_count(), queue.consumer_count())
    }

    /// Removes and returns a queue's messages, waiting until there are at least `at_least`.
    pub(crate) async fn take(&self, queue: &str, at_least: usize) -> Vec<Delivery> {
        let (channel, mut taken) = (self.plain().await, Vec::new());
        let options = BasicGetOptions { no_ack: true };
        until(queue, async || {
            while let Some(got) = channel.basic_get(queue.into(), options).await.unwrap() {
                taken.push(got.delivery);
            }
            taken.len() >= at_least
        })
        .await;
        taken
    }

    async fn clear_away(&self) -> lapin::Result<()> {
        let connection = Connection::connect(&self.direct, Default::default()).await?;
        let channel = connection.create_channel().await?;
        let groups = self.groups.lock().unwrap().clone();
        for suffix in ["", ".dead", ".ordered", ".retry.2000"] {
            for group in &groups {
                let queue = format!("{}.{group}{suffix}", self.exchange);
                channel
                    .queue_delete(queue.into(), Default::default())
                    .await?;
            }
        }
        for exchange in [
            self.exchange.clone(),
            format!("{}.dead", self.exchange),
            self.queue(".ordered"),
            self.queue(".ordered.lock"),
        ] {
            channel
                .exchange_delete(exchange.into(), Default::default())
                .await?;
        }
        connection.close(200, "OK".into()).await
    }
}

/// Deletes the queues, because idle quorum queues cost CPU time on a broker that may outlive the test.
impl Drop for Rig {
    fn drop(&mut self) {
        self.proxy.refuse();
        let clearing = async { tokio::time::timeout(WAIT_TIMEOUT / 9, self.clear_away()).await };
        std::thread::scope(|threads| {
            threads.spawn(|| tokio::runtime::Runtime::new().unwrap().block_on(clearing));
        });
    }
}

impl TransportFactory for Rig {
    type Transport = RabbitMqTransport;

    async fn create(&self, group: &str) -> RabbitMqTransport {
        self.groups.lock().unwrap().insert(group.to_owned());
        self.options().group(group).build().unwrap()
    }

    async fn destination(&self, name: &str) -> String {
        name.to_owned()
    }

    async fn put(&self, destination: &str, message: Message<'_>) {
        self.put_plain(
            destination,
            &message.body.unwrap(),
            BasicProperties::default(),
        )
        .await;
    }

    async fn dead_letters(&self, _: &str, group: &str) -> Vec<Vec<u8>> {
        let (channel, mut bodies) = (self.plain().await, Vec::new());
        let queue = format!("{}.{group}.dead", self.exchange);
        while let Some(got) = channel
            .basic_get(queue.as_str().into(), Default::default())
            .await
            .unwrap()
        {
            bodies.push(got.delivery.data);
        }
        bodies
    }

    async fn stop_broker(&self) {
        self.proxy.refuse();
    }

    async fn start_broker(&self) {
        self.proxy.resume();
    }

    fn patience(&self) -> Duration {
        WAIT_TIMEOUT
    }
}

pub(crate) async fn connected(options: RabbitMqOptions) -> RabbitMqTransport {
    let transport = options.build().unwrap();
    transport.connect().await.unwrap();
    transport
}

/// Returns a transport that subscribes to `orders.*`, and its inbox.
pub(crate) async fn listening(options: RabbitMqOptions) -> (RabbitMqTransport, Listener) {
    let (transport, heard) = (connected(options).await, Listener::new(WAIT_TIMEOUT));
    subscribe(&transport, heard.clone()).await.unwrap();
    (transport, heard)
}

pub(crate) async fn subscribe(
    transport: &RabbitMqTransport,
    receiver: impl relaybus::transport::Receive,
) -> relaybus::Result {
    let inbox = Inbox::new(Arc::new(receiver), transport.name());
    transport.subscribe(&["orders.*".to_owned()], inbox).await
}

pub(crate) fn events(count: usize) -> Vec<Envelope> {
    ids(count).iter().map(|id| event(id, Some("k"))).collect()
}

pub(crate) fn ids(count: usize) -> Vec<String> {
    (0..count).map(|number| format!("e{number}")).collect()
}

/// Retries from the first unconfirmed event, as a route does. Asserts that every failure is retryable.
pub(crate) async fn deliver(transport: &RabbitMqTransport, events: &[Envelope]) {
    let mut left: Vec<&Envelope> = events.iter().collect();
    until("all are confirmed", async || {
        let (confirmed, answer) = send(transport, THERE, &left).await;
        left.drain(..confirmed);
        answer
            .inspect_err(|error| assert!(error.is_retryable(), "{error}"))
            .is_ok()
    })
    .await;
}

/// Sends `e0`, and asserts a retryable error with this code.
pub(crate) async fn fails_with(transport: &RabbitMqTransport, code: &str) -> Error {
    let (confirmed, answer) = send(transport, THERE, &[&events(1)[0]]).await;
    let error = answer.unwrap_err();
    assert_eq!(
        (confirmed, error.code(), error.is_retryable()),
        (0, code, true),
        "{error}"
    );
    error
}

pub(crate) async fn until(what: &str, is_so: impl AsyncFnMut() -> bool) {
    Wait::at_most(WAIT_TIMEOUT).until(what, is_so).await;
}

pub(crate) fn table<const N: usize>(fields: [(&str, AMQPValue); N]) -> FieldTable {
    std::collections::BTreeMap::from(fields.map(|(name, value)| (name.into(), value))).into()
}

pub(crate) fn text(text: &str) -> AMQPValue {
    AMQPValue::LongString(text.into())
}

pub(crate) fn header(delivery: &Delivery, name: &str) -> Option<AMQPValue> {
    delivery
        .properties
        .headers()
        .as_ref()?
        .inner()
        .get(name)
        .cloned()
}

pub(crate) fn ids_of(deliveries: &[Delivery]) -> Vec<String> {
    let id = |delivery: &Delivery| delivery.properties.message_id().clone().unwrap().into();
    deliveries.iter().map(id).collect()
}
