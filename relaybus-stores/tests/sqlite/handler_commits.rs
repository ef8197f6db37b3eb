//! Waiting deliveries of a transactional handler share a commit by default, but not their failures.

use std::marker::PhantomData;
use std::process::Command;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use futures_util::future::join_all;
use relaybus::admin::{Action, Actor, PauseTarget};
use relaybus::bus::RelayBusBuilder;
use relaybus::clock::{Clock, SystemClock, Timestamp};
use relaybus::event::{OrderingKey, Priority};
use relaybus::observe::{HandlerFinished, Observer};
use relaybus::store::{DeliveryQuery, EventStore, Intercepted, Interceptor, Part};
use relaybus::{
    BoxError, DispatcherOptions, Envelope, Error, Event, EventBatch, Handler, RelayBus, RetryPolicy,
};
use relaybus_servers::{ChildProcess, wait};
use relaybus_stores::SqliteStore;
use relaybus_stores::sqlite::Durability;
use sqlx::{AssertSqlSafe, Connection, Executor, SqliteConnection, SqlitePool};
use tempfile::TempDir;

use crate::early_ends::{CANCELLED, WAYS, end};
use crate::kit::{execute, handler};
use crate::processes::FILE;

const HOUR: Duration = Duration::from_secs(3_600);
const ENDLESS: &str =
    "WITH RECURSIVE n(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM n) SELECT count(*) FROM n";
/// Counts the effects, and takes long enough that its caller has to wait.
const SLOW_COUNT: &str =
    "WITH RECURSIVE n(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM n LIMIT 500000)
    SELECT (SELECT count(*) FROM effects) + min(x) - 1 FROM n";
const ORPHAN: &str = "INSERT INTO children VALUES (7)";
const TABLES: &str =
    "CREATE TABLE effects (name TEXT UNIQUE); CREATE TABLE parents (id INTEGER PRIMARY KEY);
    CREATE TABLE children (parent REFERENCES parents DEFERRABLE INITIALLY DEFERRED)";

#[derive(Event, serde::Serialize, serde::Deserialize)]
#[event("job.v1", key = key)]
struct Job {
    key: String,
    name: String,
    /// What the handler does after its write: see `Probe::handle`.
    does: String,
}

/// A job without an ordering key. It has a high priority if it is named `urgent`.
#[derive(Event, serde::Serialize, serde::Deserialize)]
#[event("ticket.v1", priority = priority)]
struct Ticket {
    job: Job,
    priority: Priority,
}

impl From<Job> for Ticket {
    fn from(job: Job) -> Self {
        let priority: Priority = match job.name.as_str() {
            "urgent" => Priority::High,
            _ => Priority::Normal,
        };
        Self { job, priority }
    }
}

impl From<Ticket> for Job {
    fn from(ticket: Ticket) -> Self {
        ticket.job
    }
}

/// The key of `a1` is `a`.
fn job(name: &str, does: &str) -> Job {
    Job {
        key: name.trim_end_matches(char::is_numeric).to_owned(),
        name: name.to_owned(),
        does: does.to_owned(),
    }
}

fn jobs(names: &str) -> Vec<Job> {
    names.split(' ').map(|name| job(name, "")).collect()
}

fn many_keys(prefix: &str, count: usize) -> Vec<Job> {
    let one = |number: usize| job(&format!("{prefix}{number}x"), "");
    (0..count).map(one).collect()
}

/// Records the calls. Its monotonic time is slow, so that a busy machine does not close a transaction.
struct Probe {
    store: SqliteStore,
    pool: OnceLock<SqlitePool>,
    slowdown: u32,
    skipped_millis: AtomicU64,
    /// No transaction begins while this is locked.
    gate: tokio::sync::Mutex<()>,
    begun: AtomicUsize,
    turns: AtomicUsize,
    finished: AtomicUsize,
    redelivered: AtomicUsize,
    /// Each call's transaction and event.
    calls: Mutex<Vec<(usize, String)>>,
}

impl Clock for Probe {
    fn now(&self) -> Timestamp {
        SystemClock::default().now()
    }

    fn monotonic(&self) -> Duration {
        let skipped: Duration = Duration::from_millis(self.skipped_millis.load(SeqCst));
        SystemClock::default().monotonic() / self.slowdown + skipped
    }
}

impl Observer for Probe {
    fn handler_finished(&self, _: &HandlerFinished<'_>) {
        self.finished.fetch_add(1, SeqCst);
    }
}

impl Interceptor for Probe {
    async fn call<'a, T: Send + 'a>(
        &'a self,
        _: Part,
        operation: &'static str,
        work: impl Future<Output = relaybus::Result<T>> + Send + 'a,
    ) -> relaybus::Result<T> {
        if operation == "begin" {
            drop(self.gate.lock().await);
        }
        let result: relaybus::Result<T> = work.await;
        (self.begun).fetch_add(usize::from(operation == "begin"), SeqCst);
        (self.turns).fetch_add(usize::from(operation == "turn"), SeqCst);
        result
    }
}

impl Probe {
    async fn handle(&self, job: Job, tx: &mut SqliteConnection) -> Result<(), BoxError> {
        let call: (usize, String) = (self.begun.load(SeqCst), job.name.clone());
        self.calls.lock().unwrap().push(call);
        let insert = sqlx::query("INSERT INTO effects VALUES (?)").bind(&job.name);
        insert.execute(&mut *tx).await?;
        match job.does.as_str() {
            "" => {}
            "fail" => return Err("failed".into()),
            "panic" => panic!("as the test asks"),
            "hang" => std::future::pending().await,
            "postpone" => return Err(Error::postponed(HOUR).into()),
            "limit" => return Err(Error::rate_limited(HOUR).into()),
            "slow" => drop(self.skipped_millis.fetch_add(5, SeqCst)),
            "read" => drop(self.store.reader().await?),
            "need the earlier writes" => {
                drop(self.store.reader().await?);
                (self.effects().await == "a b").ok_or(Error::non_retryable("missing"))?;
            }
            "copy through a pool" => {
                let url: String = format!("sqlite:{}", self.store.path().display());
                let pool = SqlitePool::connect(&url).await?;
                let seen: i64 = sqlx::query_scalar(SLOW_COUNT).fetch_one(&pool).await?;
                let copy = sqlx::query("INSERT INTO effects VALUES (?)").bind(seen.to_string());
                copy.execute(tx).await?;
            }
            "copy in a spawned task" => {
                let url: String = format!("sqlite:{}", self.store.path().display());
                let pool: &SqlitePool = self
                    .pool
                    .get_or_init(|| SqlitePool::connect_lazy(&url).unwrap());
                let pool: SqlitePool = pool.clone();
                let count = sqlx::query_scalar("SELECT count(*) FROM effects");
                let seen: i64 = tokio::spawn(async move { count.fetch_one(&pool).await }).await??;
                let copy = sqlx::query("INSERT INTO effects VALUES (?)").bind(seen.to_string());
                copy.execute(tx).await?;
            }
            "peek" => {
                let spawned = tokio::spawn(effects_in(self.store.clone()));
                assert_eq!(spawned.await?, "");
                assert_eq!(self.finished.load(SeqCst), 0);
            }
            "await a kill" => {
                std::fs::write(self.store.path().with_extension("called"), "")?;
                std::future::pending::<()>().await;
            }
            does if let Some(&way) = WAYS.iter().find(|way| **way == does) => end!(tx, way),
            sql => _ = tx.execute(AssertSqlSafe(sql.to_owned())).await?,
        }
        Ok(())
    }

    /// The calls, with a bar between transactions.
    fn calls(&self) -> String {
        let calls = self.calls.lock().unwrap();
        let transactions = calls.chunk_by(|one, next| one.0 == next.0);
        let names = |calls: &[(usize, String)]| {
            Vec::from_iter(calls.iter().map(|call| call.1.as_str())).join(" ")
        };
        Vec::from_iter(transactions.map(names)).join(" | ")
    }

    fn count(&self) -> usize {
        self.calls.lock().unwrap().len()
    }

    async fn effects(&self) -> String {
        effects_in(self.store.clone()).await
    }
}

async fn effects_in(store: SqliteStore) -> String {
    let url: String = format!("sqlite:{}", store.path().display());
    let mut connection: SqliteConnection = SqliteConnection::connect(&url).await.unwrap();
    let names = sqlx::query_scalar("SELECT name FROM effects ORDER BY name");
    let names: Vec<String> = names.fetch_all(&mut connection).await.unwrap();
    connection.close().await.unwrap();
    names.join(" ")
}

type Store = Intercepted<SqliteStore, Probe>;

struct Rig<E = Job> {
    _event: PhantomData<E>,
    _folder: TempDir,
    probe: Arc<Probe>,
    bus: RelayBus<Store>,
}

async fn probe(path: &std::path::Path, slowdown: u32) -> Arc<Probe> {
    let store = SqliteStore::builder(path).durability(Durability::Normal);
    Arc::new(Probe {
        store: store.scheduling(true).build().await.unwrap(),
        pool: OnceLock::new(),
        slowdown,
        skipped_millis: AtomicU64::new(0),
        gate: tokio::sync::Mutex::default(),
        begun: AtomicUsize::new(0),
        turns: AtomicUsize::new(0),
        finished: AtomicUsize::new(0),
        redelivered: AtomicUsize::new(0),
        calls: Mutex::default(),
    })
}

fn single_attempt(handler: Handler) -> Handler {
    let mut retry = relaybus::retry::RetryOverrides::NONE;
    retry.attempts = Some(relaybus::retry::Attempts::Limited(1));
    handler.retry(retry)
}

fn builder<E: Event + Into<Job>>(
    probe: &Arc<Probe>,
    options: fn(Handler) -> Handler,
) -> RelayBusBuilder<Store> {
    let called: Arc<Probe> = probe.clone();
    let handler = Handler::transactional("h", move |event: Envelope<E>, tx, context| {
        let probe: Arc<Probe> = called.clone();
        (probe.redelivered).fetch_add(usize::from(context.redelivered()), SeqCst);
        Box::pin(async move {
            let handled = probe.handle(event.payload.into(), tx.connection()?).await;
            handled.map_err(|source| match source.downcast::<Error>() {
                Ok(error) => *error,
                Err(source) => Error::Handler { source },
            })
        })
    });
    let retry: RetryPolicy = RetryPolicy {
        initial_delay: HOUR,
        max_delay: HOUR,
        ..RetryPolicy::default()
    };
    RelayBus::builder(Intercepted::sharing(
        probe.store.clone().into(),
        probe.clone(),
    ))
    .durable_subscriptions(false)
    .dispatcher(DispatcherOptions::default().poll_interval("10ms"))
    .shared_clock(probe.clone())
    .observer(probe.clone())
    .retry(retry)
    .handler(options(handler))
}

impl<E: Event + From<Job> + Into<Job>> Rig<E> {
    async fn new(slowdown: u32, options: fn(Handler) -> Handler) -> Self {
        let folder: TempDir = tempfile::tempdir().unwrap();
        let probe: Arc<Probe> = probe(&folder.path().join("bus.db"), slowdown).await;
        probe.store.setup().await.unwrap();
        execute(probe.store.path(), TABLES.to_owned()).await;
        Self {
            _event: PhantomData,
            _folder: folder,
            bus: builder::<E>(&probe, options).build().unwrap(),
            probe,
        }
    }

    async fn drained(jobs: Vec<Job>, options: fn(Handler) -> Handler) -> Self {
        let rig: Self = Self::new(10_000, options).await;
        rig.publish(jobs).await;
        rig.bus.drain().await.unwrap();
        rig
    }

    /// Handles four keys, of which the third `does` something.
    async fn third(does: &str, options: fn(Handler) -> Handler) -> Self {
        let mut jobs: Vec<Job> = jobs("a b c d");
        jobs[2] = job("c", does);
        Self::drained(jobs, options).await
    }

    /// A running bus that has learned that its handler is fast, and so claims ahead.
    async fn warm() -> Self {
        let rig: Self = Self::new(50, |same| same).await;
        rig.bus.start().await.unwrap();
        rig.publish(many_keys("warm", 40)).await;
        rig.until_handled(40).await;
        rig.probe.calls.lock().unwrap().clear();
        rig
    }

    async fn publish(&self, jobs: Vec<Job>) {
        let events: EventBatch = jobs.into_iter().map(E::from).collect();
        self.bus.publish_all_detached(events).await.unwrap();
    }

    async fn until_handled(&self, count: usize) {
        let is_handled = async || self.probe.finished.load(SeqCst) >= count;
        wait::until("the events are handled", is_handled).await;
    }

    async fn until_claimed(&self, count: u64) {
        let is_claimed = async || self.bus.statistics().await.unwrap().processing == count;
        wait::until("the events are claimed", is_claimed).await;
    }

    /// The attempts that each unfinished delivery has used.
    async fn attempts(&self) -> Vec<u32> {
        let left = self.bus.list_deliveries(&DeliveryQuery::all()).await;
        Vec::from_iter(left.unwrap().deliveries.iter().map(|one| one.attempts))
    }
}

#[tokio::test]
async fn only_different_keys_share_a_commit() {
    let rig: Rig = Rig::drained(jobs("a1 a2 a3 b1 b2 c1"), |same| same).await;
    assert_eq!(rig.probe.calls(), "a1 b1 c1 | a2 b2 | a3");
    assert_eq!(rig.probe.effects().await, "a1 a2 a3 b1 b2 c1");
}

#[tokio::test]
async fn one_attempt_a_rate_and_a_batch_of_one_keep_a_commit_per_event() {
    let options: [fn(Handler) -> Handler; 4] = [
        single_attempt,
        |handler| handler.global_rate(1_000, Duration::from_secs(1)),
        |handler| handler.key_rate(1_000, Duration::from_secs(1)),
        |handler| handler.batch(1),
    ];
    for options in options {
        let rig: Rig = Rig::drained(jobs("a b c"), options).await;
        assert_eq!(rig.probe.calls(), "a | b | c");
    }
}

#[tokio::test]
async fn a_transaction_takes_no_further_event_after_a_few_milliseconds() {
    let rig: Rig = Rig::third("slow", |same| same).await;
    assert_eq!(rig.probe.calls(), "a b c | d");
}

#[tokio::test]
async fn the_keys_of_a_slow_handler_take_turns() {
    let slow = ["a1", "a2", "b1", "b2", "c1", "c2"].map(|name| job(name, "slow"));
    let rig: Rig = Rig::drained(slow.into(), |same| same).await;
    assert_eq!(rig.probe.calls(), "a1 | b1 | c1 | a2 | b2 | c2");
}

#[tokio::test]
async fn an_error_a_panic_a_timeout_or_a_postponement_repeats_no_other_call() {
    for (does, attempts) in [
        ("fail", 1),
        ("panic", 1),
        ("hang", 1),
        (ENDLESS, 1),
        ("postpone", 0),
    ] {
        let rig: Rig = Rig::third(does, |one| one.timeout(Duration::from_millis(700))).await;
        assert_eq!(rig.probe.calls(), "a b c | d", "{does}");
        assert_eq!(rig.probe.effects().await, "a b d", "{does}");
        assert_eq!(rig.attempts().await, [attempts], "{does}");
    }
}

#[tokio::test]
async fn only_the_guilty_event_uses_an_attempt_after_a_failed_commit_or_an_early_end() {
    let rolls_back: &str = "INSERT OR ROLLBACK INTO effects VALUES ('c')";
    for &does in WAYS.iter().chain(&[ORPHAN, rolls_back]) {
        let rig: Rig = Rig::third(does, |same| same).await;
        let calls: &str = match does {
            ORPHAN => "a b c d | a | b | c | d",
            _ if does == rolls_back => "a b c | a | b | d",
            _ => "a b c | a | b | c | d",
        };
        assert_eq!(rig.probe.calls(), calls, "{does}");
        assert_eq!(rig.probe.effects().await, "a b d", "{does}");
        assert_eq!(rig.attempts().await, [1], "{does}");
        assert_eq!(rig.probe.finished.load(SeqCst), 4, "{does}");
    }
}

#[tokio::test]
async fn an_early_end_in_the_first_call_fails_only_that_event() {
    for does in ["ROLLBACK", "COMMIT; BEGIN", "ROLLBACK; BEGIN", CANCELLED] {
        let all: Vec<Job> = vec![job("a", does), job("b", ""), job("c", "")];
        let rig: Rig = Rig::drained(all, |same| same).await;
        assert_eq!(rig.probe.calls(), "a | b c", "{does}");
        assert_eq!(rig.probe.effects().await, "b c", "{does}");
    }
}

#[tokio::test]
async fn a_failure_over_writes_that_never_commit_does_not_count() {
    let conflicts: Job = job("b", "INSERT INTO effects VALUES ('a')");
    let rig: Rig = Rig::drained(vec![job("a", ORPHAN), conflicts], |same| same).await;
    assert_eq!(rig.probe.calls(), "a b | a | b");
    assert_eq!(rig.attempts().await, [1]);
}

#[tokio::test]
async fn no_call_follows_one_that_has_changed_the_connection() {
    for does in [
        "CREATE TEMP TABLE scratch (id)",
        "PRAGMA defer_foreign_keys = ON",
        "PRAGMA ignore_check_constraints = ON",
        "ALTER TABLE parents ADD COLUMN name",
    ] {
        let rig: Rig = Rig::third(does, |same| same).await;
        assert_eq!(rig.probe.calls(), "a b c | d", "{does}");
        let rig: Rig = Rig::drained(vec![job("a", does), job("b", "")], |same| same).await;
        assert_eq!(rig.probe.calls(), "a | b", "{does}");
    }
}

#[tokio::test]
async fn a_call_that_reads_through_the_applications_pool_sees_the_earlier_calls() {
    for does in ["copy through a pool", "copy in a spawned task"] {
        let rig: Rig = Rig::third(does, |same| same).await;
        assert_eq!(rig.probe.calls(), "a b c | c | d", "{does}");
        assert_eq!(rig.probe.effects().await, "2 a b c d", "{does}");
    }
}

#[tokio::test]
async fn no_commit_is_shared_while_the_process_has_a_connection_of_its_own() {
    let rig: Rig = Rig::new(10_000, |same| same).await;
    let url: String = format!("sqlite:{}", rig.probe.store.path().display());
    let mut own: SqliteConnection = SqliteConnection::connect(&url).await.unwrap();
    own.execute("SELECT * FROM effects").await.unwrap();
    rig.publish(jobs("a b c")).await;
    rig.bus.drain().await.unwrap();
    assert_eq!(rig.probe.calls(), "a | b | c");
}

#[tokio::test]
async fn a_repeated_call_knows_that_it_is_redelivered() {
    let rig: Rig = Rig::third(ORPHAN, |same| same).await;
    assert_eq!(rig.probe.calls(), "a b c d | a | b | c | d");
    assert_eq!(rig.probe.redelivered.load(SeqCst), 4);
}

#[tokio::test]
async fn a_handler_stops_sharing_once_it_has_read_outside_its_transaction() {
    for does in ["read", "copy through a pool"] {
        let all: Vec<Job> = vec![job("a", ""), job("b", does), job("c", ""), job("d", "read")];
        let rig: Rig = Rig::drained(all, |same| same).await;
        assert_eq!(rig.probe.calls(), "a b | b | c | d", "{does}");
    }
}

#[tokio::test]
async fn a_call_that_reads_through_the_stores_reader_runs_alone() {
    let rig: Rig = Rig::third("read", |same| same).await;
    assert_eq!(rig.probe.calls(), "a b c | c | d");
    assert_eq!(rig.probe.effects().await, "a b c d");
    let rig: Rig = Rig::drained(vec![job("a", "read"), job("b", "read")], |same| same).await;
    assert_eq!(rig.probe.calls(), "a | b");
}

#[tokio::test]
async fn a_call_that_fails_after_reading_outside_is_repeated_alone() {
    let rig: Rig = Rig::third("need the earlier writes", |same| same).await;
    assert_eq!(rig.probe.calls(), "a b c | c | d");
    assert_eq!(rig.probe.effects().await, "a b c d");
}

#[tokio::test]
async fn no_write_is_visible_and_no_attempt_is_reported_before_the_commit() {
    let rig: Rig = Rig::third("peek", |same| same).await;
    assert_eq!(rig.probe.calls(), "a b c d");
    assert_eq!(rig.probe.effects().await, "a b c d");
}

#[tokio::test]
async fn a_rate_limit_stops_the_rest_of_each_run() {
    let mut all: Vec<Job> = jobs("a1 a2 b1 b2 c1 c2");
    all.push(job("d1", "limit"));
    let rig: Rig = Rig::drained(all, |same| same).await;
    assert_eq!(rig.probe.calls(), "a1 b1 c1 d1");
}

#[tokio::test]
async fn calls_through_middleware_share_a_commit() {
    let rig: Rig = Rig::new(10_000, |same| same).await;
    let all: Vec<Job> = vec![job("a", ""), job("b", ""), job("c", "fail"), job("d", "")];
    rig.publish(all).await;
    let layer = tower::layer::util::Identity::new();
    let bus = builder::<Job>(&rig.probe, |same| same).layer(layer).build();
    bus.unwrap().drain().await.unwrap();
    assert_eq!(rig.probe.calls(), "a b c | d");
    assert_eq!(rig.probe.effects().await, "a b d");
}

#[tokio::test]
async fn a_shutdown_that_cancels_a_call_commits_the_earlier_ones() {
    let rig: Rig = Rig::new(1_000, |same| same).await;
    let all: Vec<Job> = vec![job("a", ""), job("b", ""), job("c", "hang")];
    rig.publish(all).await;
    rig.bus.start().await.unwrap();
    wait::until("the third call", async || rig.probe.count() == 3).await;
    drop(rig.bus.stop_within(Duration::from_secs(2)).await);
    wait::until("the commit", async || rig.probe.effects().await == "a b").await;
    assert_eq!(rig.probe.calls(), "a b c");
}

#[tokio::test]
async fn a_handler_that_does_not_share_gets_no_more_turns() {
    let opt_outs: [fn(Handler) -> Handler; 2] = [|one| one.batch(1), single_attempt];
    for opt_out in opt_outs {
        let mut rig: Rig = Rig::new(10_000, |same| same).await;
        let probe: Arc<Probe> = rig.probe.clone();
        let other = Handler::transactional("other", move |_: Envelope<Job>, _, _| {
            probe.calls.lock().unwrap().push((0, "other".to_owned()));
            Box::pin(async { Ok(()) })
        });
        let bus = builder::<Job>(&rig.probe, |same| same).handler(opt_out(other));
        rig.bus = bus.build().unwrap();
        rig.publish(["a", "b", "c", "d"].map(|name| job(name, "slow")).into())
            .await;
        let gate = rig.probe.gate.lock().await;
        let (handled, ()) = tokio::join!(rig.bus.drain(), async {
            rig.until_claimed(8).await;
            drop(gate);
        });
        let calls: String = rig.probe.calls();
        assert_eq!(handled.unwrap(), 8);
        assert!(!calls.contains("other other other"), "{calls}");
    }
}

#[tokio::test]
async fn a_pause_stops_a_waiting_event() {
    let rig: Rig = Rig::warm().await;
    let gate = rig.probe.gate.lock().await;
    rig.publish(jobs("a b c")).await;
    rig.until_claimed(3).await;
    let pause: Action = Action::Pause(PauseTarget {
        handler: handler("h"),
        key: Some(OrderingKey::new("b").unwrap()),
    });
    let (admin, actor) = (rig.bus.admin(), Actor::new("maria"));
    let plan = admin.plan(pause).await.unwrap();
    admin.act(plan, &actor, "").await.unwrap();
    for _ in 0..2 {
        let turns: usize = rig.probe.turns.load(SeqCst);
        rig.probe.skipped_millis.fetch_add(10, SeqCst);
        wait::until("a sweep", async || rig.probe.turns.load(SeqCst) > turns).await;
    }
    drop(gate);
    rig.until_handled(42).await;
    assert_eq!(rig.probe.calls(), "a | c");
}

#[tokio::test]
async fn an_urgent_event_overtakes_those_that_were_claimed_ahead() {
    let rig: Rig<Ticket> = Rig::warm().await;
    let gate = rig.probe.gate.lock().await;
    rig.publish(many_keys("k", 60)).await;
    rig.until_claimed(60).await;
    rig.publish(jobs("urgent")).await;
    rig.until_claimed(61).await;
    drop(gate);
    rig.until_handled(101).await;
    let calls = rig.probe.calls.lock().unwrap();
    assert_eq!(calls.iter().position(|call| call.1 == "urgent"), Some(11));
}

#[tokio::test]
async fn waiting_events_are_released_except_one_for_each_slot() {
    let rig: Rig = Rig::warm().await;
    let _gate = rig.probe.gate.lock().await;
    rig.publish(many_keys("k", 60)).await;
    rig.until_claimed(60).await;
    rig.probe.skipped_millis.fetch_add(250, SeqCst);
    rig.until_claimed(11).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handler_keeps_up_with_eight_publishers() {
    let rig: Rig = Rig::new(10, |same| same).await;
    rig.bus.start().await.unwrap();
    join_all((0..8).map(async |publisher| {
        for job in many_keys(&format!("p{publisher}-"), 60) {
            let mut tx = rig.bus.begin().await.unwrap();
            rig.bus.publish(tx.store_transaction(), job).await.unwrap();
            tx.commit().await.unwrap();
        }
    }))
    .await;
    let (handled, commits) = (rig.probe.count(), rig.probe.calls().split('|').count());
    println!("{handled} of 480 events were handled beside the publishers, in {commits} commits");
    // With a commit for each event, it would be 60.
    assert!(handled > 240 && commits * 4 < handled);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backlog_takes_few_commits() {
    let rig: Rig = Rig::new(50, |same| same).await;
    rig.publish(many_keys("k", 600)).await;
    rig.bus.start().await.unwrap();
    rig.until_handled(600).await;
    let commits: usize = rig.probe.calls().split('|').count();
    println!("600 events took {commits} commits");
    assert!((10..50).contains(&commits));
}

/// Not a test: the entry point of the worker process that is killed.
#[tokio::test]
async fn a_worker() {
    if let Some(file) = std::env::var_os(FILE) {
        let bus = builder::<Job>(&probe(file.as_ref(), 10_000).await, |same| same).build();
        bus.unwrap().drain().await.unwrap();
    }
}

#[tokio::test]
async fn a_kill_counts_no_attempt_for_the_calls_that_it_undoes_and_they_then_commit_alone() {
    let rig: Rig = Rig::new(10_000, |one| one.timeout(Duration::from_millis(700))).await;
    let all: Vec<Job> = vec![job("a", ""), job("b", ""), job("c", "await a kill")];
    rig.publish(all).await;
    let path: &std::path::Path = rig.probe.store.path();
    let mut command: Command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", "handler_commits::a_worker"]);
    let worker: ChildProcess = ChildProcess::spawn(command.env(FILE, path)).unwrap();
    let is_called = async || path.with_extension("called").exists();
    wait::until("the third call", is_called).await;
    drop(worker);
    assert_eq!(rig.probe.effects().await, "");

    let gate = rig.probe.gate.lock().await;
    let check = async {
        wait::until("the takeover", async || rig.probe.turns.load(SeqCst) > 0).await;
        assert_eq!(rig.attempts().await, [0, 0, 0]);
        drop(gate);
    };
    tokio::join!(rig.bus.drain(), check).0.unwrap();
    assert_eq!(rig.probe.calls(), "a | b | c");
}
