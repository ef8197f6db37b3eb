//! A sender, a destination on a shared broker, and the receiver's own PostgreSQL server.

use std::os::unix::fs::PermissionsExt as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering::SeqCst};
use std::time::Duration;

use relaybus::bus::RelayBusBuilder;
use relaybus::store::EventStore;
use relaybus::transport::Transport;
use relaybus::{AnyTransaction, BoxError, Event, EventBatch, RelayBus, Route, consumer, handlers};
use relaybus_servers::cluster::{Cluster, Keeper};
use relaybus_servers::wait::Wait;
use relaybus_servers::{Proxy, kafka, nats, postgres, rabbitmq};
use relaybus_stores::{PostgresStore, SqliteStore};
use relaybus_transports::kafka::rdkafka::admin::{
    AdminClient, AdminOptions, NewTopic, TopicReplication,
};
use relaybus_transports::kafka::rdkafka::client::DefaultClientContext;
use relaybus_transports::kafka::{KafkaOptions, KafkaTransport, rdkafka};
use relaybus_transports::nats::NatsTransport;
use relaybus_transports::rabbitmq::RabbitMqTransport;
use sqlx::{Connection, Executor, PgConnection};
use tempfile::TempDir;

pub(super) const KEYS: i32 = 12;

#[derive(Event, serde::Serialize, serde::Deserialize)]
#[event("parcel.scanned.v1", key = key)]
pub(super) struct Scanned {
    key: i32,
    number: i32,
}

#[consumer(Scanned, id = "record", transactional)]
async fn record(event: &Scanned, tx: &mut AnyTransaction) -> Result<(), BoxError> {
    let connection: &mut PgConnection = tx.connection()?;
    let insert = sqlx::query("INSERT INTO effects (number) VALUES ($1)").bind(event.number);
    insert.execute(connection).await?;
    Ok(())
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Broker {
    Kafka,
    Nats,
    RabbitMq,
}

/// A PostgreSQL server that stops on drop.
pub(super) struct Server {
    cluster: Cluster,
    _keeper: Keeper,
    _folder: TempDir,
}

impl Server {
    fn start(create: impl FnOnce(&std::path::Path) -> Cluster) -> Self {
        let folder: TempDir = tempfile::tempdir().unwrap();
        std::fs::set_permissions(&folder, std::fs::Permissions::from_mode(0o755)).unwrap();
        let cluster: Cluster = create(&folder.path().join("server"));
        let _keeper: Keeper = cluster.keeper().unwrap();
        cluster.start().unwrap();
        Self {
            cluster,
            _keeper,
            _folder: folder,
        }
    }

    fn address(&self) -> String {
        let url: String = self.cluster.url();
        url.split(['@', '/']).nth(3).unwrap().to_owned()
    }
}

pub(super) struct Site {
    broker: Broker,
    pub(super) address: String,
    /// The name of the destination, and of the receiver's group.
    pub(super) name: String,
    pub(super) sender: RelayBus<SqliteStore>,
    sent: AtomicI32,
    proxy: Proxy,
    primary: Server,
    _folder: TempDir,
}

impl Site {
    pub(super) async fn new(broker: Broker) -> Self {
        Self::with_stream(broker, "limits").await
    }

    /// `retention` is that of a NATS stream.
    pub(super) async fn with_stream(broker: Broker, retention: &str) -> Self {
        let settings = "fsync = off\nshared_buffers = 16MB\n";
        let primary: Server = Server::start(|folder| {
            Cluster::create(postgres::install().unwrap(), folder, settings).unwrap()
        });
        let name: String = format!("receivers-{:x}", fastrand::u64(..));
        let service = match broker {
            Broker::Kafka => kafka::SERVICE,
            Broker::Nats => nats::SERVICE,
            Broker::RabbitMq => rabbitmq::SERVICE,
        };
        let address: String = service.shared().unwrap();
        match broker {
            Broker::Kafka => create_topic(&address, &name).await,
            Broker::Nats => {
                add_stream(&address, &name, &name, retention);
                let dead: String = format!("relaybus.dead.{name}");
                add_stream(&address, &format!("{name}-dead"), &dead, "limits");
            }
            Broker::RabbitMq => {}
        }
        let folder: TempDir = tempfile::tempdir().unwrap();
        let store = SqliteStore::open(folder.path().join("sender.db")).await;
        let sender = RelayBus::builder(store.unwrap())
            .source("sender")
            .transport(transport(broker, &address, &name))
            .route(Route::to("wire", &*name).event::<Scanned>());
        let site = Self {
            broker,
            address,
            name,
            sender: sender.build().unwrap(),
            sent: AtomicI32::new(0),
            proxy: Proxy::start(&primary.address()).unwrap(),
            primary,
            _folder: folder,
        };
        site.sender.start().await.unwrap();
        site.run("CREATE TABLE effects (place serial, number int)")
            .await;
        site.store().setup().await.unwrap();
        site
    }

    pub(super) fn url(&self) -> String {
        format!(
            "postgres://postgres@127.0.0.1:{}/postgres",
            self.proxy.port()
        )
    }

    pub(super) fn store(&self) -> PostgresStore {
        PostgresStore::builder(self.url()).build().unwrap()
    }

    pub(super) fn transport(&self) -> Arc<dyn Transport> {
        transport(self.broker, &self.address, &self.name)
    }

    pub(super) async fn member(&self) -> RelayBus<PostgresStore> {
        self.member_with(self.transport()).await
    }

    pub(super) async fn member_with(
        &self,
        transport: Arc<dyn Transport>,
    ) -> RelayBus<PostgresStore> {
        start(receiver(self.store(), transport, &self.name)).await
    }

    /// Sends the next `count` numbers, and waits until the broker has them.
    pub(super) async fn send(&self, count: i32) {
        let first: i32 = self.sent.fetch_add(count, SeqCst);
        let scanned = |number: i32| Scanned {
            key: number % KEYS,
            number,
        };
        let events: EventBatch = (first..first + count).map(scanned).collect();
        self.sender.publish_all_detached(events).await.unwrap();
        until("the events are sent", async || {
            let left = self.sender.statistics().await.unwrap();
            left.pending + left.processing == 0
        })
        .await;
    }

    /// Sends the next `count` numbers, and waits for their effects.
    pub(super) async fn deliver(&self, count: i32) {
        self.send(count).await;
        let last: i32 = self.sent.load(SeqCst);
        self.until_handled(last - count..last).await;
    }

    pub(super) async fn until_handled(&self, numbers: std::ops::Range<i32>) {
        until(&format!("{numbers:?} are handled"), async || {
            let effects: Vec<i32> = self.effects().await;
            numbers.clone().all(|number| effects.contains(&number))
        })
        .await;
    }

    /// Waits for every number that was sent, and asserts that each has taken effect once and in the order of its key.
    pub(super) async fn assert_whole(&self) {
        let sent: i32 = self.sent.load(SeqCst);
        self.until_handled(0..sent).await;
        let (mut effects, mut expected) = (self.effects().await, Vec::from_iter(0..sent));
        effects.sort_by_key(|number| number % KEYS);
        expected.sort_by_key(|number| number % KEYS);
        assert_eq!(effects, expected);
    }

    /// The handled numbers, in the order of their effects.
    pub(super) async fn effects(&self) -> Vec<i32> {
        let query = sqlx::query_scalar("SELECT number FROM effects ORDER BY place");
        query.fetch_all(&mut self.connect().await).await.unwrap()
    }

    pub(super) async fn run(&self, sql: impl Into<String>) {
        let sql = sqlx::AssertSqlSafe(sql.into());
        self.connect().await.execute(sql).await.unwrap();
    }

    async fn connect(&self) -> PgConnection {
        let url: String = self.primary.cluster.url();
        PgConnection::connect(&url).await.unwrap()
    }

    /// Returns a promoted standby, which lacks all later commits.
    pub(super) fn back_up(&self) -> Server {
        let standby = Server::start(|folder| self.primary.cluster.replica(folder).unwrap());
        standby.cluster.promote().unwrap();
        standby
    }

    /// Leads the members to `server`, which is a restore if none runs, and otherwise a failover.
    pub(super) fn switch_to(&mut self, server: Server) {
        self.proxy.redirect(&server.address());
        self.proxy.cut();
        self.primary = server;
    }

    pub(super) fn kafka(&self) -> KafkaOptions {
        kafka_options(&self.address, &self.name)
    }
}

pub(super) fn receiver<S: EventStore>(
    store: S,
    transport: Arc<dyn Transport>,
    destination: &str,
) -> RelayBusBuilder<S> {
    RelayBus::builder(store)
        .dispatcher(relaybus::DispatcherOptions::default().lease("3s"))
        .handlers(handlers![record])
        .transport(transport)
        .receive_from("wire", [destination])
}

pub(super) async fn start<S: EventStore>(builder: RelayBusBuilder<S>) -> RelayBus<S> {
    let bus: RelayBus<S> = builder.build().unwrap();
    bus.start().await.unwrap();
    bus
}

pub(super) fn transport(broker: Broker, address: &str, group: &str) -> Arc<dyn Transport> {
    match broker {
        Broker::Kafka => Arc::new(kafka_options(address, group).build().unwrap()),
        Broker::Nats => {
            let options = NatsTransport::builder(address).name("wire").group(group);
            Arc::new(options.build().unwrap())
        }
        Broker::RabbitMq => {
            let options = RabbitMqTransport::builder(address).name("wire");
            Arc::new(options.group(group).build().unwrap())
        }
    }
}

fn kafka_options(address: &str, group: &str) -> KafkaOptions {
    (KafkaTransport::builder(address).name("wire").group(group))
        .startup_timeout(Duration::from_secs(90))
        .consumer_set("session.timeout.ms", "6000")
        .consumer_set("heartbeat.interval.ms", "200")
        .consumer_set("auto.commit.interval.ms", "100")
}

pub(super) fn kafka_admin(address: &str) -> AdminClient<DefaultClientContext> {
    let mut config = rdkafka::ClientConfig::new();
    config.set("bootstrap.servers", address).create().unwrap()
}

/// Creates a topic with three partitions. It waits for the end of an earlier topic's deletion.
pub(super) async fn create_topic(address: &str, name: &str) {
    let topic = NewTopic::new(name, 3, TopicReplication::Fixed(1));
    let (admin, options) = (kafka_admin(address), AdminOptions::new());
    until("the topic is created", async || {
        admin.create_topics([&topic], &options).await.unwrap()[0].is_ok()
    })
    .await;
    until("each partition is empty and has a leader", async || {
        let client = kafka_admin(address);
        let ends = |partition| {
            client
                .inner()
                .fetch_watermarks(name, partition, Duration::from_secs(1))
        };
        (0..3).all(|partition| ends(partition) == Ok((0, 0)))
    })
    .await;
}

fn add_stream(address: &str, name: &str, subject: &str, retention: &str) {
    let config = serde_json::json!({ "name": name, "subjects": [subject], "retention": retention, "duplicate_window": 100_000_000 });
    let (server, request) = (address.trim_start_matches("nats://"), config.to_string());
    let subject: String = format!("$JS.API.STREAM.CREATE.{name}");
    let response: String = nats::request(server, &subject, b"", request.as_bytes()).unwrap();
    assert!(!response.contains("\"error\""), "{response}");
}

pub(super) async fn until(what: &str, condition: impl AsyncFnMut() -> bool) {
    let wait = Wait::at_most(Duration::from_secs(120)).every(Duration::from_millis(100));
    wait.until(what, condition).await;
}
