//! What readiness and the overview say about an outdated password, a busy pool and a lock that concerns no handler.

use std::sync::Arc;
use std::time::Duration;

use relaybus::admin::{Admin, Need, NeedKind};
use relaybus::clock::Timestamp;
use relaybus::store::EventStore;
use relaybus::{
    AnyTransaction, DispatcherOptions, Envelope, Event, Handler, RelayBus, consumer, handlers,
};
use relaybus_servers::wait::until;
use relaybus_servers::{Folder, Started, cluster, postgres};
use relaybus_stores::PostgresStore;
use serde::{Deserialize, Serialize};
use sqlx::postgres::{PgConnectOptions, PgPoolOptions};
use sqlx::{Connection, PgConnection, PgPool};
use tokio::sync::Semaphore;

#[derive(Event, Serialize, Deserialize)]
#[event("job.v1")]
struct Job {}

#[consumer(Job, id = "ledger", transactional)]
async fn ledger(_: &Job, _: &mut AnyTransaction) {}

/// A server that asks the role `app` for its password, which is `old`.
struct Server {
    started: Started,
    _rules: Folder,
}

impl Server {
    async fn start() -> Self {
        let folder = Folder::new("login").unwrap();
        let rules = folder.path().join("hba");
        std::fs::write(
            &rules,
            "host all app 127.0.0.1/32 password\nhost all all 127.0.0.1/32 trust\n",
        )
        .unwrap();
        cluster::own(folder.path()).unwrap();
        let settings = format!("fsync = off\nhba_file = '{}'\n", rules.display());
        let server = Self {
            started: postgres::with_settings(&settings).unwrap(),
            _rules: folder,
        };
        server
            .run("CREATE ROLE app LOGIN SUPERUSER PASSWORD 'old'")
            .await;
        server
    }

    async fn run(&self, sql: &'static str) -> PgConnection {
        let mut connection = PgConnection::connect(self.started.address()).await.unwrap();
        sqlx::raw_sql(sql).execute(&mut connection).await.unwrap();
        connection
    }

    fn login(&self, password: &str) -> PgConnectOptions {
        let options: PgConnectOptions = self.started.address().parse().unwrap();
        options.username("app").password(password)
    }

    fn store(&self) -> PostgresStore {
        PostgresStore::builder(self.started.address())
            .build()
            .unwrap()
    }
}

fn worker(pool: &PgPool) -> RelayBus<PostgresStore> {
    let store = PostgresStore::with_pool(pool.clone()).build().unwrap();
    let options = DispatcherOptions::default().poll_interval("100ms");
    RelayBus::builder(store)
        .dispatcher(options)
        .handlers(handlers![ledger])
        .build()
        .unwrap()
}

async fn publish(bus: &RelayBus<PostgresStore>, count: usize) {
    for _ in 0..count {
        bus.publish_detached(Job {}).await.unwrap();
    }
}

async fn until_handled(bus: &RelayBus<PostgresStore>) {
    until("every event is handled", async || {
        let left = bus.statistics().await.unwrap();
        left.pending + left.processing + left.dead == 0
    })
    .await;
}

async fn needs(admin: &Admin) -> Vec<Need> {
    admin.overview().await.unwrap().needs
}

/// Another worker handles the events meanwhile. Recovery does not need a new event.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_is_reported_unhealthy_until_its_outdated_password_is_replaced() {
    let server = Server::start().await;
    // The pool keeps no connection, like one that has been idle for a while.
    let pool = PgPoolOptions::new().after_release(|_, _| Box::pin(async { Ok(false) }));
    let pool = pool.connect_lazy_with(server.login("old"));
    let (stale, admin) = (worker(&pool), Admin::over(server.store()));
    stale.start().await.unwrap();
    publish(&stale, 1).await;
    until_handled(&stale).await;
    until("the pool is empty", async || pool.size() == 0).await;
    let id = admin.workers().await.unwrap().remove(0).id;
    server.run("ALTER ROLE app PASSWORD 'new'").await;
    let fresh = worker(&PgPool::connect_lazy_with(server.login("new")));
    let is_named = async || {
        needs(&admin).await.first().is_some_and(|need| {
            need.kind == NeedKind::Impaired
                && need.headline.contains(&id)
                && need.detail.contains("rejected the login")
        })
    };

    publish(&fresh, 100).await;
    until("the only worker is named", is_named).await;
    let health = stale.health().await;
    assert!(!health.ready && stale.is_alive());
    assert!(
        health.problems.concat().contains("rejected the login"),
        "{health:?}"
    );

    fresh.start().await.unwrap();
    publish(&fresh, 100).await;
    until_handled(&fresh).await;
    assert!(fresh.is_ready() && !stale.is_ready() && is_named().await);

    pool.set_connect_options(server.login("new"));
    until("the worker has recovered", async || {
        stale.is_ready() && needs(&admin).await.is_empty()
    })
    .await;
    fresh.stop().await.unwrap();
    publish(&stale, 20).await;
    until_handled(&stale).await;
    stale.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_overview_names_a_worker_that_renews_its_lease_but_cannot_write_its_status() {
    let server = Server::start().await;
    let bus = worker(&PgPool::connect_lazy_with(server.login("old")));
    bus.start().await.unwrap();
    publish(&bus, 1).await;
    until_handled(&bus).await;
    server
        .run(
            r#"LOCK relaybus_reports;
    UPDATE relaybus_reports SET body = regexp_replace(body, '"seenAt":\d+', '"seenAt":0');
    ALTER TABLE relaybus_reports ADD CHECK (false) NOT VALID"#,
        )
        .await;
    let needs = needs(&bus.admin()).await;
    assert!(
        needs
            .iter()
            .any(|need| need.detail.contains("has not written a report")),
        "{needs:?}"
    );
    bus.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_passes_the_readiness_check_while_the_pool_is_busy() {
    let server = Server::start().await;
    let pool = PgPoolOptions::new()
        .max_connections(1)
        .acquire_timeout(Duration::from_secs(2));
    let pool = pool.connect_lazy_with(server.login("old"));
    let bus = worker(&pool);
    bus.start().await.unwrap();
    bus.until_idle().await.unwrap();
    let taken = pool.acquire().await.unwrap();
    publish(&bus, 1).await;
    until(
        "the worker is ready although the pool has timed out",
        async || {
            let health = bus.health().await;
            health.ready && health.problems.concat().contains("no pooled connection")
        },
    )
    .await;
    drop(taken);
    until_handled(&bus).await;
    assert_eq!(bus.health().await.problems, [""; 0]);
    bus.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unrelated_lock_is_not_blamed_for_full_slots() {
    let server = Server::start().await;
    server.run("CREATE TABLE payroll AS SELECT 1 AS id").await;
    let _holder = server.run("BEGIN; UPDATE payroll SET id = 2").await;
    let mut waiter = server.run("").await;
    tokio::spawn(async move {
        sqlx::query("UPDATE payroll SET id = 3")
            .execute(&mut waiter)
            .await
    });
    let gate = Arc::new(Semaphore::new(0));
    let calls = gate.clone();
    let mail = Handler::new("mail", move |_: Envelope<Job>, _| {
        let calls = calls.clone();
        async move {
            if let Ok(permit) = calls.acquire().await {
                permit.forget();
            }
        }
    });
    let bus = RelayBus::builder(server.store())
        .handler(mail)
        .build()
        .unwrap();
    bus.start().await.unwrap();
    publish(&bus, 20).await;
    let admin = bus.admin();
    let store = &*bus.store().parts().admin;
    until(
        "a worker with full slots has no problem beside the lock",
        async || {
            publish(&bus, 1).await;
            gate.add_permits(1);
            let report = async || admin.workers().await.unwrap().remove(0).report.unwrap();
            let before = report().await;
            let is_locked = !store.held_locks(Timestamp::EPOCH).await.unwrap().is_empty();
            is_locked
                && needs(&admin).await.is_empty()
                && before.running == before.slots
                && report().await == before
        },
    )
    .await;
    gate.close();
    bus.stop().await.unwrap();
}
