//! Shared helpers: a temporary database for each test, and stores on it.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use futures_util::TryStreamExt;
use mongodb::bson::{Document, doc};
use mongodb::options::{ClientOptions, ServerAddress};
use mongodb::{Client, Collection, Database};
use relaybus::bus::RelayBusBuilder;
use relaybus::store::operate::{Change, Step};
use relaybus::store::{Completed, EventStore, RunPart, Turn};
use relaybus::{Error, RelayBus, Result};
use relaybus_servers::mongodb::SERVICE;
use relaybus_servers::wait::Wait;
use relaybus_stores::mongodb::{MongoOptions, MongoStore};
pub use relaybus_testing::store_suite::kit::{
    Draft, LEASE, Worker, after_the_lease, again, append, append_in, at, batch, begin,
    dead_lettered, event, handler, ids, sorted_ids,
};

use crate::proxy::Proxy;

/// The timeout for anything that a test waits for.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(50);

pub fn url() -> &'static str {
    static URL: LazyLock<&str> = LazyLock::new(|| {
        if let Some(cluster) = crate::sharded::for_the_contract() {
            return cluster.url().leak();
        }
        SERVICE.shared().unwrap().leak()
    });
    &URL
}

/// A bus that subscribes nothing, because a subscription would wait for the open transactions of other tests.
pub fn unsubscribed<S: EventStore>(store: S) -> RelayBusBuilder<S> {
    RelayBus::builder(store).durable_subscriptions(false)
}

/// A temporary database, which is deleted when this value is dropped.
pub struct Place {
    pub url: String,
    pub name: String,
}

impl Place {
    pub fn new() -> Self {
        Self::at(url())
    }

    pub fn at(url: &str) -> Self {
        Self {
            url: url.to_owned(),
            name: format!("relaybus_test_{:016x}", fastrand::u64(..)),
        }
    }

    pub fn options(&self) -> MongoOptions {
        MongoOptions::new().database(&self.name)
    }

    /// Opens and sets up a store that has its own client.
    pub async fn store(&self) -> Arc<MongoStore> {
        let store = self.options().connect(&self.url).await.unwrap();
        store.setup().await.unwrap();
        Arc::new(store)
    }

    /// Opens and sets up a store behind a proxy, and clears the proxy's record of commands.
    pub async fn proxied(&self) -> (Arc<MongoStore>, Proxy) {
        let (client, proxy) = proxied_client(&self.url).await;
        let store = self.options().with_client(client).unwrap();
        store.setup().await.unwrap();
        proxy.take();
        (Arc::new(store), proxy)
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let dropped = async {
            let client = Client::with_uri_str(&self.url).await.unwrap();
            // Without a timeout, a transaction that the test left open would block this command for a minute.
            let command = doc! { "dropDatabase": 1, "maxTimeMS": 5_000 };
            drop(client.database(&self.name).run_command(command).await);
        };
        std::thread::scope(|scope| {
            scope.spawn(|| {
                tokio::runtime::Builder::new_current_thread()
                    .enable_all()
                    .build()
                    .unwrap()
                    .block_on(dropped)
            });
        });
    }
}

/// A client that reaches the primary through a proxy.
pub async fn proxied_client(url: &str) -> (Client, Proxy) {
    let mut options = ClientOptions::parse(url).await.unwrap();
    let admin = Client::with_options(options.clone())
        .unwrap()
        .database("admin");
    let primary = match &options.hosts[..] {
        [only] => only.to_string(),
        _ => admin
            .run_command(doc! { "hello": 1 })
            .await
            .unwrap()
            .get_str("me")
            .unwrap()
            .to_owned(),
    };
    let proxy = Proxy::start(primary, admin).await;
    options.hosts = vec![ServerAddress::parse(&proxy.address).unwrap()];
    options.app_name = Some(proxy.address.clone());
    options.direct_connection = Some(true);
    // After the proxy injects a "not primary" error, the driver stalls until its next server check, so check often.
    options.heartbeat_freq = Some(Duration::from_millis(500));
    (Client::with_options(options).unwrap(), proxy)
}

pub fn collection(store: &MongoStore, name: &str) -> Collection<Document> {
    store.db().collection(name)
}

pub async fn count(store: &MongoStore, name: &str) -> u64 {
    collection(store, name)
        .count_documents(doc! {})
        .await
        .unwrap()
}

/// Creates events with new random ids.
pub fn fresh(count: usize) -> impl Iterator<Item = Draft> {
    (0..count).map(|_| event(&format!("{:016x}", fastrand::u64(..))).fresh())
}

/// Returns a completion for each delivery that a dispatch cycle has claimed.
pub fn completions(turn: &Turn) -> Vec<Completed> {
    let mut all = Vec::new();
    for run in &turn.runs {
        all.extend(
            run.deliveries
                .iter()
                .map(|one| Completed::new(one.lease.clone(), RunPart::Continues)),
        );
        all.last_mut().unwrap().part = RunPart::Last;
    }
    all
}

/// Builds an admin action that applies only `change`.
pub fn step(change: Change) -> Step {
    Step {
        plan: format!("{:032x}", fastrand::u128(..)),
        steps_before: 0,
        body: "{}".to_owned(),
        changes: vec![(change, at(10))],
        is_last: true,
        now: at(10),
    }
}

/// Runs `work` under the server's profiler. Also returns how many index entries or documents its queries examined,
/// whichever is greater.
pub async fn profiled<T>(db: &Database, work: impl Future<Output = T>) -> (T, i32) {
    let profile = db.collection::<Document>("system.profile");
    profile.drop().await.unwrap();
    db.run_command(doc! { "profile": 2 }).await.unwrap();
    let answer = work.await;
    db.run_command(doc! { "profile": 0 }).await.unwrap();
    let queries: Vec<Document> = profile
        .find(doc! { "op": { "$in": ["command", "query"] } })
        .await
        .unwrap()
        .try_collect()
        .await
        .unwrap();
    let sum = |name| {
        queries
            .iter()
            .map(|query| query.get_i32(name).unwrap_or(0))
            .sum::<i32>()
    };
    (answer, sum("keysExamined").max(sum("docsExamined")))
}

pub async fn until(what: &str, is_so: impl AsyncFnMut() -> bool) {
    Wait::at_most(WAIT_TIMEOUT).until(what, is_so).await;
}

/// Retries a call until it succeeds. Every error must be transient.
pub async fn repeated<T>(mut call: impl AsyncFnMut() -> Result<T>) -> T {
    let mut value = None;
    until("the call succeeds", async || {
        value = call().await.inspect_err(expect_passing).ok();
        value.is_some()
    })
    .await;
    value.unwrap()
}

pub fn expect_passing(error: &Error) {
    assert!(
        matches!(
            error,
            Error::Store {
                retryable: true,
                ..
            } | Error::SerializationFailure { .. }
        ),
        "{error:?}"
    );
}
