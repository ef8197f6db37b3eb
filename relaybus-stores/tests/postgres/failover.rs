//! Workers that keep running through a failover to a standby that lacks the last commits.
//!
//! To lose commits, a test promotes the standby early and redirects clients to it later. The tests in `matrix` run only
//! before a release.

use std::sync::{Arc, Mutex};

use futures_util::future::BoxFuture;
use relaybus::store::EventStore;
use relaybus::transport::{Inbox, SendRequest, Transport};
use relaybus::{
    AnyTransaction, DispatcherOptions, Error, RelayBus, Result, Route, State, consumer, handlers,
};
use relaybus_servers::pgbouncer::Pooler;
use relaybus_servers::wait::until;
use relaybus_servers::{Proxy, postgres};
use relaybus_stores::PostgresStore;
use sqlx::postgres::{PgConnectOptions, PgPool, PgPoolOptions};
use tokio::sync::watch;

use crate::outage::Server;

/// Records each committed completion, and each write that counts an attempt.
const JOURNAL: &str = "CREATE FUNCTION journal() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$ BEGIN
      INSERT INTO effects (name, key)
      SELECT CASE TG_OP WHEN 'DELETE' THEN payload->>'number' ELSE 'failed' END, '' FROM relaybus_events WHERE id = OLD.event_id;
      RETURN NULL;
    END $$;
    CREATE TRIGGER completed AFTER DELETE ON relaybus_deliveries FOR EACH ROW EXECUTE FUNCTION journal();
    CREATE TRIGGER failed AFTER UPDATE ON relaybus_deliveries FOR EACH ROW WHEN (NEW.attempts > 0) EXECUTE FUNCTION journal()";
/// The number of the event that the new primary lacks.
const LOST: u32 = 7;

#[derive(relaybus::Event, serde::Serialize, serde::Deserialize)]
#[event("failover.changed.v1", key = key)]
struct Changed {
    key: String,
    number: u32,
}

#[derive(Default)]
struct Calls {
    began: Mutex<Vec<u32>>,
    /// A handler call blocks until this value exceeds its event's number.
    gate: watch::Sender<u32>,
}

impl Calls {
    async fn call(&self, number: u32) {
        self.began.lock().unwrap().push(number);
        self.gate
            .subscribe()
            .wait_for(|gate| number < *gate)
            .await
            .unwrap();
    }

    async fn fail_if_lost(&self, number: u32) -> Result {
        self.call(number).await;
        match number {
            LOST => Err(Error::store_retryable("the call failed", "on purpose")),
            _ => Ok(()),
        }
    }

    fn all(&self) -> Vec<u32> {
        self.began.lock().unwrap().clone()
    }

    /// Unblocks the handler calls for earlier events, and waits until the call for event `number` starts.
    async fn run_to(&self, number: u32) {
        self.gate.send_replace(number);
        until("the call begins", async || self.all().contains(&number)).await;
    }
}

struct Broker(Arc<Calls>);

impl Transport for Broker {
    fn name(&self) -> &str {
        "broker"
    }

    fn publish<'a>(&'a self, request: SendRequest<'a>) -> BoxFuture<'a, Result> {
        Box::pin(async move {
            for event in request.events {
                let event: Changed = serde_json::from_str(event.payload.as_str()).unwrap();
                self.0.call(event.number).await;
            }
            Ok(())
        })
    }

    fn subscribe<'a>(&'a self, _: &'a [String], _: Inbox) -> BoxFuture<'a, Result> {
        self.connect()
    }

    fn is_ready(&self) -> bool {
        true
    }

    fn close(&self) -> BoxFuture<'_, Result> {
        self.connect()
    }

    fn force_close(&self) {}
}

#[consumer(Changed, id = "plain")]
async fn plain(event: &Changed, calls: State<Calls>) {
    calls.call(event.number).await;
}

#[consumer(Changed, id = "batch", batch = 2)]
async fn batch(events: &[Changed], calls: State<Calls>) {
    for event in events {
        calls.call(event.number).await;
    }
}

#[consumer(Changed, id = "retries")]
async fn retries(event: &Changed, calls: State<Calls>) -> Result {
    calls.fail_if_lost(event.number).await
}

#[consumer(Changed, id = "gives-up", retry(attempts = 1))]
async fn gives_up(event: &Changed, calls: State<Calls>) -> Result {
    calls.fail_if_lost(event.number).await
}

#[consumer(Changed, id = "single", transactional)]
async fn single(event: &Changed, _: &mut AnyTransaction, calls: State<Calls>) {
    calls.call(event.number).await;
}

#[consumer(Changed, id = "bulk", transactional, batch = 2)]
async fn bulk(events: &[Changed], _: &mut AnyTransaction, calls: State<Calls>) {
    for event in events {
        calls.call(event.number).await;
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Form {
    Plain,
    Batch,
    Route,
    Retry,
    DeadLetter,
    Transactional,
    TransactionalBatch,
}

/// A primary server behind an address that the test can redirect, optionally through PgBouncer.
struct Site {
    pooler: Option<Pooler>,
    proxy: Proxy,
    primary: Server,
    calls: Arc<Calls>,
}

fn address(server: &Server) -> String {
    format!("127.0.0.1:{}", server.options().get_port())
}

impl Site {
    async fn new(is_pooled: bool) -> Self {
        let primary = Server::start().await;
        let store = primary.store().completion_history(true).build().unwrap();
        store.setup().await.unwrap();
        primary.run(JOURNAL).await;
        let proxy = Proxy::start(&address(&primary)).unwrap();
        let pooler = is_pooled.then(|| {
            let (program, folder) = (
                postgres::install_pooler().unwrap(),
                primary.folder().join("pooler"),
            );
            let settings = "ignore_startup_parameters = extra_float_digits";
            Pooler::start(&program, &folder, ("127.0.0.1", proxy.port()), settings).unwrap()
        });
        Self {
            pooler,
            proxy,
            primary,
            calls: Arc::default(),
        }
    }

    fn options(&self) -> PgConnectOptions {
        let port = self.pooler.as_ref().map_or(self.proxy.port(), Pooler::port);
        self.primary.options().port(port)
    }

    fn store(&self) -> PostgresStore {
        PostgresStore::with_options(self.options()).build().unwrap()
    }

    /// A pool that reconnects for every use, so it reaches the new primary before the dispatcher's connection does.
    fn pool(&self) -> PgPool {
        let pool = PgPoolOptions::new().after_release(|_, _| Box::pin(async { Ok(false) }));
        pool.connect_lazy_with(self.options())
    }

    /// Builds a bus whose lease outlasts the test, so that lease expiry cannot hide a claim that was never released.
    fn bus<S: EventStore>(&self, store: S, form: Form) -> RelayBus<S> {
        println!("{form:?}, pooled: {}", self.pooler.is_some());
        let bus = RelayBus::builder(store)
            .setup_store(false)
            .dispatcher(
                DispatcherOptions::default()
                    .poll_interval("200ms")
                    .lease("5m"),
            )
            .provide_shared(Arc::clone(&self.calls));
        let bus = match form {
            Form::Plain => bus.handlers(handlers![plain]),
            Form::Batch => bus.handlers(handlers![batch]),
            Form::Retry => bus.handlers(handlers![retries]),
            Form::DeadLetter => bus.handlers(handlers![gives_up]),
            Form::Transactional => bus.handlers(handlers![single]),
            Form::TransactionalBatch => bus.handlers(handlers![bulk]),
            Form::Route => bus
                .transport(Arc::new(Broker(Arc::clone(&self.calls))))
                .source("shop")
                .route(Route::to("broker", "changes").event::<Changed>()),
        };
        bus.build().unwrap()
    }

    /// Starts a worker on four events of one key, and waits for its first call.
    async fn start<S: EventStore>(&self, store: S, form: Form) -> RelayBus<S> {
        let bus = self.bus(store, form);
        for number in 0..4 {
            publish(&bus, number).await;
        }
        bus.start().await.unwrap();
        self.calls.run_to(0).await;
        bus
    }

    fn promote_standby(&self) -> Server {
        tokio::task::block_in_place(|| {
            let standby = Server::replica_of(&self.primary);
            standby.cluster.promote().unwrap();
            standby
        })
    }

    fn move_to(&self, server: &Server) {
        self.proxy.redirect(&address(server));
        self.proxy.cut();
    }

    /// Lets all calls return, and returns the journal of `server` once it has nothing left to do.
    async fn finish<S: EventStore>(&self, bus: RelayBus<S>, server: &Server) -> String {
        self.calls.gate.send_replace(u32::MAX);
        let left = "SELECT count(*) FROM relaybus_deliveries WHERE NOT dead";
        until("no delivery is left", async || {
            server.value(left).await == "0"
        })
        .await;
        bus.stop().await.unwrap();
        server
            .value("SELECT string_agg(name, ' ' ORDER BY number) FROM effects")
            .await
    }
}

async fn publish<S: EventStore>(bus: &RelayBus<S>, number: u32) {
    let key = "k".to_owned();
    bus.publish_detached(Changed { key, number }).await.unwrap();
}

/// The completions of the first two events are lost while the third one runs.
async fn lose_completions(site: &Site, form: Form) {
    let bus = site.start(site.store(), form).await;
    let new = site.promote_standby();
    site.calls.run_to(2).await;
    let completed = "SELECT count(*) FROM effects";
    until("two are completed", async || {
        site.primary.value(completed).await == "2"
    })
    .await;
    site.move_to(&new);
    assert_eq!(site.finish(bus, &new).await, "0 1 2 3");
    let calls = site.calls.all();
    assert!(calls.ends_with(&[0, 1, 2, 3]), "{calls:?}");
}

/// The failover loses an event while its handler runs. The new primary reuses its row's id and position for a new
/// event.
async fn lose_running_event(site: &Site, form: Form) {
    let bus = site.bus(site.store(), form);
    bus.start().await.unwrap();
    site.primary.until_a_session_is_open().await;
    let new = site.promote_standby();
    let mut rows = Vec::new();
    for (server, number) in [(&site.primary, LOST), (&new, 0)] {
        server.run("SELECT setval('relaybus_numbers', 1000)").await;
        publish(&site.bus(server.store().build().unwrap(), form), number).await;
        rows.push(
            server
                .value("SELECT (ctid, id, claims) FROM relaybus_deliveries")
                .await,
        );
    }
    assert_eq!(rows[0], rows[1]);
    site.calls.run_to(LOST).await;
    site.move_to(&new);
    assert_eq!(site.finish(bus, &new).await, "0");
    assert_eq!(site.calls.all(), [LOST, 0]);
}

/// Redirects handler transactions to the new primary while the dispatcher stays connected to the old one, and checks
/// the order of events.
async fn move_only_the_pool<S: EventStore>(site: &Site, store: S, form: Form) {
    let bus = site.start(store, form).await;
    let new = site.promote_standby();
    site.proxy.redirect(&address(&new));
    site.calls.gate.send_replace(u32::MAX);
    let deleted = "SELECT is_called OR (SELECT xact_rollback > 0 FROM pg_stat_database WHERE datname = 'postgres') FROM effects_number_seq";
    until("a completion reaches the new primary", async || {
        new.value(deleted).await == "true"
    })
    .await;
    site.proxy.cut();
    assert_eq!(site.finish(bus, &new).await, "0 1 2 3");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn completing_an_event_lost_in_a_failover_does_not_complete_a_new_event() {
    lose_running_event(&Site::new(false).await, Form::Plain).await;
}

mod matrix {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_key_resumes_at_the_first_event_whose_completion_the_failover_lost() {
        for form in [
            Form::Plain,
            Form::Batch,
            Form::Route,
            Form::Transactional,
            Form::TransactionalBatch,
        ] {
            for is_pooled in [false, true] {
                lose_completions(&Site::new(is_pooled).await, form).await;
            }
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_handlers_result_for_a_lost_event_is_not_applied_to_a_new_event() {
        for form in [
            Form::DeadLetter,
            Form::Retry,
            Form::Batch,
            Form::Route,
            Form::Transactional,
        ] {
            for is_pooled in [true, false] {
                lose_running_event(&Site::new(is_pooled).await, form).await;
            }
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn transactional_handlers_keep_key_order_across_a_failover() {
        for (form, history, change) in [
            (Form::Transactional, false, ""),
            (Form::TransactionalBatch, false, ""),
            (Form::Transactional, true, ""),
            (
                Form::Transactional,
                false,
                "DROP FUNCTION relaybus_complete_v2",
            ),
            (
                Form::Transactional,
                false,
                "DROP FUNCTION relaybus_complete",
            ),
        ] {
            let site = Site::new(false).await;
            site.primary.run(change).await;
            let store = PostgresStore::with_pool(site.pool()).completion_history(history);
            move_only_the_pool(&site, store.build().unwrap(), form).await;
        }
    }

    #[cfg(feature = "sqlx-0_8")]
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn handlers_on_an_sqlx_0_8_pool_keep_key_order_across_a_failover() {
        for change in ["", "DROP FUNCTION relaybus_complete"] {
            let site = Site::new(false).await;
            site.primary.run(change).await;
            let url = format!(
                "postgres://postgres@127.0.0.1:{}/postgres",
                site.proxy.port()
            );
            let pool = sqlx_postgres_0_8::PgPoolOptions::new()
                .after_release(|_, _| Box::pin(async { Ok(false) }));
            let store = site
                .store()
                .transactions_on(pool.connect_lazy(&url).unwrap());
            move_only_the_pool(&site, store, Form::Transactional).await;
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn keys_stay_ordered_when_workers_reach_a_replica_before_its_promotion() {
        let site = Site::new(false).await;
        let bus = site.start(site.store(), Form::Plain).await;
        let new = Server::replica_of(&site.primary);
        new.set(&[("primary_conninfo", Some(""))]).await;
        let receivers = "SELECT count(*) FROM pg_stat_wal_receiver";
        until("the lag begins", async || new.value(receivers).await == "0").await;
        site.calls.run_to(2).await;
        site.move_to(&new);
        until("the standby rejects the worker", async || !bus.is_ready()).await;
        new.cluster.promote().unwrap();
        assert_eq!(site.finish(bus, &new).await, "0 1 2 3");
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_database_restart_repeats_no_handler_call() {
        let site = Site::new(false).await;
        let bus = site.start(site.store(), Form::Plain).await;
        let owner = "SELECT owner FROM relaybus_sessions";
        let before = site.primary.value(owner).await;
        site.primary.cluster.stop("fast").unwrap();
        // Let the handler return now, so that it is not cancelled if the server restarts slowly.
        site.calls.gate.send_replace(1);
        site.primary.cluster.start().unwrap();
        site.calls.run_to(3).await;
        assert_eq!(site.primary.value(owner).await, before);
        assert_eq!(site.finish(bus, &site.primary).await, "0 1 2 3");
        assert_eq!(site.calls.all(), [0, 1, 2, 3]);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn an_unavailable_pg_walfile_name_function_costs_no_attempt() {
        let revoke = "REVOKE EXECUTE ON FUNCTION pg_walfile_name FROM PUBLIC";
        let remove = "ALTER FUNCTION pg_walfile_name RENAME TO unavailable";
        for (is_pooled, before, during) in [
            (false, revoke, ""),
            (false, "", revoke),
            (true, remove, ""),
            (true, "", remove),
        ] {
            let site = Site::new(is_pooled).await;
            let role = "CREATE ROLE app LOGIN; GRANT ALL ON ALL TABLES IN SCHEMA public TO app;
                GRANT ALL ON ALL SEQUENCES IN SCHEMA public TO app";
            site.primary.run(role).await;
            site.primary.run(before).await;
            let store = PostgresStore::with_options(site.options().username("app"));
            let bus = site
                .start(store.build().unwrap(), Form::Transactional)
                .await;
            site.primary.run(during).await;
            assert_eq!(site.finish(bus, &site.primary).await, "0 1 2 3");
        }
    }
}
