//! A store behind PgBouncer that receives its wake-ups on a direct connection.

use std::sync::Arc;

use relaybus::store::EventStore;
use relaybus::{DispatcherOptions, Envelope, Event, Handler, RelayBus};
use relaybus_servers::wait::until;
use relaybus_servers::{Folder, Proxy, cluster::Cluster, postgres};
use relaybus_stores::PostgresStore;
use relaybus_stores::postgres::{PostgresStoreBuilder, WakeUpMode};
use sqlx::{AssertSqlSafe, Executor, PgPool};
use tokio::sync::{Semaphore, watch};

use crate::kit::{self, Schema, connect};
use crate::log::Warnings;
use crate::pooled::{self, IGNORING};

const UNAVAILABLE: &str = "could not connect to the `listen_url`";

#[derive(Event, serde::Serialize, serde::Deserialize)]
#[event("note.v1")]
struct Note {}

fn url(port: u16) -> String {
    let separator = if kit::url().contains('?') { '&' } else { '?' };
    format!("{}{separator}host=127.0.0.1&port={port}", kit::url())
}

fn proxy() -> Proxy {
    Proxy::start(&format!(
        "{}:{}",
        kit::options().get_host(),
        kit::options().get_port()
    ))
    .unwrap()
}

fn store(port: u16, schema: &Schema) -> PostgresStoreBuilder {
    PostgresStore::builder(url(port))
        .schema(&schema.name)
        .prepared_statements(false)
}

/// A bus whose calls last until `stop`.
struct Worker<S: EventStore> {
    bus: RelayBus<S>,
    calls: watch::Receiver<usize>,
    gate: Arc<Semaphore>,
}

impl<S: EventStore> Worker<S> {
    fn new(store: S, options: DispatcherOptions) -> Self {
        let ((count, calls), gate) = (watch::channel(0), Arc::new(Semaphore::new(0)));
        let own = gate.clone();
        let handler = Handler::new("h", move |_: Envelope<Note>, _| {
            count.send_modify(|count| *count += 1);
            let gate = own.clone();
            async move { drop(gate.acquire().await) }
        });
        let bus = RelayBus::builder(store)
            .dispatcher(options)
            .handler(handler);
        Self {
            bus: bus.build().unwrap(),
            calls,
            gate,
        }
    }

    async fn start(store: S, options: DispatcherOptions) -> Self {
        let worker = Self::new(store, options);
        worker.bus.start().await.unwrap();
        worker
    }

    async fn handles_an_event_of(&self, web: &Worker<PostgresStore>) {
        let before = *self.calls.borrow();
        web.bus.publish_detached(Note {}).await.unwrap();
        until("the call has begun", async || *self.calls.borrow() > before).await;
    }

    /// Returns the number of calls.
    async fn stop(self) -> usize {
        self.gate.close();
        assert!(self.bus.stop().await.unwrap().graceful);
        *self.calls.borrow()
    }
}

fn unpolled() -> DispatcherOptions {
    DispatcherOptions::default().poll_interval("1h").lease("6h")
}

async fn web(store: PostgresStoreBuilder) -> Worker<PostgresStore> {
    Worker::start(store.build().unwrap(), unpolled().enabled(false)).await
}

async fn assert_is_woken(store: impl EventStore, web: &Worker<PostgresStore>) {
    let worker = Worker::start(store, unpolled()).await;
    for _ in 0..4 {
        worker.handles_an_event_of(web).await;
    }
    worker.stop().await;
}

#[tokio::test]
async fn a_worker_on_any_pool_is_woken_and_only_a_worker_behind_a_pooler_connects() {
    let (schema, pooler, unused) = (Schema::new(), pooled::start(IGNORING), proxy());
    let web = web(store(pooler.port(), &schema).listen_url(url(unused.port()))).await;
    web.bus.drain().await.unwrap();
    let direct = schema.builder().listen_url(url(unused.port()));
    assert_is_woken(direct.build().unwrap(), &web).await;
    assert_eq!(unused.accepted(), 0);

    let sessions = pooled::start("pool_mode = session");
    let own = store(pooler.port(), &schema).listen_url(url(sessions.port()));
    assert_is_woken(own.build().unwrap(), &web).await;
    let pool = PgPool::connect_lazy(&url(pooler.port())).unwrap();
    let supplied = PostgresStore::with_pool(pool)
        .schema(&schema.name)
        .listen_url(kit::url());
    assert_is_woken(supplied.build().unwrap(), &web).await;
    #[cfg(feature = "sea-orm-2")]
    {
        let client: sea_orm::DatabaseConnection = web.bus.store().pool().clone().into();
        let own = store(pooler.port(), &schema).listen_url(kit::url());
        assert_is_woken(own.build().unwrap().transactions_on(client), &web).await;
    }
    web.stop().await;
}

#[tokio::test]
async fn a_wrong_address_fails_the_start_and_leaves_no_worker() {
    let (schema, pooler) = (Schema::new(), pooled::start(IGNORING));
    let folders = ["primary", "standby"].map(|name| Folder::new(name).unwrap());
    let other = Cluster::create(
        postgres::install().unwrap(),
        folders[0].path(),
        "fsync = off\n",
    )
    .unwrap();
    let _keeper = other.keeper().unwrap();
    other.start().unwrap();
    let standby = other.replica(folders[1].path()).unwrap();
    let _keeper = standby.keeper().unwrap();
    standby.start().unwrap();
    let direct = proxy();
    for (address, cause) in [
        (url(pooler.port()), "pooler in transaction mode"),
        (standby.url(), "a standby"),
        (other.url(), "another database"),
        (url(direct.port()) + "&dbname=template1", "another database"),
        (url(direct.port()) + "&dbname=absent", "a missing database"),
    ] {
        let builder = store(pooler.port(), &schema)
            .listen_url(address.replace("//postgres@", "//postgres:secret@"));
        let worker = Worker::new(builder.build().unwrap(), unpolled());
        let error = worker.bus.start().await.unwrap_err();
        assert!(error.to_string().contains(cause), "{error}");
        assert!(!format!("{error:?}{:?}", worker.bus.store()).contains("secret"));
        assert_eq!(worker.bus.admin().workers().await.unwrap(), []);
        worker.stop().await;
    }
}

#[tokio::test]
async fn a_malformed_address_or_the_polling_mode_fails_the_build() {
    let builder = |url: &str| PostgresStore::builder(kit::url()).listen_url(url);
    for wrong in [
        builder(""),
        builder("postgres://app:secret@h:port/d"),
        builder("postgres://app:secret@h/d").wake_up(WakeUpMode::Poll),
    ] {
        let error = wrong.build().unwrap_err().to_string();
        assert!(
            error.contains("`listen_url`") && !error.contains("secret"),
            "{error}"
        );
    }
}

#[tokio::test]
async fn each_outage_of_the_address_warns_once_and_cancels_no_handler() {
    let (schema, pooler, direct) = (Schema::new(), pooled::start(IGNORING), proxy());
    let (web, warnings) = (
        web(store(pooler.port(), &schema)).await,
        Warnings::collect(),
    );
    let (role, mut admin) = (&schema.name, connect().await);
    // The first outage is a rejected login, because the role does not exist yet.
    let address = format!("{}&user={role}&password=secret", url(direct.port()));
    let store = store(pooler.port(), &schema)
        .listen_url(address)
        .build()
        .unwrap();
    let worker = Worker::start(store, DispatcherOptions::default()).await;
    for outage in 1..=2 {
        let tries = direct.accepted();
        worker.handles_an_event_of(&web).await;
        until("several tries", async || direct.accepted() >= tries + 3).await;
        assert!(
            worker.bus.is_ready()
                && !worker
                    .bus
                    .store()
                    .parts()
                    .backend
                    .capabilities()
                    .reports_commits
        );
        assert_eq!(
            (warnings.count(UNAVAILABLE), warnings.count("secret")),
            (outage, 0)
        );
        let address: String = format!("`127.0.0.1:{}`", direct.port());
        assert_eq!(warnings.count(&address), outage);
        if outage == 1 {
            admin
                .execute(AssertSqlSafe(format!(
                    "CREATE ROLE {role} LOGIN PASSWORD 'secret'"
                )))
                .await
                .unwrap();
        }
        let (wake, woken) = watch::channel(());
        let _guard = worker
            .bus
            .store()
            .parts()
            .outbox
            .watch(Arc::new(move || wake.send_replace(())))
            .await;
        direct.resume();
        until("a notification arrives", async || {
            let notify = format!("SELECT pg_notify('{role}.relaybus_deliveries', '')");
            admin.execute(AssertSqlSafe(notify)).await.unwrap();
            woken.has_changed().unwrap()
        })
        .await;
        let locks = "SELECT count(*) FROM pg_locks JOIN pg_stat_activity USING (pid) WHERE usename = $1 AND locktype = 'advisory'";
        let locks: i64 = sqlx::query_scalar(locks)
            .bind(role)
            .fetch_one(&mut admin)
            .await
            .unwrap();
        assert_eq!(locks, 0);
        direct.refuse();
    }
    assert_eq!(worker.stop().await, 2);
    web.stop().await;
    admin
        .execute(AssertSqlSafe(format!("DROP ROLE {role}")))
        .await
        .unwrap();
}

#[tokio::test]
async fn only_a_store_without_the_option_is_advised_to_set_it() {
    let (schema, pooler) = (Schema::new(), pooled::start(IGNORING));
    let plain = store(pooler.port(), &schema);
    for (builder, advice) in [(plain.clone().listen_url(kit::url()), 0), (plain, 1)] {
        let lines = Warnings::down_to(tracing::Level::INFO);
        web(builder).await.stop().await;
        assert_eq!(lines.count("detected a connection pooler"), 1);
        assert_eq!(lines.count("`listen_url`"), advice);
    }
}
