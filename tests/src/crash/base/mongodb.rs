//! The crash test on MongoDB, with a dedicated replica set. A single member is killed and frozen. In a larger set, the
//! faults hit the primary and force a failover. In a sharded cluster, the shard with the test's own collections is
//! killed.

use std::path::Path;
use std::time::Duration;

use mongodb::bson::{Document, Timestamp, doc};
use mongodb::{Client, ClientSession, Collection, Database};
use relaybus::store::EventStore;
use relaybus::{BoxError, bus::RelayBusBuilder, handlers};
use relaybus_servers::mongodb::{Migrations, Mongodb, SHARDS, Sharded};
use relaybus_stores::mongodb::{MongoOptions, MongoStore};

use super::super::{Settings, features, handlers};
use super::{ADDRESS, Base, Tables, address};

const DATABASE: &str = "crash";
/// Makes MongoDB abort a killed client's transaction after three seconds. With the default of a minute, such
/// transactions would block the busiest keys for the rest of the test run.
const LIFETIME: &str = "--setParameter=transactionLifetimeLimitSeconds=3";
/// The server replaces this empty timestamp with its own, which increases with each write.
const NEXT_NUMBER: Timestamp = Timestamp {
    time: 0,
    increment: 0,
};

/// The servers of a test run.
#[derive(Debug)]
pub enum Server {
    /// A replica set.
    Set(Set),
    /// A sharded cluster.
    Cluster(Migrations, Box<Sharded>),
}

/// The replica set of a test run.
#[derive(Debug)]
pub struct Set {
    set: Mongodb,
    members: usize,
    /// A counter that selects the next kind of fault, so that even a short test run injects several kinds.
    turn: u64,
}

impl Set {
    fn harm_the_only_one(&mut self, rng: &mut fastrand::Rng) -> std::io::Result<()> {
        if self.turn.is_multiple_of(2) {
            return self.set.restart(0);
        }
        self.set.process(0).freeze()?;
        std::thread::sleep(MongoStore::LEASE + Duration::from_millis(rng.u64(..1000)));
        self.set.process(0).thaw()
    }

    fn fail_over(&mut self) -> std::io::Result<()> {
        let old = self.set.primary()?;
        match self.turn % 3 {
            0 => self.lose_writes_of(old),
            1 => {
                // When the frozen member resumes, it still believes that it is the primary.
                self.set.process(old).freeze()?;
                self.set.primary()?;
                self.set.process(old).thaw()
            }
            _ => self.set.step_down(old),
        }
    }

    /// Kills the primary while it has unreplicated writes, which it rolls back when it rejoins.
    fn lose_writes_of(&mut self, old: usize) -> std::io::Result<()> {
        let others = (0..self.members).filter(|member| *member != old);
        // Kill the secondaries. If only frozen, they would later read the primary's writes from their sockets.
        others
            .clone()
            .for_each(|member| self.set.process(member).kill());
        std::thread::sleep(Duration::from_secs(1));
        self.set.process(old).kill();
        for member in others {
            self.set.process(member).restart()?;
        }
        self.set.primary()?;
        self.set.restart(old)
    }
}

async fn create_cluster(folder: &Path, seed: u64) -> Result<Server, BoxError> {
    let cluster = Sharded::start_with(&[LIFETIME])?;
    std::fs::write(folder.join(ADDRESS), cluster.url())?;
    let admin = connect(folder).await?.client().database("admin");
    admin
        .run_command(doc! { "enableSharding": DATABASE, "primaryShard": SHARDS[0] })
        .await?;
    create_collections(folder).await?;
    MongoStore::open(folder, seed).await?.setup().await?;
    cluster.shard_store(DATABASE)?;
    cluster.slow_down(20)?;
    Ok(Server::Cluster(
        cluster.migrate(DATABASE),
        Box::new(cluster),
    ))
}

async fn create_collections(folder: &Path) -> Result<(), BoxError> {
    let database = connect(folder).await?;
    database.create_collection("business").await?;
    Ok(database.create_collection("effects").await?)
}

async fn connect(folder: &Path) -> Result<Database, BoxError> {
    Ok(Client::with_uri_str(address(folder)?)
        .await?
        .database(DATABASE))
}

fn collection(session: &ClientSession, name: &str) -> Collection<Document> {
    session.client().database(DATABASE).collection(name)
}

async fn all(database: &Database, name: &str) -> Result<Vec<Document>, BoxError> {
    let (collection, mut all) = (database.collection(name), Vec::new());
    let mut cursor = collection.find(doc! {}).sort(doc! { "number": 1 }).await?;
    while cursor.advance().await? {
        all.push(cursor.deserialize_current()?);
    }
    Ok(all)
}

impl Base for MongoStore {
    const NAME: &'static str = "mongodb";
    type Connection = ClientSession;
    type Server = Server;
    const MAX_TAKEOVER: Option<Duration> = None;
    // The store's commands time out after a third of the lease. Use a longer lease, because up to three MongoDB servers
    // slow this machine down.
    const LEASE: Duration = Duration::from_secs(4);
    const POLL: Duration = Duration::from_secs(1);
    const CONFLICTS: bool = true;

    async fn create(folder: &Path, settings: &Settings) -> Result<Server, BoxError> {
        if settings.is_sharded {
            return create_cluster(folder, settings.seed).await;
        }
        let set = Mongodb::replica_set_with(settings.servers, &[LIFETIME])?;
        // Shorten the driver's timeouts, which by default take twenty seconds to detect a frozen server.
        let url = format!(
            "{}&heartbeatFrequencyMS=1000&connectTimeoutMS=4000",
            set.url()
        );
        std::fs::write(folder.join(ADDRESS), url)?;
        create_collections(folder).await?;
        Ok(Server::Set(Set {
            set,
            members: settings.servers,
            turn: settings.seed,
        }))
    }

    fn restart(server: &mut Server, rng: &mut fastrand::Rng) -> Result<bool, BoxError> {
        let server = match server {
            Server::Set(set) => set,
            Server::Cluster(_, cluster) => {
                cluster.shard(0).restart(0)?;
                cluster.shard(0).primary()?;
                return Ok(true);
            }
        };
        server.turn = server.turn.wrapping_add(1);
        match server.members {
            1 => server.harm_the_only_one(rng)?,
            _ => server.fail_over()?,
        }
        server.set.primary()?;
        Ok(true)
    }

    async fn open(folder: &Path, seed: u64) -> Result<Self, BoxError> {
        let options = MongoOptions::new()
            .database(DATABASE)
            .scheduling(features(seed).scheduling)
            .timers(features(seed).timers)
            .takeover_margin(Duration::from_millis(200))
            .completion_history(seed.is_multiple_of(3));
        Ok(options.connect(address(folder)?).await?)
    }

    fn ledger(builder: RelayBusBuilder<Self>) -> RelayBusBuilder<Self> {
        builder.handlers(handlers![handlers::mongodb_ledger])
    }

    fn connection(tx: &mut Self::Transaction) -> &mut ClientSession {
        tx
    }

    async fn savepoint(_: &mut ClientSession, _: &'static str) -> Result<bool, BoxError> {
        Ok(false)
    }

    async fn business(
        tx: &mut ClientSession,
        name: &str,
        key: Option<&str>,
    ) -> Result<(), BoxError> {
        let rows = collection(tx, "business");
        if rows
            .find_one(doc! { "_id": name })
            .session(&mut *tx)
            .await?
            .is_none()
        {
            let row = doc! { "_id": name, "number": NEXT_NUMBER, "name": name, "key": key };
            rows.insert_one(row).session(tx).await?;
        }
        Ok(())
    }

    async fn effect(
        tx: &mut ClientSession,
        name: &str,
        key: Option<&str>,
        process: u32,
    ) -> Result<(), BoxError> {
        let row = doc! { "number": NEXT_NUMBER, "name": name, "key": key, "process": process };
        collection(tx, "effects")
            .insert_one(row)
            .session(tx)
            .await?;
        Ok(())
    }

    async fn sessions(&self, _: &Path) -> Result<u64, BoxError> {
        Ok(all(self.db(), "relaybus_sessions")
            .await?
            .len()
            .try_into()?)
    }

    async fn tables(folder: &Path) -> Result<Tables, BoxError> {
        let database = connect(folder).await?;
        let mut tables = Tables {
            integrity: "ok".to_owned(),
            ..Tables::default()
        };
        for (name, rows) in [
            ("business", &mut tables.rows),
            ("effects", &mut tables.effects),
        ] {
            for row in all(&database, name).await? {
                let key = row.get_str("key").ok().map(str::to_owned);
                rows.push((row.get_str("name")?.to_owned(), key));
            }
        }
        let mut unfinished = 0;
        for document in all(&database, "relaybus_outbox").await? {
            unfinished += i64::from(document.contains_key("l"));
        }
        let sessions = all(&database, "relaybus_sessions")
            .await?
            .len()
            .try_into()?;
        tables.left = vec![
            ("deliveries".to_owned(), unfinished),
            ("sessions".to_owned(), sessions),
        ];
        Ok(tables)
    }
}
