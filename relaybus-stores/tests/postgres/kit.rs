//! Shared helpers for the PostgreSQL tests: the server, schemas, events, sessions and dispatch cycles.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use relaybus::store::{
    AppendBatch, ClaimRequest, Claimed, Completed, HandlerSlots, NewEvent, Run, RunPart,
    SessionRequest, Settled, Settlement, StoreSession, Turn, TurnRequest,
};
use relaybus::{
    Envelope, Result,
    clock::Timestamp,
    event::{EventId, EventType, Headers, OrderingKey, RawPayload},
    registry::HandlerId,
    store::EventStore,
};
use relaybus_stores::PostgresStore;
use relaybus_stores::postgres::PostgresStoreBuilder;
use relaybus_testing::StoreFactory;
use sqlx::postgres::{PgConnectOptions, PgConnection};
use sqlx::{AssertSqlSafe, ConnectOptions};

#[allow(unused_imports, reason = "the counters use only some of these")]
pub use relaybus_testing::store_suite::kit::{LEASE, after_the_lease, at, handler, ids};

/// The address of the shared server.
pub fn url() -> String {
    relaybus_servers::postgres::SERVICE.shared().unwrap()
}

pub fn options() -> PgConnectOptions {
    url().parse().expect("the address of the server")
}

/// Opens a connection that is independent of any store.
pub async fn connect() -> PgConnection {
    options().connect().await.expect("the server")
}

/// A temporary schema, which is deleted when this value is dropped.
pub struct Schema {
    pub name: String,
}

impl Schema {
    pub fn new() -> Self {
        static COUNT: AtomicUsize = AtomicUsize::new(0);
        Self {
            name: format!(
                "test_{}_{}",
                std::process::id(),
                COUNT.fetch_add(1, Ordering::Relaxed)
            ),
        }
    }

    pub fn builder(&self) -> PostgresStoreBuilder {
        builder(&self.name)
    }
}

/// A store in `schema`, with few connections.
pub fn builder(schema: &str) -> PostgresStoreBuilder {
    PostgresStore::builder(url())
        .schema(schema)
        .max_connections(4)
}

/// Creates stores for the contract suite, each with separate connections. Dropping the factory drops their schemas.
pub struct SchemaFactory {
    schemas: Mutex<Vec<Schema>>,
    /// Returns the builder of a store in the given schema.
    open: fn(&str) -> PostgresStoreBuilder,
}

impl SchemaFactory {
    pub fn new(open: fn(&str) -> PostgresStoreBuilder) -> Self {
        Self {
            schemas: Mutex::default(),
            open,
        }
    }

    fn open(&self, schema: &str) -> PostgresStore {
        (self.open)(schema).build().expect("a store")
    }
}

impl StoreFactory for SchemaFactory {
    type Store = PostgresStore;

    async fn create(&self) -> PostgresStore {
        let schema = Schema::new();
        let store = self.open(&schema.name);
        self.schemas.lock().unwrap().push(schema);
        store.setup().await.expect("setup");
        store
    }

    fn early_ends(&self) -> &'static [&'static str] {
        crate::early_ends::WAYS
    }

    async fn end_early(
        &self,
        transaction: &mut relaybus_stores::postgres::PgTransaction,
        way: &'static str,
    ) {
        crate::early_ends::end!(transaction.connection(), way);
    }

    async fn peer(&self, store: &PostgresStore) -> Option<PostgresStore> {
        Some(self.open(store.schema()))
    }
}

impl Drop for Schema {
    fn drop(&mut self) {
        let drop = format!("DROP SCHEMA IF EXISTS \"{}\" CASCADE", self.name);
        // This code may run inside the test's runtime, where `block_on` would panic, so drop the schema on another
        // thread.
        let dropped = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .unwrap();
            runtime.block_on(async {
                let mut connection = connect().await;
                sqlx::query("SET lock_timeout = '10s'")
                    .execute(&mut connection)
                    .await
                    .unwrap();
                sqlx::query("SET client_min_messages = warning")
                    .execute(&mut connection)
                    .await
                    .unwrap();
                sqlx::query(AssertSqlSafe(drop))
                    .execute(&mut connection)
                    .await
            })
        });
        let _ = dropped.join();
    }
}

/// An event for `handlers`, due at once.
pub fn event(id: &str, key: Option<&str>, handlers: &[&str], now: Timestamp) -> NewEvent {
    let payload = RawPayload::stored(format!("\"{}\"", "x".repeat(158)));
    let mut envelope = Envelope::new(
        EventId::new(id).unwrap(),
        EventType::new("test.happened").unwrap(),
        "tests",
        payload,
        now,
    );
    envelope.key = key.map(|key| OrderingKey::new(key).unwrap());
    let trace = [(
        "traceparent",
        "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
    )];
    envelope.headers = Headers::new(trace).unwrap();
    NewEvent::new(
        envelope,
        Arc::from(
            handlers
                .iter()
                .map(|name| handler(name))
                .collect::<Vec<_>>(),
        ),
        now,
    )
}

/// Creates `count` events with ids in the bus's UUID format, numbered from `from`.
pub fn fresh(
    from: u64,
    count: u64,
    key: impl Fn(u64) -> Option<String>,
    handlers: &[&str],
    now: Timestamp,
) -> AppendBatch {
    let events = (from..from + count).map(|number| {
        let id = format!("01890000-0000-7000-8000-{number:012x}");
        let mut new = event(&id, key(number).as_deref(), handlers, now);
        new.fresh_id = true;
        new
    });
    AppendBatch::new(events.collect(), now)
}

/// One event with the caller's own id.
pub fn any_id(number: u64, now: Timestamp) -> AppendBatch {
    let id = format!("01890000-0000-7000-8000-{number:012x}");
    AppendBatch::new(vec![event(&id, None, &["h"], now)], now)
}

/// Creates events with these ids for the handler `h`.
pub fn named(ids: &[&str], key: Option<&str>, now: Timestamp) -> AppendBatch {
    AppendBatch::new(
        ids.iter().map(|id| event(id, key, &["h"], now)).collect(),
        now,
    )
}

/// A session that a test drives step by step. It renews and sweeps only on request, so tests can measure the cost of a
/// plain dispatch cycle.
pub struct Worker {
    pub store: PostgresStore,
    pub session: Box<dyn StoreSession>,
    pub owner: String,
    pub slots: Vec<HandlerSlots>,
}

impl Worker {
    pub async fn new(store: &PostgresStore, handlers: &[&str], now: Timestamp) -> Self {
        static COUNT: AtomicUsize = AtomicUsize::new(0);
        let ids: Vec<HandlerId> = handlers.iter().map(|name| handler(name)).collect();
        let owner = format!(
            "worker-{}-{}",
            std::process::id(),
            COUNT.fetch_add(1, Ordering::Relaxed)
        );
        let session = store
            .parts()
            .outbox
            .open_session(&SessionRequest::new(owner.clone(), ids.clone(), LEASE, now))
            .await
            .unwrap();
        let slots = ids
            .into_iter()
            .map(|id| HandlerSlots::new(id, 1_000))
            .collect();
        Self {
            store: store.clone(),
            session,
            owner,
            slots,
        }
    }

    /// Completes and claims, without a sweep and without a renewal.
    pub async fn turn(
        &mut self,
        done: &[Completed],
        limit: usize,
        run_length: usize,
        now: Timestamp,
    ) -> Result<Turn> {
        let mut request = TurnRequest::new(now).completing(done);
        if limit > 0 {
            request = request.claiming(ClaimRequest::new(&self.slots, limit, run_length));
        }
        self.session.turn(&request).await
    }

    /// Like [`Worker::turn`], but also renews the lease and sweeps.
    pub async fn sweep(
        &mut self,
        done: &[Completed],
        limit: usize,
        now: Timestamp,
    ) -> Result<Turn> {
        let mut request = TurnRequest::new(now).completing(done);
        request.claim = Some(ClaimRequest::new(&self.slots, limit, 1));
        request.renew = Some(now.after(LEASE));
        request.sweep = true;
        self.session.turn(&request).await
    }

    /// Runs six sweeps, and returns the deliveries that they claimed.
    pub async fn claim(&mut self, limit: usize, now: Timestamp) -> Vec<Claimed> {
        let mut all = Vec::new();
        for _ in 0..6 {
            let turn = self.sweep(&[], limit, now).await.unwrap();
            all.extend(turn.runs.into_iter().flat_map(|run| run.deliveries));
        }
        all
    }

    pub async fn complete(&mut self, claimed: &Claimed, now: Timestamp) -> Settled {
        let done = [Completed::new(claimed.lease.clone(), RunPart::Last)];
        self.turn(&done, 0, 1, now).await.unwrap().completed[0]
    }

    pub async fn settle(&mut self, settlement: Settlement, now: Timestamp) -> Settled {
        self.session.settle(&[settlement], now).await.unwrap()[0]
    }

    pub async fn close(self, now: Timestamp) {
        self.session.close(now).await.unwrap();
    }
}

/// Returns a completion for every delivery of these runs.
pub fn completions(runs: &[Run]) -> Vec<Completed> {
    let mut done = Vec::new();
    for run in runs {
        for (place, claimed) in run.deliveries.iter().enumerate() {
            let part = if place + 1 == run.deliveries.len() {
                RunPart::Last
            } else {
                RunPart::Continues
            };
            done.push(Completed::new(claimed.lease.clone(), part));
        }
    }
    done
}
