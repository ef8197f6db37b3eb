//! The group `timers`, on PostgreSQL and SQLite: the cost of a set, a burst of due timers, and an idle pass beside future timers.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use relaybus::clock::{Clock, SystemClock};
use relaybus::observe::{Interest, Observer, PublishFinished};
use relaybus::store::timers::TimerQuery;
use relaybus::store::{AnyStore, EventStore, forward_store};
use relaybus::{BoxError, DispatcherOptions, Envelope, Event, EventBatch, Handler, RelayBus};
use relaybus_stores::{PostgresStore, SqliteStore};
use serde::{Deserialize, Serialize};
use sqlx::sqlite::SqliteConnectOptions;
use sqlx::{AssertSqlSafe, ConnectOptions, Connection, Executor};
use tempfile::TempDir;
use tokio::sync::{mpsc, watch};

use super::report::{Goal, Report};
use super::server::Server;
use crate::figures::{Figure, alternating};
use crate::scheduling::resident_mebibytes;

/// The time of a set, divided by that of a publish.
const SET_TARGET: Goal = Goal::AtMost(1.0);
/// The rate of firing, divided by that of `publish_all`.
const BURST_TARGET: Goal = Goal::AtLeast(0.5);
/// The time of an idle pass beside future timers, divided by that beside none.
const IDLE_TARGET: Goal = Goal::AtMost(1.25);

const DATABASES: [&str; 2] = ["relaybus_bench_timers", "relaybus_bench_no_timers"];
const PUBLISH_BATCH: usize = 1_000;
const PROBE_INTERVAL: Duration = Duration::from_millis(10);
/// A store begins another round of bursts only if that round should end within this time, so that the group takes under three minutes.
const BURSTS_TIMEOUT: Duration = Duration::from_secs(55);

#[derive(Event, Serialize, Deserialize)]
#[event("bench.reminder.v1")]
struct Reminder {
    text: String,
}

fn reminder() -> Reminder {
    Reminder {
        text: "x".repeat(150),
    }
}

/// An event of another handler.
#[derive(Event, Serialize, Deserialize)]
#[event("bench.probe.v1")]
struct Probe {}

pub(super) async fn run(
    server: &mut Server,
    rounds: usize,
    percent: usize,
) -> Result<Report, BoxError> {
    let mut bench = Bench {
        server,
        report: Report::new("timers"),
        store: "",
        rounds,
    };
    // The bursts come first, while the process has no freed memory that could hide growth.
    for store in ["postgres", "sqlite"] {
        bench.store = store;
        bench.bursts(1_000 * percent).await?;
    }
    for store in ["postgres", "sqlite"] {
        bench.store = store;
        bench.sets(20 * percent).await?;
        bench.idle_passes(10_000 * percent, 20 * percent).await?;
    }
    for database in DATABASES {
        bench.server.drop(database).await?;
    }
    Ok(bench.report)
}

struct Bench<'a> {
    server: &'a mut Server,
    report: Report,
    store: &'static str,
    rounds: usize,
}

enum Database {
    Postgres(String),
    Sqlite(TempDir),
}

/// One measurement of storing many events at once.
struct Burst {
    rate: f64,
    peak_mebibytes: f64,
    /// Includes the transactions that fired nothing.
    transactions: f64,
    /// The latencies of the probes in milliseconds, sorted.
    latencies: Vec<f64>,
}

impl Bench<'_> {
    async fn bursts(&mut self, count: usize) -> Result<(), BoxError> {
        let (mut one, mut published, mut thirty): (Vec<Burst>, Vec<Burst>, Vec<Burst>) =
            Default::default();
        let began: Instant = Instant::now();
        for round in 0..self.rounds {
            for (buses, bursts) in alternating(
                round,
                [(1, &mut one), (0, &mut published), (30, &mut thirty)],
            ) {
                bursts.push(self.burst(count, buses).await?);
            }
            if began.elapsed().mul_f64(1.0 + 1.0 / (round + 1) as f64) > BURSTS_TIMEOUT {
                break;
            }
        }
        for (side, bursts) in [
            ("publish_all", &published),
            ("1 bus", &one),
            ("30 buses", &thirty),
        ] {
            let name = |part: &str| format!("{}, {side}: {part}", self.store);
            let rates = || bursts.iter().map(|burst| burst.rate);
            let latency = |part: &str, percent: usize| {
                let at =
                    |burst: &Burst| burst.latencies[(burst.latencies.len() - 1) * percent / 100];
                Figure::median(&name(part), bursts.iter().map(at), "ms")
            };
            for figure in [
                Figure::median(&name("rate"), rates(), "per second"),
                Figure::new(&name("peak memory"), bursts[0].peak_mebibytes, "MiB"),
                latency("other events, p50", 50),
                latency("other events, p99", 99),
            ] {
                self.report.add(figure, Goal::None);
            }
            if side != "publish_all" {
                let transactions = bursts.iter().map(|burst| burst.transactions);
                self.report.add(
                    Figure::median(&name("transactions"), transactions, "transactions"),
                    Goal::None,
                );
                let baseline = published.iter().map(|burst| burst.rate);
                self.report.add(
                    Figure::ratio(&name("firing / publish_all"), rates(), baseline),
                    BURST_TARGET,
                );
            }
        }
        Ok(())
    }

    /// Fires `count` due timers with this many buses, or publishes as many events if `buses` is 0.
    async fn burst(&mut self, count: usize, buses: usize) -> Result<Burst, BoxError> {
        let database: Database = self.empty(DATABASES[0]).await?;
        let sender: RelayBus = publisher(database.open(true).await?).build()?;
        if buses > 0 {
            self.fill(&database, &sender, count, "1ms").await?;
        }
        let (transactions, fired) = (Arc::new(AtomicUsize::new(0)), Arc::new(Fired::default()));
        let mut firing: Vec<RelayBus<Counting>> = Vec::new();
        for _ in 0..buses {
            let store = Counting(database.open(true).await?, transactions.clone());
            firing.push(publisher(store).observer(fired.clone()).build()?);
        }
        let (starts, mut started) = mpsc::unbounded_channel::<Instant>();
        let probe = Handler::new("probe", move |_: Envelope<Probe>, _| {
            _ = starts.send(Instant::now());
            std::future::ready(())
        });
        let worker: RelayBus = RelayBus::builder(database.open(false).await?)
            .setup_store(false)
            .handler(probe)
            .build()?;
        worker.start().await?;

        let (began, has_ended): (Instant, watch::Sender<bool>) =
            (Instant::now(), watch::Sender::new(false));
        let store_events = async {
            if buses == 0 {
                for _ in 0..count / PUBLISH_BATCH {
                    let batch: EventBatch = (0..PUBLISH_BATCH).map(|_| reminder()).collect();
                    sender.publish_all_detached(batch).await?;
                }
            } else {
                try_join_all(firing.iter().map(RelayBus::start)).await?;
                fired
                    .0
                    .subscribe()
                    .wait_for(|fired| *fired >= count)
                    .await?;
            }
            has_ended.send_replace(true);
            Ok::<Duration, BoxError>(began.elapsed())
        };
        let (mut latencies, mut peak_mebibytes): (Vec<f64>, f64) = Default::default();
        let send_probes = async {
            while latencies.is_empty() || !*has_ended.borrow() {
                let sent: Instant = Instant::now();
                worker.publish_detached(Probe {}).await?;
                let start: Instant = started.recv().await.ok_or("the worker stopped")?;
                latencies.push((start - sent).as_secs_f64() * 1e3);
                peak_mebibytes = peak_mebibytes.max(resident_mebibytes());
                tokio::time::sleep(PROBE_INTERVAL).await;
            }
            Ok::<(), BoxError>(())
        };
        let (took, ()) = tokio::try_join!(store_events, send_probes)?;
        let transactions: f64 = transactions.load(Ordering::Relaxed) as f64;
        try_join_all(firing.iter().map(RelayBus::stop)).await?;
        worker.stop().await?;
        let stored: u64 = sender.statistics().await?.pending;
        if stored != count as u64 {
            return Err(format!("{stored} events were stored instead of {count}").into());
        }
        latencies.sort_by(f64::total_cmp);
        Ok(Burst {
            rate: count as f64 / took.as_secs_f64(),
            peak_mebibytes,
            transactions,
            latencies,
        })
    }

    /// Each set and each publish has a transaction of its own.
    async fn sets(&mut self, count: usize) -> Result<(), BoxError> {
        let database: Database = self.empty(DATABASES[0]).await?;
        let bus: RelayBus = publisher(database.open(true).await?).build()?;
        let (mut sets, mut publishes): (Vec<f64>, Vec<f64>) = Default::default();
        for round in 0..self.rounds {
            for (is_timer, times) in
                alternating(round, [(true, &mut sets), (false, &mut publishes)])
            {
                let began: Instant = Instant::now();
                for number in round * count..(round + 1) * count {
                    let mut tx = bus.begin().await?;
                    let mut publish = bus.publish(tx.store_transaction(), reminder());
                    if is_timer {
                        publish = publish.delay("3d").timer(format!("reminder:{number}"));
                    }
                    publish.await?;
                    tx.commit().await?;
                }
                times.push(micros_each(began, count));
            }
        }
        self.compare(["set", "publish"], [sets, publishes], SET_TARGET);
        Ok(())
    }

    /// Measures the one read that an idle pass makes.
    async fn idle_passes(&mut self, timers: usize, count: usize) -> Result<(), BoxError> {
        let (full, empty): (Database, Database) = (
            self.empty(DATABASES[0]).await?,
            self.empty(DATABASES[1]).await?,
        );
        let setter: RelayBus = publisher(full.open(true).await?).build()?;
        self.fill(&full, &setter, timers, "3d").await?;
        let (full, empty): (AnyStore, AnyStore) = (full.open(true).await?, empty.open(true).await?);
        let query: TimerQuery = TimerQuery::new(SystemClock::default().now(), 100);
        let (mut beside_many, mut beside_none): (Vec<f64>, Vec<f64>) = Default::default();
        for round in 0..self.rounds {
            for (store, times) in alternating(
                round,
                [(&full, &mut beside_many), (&empty, &mut beside_none)],
            ) {
                // The first read opens a connection.
                store.list_timers(&query).await?;
                let began: Instant = Instant::now();
                for _ in 0..count {
                    store.list_timers(&query).await?;
                }
                times.push(micros_each(began, count));
            }
        }
        self.compare(
            ["idle pass beside a million", "idle pass beside none"],
            [beside_many, beside_none],
            IDLE_TARGET,
        );
        Ok(())
    }

    fn compare(&mut self, names: [&str; 2], times: [Vec<f64>; 2], goal: Goal) {
        for (name, times) in names.iter().zip(times.clone()) {
            self.report.add(
                Figure::median(&format!("{}: {name}", self.store), times, "us"),
                Goal::None,
            );
        }
        let [one, other] = times;
        self.report.add(
            Figure::ratio(
                &format!("{}: {}", self.store, names.join(" / ")),
                one,
                other,
            ),
            goal,
        );
    }

    async fn empty(&mut self, name: &str) -> Result<Database, BoxError> {
        let database: Database = if self.store == "postgres" {
            self.server.fresh(name).await?;
            Database::Postgres(self.server.url(name))
        } else {
            Database::Sqlite(tempfile::tempdir()?)
        };
        database.open(true).await?.setup().await?;
        Ok(database)
    }

    /// Sets one timer, and copies it in SQL with other names and event ids. Setting each would take minutes.
    async fn fill(
        &mut self,
        database: &Database,
        bus: &RelayBus,
        count: usize,
        delay: &str,
    ) -> Result<(), BoxError> {
        let id: String = bus
            .publish_detached(reminder())
            .delay(delay)
            .timer("reminder:")
            .await?
            .id
            .to_string();
        let copy = AssertSqlSafe(format!(
            "WITH RECURSIVE copies (n) AS (SELECT 10000002 UNION ALL SELECT n + 1 FROM copies WHERE n < 10000000 + {count})
            INSERT INTO relaybus_timers (name, due_at, first_set_at, replaced, body)
            SELECT name || n, due_at, first_set_at, replaced, replace(body, '{id}', '{}' || n) FROM relaybus_timers, copies",
            &id[..id.len() - 8]
        ));
        match database {
            Database::Postgres(_) => {
                let mut connection = self.server.options(DATABASES[0])?.connect().await?;
                connection.execute(sqlx::raw_sql(copy)).await?;
                connection.close().await?;
                self.server.settle(DATABASES[0]).await
            }
            Database::Sqlite(folder) => {
                let mut connection = SqliteConnectOptions::new()
                    .filename(folder.path().join("bench.db"))
                    .connect()
                    .await?;
                connection.execute(sqlx::raw_sql(copy)).await?;
                connection
                    .execute("PRAGMA wal_checkpoint(TRUNCATE)")
                    .await?;
                Ok(connection.close().await?)
            }
        }
    }
}

impl Database {
    async fn open(&self, timers: bool) -> Result<AnyStore, BoxError> {
        Ok(match self {
            Self::Postgres(url) => AnyStore::new(Arc::new(
                PostgresStore::builder(url).timers(timers).build()?,
            )),
            Self::Sqlite(folder) => {
                let builder = SqliteStore::builder(folder.path().join("bench.db")).timers(timers);
                AnyStore::new(Arc::new(builder.build().await?))
            }
        })
    }
}

/// A bus that stores one delivery for each reminder, and does not run it.
fn publisher<S: EventStore>(store: S) -> relaybus::bus::RelayBusBuilder<S> {
    RelayBus::builder(store)
        .setup_store(false)
        .dispatcher(DispatcherOptions::default().enabled(false))
        .handler(Handler::new("remind", async |_: Envelope<Reminder>, _| {}))
}

fn micros_each(began: Instant, count: usize) -> f64 {
    began.elapsed().as_secs_f64() * 1e6 / count as f64
}

/// Counts the events of committed firings.
#[derive(Default)]
struct Fired(watch::Sender<usize>);

impl Observer for Fired {
    fn interest(&self) -> Interest {
        Interest::PUBLISH
    }

    fn publish_finished(&self, report: &PublishFinished<'_>) {
        self.0
            .send_modify(|fired| *fired += report.event_types.len());
    }
}

/// A store that counts the transactions that it begins.
struct Counting(AnyStore, Arc<AtomicUsize>);

impl Counting {
    async fn call<T>(
        &self,
        operation: &'static str,
        work: impl Future<Output = relaybus::Result<T>>,
    ) -> relaybus::Result<T> {
        self.1
            .fetch_add(usize::from(operation == "begin"), Ordering::Relaxed);
        work.await
    }
}

impl EventStore for Counting {
    type Family = <AnyStore as EventStore>::Family;
    type Transaction = <AnyStore as EventStore>::Transaction;
    type Session = <AnyStore as EventStore>::Session;

    forward_store!(0, through call);
}
