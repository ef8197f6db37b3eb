//! Checks the PostgreSQL store's costs against budgets: statements, round trips, statements parsed, rows and WAL bytes.
//!
//! The costs are counted, not timed. The budgets are in `postgres/budgets.txt` and may only go down. This is a separate
//! test program because the whole server shares one WAL, so nothing else may write meanwhile. Background activity (a
//! checkpoint, autovacuum, a snapshot that prevents page pruning, or a pool's health check) can only increase a
//! counter, so the test uses the minimum of a few rounds.
#![cfg(feature = "postgres")]
#![allow(
    clippy::disallowed_methods,
    missing_docs,
    unreachable_pub,
    dead_code,
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "tests of real servers, connections and tasks; their names say what they check"
)]

#[path = "shared/early_ends.rs"]
mod early_ends;
#[path = "postgres/kit.rs"]
mod kit;
#[path = "postgres/proxy.rs"]
mod proxy;
#[path = "postgres/totals.rs"]
mod totals;

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::FutureExt;
use relaybus::clock::{Clock, SystemClock, Timestamp};
use relaybus::store::EventStore;
use relaybus::store::{AppendBatch, Completed, StoreTransaction, TransactionOptions};
use relaybus::{RelayBus, handlers};
use relaybus_stores::PostgresStore;
use relaybus_stores::postgres::{PostgresStoreBuilder, WakeUpMode};
use sqlx::postgres::{PgConnectOptions, PgConnection, PgPoolOptions};
use sqlx::{AssertSqlSafe, Row};

use kit::{Schema, Worker, at, connect, fresh, options};
use proxy::Proxy;

/// The most rounds that the test runs while a counter is above its budget.
const ROUNDS: usize = 4;

/// The budget of each counter. The test fails if a counter exceeds its budget or has none.
struct Budgets {
    most: BTreeMap<String, f64>,
    /// The lowest value of each counter so far.
    counted: BTreeMap<String, f64>,
}

impl Budgets {
    fn read() -> Self {
        let lines = include_str!("postgres/budgets.txt").lines();
        let lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
        let most = lines
            .map(|line| line.split_once('=').unwrap())
            .map(|(name, most)| (name.trim().to_owned(), most.trim().parse().unwrap()))
            .collect();
        Self {
            most,
            counted: BTreeMap::new(),
        }
    }

    fn check(&mut self, name: &str, value: f64) {
        assert!(self.most.contains_key(name), "`{name}` has no budget");
        let least = self.counted.entry(name.to_owned()).or_insert(value);
        *least = least.min(value);
    }

    /// Counters above their budgets.
    fn missed(&self) -> Vec<&str> {
        let above = self
            .counted
            .iter()
            .filter(|(name, value)| **value > self.most[*name]);
        above.map(|(name, _)| name.as_str()).collect()
    }

    fn print(&self) {
        for (name, value) in &self.counted {
            println!("{name:<40} {value:>10.3}  of {}", self.most[name]);
        }
    }
}

/// Returns the server's current WAL position in bytes.
async fn wal(connection: &mut PgConnection) -> f64 {
    let row = sqlx::query("SELECT (pg_current_wal_insert_lsn() - '0/0')::float8")
        .fetch_one(connection)
        .await
        .unwrap();
    row.get(0)
}

async fn pages_are_logged(connection: &mut PgConnection) -> bool {
    sqlx::query("SHOW full_page_writes")
        .fetch_one(connection)
        .await
        .unwrap()
        .get::<String, _>(0)
        == "on"
}

/// Publishes `calls` batches. Returns the WAL bytes per event, and the statements, parses and round trips per call.
async fn publish(
    store: &PostgresStore,
    proxy: &Proxy,
    watch: &mut PgConnection,
    calls: u64,
    batch: impl Fn(u64) -> AppendBatch,
) -> (f64, f64, f64, f64) {
    // Warm up, so that the connections prepare their statements.
    for n in 0..8 {
        store
            .parts()
            .outbox
            .append_alone(&batch(1_000_000 + n))
            .await
            .unwrap();
    }
    let mut least = f64::INFINITY;
    let mut events = 0;
    let before = proxy.counts();
    for round in 0..3 {
        let start = wal(watch).await;
        events = 0;
        for n in 0..calls {
            let batch = batch(round * calls + n);
            events += batch.events.len();
            store.parts().outbox.append_alone(&batch).await.unwrap();
        }
        least = least.min(wal(watch).await - start);
    }
    let sent = proxy.counts().since(&before);
    let per_call = |count: u64| count as f64 / (3 * calls) as f64;
    (
        least / events as f64,
        per_call(sent.executed),
        per_call(sent.parsed),
        per_call(sent.answered),
    )
}

#[tokio::test]
async fn counters_stay_within_their_budgets() {
    let mut budgets = Budgets::read();
    let mut counts_wal = false;
    for _ in 0..ROUNDS {
        counts_wal = round(&mut budgets).await;
        if budgets.missed().is_empty() {
            break;
        }
    }
    budgets.print();
    assert!(
        budgets.missed().is_empty(),
        "above their budgets: {:?}",
        budgets.missed()
    );
    if counts_wal {
        let uncounted: Vec<&String> = budgets
            .most
            .keys()
            .filter(|name| !budgets.counted.contains_key(*name))
            .collect();
        assert!(
            uncounted.is_empty(),
            "budgets without a counter: {uncounted:?}"
        );
    }
}

/// Measures every counter once. Returns whether the WAL could be measured.
async fn round(budgets: &mut Budgets) -> bool {
    let schema = Schema::new();
    let proxy = Proxy::start(options()).await;
    let store = PostgresStore::with_options(proxy.options())
        .schema(&schema.name)
        .max_connections(1);
    let store = store.wake_up(WakeUpMode::Poll).build().unwrap();
    store.setup().await.unwrap();
    let mut watch = connect().await;
    let counts_wal = !pages_are_logged(&mut watch).await;
    if !counts_wal {
        println!("the server logs whole pages: WAL is not counted here");
    }
    publishing(&store, &proxy, &mut watch, budgets, counts_wal).await;
    for (name, limit) in [("200", 200), ("10", 10)] {
        dispatching(&store, &proxy, &mut watch, budgets, counts_wal, name, limit).await;
    }
    store.parts().backend.close().await.unwrap();
    rows(&mut watch, &schema.name, budgets).await;
    main_job(budgets).await;
    ordinary_traffic(budgets).await;
    busy_pool(budgets).await;
    one_key_per_event(budgets, "one key per event", PostgresStore::with_options).await;
    one_key_per_event(budgets, "supplied pool", supplied).await;
    one_key_per_event(budgets, "supplied pool with chaining", |options| {
        supplied(options).chain_transactions(true)
    })
    .await;
    counts_wal
}

/// Counts what transactional handlers and `bus.transaction` send. The application's one statement is included.
async fn main_job(budgets: &mut Budgets) {
    const EVENTS: i32 = 400;
    for (name, form) in [
        ("transactional", totals::Form::Single),
        ("shared by 20", totals::Form::Shared),
        ("batch of 20", totals::Form::Bulk),
    ] {
        let (schema, proxy) = (Schema::new(), Proxy::start(options()).await);
        let store = PostgresStore::with_options(proxy.options()).schema(&schema.name);
        let store = store.wake_up(relaybus_stores::postgres::WakeUpMode::Poll);
        let (bus, _) = totals::bus(store.build().unwrap(), form).await;
        let mut count = |name: &str, before: proxy::Counts, events: i32| {
            let sent = proxy.counts().since(&before);
            // The checks for a read-only database are periodic, so a slower machine makes more per event. They have
            // their own budget.
            if name == "transactional" {
                let checks = sent.freeze_checks as f64 / f64::from(events);
                budgets.check("transactional: freeze checks an event", checks);
            }
            for (what, count) in [
                ("statements", sent.statements - 3 * sent.freeze_checks),
                ("round trips", sent.answered),
            ] {
                budgets.check(
                    &format!("{name}: {what} an event"),
                    count as f64 / f64::from(events),
                );
            }
        };
        // The first round opens connections and prepares statements.
        for _ in 0..2 {
            totals::publish(&bus, EVENTS, 20, |number| number % 20).await;
            let before = proxy.counts();
            bus.drain().await.unwrap();
            count(name, before, EVENTS);
        }
        // Use the cheapest call, because after any delay the store returns its connection to the pool instead of
        // reusing it.
        for row in 0..20 {
            let (before, key) = (proxy.counts(), Some(row.to_string()));
            let event = totals::Added { key, row };
            let publish =
                bus.transaction::<_, relaybus::Error>(async |tx| bus.publish(tx, event).await);
            publish.await.unwrap();
            count("bus.transaction with a publish", before, 1);
        }
        bus.stop().await.unwrap();
    }
}

/// Counts needless statements of a service that handles its own events, one at a time.
async fn ordinary_traffic(budgets: &mut Budgets) {
    let (schema, proxy) = (Schema::new(), Proxy::start(options()).await);
    let (_, totals) = totals::bus(schema.builder().build().unwrap(), totals::Form::Single).await;
    let store = PostgresStore::with_options(proxy.options()).schema(&schema.name);
    let bus = RelayBus::builder(store.build().unwrap()).provide_shared(totals);
    let bus = bus.handlers(handlers![totals::single]).build().unwrap();
    bus.start().await.unwrap();
    bus.until_idle().await.unwrap();
    let before: proxy::Counts = proxy.counts();
    for row in 0..5 {
        let key = Some(row.to_string());
        let event = totals::Added { key, row };
        let publish =
            bus.transaction::<_, relaybus::Error>(async |tx| bus.publish(tx, event).await);
        publish.await.unwrap();
        // sleep: lets the store return its connections to the pool.
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let sent: proxy::Counts = proxy.counts().since(&before);
    bus.stop().await.unwrap();
    budgets.check("ordinary: notifications", sent.notifications as f64);
    budgets.check("ordinary: session settings", sent.session_settings as f64);
}

/// Counts a commit and the `BEGIN` of a transaction that was waiting for its connection, in a nearly full pool.
async fn busy_pool(budgets: &mut Budgets) {
    let proxy = Proxy::start(options()).await;
    let store = PostgresStore::with_options(proxy.options())
        .build()
        .unwrap();
    let defaults = TransactionOptions::default();
    let mut open = Vec::new();
    for _ in 0..14 {
        open.push(store.begin(&defaults).await.unwrap());
    }
    // Use the cheapest round, because on a busy machine `begin` may time out waiting to reuse the connection.
    let mut least = u64::MAX;
    for _ in 0..40 {
        let before = proxy.counts();
        let mut begin = Box::pin(store.begin(&defaults));
        assert!((&mut begin).now_or_never().is_none());
        let ending = open.pop().unwrap();
        let connection = std::ptr::from_ref::<PgConnection>(&ending);
        ending.commit().await.unwrap();
        let begun = begin.await.unwrap();
        if std::ptr::eq(connection, &*begun) {
            least = least.min(proxy.counts().since(&before).answered);
        }
        begun.commit().await.unwrap();
        open.push(store.begin(&defaults).await.unwrap());
    }
    budgets.check("busy pool: round trips around a transaction", least as f64);
    // Check that the pool's last two connections are still available for queries and transactions.
    sqlx::query("SELECT 1").execute(store.pool()).await.unwrap();
    for _ in 14..16 {
        open.push(store.begin(&defaults).await.unwrap());
    }
    drop(open);
    store.parts().backend.close().await.unwrap();
}

/// A pool with sqlx's defaults, which test a connection both when it is taken and when it returns.
fn supplied(options: PgConnectOptions) -> PostgresStoreBuilder {
    PostgresStore::with_pool(
        PgPoolOptions::new()
            .max_connections(16)
            .connect_lazy_with(options),
    )
}

/// A clock on which handlers take no time, so that the size of claims does not depend on the machine's speed.
struct Instantaneous;

impl Clock for Instantaneous {
    fn now(&self) -> Timestamp {
        SystemClock::default().now()
    }

    fn monotonic(&self) -> Duration {
        Duration::from_secs(1)
    }
}

/// Counts the round trips of a running dispatcher that drains a backlog with one key per event.
async fn one_key_per_event(
    budgets: &mut Budgets,
    name: &str,
    open: fn(PgConnectOptions) -> PostgresStoreBuilder,
) {
    const EVENTS: i32 = 1_500;
    let (schema, proxy) = (Schema::new(), Proxy::start(options()).await);
    let store = || {
        let store = open(proxy.options()).schema(&schema.name);
        store.wake_up(WakeUpMode::Poll).build().unwrap()
    };
    let (publisher, totals) = totals::bus(store(), totals::Form::Single).await;
    // Subscribe first: after a claim that a catch-up leaves empty, the next one waits for a clock that advances.
    publisher.drain().await.unwrap();
    totals::publish(&publisher, EVENTS, EVENTS, |number| number).await;
    publisher.stop().await.unwrap();
    let worker = RelayBus::builder(store()).clock(Instantaneous);
    let worker = worker.provide_shared(totals.clone());
    let worker = worker.handlers(handlers![totals::single]).build().unwrap();
    let before: proxy::Counts = proxy.counts();
    worker.start().await.unwrap();
    for _ in 0..1_200 {
        if totals.calls.load(Ordering::SeqCst) >= EVENTS.unsigned_abs() {
            break;
        }
        // sleep: the bus has no signal for an empty backlog.
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let round_trips: f64 = proxy.counts().since(&before).answered as f64;
    worker.stop().await.unwrap();
    assert_eq!(totals.sum().await, i64::from(EVENTS));
    budgets.check(
        &format!("{name}: round trips an event"),
        round_trips / f64::from(EVENTS),
    );
}

/// Creates the batch with the given number.
type Batches = Box<dyn Fn(u64) -> AppendBatch>;

async fn publishing(
    store: &PostgresStore,
    proxy: &Proxy,
    watch: &mut PgConnection,
    budgets: &mut Budgets,
    counts_wal: bool,
) {
    const SPACE: u64 = 10_000_000;
    let kinds: [(&str, u64, Batches); 5] = [
        (
            "publish one",
            200,
            Box::new(|n| fresh(n, 1, |_| None, &["h"], at(0))),
        ),
        (
            "publish one of any id",
            200,
            Box::new(|n| kit::any_id(SPACE + n, at(0))),
        ),
        (
            "publish batch of 100",
            20,
            Box::new(|n| fresh(2 * SPACE + n * 100, 100, |_| None, &["h"], at(0))),
        ),
        (
            "publish keyed",
            200,
            Box::new(|n| {
                fresh(
                    4 * SPACE + n,
                    1,
                    |n| Some(format!("order-{}", n % 50)),
                    &["h"],
                    at(0),
                )
            }),
        ),
        // These names give `h`, which has the most deliveries, the lowest handler number. That affects where index
        // pages split, and so the WAL size.
        (
            "publish for five",
            200,
            Box::new(|n| {
                fresh(
                    5 * SPACE + n,
                    1,
                    |_| None,
                    &["h", "k", "j", "u", "t"],
                    at(0),
                )
            }),
        ),
    ];
    for (name, calls, batch) in kinds {
        let (bytes, executed, parsed, answered) = publish(store, proxy, watch, calls, batch).await;
        budgets.check(&format!("{name}: statements"), executed);
        budgets.check(&format!("{name}: parsed"), parsed);
        budgets.check(&format!("{name}: round trips"), answered);
        if counts_wal {
            budgets.check(&format!("{name}: WAL bytes an event"), bytes);
        }
    }
}

async fn dispatching(
    store: &PostgresStore,
    proxy: &Proxy,
    watch: &mut PgConnection,
    budgets: &mut Budgets,
    counts_wal: bool,
    name: &str,
    limit: usize,
) {
    let mut worker = Worker::new(store, &["h"], at(1)).await;
    let mut done: Vec<Completed> = Vec::new();
    // Warm up: the first cycles prepare statements, sweep, and discover the keyed deliveries.
    for _ in 0..8 {
        let turn = worker.turn(&done, limit, 20, at(1)).await.unwrap();
        done = kit::completions(&turn.runs);
    }
    let (mut turns, mut deliveries) = (0_u64, 0_usize);
    let before = proxy.counts();
    let start = wal(watch).await;
    let most = if limit > 100 { 1_200 } else { 300 };
    while deliveries < most {
        let turn = worker.turn(&done, limit, 20, at(1)).await.unwrap();
        deliveries += done.len();
        turns += 1;
        done = kit::completions(&turn.runs);
        assert_eq!(done.len(), limit, "the queue is deep");
    }
    let bytes = wal(watch).await - start;
    let sent = proxy.counts().since(&before);
    budgets.check(
        &format!("dispatch at {name}: statements a turn"),
        sent.executed as f64 / turns as f64,
    );
    budgets.check(&format!("dispatch at {name}: parsed"), sent.parsed as f64);
    if counts_wal {
        budgets.check(
            &format!("dispatch at {name}: WAL bytes a delivery"),
            bytes / deliveries as f64,
        );
    }
    worker.turn(&done, 0, 1, at(1)).await.unwrap();
    worker.close(at(1)).await;
}

/// Rows updated and deleted, as the server counted them.
async fn rows(watch: &mut PgConnection, schema: &str, budgets: &mut Budgets) {
    let text = format!(
        "SELECT relname::text, n_tup_upd, n_tup_hot_upd, n_tup_del, n_tup_ins FROM pg_stat_user_tables WHERE schemaname = '{schema}'"
    );
    let mut counted: BTreeMap<String, [i64; 4]> = BTreeMap::new();
    // The server counts with a delay of up to a second after a connection's last statement.
    for _ in 0..100 {
        let all = sqlx::query(AssertSqlSafe(text.clone()))
            .fetch_all(&mut *watch)
            .await
            .unwrap();
        counted = all
            .iter()
            .map(|row| (row.get(0), [row.get(1), row.get(2), row.get(3), row.get(4)]))
            .collect();
        if counted
            .get("relaybus_deliveries")
            .is_some_and(|counts| counts[2] >= 1_500)
            && counted["relaybus_sessions"][2] == 2
        {
            break;
        }
        // sleep: polls until the server has updated its statistics.
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
    let of = |table: &str| {
        counted
            .get(&format!("relaybus_{table}"))
            .copied()
            .unwrap_or_default()
    };
    let (sessions, handlers) = (of("sessions"), of("handlers"));
    budgets.check("deliveries updated", of("deliveries")[0] as f64);
    budgets.check(
        "completions recorded inside the slack",
        of("event_completions")[3] as f64,
    );
    budgets.check(
        "session updates that were not HOT",
        (sessions[0] - sessions[1]) as f64,
    );
    budgets.check(
        "handler updates that were not HOT",
        (handlers[0] - handlers[1]) as f64,
    );
    budgets.check("handler updates", handlers[0] as f64);
    assert!(
        of("deliveries")[2] >= 1_500,
        "the server counted {counted:?}"
    );
}
