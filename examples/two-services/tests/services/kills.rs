//! Kills members of both services under traffic, restores a database, and checks that every event is applied once and in its
//! key's order.
//!
//! A member is this test program, started again. It has the example's bus and transport, and one more handler that logs
//! each event in the service's database, because the example's own handlers would hide a repeated event.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use contracts::{OrderPlaced, OrderShipped};
use relaybus::admin::{Action, Actor};
use relaybus::clock::Timestamp;
use relaybus::store::EventStore;
use relaybus::{BoxError, RelayBus, consumer, handlers};
use relaybus_servers::wait::Wait;
use relaybus_servers::{ChildProcess, Folder, variable};
use relaybus_stores::SqliteStore;
use relaybus_stores::sqlite::SqliteTransaction;
use two_services::Wire;

use crate::broker;

type Result<T = ()> = std::result::Result<T, BoxError>;
/// An order id, and the product or carrier of its event.
type Entry = (String, String);

const SERVICE: &str = "TWO_SERVICES_MEMBER_OF";
const BROKER: &str = "TWO_SERVICES_BROKER";
const DIRECTORY: &str = "TWO_SERVICES_DIRECTORY";
const SERVICES: [&str; 2] = ["orders", "shipping"];

/// Runs two members of each service. Each round publishes 100 events, and meanwhile replaces the older member of both.
/// Then `shipping` loses 100 handled events in a restore.
#[tokio::main]
pub(crate) async fn assert_each_event_is_applied_once_in_order(url: &str, rounds: usize) {
    let folder = Folder::new("kills").unwrap();
    let directory = folder.path();
    let mut traffic = Traffic::new(directory).await.unwrap();
    let start_pair = || SERVICES.map(|service| start_member(service, url, directory));
    let mut pairs = Vec::new();
    // The pairs start one after the other, because RabbitMQ makes the oldest member the active one.
    for _ in 0..2 {
        let pair = start_pair();
        wait_until_started(&pair, directory).await;
        pairs.push(pair);
    }
    for _ in 0..rounds {
        let before = traffic.placed.len();
        traffic.publish(40).await.unwrap();
        until("the round's first event is applied", async || {
            traffic.log(&traffic.shipping).await.len() > before
        })
        .await;
        traffic.publish(30).await.unwrap();
        // Dropping a process kills it with `SIGKILL`.
        drop(pairs.remove(0));
        pairs.push(start_pair());
        traffic.publish(30).await.unwrap();
        traffic.wait_until_applied().await;
        wait_until_started(&pairs[1], directory).await;
    }
    // A graceful stop leaves the groups, so that the next run does not wait for these members.
    futures_util::future::join_all(pairs.into_iter().flatten().map(ChildProcess::stop)).await;

    let backup = directory.join("backup.db");
    let vacuum = sqlx::query("VACUUM INTO ?").bind(backup.to_str());
    let reader = traffic.shipping.reader().await;
    vacuum.execute(&mut *reader.unwrap()).await.unwrap();
    for is_restored in [false, true] {
        if is_restored {
            traffic.restore_shipping(&backup, url).await.unwrap();
        }
        let pair = start_pair();
        wait_until_started(&pair, directory).await;
        traffic.publish(100).await.unwrap();
        traffic.wait_until_applied().await;
        futures_util::future::join_all(pair.map(ChildProcess::stop)).await;
    }

    let placed = by_key(traffic.placed.clone());
    assert_eq!(by_key(traffic.log(&traffic.shipping).await), placed);
    let shipped = placed.into_keys().map(|id| (id, "post".to_owned()));
    assert_eq!(by_key(traffic.log(&traffic.orders).await), by_key(shipped));
}

fn start_member(service: &str, url: &str, directory: &Path) -> ChildProcess {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command
        .args(["--exact", "kills::a_member", "--nocapture"])
        .env(SERVICE, service)
        .env(BROKER, url)
        .env(DIRECTORY, directory)
        .stdout(Stdio::null());
    ChildProcess::spawn(&mut command).unwrap()
}

async fn wait_until_started(members: &[ChildProcess], directory: &Path) {
    let has_started = |member: &ChildProcess| directory.join(member.id().to_string()).exists();
    until("the members start", async || {
        members.iter().all(has_started)
    })
    .await;
}

async fn until(what: &str, condition: impl AsyncFnMut() -> bool) {
    let wait = Wait::at_most(Duration::from_secs(180)).every(Duration::from_millis(50));
    wait.until(what, condition).await;
}

fn by_key(entries: impl IntoIterator<Item = Entry>) -> BTreeMap<String, Vec<String>> {
    let mut keys = BTreeMap::<_, Vec<_>>::new();
    for (key, value) in entries {
        keys.entry(key).or_default().push(value);
    }
    keys
}

/// Writes events to the outbox of `orders`, from which its members send them, and reads both services' logs.
struct Traffic {
    /// Distinguishes this run's order ids from those of earlier runs, whose events may still be on the broker.
    prefix: String,
    publisher: RelayBus<SqliteStore>,
    orders: SqliteStore,
    shipping: SqliteStore,
    placed: Vec<Entry>,
}

impl Traffic {
    async fn new(directory: &Path) -> Result<Self> {
        // Each service creates its tables when it starts.
        let wire = || Arc::new(Wire::default().endpoint());
        orders::Service::start(directory, wire())
            .await?
            .stop()
            .await?;
        shipping::Service::start(directory, wire())
            .await?
            .stop()
            .await?;
        let orders = SqliteStore::open(directory.join("orders.db")).await?;
        let shipping = SqliteStore::open(directory.join("shipping.db")).await?;
        for store in [&orders, &shipping] {
            let bus = RelayBus::builder(store.clone()).build()?;
            bus.transaction(async |tx| -> Result {
                let create = "CREATE TABLE log (order_id TEXT NOT NULL, value TEXT NOT NULL)";
                sqlx::query(create).execute(&mut **tx).await?;
                Ok(())
            })
            .await?;
        }
        let publisher = orders::builder(orders.clone(), wire()).route(orders::route());
        Ok(Self {
            prefix: format!("{}-", directory.file_name().unwrap().display()),
            publisher: publisher.build()?,
            orders,
            shipping,
            placed: Vec::new(),
        })
    }

    /// Publishes numbered events, ten per transaction. Each 100 consecutive events share five new keys.
    async fn publish(&mut self, count: usize) -> Result {
        for _ in 0..count / 10 {
            let first = self.placed.len();
            self.placed.extend((first..first + 10).map(|number| {
                let order_id = format!("{}{}-{}", self.prefix, number / 100, number % 5);
                (order_id, number.to_string())
            }));
            let (bus, entries) = (&self.publisher, &self.placed[first..]);
            bus.transaction(async |tx| -> Result {
                for (order_id, product) in entries.iter().cloned() {
                    bus.publish(tx, OrderPlaced { order_id, product }).await?;
                }
                Ok(())
            })
            .await?;
        }
        Ok(())
    }

    /// Follows the manual's steps for a restore, while no member runs.
    async fn restore_shipping(&mut self, backup: &Path, url: &str) -> Result {
        let file = self.shipping.path().to_owned();
        self.shipping.parts().backend.close().await?;
        std::fs::rename(backup, &file)?;
        self.shipping = SqliteStore::open(file).await?;
        if url.starts_with("amqp") {
            let mut handlers = self.publisher.handlers().into_iter().map(|one| one.id);
            let handler = handlers.find(|id| id.is_route()).ok_or("no route")?;
            let (admin, since) = (self.publisher.admin(), Some(Timestamp::EPOCH));
            let plan = admin.plan(Action::BackfillAgain { handler, since }).await?;
            admin.act(plan, &Actor::new("maria"), "a restore").await?;
        }
        Ok(())
    }

    async fn wait_until_applied(&self) {
        let keys = by_key(self.placed.clone()).len();
        until("every event is applied", async || {
            self.log(&self.shipping).await.len() >= self.placed.len()
                && self.log(&self.orders).await.len() >= keys
        })
        .await;
    }

    /// Returns the events of this run that a service has applied, in that order.
    async fn log(&self, store: &SqliteStore) -> Vec<Entry> {
        let query = "SELECT order_id, value FROM log WHERE instr(order_id, ?) = 1 ORDER BY rowid";
        let mut reader = store.reader().await.unwrap();
        let rows = sqlx::query_as(query).bind(&self.prefix);
        rows.fetch_all(&mut *reader).await.unwrap()
    }
}

/// The program of a member, which runs until its standard input ends. It does nothing in an ordinary test run.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member() -> Result {
    let [Some(service), Some(url), Some(directory)] = [SERVICE, BROKER, DIRECTORY].map(variable)
    else {
        return Ok(());
    };
    let directory = Path::new(&directory);
    let store = SqliteStore::open(directory.join(format!("{service}.db"))).await?;
    let transport = broker::transport(&url, &service).await?;
    let builder = if service == "orders" {
        let builder = orders::builder(store, transport).route(orders::route());
        builder.handlers(handlers![log_shipped])
    } else {
        shipping::builder(store, transport).handlers(handlers![log_placed])
    };
    let bus = builder.build()?;
    bus.start().await?;
    std::fs::write(directory.join(std::process::id().to_string()), "")?;
    std::io::read_to_string(std::io::stdin())?;
    bus.stop().await?;
    Ok(())
}

#[consumer(OrderPlaced, id = "test.log_placed", transactional)]
async fn log_placed(event: OrderPlaced, tx: &mut SqliteTransaction) -> Result {
    append(tx, (event.order_id, event.product)).await
}

#[consumer(OrderShipped, id = "test.log_shipped", transactional)]
async fn log_shipped(event: OrderShipped, tx: &mut SqliteTransaction) -> Result {
    append(tx, (event.order_id, event.carrier)).await
}

async fn append(tx: &mut SqliteTransaction, (order_id, value): Entry) -> Result {
    let insert = sqlx::query("INSERT INTO log VALUES (?, ?)");
    insert.bind(order_id).bind(value).execute(&mut **tx).await?;
    Ok(())
}
