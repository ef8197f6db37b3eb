//! A shared workload: a transactional handler, in each of its three forms, adds each event to a total.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};

use relaybus::{
    DispatcherOptions, Event, EventBatch, HandlerContext, RelayBus, State, consumer, handlers,
};
use relaybus_stores::PostgresStore;
use sqlx::AssertSqlSafe;
use sqlx::postgres::PgConnection;

#[derive(Event, serde::Serialize, serde::Deserialize)]
#[event("totals.added.v1", key = key)]
pub struct Added {
    pub key: Option<String>,
    pub row: i32,
}

#[derive(Clone, Copy, Debug)]
pub enum Form {
    Single,
    Shared,
    Bulk,
}

pub const FORMS: [Form; 3] = [Form::Single, Form::Shared, Form::Bulk];

pub struct Totals {
    /// Runs at the start of the handler's next call.
    pub on_call: Mutex<Option<Box<dyn FnOnce() + Send>>>,
    table: String,
    pub calls: AtomicU32,
    /// The highest attempt that a handler has seen.
    pub attempt: AtomicU32,
}

impl Totals {
    async fn add(
        &self,
        rows: &[i32],
        tx: &mut PgConnection,
        context: &HandlerContext,
    ) -> sqlx::Result<()> {
        if let Some(on_call) = self.on_call.lock().unwrap().take() {
            on_call();
        }
        self.calls.fetch_add(1, Ordering::SeqCst);
        self.attempt.fetch_max(context.attempt(), Ordering::SeqCst);
        // Without parameters, so that it also works behind a pooler without prepared statements.
        let add = format!(
            "INSERT INTO {} AS t SELECT id, count(*) FROM unnest(ARRAY{rows:?}) id GROUP BY 1 ORDER BY 1 \
             ON CONFLICT (id) DO UPDATE SET n = t.n + EXCLUDED.n",
            self.table
        );
        sqlx::raw_sql(AssertSqlSafe(add))
            .execute(tx)
            .await
            .map(drop)
    }

    pub async fn sum(&self) -> i64 {
        let sum = AssertSqlSafe(format!(
            "SELECT coalesce(sum(n), 0)::bigint FROM {}",
            self.table
        ));
        let mut connection = crate::kit::connect().await;
        sqlx::query_scalar(sum)
            .fetch_one(&mut connection)
            .await
            .unwrap()
    }
}

#[consumer(Added, id = "totals.single", transactional)]
pub async fn single(
    event: &Added,
    tx: &mut PgConnection,
    totals: State<Totals>,
    context: &HandlerContext,
) -> sqlx::Result<()> {
    totals.add(&[event.row], tx, context).await
}

#[consumer(Added, id = "totals.shared", transactional, batch = 20)]
async fn shared(
    event: &Added,
    tx: &mut PgConnection,
    totals: State<Totals>,
    context: &HandlerContext,
) -> sqlx::Result<()> {
    totals.add(&[event.row], tx, context).await
}

#[consumer(Added, id = "totals.bulk", transactional, batch = 20)]
async fn bulk(
    events: &[Added],
    tx: &mut PgConnection,
    totals: State<Totals>,
    context: relaybus::registry::BatchContext,
) -> sqlx::Result<()> {
    let rows: Vec<i32> = events.iter().map(|event| event.row).collect();
    totals.add(&rows, tx, context.first()).await
}

/// A started bus that handles events only in `drain`.
pub async fn bus(store: PostgresStore, form: Form) -> (RelayBus<PostgresStore>, Arc<Totals>) {
    let totals = Arc::new(Totals {
        table: format!("{}.totals", store.schema()),
        on_call: Mutex::default(),
        calls: AtomicU32::new(0),
        attempt: AtomicU32::new(0),
    });
    let builder = RelayBus::builder(store)
        .dispatcher(DispatcherOptions::default().enabled(false))
        .provide_shared(totals.clone());
    let builder = match form {
        Form::Single => builder.handlers(handlers![single]),
        Form::Shared => builder.handlers(handlers![shared]),
        Form::Bulk => builder.handlers(handlers![bulk]),
    };
    let bus = builder.build().unwrap();
    bus.start().await.unwrap();
    let create = format!(
        "CREATE TABLE {} (id int PRIMARY KEY, n bigint NOT NULL)",
        totals.table
    );
    let mut connection = crate::kit::connect().await;
    sqlx::raw_sql(AssertSqlSafe(create))
        .execute(&mut connection)
        .await
        .unwrap();
    (bus, totals)
}

/// Publishes `events` events over `keys` keys, or without keys for 0. `row` gives the row of each event's number.
pub async fn publish(
    bus: &RelayBus<PostgresStore>,
    events: i32,
    keys: i32,
    row: impl Fn(i32) -> i32,
) {
    let all: Vec<Added> = (0..events)
        .map(|number| Added {
            key: number.checked_rem(keys).map(|key| key.to_string()),
            row: row(number),
        })
        .collect();
    bus.publish_all_detached(EventBatch::from(all))
        .await
        .unwrap();
}
