//! Liveness locks: when a session is suspended and taken over before its lease expires, and when it is not.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use relaybus::store::{Claimed, Completed, RunPart, Settled, TransactionOptions};
use relaybus::{Envelope, Handler, RelayBus, store::EventStore};
use relaybus_servers::Proxy;
use relaybus_stores::PostgresStore;
use sqlx::postgres::{PgConnectOptions, PgSslMode};

use crate::kit::{Schema, Worker, at, connect, fresh, ids, options};

/// Longer than the time from the first sweep that finds a liveness lock missing to the takeover.
const GRACE: Duration = Duration::from_millis(1_700);

async fn wait(duration: Duration) {
    // sleep: connections close in real time, and the grace period passes in real time too.
    tokio::time::sleep(duration).await;
}

/// Opens two workers on `count` events, each with its own key. Also returns the first worker's claim of up to three
/// deliveries.
async fn two_workers(schema: &Schema, count: u64) -> (Worker, Worker, Vec<Claimed>) {
    let (one, other) = (
        schema.builder().build().unwrap(),
        schema.builder().build().unwrap(),
    );
    one.setup().await.unwrap();
    one.parts()
        .outbox
        .append_alone(&fresh(1, count, |n| Some(format!("k{n}")), &["h"], at(0)))
        .await
        .unwrap();
    let mut first = Worker::new(&one, &["h"], at(0)).await;
    let held = first.sweep(&[], 3, at(0)).await.unwrap();
    let held: Vec<_> = held
        .runs
        .into_iter()
        .flat_map(|run| run.deliveries)
        .collect();
    assert_eq!(held.len(), 3);
    (first, Worker::new(&other, &["h"], at(0)).await, held)
}

async fn lanes_of(schema: &Schema, owner: &str) -> i64 {
    let text = format!(
        "SELECT count(*) FROM {0}.relaybus_handlers h, {0}.relaybus_sessions s, generate_series(0, 255) g \
         WHERE s.owner = $1 AND get_byte(h.owners, g) = s.no",
        schema.name
    );
    sqlx::query_scalar(sqlx::AssertSqlSafe(text))
        .bind(owner)
        .fetch_one(&mut connect().await)
        .await
        .unwrap()
}

#[tokio::test]
async fn a_dead_workers_idle_lanes_are_taken_over_before_its_busy_lanes() {
    for _ in 0..5 {
        if takes_over_a_dead_process().await {
            return;
        }
    }
    panic!("the machine is too slow: three sweeps never finished within a second");
}

/// Returns `false` if the sweeps were too slow to check that the busy lanes wait for the grace period.
async fn takes_over_a_dead_process() -> bool {
    let schema = Schema::new();
    let (dead, mut worker, held) = two_workers(&schema, 40).await;
    // Dropping the worker closes its connections, as if its process were killed.
    drop(dead);
    wait(Duration::from_millis(200)).await;
    let began = Instant::now();
    let mut found = Vec::new();
    for _ in 0..3 {
        let turn = worker.sweep(&[], 100, at(1)).await.unwrap();
        found.extend(turn.runs.into_iter().flat_map(|run| run.deliveries));
    }
    let busy: std::collections::HashSet<u8> = held.iter().map(|one| one.lease.token.lane).collect();
    assert!(
        found.len() >= 20,
        "{} of 40 were in idle lanes",
        found.len()
    );
    // On a slow machine, the grace period of the busy lanes may be over by now.
    let was_fast_enough: bool = began.elapsed() < Duration::from_secs(1);
    if was_fast_enough {
        assert!(
            found
                .iter()
                .all(|one| !busy.contains(&one.lease.token.lane)),
            "what ran has not ended for certain"
        );
        let again = worker.sweep(&[], 0, at(1)).await.unwrap();
        assert!(
            again.look_again.is_some_and(|wait| wait < GRACE),
            "{:?}",
            again.look_again
        );
    }
    wait(GRACE).await;
    found.extend(worker.claim(100, at(1)).await);
    assert_eq!(found.len(), 40, "all of it, long before the lease ends");
    for one in &held {
        let again = found
            .iter()
            .find(|again| again.event.id == one.event.id)
            .unwrap();
        assert_eq!(
            (again.attempts, again.lease.token.claims),
            (1, 1),
            "what may have started is counted"
        );
    }
    was_fast_enough
}

#[tokio::test]
async fn a_sweep_locks_the_handler_rows_of_dead_sessions_in_order() {
    let schema = Schema::new();
    let [dying, living] = [(); 2].map(|()| schema.builder().build().unwrap());
    dying.setup().await.unwrap();
    let handlers = format!("{}.relaybus_handlers", schema.name);
    let event = fresh(1, 1, |_| None, &["a", "b", "c"], at(0));
    dying.parts().outbox.append_alone(&event).await.unwrap();
    let mut peer = connect().await;
    let by_id = sqlx::AssertSqlSafe(format!("SELECT name FROM {handlers} ORDER BY id"));
    let names: Vec<String> = sqlx::query_scalar(by_id)
        .fetch_all(&mut peer)
        .await
        .unwrap();
    // The middle session gets the first handler, so the sessions are not in the order of their handlers.
    let mut sessions = Vec::new();
    for name in [&names[1], &names[0], &names[2]] {
        let mut session = Worker::new(&dying, &[name], at(0)).await;
        session.sweep(&[], 1, at(0)).await.unwrap();
        sessions.push(session);
    }
    let mut worker = Worker::new(&living, &["a", "b", "c"], at(0)).await;
    let mut run = async |text: String| {
        let query = sqlx::raw_sql(sqlx::AssertSqlSafe(text));
        query.fetch_all(&mut peer).await.unwrap().len()
    };
    run(format!(
        "BEGIN; SELECT 1 FROM {handlers} ORDER BY id LIMIT 1 FOR UPDATE"
    ))
    .await;
    drop((sessions, dying));

    let sweeping = async {
        loop {
            worker.sweep(&[], 0, at(1)).await.unwrap();
        }
    };
    let unlocked = async {
        let waiters = "SELECT 1 FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY(pg_blocking_pids(pid))";
        while run(waiters.to_owned()).await == 0 {
            wait(Duration::from_millis(10)).await;
        }
        run(format!("SELECT 1 FROM {handlers} FOR UPDATE SKIP LOCKED")).await
    };
    tokio::select! {
        () = sweeping => {}
        unlocked = unlocked => assert_eq!(unlocked, 3),
    }
}

#[tokio::test]
async fn a_session_keeps_its_deliveries_across_a_brief_disconnect() {
    for _ in 0..5 {
        if is_suspended_and_goes_on().await {
            return;
        }
    }
    panic!("the machine is too slow: others take over after a second and a half");
}

/// Returns `false` if the test took longer than the grace period before a takeover.
async fn is_suspended_and_goes_on() -> bool {
    let schema = Schema::new();
    let (mut suspended, mut worker, held) = two_workers(&schema, 40).await;
    let owner = suspended.owner.clone();
    let kill = format!(
        "SELECT pg_terminate_backend(l.pid) FROM pg_locks l JOIN {}.relaybus_sessions s ON s.life = (l.classid::bigint << 32) | l.objid::bigint \
         WHERE l.locktype = 'advisory' AND l.objsubid = 1 AND s.owner = $1",
        schema.name
    );
    let began = Instant::now();
    let killed = sqlx::query(sqlx::AssertSqlSafe(kill))
        .bind(&owner)
        .execute(&mut connect().await)
        .await
        .unwrap();
    assert_eq!(killed.rows_affected(), 1, "one lock is its sign of life");
    wait(Duration::from_millis(50)).await;
    let found = worker.sweep(&[], 100, at(1)).await.unwrap();
    let found: Vec<_> = found
        .runs
        .into_iter()
        .flat_map(|run| run.deliveries)
        .collect();
    let left = lanes_of(&schema, &owner).await;
    // The worker notices the lost connection in its next dispatch cycle, whose completion is still applied.
    let done: Vec<Completed> = held[..1]
        .iter()
        .map(|one| Completed::new(one.lease.clone(), RunPart::Last))
        .collect();
    let mut answer = suspended.turn(&done, 5, 1, at(1)).await;
    if matches!(&answer, Err(error) if error.is_retryable()) {
        answer = suspended.turn(&done, 5, 1, at(1)).await;
    }
    if began.elapsed() > Duration::from_millis(1_400) {
        return false;
    }
    assert!(
        found.len() >= 20,
        "{} of 40 were in idle lanes",
        found.len()
    );
    assert!((1..=3).contains(&left), "{left} lanes are left to it");
    let answer = answer.expect("the session lives");
    assert!(
        matches!(answer.completed[0], Settled::Applied | Settled::Gone),
        "{:?}",
        answer.completed
    );
    let known: Vec<&str> = ids(&found);
    let twice = answer
        .runs
        .iter()
        .flat_map(|run| &run.deliveries)
        .any(|one| known.contains(&one.event.id.as_str()));
    assert!(
        !twice,
        "it hands out nothing of lanes that are others' by now"
    );
    wait(GRACE).await;
    let taken = worker.sweep(&[], 100, at(1)).await.unwrap().taken_over;
    assert_eq!(taken, 0, "it has told that it lives");
    for one in &held[1..] {
        assert_eq!(
            suspended.complete(one, at(1)).await,
            Settled::Applied,
            "what it held is its own"
        );
    }
    suspended.close(at(1)).await;
    worker.close(at(1)).await;
    true
}

/// Starts a proxy that recognizes which connection holds the liveness lock. Also returns the options to connect through
/// the proxy.
fn proxied() -> (Proxy, PgConnectOptions) {
    let server = options();
    let address = format!("{}:{}", server.get_host(), server.get_port());
    let proxy = Proxy::with_marker(&address, b"pg_advisory_lock").unwrap();
    let options = server.host("127.0.0.1").port(proxy.port());
    (proxy, options.ssl_mode(PgSslMode::Disable))
}

async fn cut_for(proxy: &Proxy, refuse: fn(&Proxy), duration: Duration) {
    refuse(proxy);
    wait(duration).await;
    proxy.resume();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_whose_process_is_gone_ends_in_the_middle_of_a_statement() {
    const LOCK: &str = "SELECT pg_advisory_xact_lock(hashtext('the row that both write'))";
    let schema = Schema::new();
    let (proxy, options) = proxied();
    let store = PostgresStore::with_options(options)
        .schema(&schema.name)
        .build()
        .unwrap();
    store.setup().await.unwrap();
    let mut killed = store.begin(&TransactionOptions::default()).await.unwrap();
    sqlx::raw_sql(LOCK).execute(&mut *killed).await.unwrap();
    let statement = tokio::spawn(async move {
        sqlx::raw_sql("SELECT pg_sleep(30)")
            .execute(&mut *killed)
            .await
            .is_err()
    });
    wait(Duration::from_millis(200)).await;
    cut_for(&proxy, Proxy::refuse, Duration::from_millis(10)).await;
    let mut next = connect().await;
    let locked = tokio::time::timeout(
        Duration::from_secs(10),
        sqlx::raw_sql(LOCK).execute(&mut next),
    )
    .await;
    locked.expect("the server notices").unwrap();
    assert!(statement.await.unwrap());
}

#[derive(relaybus::Event, serde::Serialize, serde::Deserialize)]
#[event("signs.job.v1", key = name)]
struct Job {
    name: String,
    millis: u64,
}

/// One handler call: its worker, its job, and its start and end times.
#[derive(Clone, Debug)]
struct Ran {
    who: &'static str,
    name: String,
    from: Instant,
    to: Option<Instant>,
}

type Journal = Arc<Mutex<Vec<Ran>>>;

/// Records the end of a handler call, even if the call is cancelled.
struct Ending(Journal, usize);

impl Drop for Ending {
    fn drop(&mut self) {
        self.0.lock().unwrap()[self.1].to = Some(Instant::now());
    }
}

fn bus(
    store: PostgresStore,
    who: &'static str,
    journal: &Journal,
    quick: &Arc<AtomicBool>,
) -> RelayBus<PostgresStore> {
    let (journal, quick) = (Arc::clone(journal), Arc::clone(quick));
    let handler = move |event: Envelope<Job>, _| {
        let job = event.payload;
        let ending = {
            let mut all = journal.lock().unwrap();
            all.push(Ran {
                who,
                name: job.name.clone(),
                from: Instant::now(),
                to: None,
            });
            Ending(Arc::clone(&journal), all.len() - 1)
        };
        let millis = if quick.load(Ordering::Relaxed) {
            0
        } else {
            job.millis
        };
        async move {
            let _ending = ending;
            wait(Duration::from_millis(millis)).await;
        }
    };
    RelayBus::builder(store)
        .handler(Handler::new("jobs", handler))
        .build()
        .unwrap()
}

struct Two {
    _schema: Schema,
    proxy: Proxy,
    journal: Journal,
    /// Once this is set, new handler calls return immediately.
    quick: Arc<AtomicBool>,
    one: RelayBus<PostgresStore>,
    other: RelayBus<PostgresStore>,
}

impl Two {
    /// Starts a worker behind a proxy on five jobs of `millis` each, and a second worker that connects directly.
    async fn start(millis: u64) -> Self {
        let schema = Schema::new();
        let (proxy, options) = proxied();
        let (journal, quick) = (Journal::default(), Arc::<AtomicBool>::default());
        let behind = PostgresStore::with_options(options)
            .schema(&schema.name)
            .max_connections(4);
        let one = bus(behind.build().unwrap(), "one", &journal, &quick);
        let other = bus(schema.builder().build().unwrap(), "other", &journal, &quick);
        one.start().await.unwrap();
        let two = Self {
            _schema: schema,
            proxy,
            journal,
            quick,
            one,
            other,
        };
        two.publish(0..5, millis).await;
        two.until("five run", |all| all.len() == 5).await;
        two.other.start().await.unwrap();
        two
    }

    async fn publish(&self, names: std::ops::Range<u32>, millis: u64) {
        let jobs: Vec<Job> = names
            .map(|name| Job {
                name: format!("j{name}"),
                millis,
            })
            .collect();
        self.other.publish_all_detached(jobs).await.unwrap();
    }

    async fn until(&self, what: &str, reached: impl Fn(&[Ran]) -> bool) -> Vec<Ran> {
        let began = Instant::now();
        loop {
            let all = self.journal.lock().unwrap().clone();
            if reached(&all) {
                return all;
            }
            assert!(
                began.elapsed() < Duration::from_secs(40),
                "{what}: {all:#?}"
            );
            wait(Duration::from_millis(20)).await;
        }
    }

    async fn stop(self) {
        self.one.stop().await.unwrap();
        self.other.stop().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_that_loses_only_its_liveness_connection_continues() {
    let two = Two::start(4_000).await;
    cut_for(&two.proxy, Proxy::refuse_marked, Duration::from_secs(3)).await;
    let all = two
        .until("they end", |all| all.iter().all(|ran| ran.to.is_some()))
        .await;
    assert_eq!(all.len(), 5, "nothing starts twice: {all:#?}");
    assert!(
        all.iter()
            .all(|ran| ran.to.unwrap() - ran.from >= Duration::from_secs(4)),
        "nothing is cancelled: {all:#?}"
    );
    // The worker gets lanes again.
    let mut next = 100;
    while !two.journal.lock().unwrap()[5..]
        .iter()
        .any(|ran| ran.who == "one")
    {
        assert!(next < 4_000, "it gets no lanes any more");
        two.publish(next..next + 100, 0).await;
        next += 100;
        wait(Duration::from_millis(300)).await;
    }
    two.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_that_loses_every_connection_cancels_its_handlers_before_the_takeover() {
    let two = Two::start(30_000).await;
    let cut = Instant::now();
    let seen = async {
        let again = two
            .until("others start it", |all| {
                all.iter().filter(|ran| ran.who == "other").count() >= 5
            })
            .await;
        two.quick.store(true, Ordering::Relaxed);
        again
    };
    let ((), all) = tokio::join!(
        cut_for(&two.proxy, Proxy::refuse, Duration::from_secs(6)),
        seen
    );
    for ran in all.iter().filter(|ran| ran.who == "one") {
        let ended = ran.to.expect("it was cancelled");
        let again = all
            .iter()
            .find(|again| again.who == "other" && again.name == ran.name)
            .expect("others start it");
        assert!(
            ended <= again.from,
            "{} ran twice at once: {all:#?}",
            ran.name
        );
        assert!(
            again.from - cut < Duration::from_secs(6),
            "it waited for the lease: {:?}",
            again.from - cut
        );
    }
    two.stop().await;
}
