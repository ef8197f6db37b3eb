//! Clock skew and clock jumps. Processes with wrong clocks work together because they use the server's clock, which may
//! itself jump.

use std::time::Duration;

use relaybus::{
    DispatcherOptions, Envelope, HandlerContext, MemoryStore, RelayBus, Result, State,
    admin::{Action, Actor},
    clock::{Clock, SystemClock, Timestamp},
    consumer,
    store::EventStore,
};
use relaybus_stores::PostgresStore;
use relaybus_testing::{
    FakeClock,
    fault::{FaultPlan, FaultyStore},
};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

use crate::kit::{Schema, builder};

const START: &str = "2026-01-01T00:00:00Z";
const HOUR: i64 = 3_600_000_000;

/// A clock with a fixed offset in microseconds.
struct Wrong(SystemClock, i64);

impl Clock for Wrong {
    fn now(&self) -> Timestamp {
        Timestamp::from_micros(self.0.now().as_micros() + self.1)
    }

    fn monotonic(&self) -> Duration {
        self.0.monotonic()
    }
}

#[derive(relaybus::Event, serde::Serialize, serde::Deserialize)]
#[event("clocks.ticked.v1")]
struct Ticked {
    number: u32,
}

#[consumer(Ticked, id = "hear")]
async fn hear(
    event: Envelope<Ticked>,
    heard: State<UnboundedSender<u32>>,
    _: &HandlerContext,
) -> Result {
    let _ = heard.send(event.payload.number);
    Ok(())
}

fn bus(
    schema: &str,
    heard: &UnboundedSender<u32>,
    wrong: i64,
    works: bool,
) -> RelayBus<PostgresStore> {
    RelayBus::builder(builder(schema).build().unwrap())
        .source("clocks")
        .clock(Wrong(SystemClock::default(), wrong))
        .handlers(relaybus::handlers![hear])
        .provide(heard.clone())
        .dispatcher(
            DispatcherOptions::default()
                .enabled(works)
                .poll_interval("200ms"),
        )
        .build()
        .unwrap()
}

#[tokio::test]
async fn server_time_returns_the_current_time() {
    let schema = Schema::new();
    let store = schema.builder().build().unwrap();
    let before = Timestamp::from(std::time::SystemTime::now());
    let told = store
        .parts()
        .outbox
        .server_time()
        .await
        .unwrap()
        .expect("a clock of its own");
    // The tests' server is on this machine.
    assert!(
        told >= before && told.since(before) < Duration::from_secs(60),
        "{told} after {before}"
    );
    store.parts().backend.close().await.unwrap();
}

/// A process that only publishes does not have to start its bus. Its events must still be due immediately.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bus_that_was_not_started_also_uses_the_servers_time() {
    let schema = Schema::new();
    let (heard, mut hears) = unbounded_channel();
    let works = bus(&schema.name, &heard, 0, true);
    works.start().await.unwrap();
    let publishes = bus(&schema.name, &heard, HOUR, false);
    publishes
        .publish_detached(Ticked { number: 7 })
        .await
        .unwrap();
    let number = tokio::time::timeout(Duration::from_secs(10), hears.recv())
        .await
        .expect("now, not in an hour");
    assert_eq!(number, Some(7));
    publishes.store().parts().backend.close().await.unwrap();
    works.stop().await.unwrap();
}

/// Publishers and workers run an hour ahead or an hour behind. Due events are handled immediately, delayed events on
/// time, and a worker whose clock is behind does not lose its lease.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_hour_of_clock_skew_affects_neither_due_times_nor_leases() {
    let schema = Schema::new();
    for (publisher, worker) in [(HOUR, -HOUR), (-HOUR, HOUR), (0, HOUR)] {
        let (heard, mut hears) = unbounded_channel();
        let (publishes, works) = (
            bus(&schema.name, &heard, publisher, false),
            bus(&schema.name, &heard, worker, true),
        );
        publishes.start().await.unwrap();
        works.start().await.unwrap();
        for number in 0..5 {
            publishes.publish_detached(Ticked { number }).await.unwrap();
        }
        let began = std::time::Instant::now();
        publishes
            .publish_detached(Ticked { number: 99 })
            .delay("1500ms")
            .await
            .unwrap();
        let mut numbers = Vec::new();
        while numbers.len() < 5 {
            numbers.push(
                tokio::time::timeout(Duration::from_secs(10), hears.recv())
                    .await
                    .expect("in time")
                    .unwrap(),
            );
        }
        numbers.sort_unstable();
        assert_eq!(numbers, [0, 1, 2, 3, 4]);
        let late = tokio::time::timeout(Duration::from_secs(10), hears.recv())
            .await
            .expect("when it is due");
        assert_eq!(late, Some(99));
        assert!(
            began.elapsed() >= Duration::from_millis(1400),
            "handled before it was due"
        );
        let session =
            "SELECT extract(epoch FROM lease_expires_at - clock_timestamp())::float8 FROM";
        let left: f64 = sqlx::query_scalar(sqlx::AssertSqlSafe(format!(
            "{session} {}.relaybus_sessions",
            schema.name
        )))
        .fetch_one(works.store().pool())
        .await
        .unwrap();
        assert!((0.0..60.0).contains(&left), "the lease ends in {left} s");
        publishes.stop().await.unwrap();
        works.stop().await.unwrap();
    }
}

/// Simulates jumps of the server's clock, by shadowing its time functions for the stores that this value opens.
struct ServerClock {
    schema: String,
    connection: sqlx::PgConnection,
}

impl ServerClock {
    async fn new(schema: &Schema) -> Self {
        let name = format!("{}_clock", schema.name);
        let mut connection = crate::kit::connect().await;
        let text = format!(
            "CREATE SCHEMA {name}; CREATE TABLE {name}.ahead (by interval NOT NULL); INSERT INTO {name}.ahead VALUES ('0'); \
             CREATE FUNCTION {name}.clock_timestamp() RETURNS timestamptz LANGUAGE sql VOLATILE AS \
             'SELECT pg_catalog.clock_timestamp() + (SELECT by FROM {name}.ahead)'; \
             CREATE FUNCTION {name}.statement_timestamp() RETURNS timestamptz LANGUAGE sql STABLE AS \
             'SELECT pg_catalog.statement_timestamp() + (SELECT by FROM {name}.ahead)'"
        );
        sqlx::raw_sql(sqlx::AssertSqlSafe(text))
            .execute(&mut connection)
            .await
            .unwrap();
        Self {
            schema: name,
            connection,
        }
    }

    async fn step(&mut self, micros: i64) {
        let text = format!(
            "UPDATE {}.ahead SET by = by + interval '1 microsecond' * {micros}::float8",
            self.schema
        );
        sqlx::raw_sql(sqlx::AssertSqlSafe(text))
            .execute(&mut self.connection)
            .await
            .unwrap();
    }

    fn store(&self, schema: &str) -> PostgresStore {
        let path = format!("{}, pg_catalog", self.schema);
        let options = crate::kit::options().options([("search_path", &*path)]);
        PostgresStore::with_options(options)
            .schema(schema)
            .max_connections(4)
            .build()
            .unwrap()
    }

    async fn drop(mut self) {
        let text = format!("DROP SCHEMA {} CASCADE", self.schema);
        sqlx::raw_sql(sqlx::AssertSqlSafe(text))
            .execute(&mut self.connection)
            .await
            .unwrap();
    }
}

fn bus_on(
    store: PostgresStore,
    heard: &UnboundedSender<u32>,
    works: bool,
) -> RelayBus<PostgresStore> {
    RelayBus::builder(store)
        .source("clocks")
        .handlers(relaybus::handlers![hear])
        .provide(heard.clone())
        .dispatcher(
            DispatcherOptions::default()
                .enabled(works)
                .poll_interval("500ms"),
        )
        .build()
        .unwrap()
}

/// The server's clock jumps while one bus publishes and another handles events. Every event arrives within a poll
/// interval, including unclaimed events from before the jump.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_jump_of_the_servers_clock_delays_no_event() {
    for step in [HOUR, -HOUR, 20_000, -20_000] {
        let schema = Schema::new();
        let mut server = ServerClock::new(&schema).await;
        let (heard, mut hears) = unbounded_channel();
        let works = bus_on(server.store(&schema.name), &heard, true);
        let publishes = bus_on(server.store(&schema.name), &heard, false);
        works.store().setup().await.unwrap();
        for number in 0..3 {
            publishes
                .publish_detached(Ticked { number })
                .key("k")
                .await
                .unwrap();
        }
        server.step(step).await;
        works.start().await.unwrap();
        for number in 0..8 {
            let next = tokio::time::timeout(Duration::from_secs(15), hears.recv()).await;
            assert_eq!(
                next.unwrap_or_else(|_| panic!("{number} waits after {step} us")),
                Some(number)
            );
            if (2..7).contains(&number) {
                server
                    .step(if number % 2 == 0 { -step } else { step })
                    .await;
                publishes
                    .publish_detached(Ticked { number: number + 1 })
                    .key("k")
                    .await
                    .unwrap();
            }
        }
        works.stop().await.unwrap();
        publishes.store().parts().backend.close().await.unwrap();
        server.drop().await;
    }
}

/// The events are stored between two polls of the worker, and then the clock jumps back.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_finds_what_was_stored_before_the_clock_went_back() {
    let schema = Schema::new();
    let mut server = ServerClock::new(&schema).await;
    let store = server.store(&schema.name);
    store.setup().await.unwrap();
    let now = store.parts().outbox.server_time().await.unwrap().unwrap();
    let mut worker = crate::kit::Worker::new(&store, &["h"], now).await;
    let mut batch = crate::kit::named(&["e1", "e2"], Some("k"), now);
    batch.by_store_clock = true;
    store.parts().outbox.append_alone(&batch).await.unwrap();
    server.step(-HOUR).await;
    let now = store.parts().outbox.server_time().await.unwrap().unwrap();
    assert_eq!(crate::kit::ids(&worker.claim(10, now).await), ["e1"]);
    store.parts().backend.close().await.unwrap();
    server.drop().await;
}

/// A worker cannot compare its clock with that of another machine. It takes over such a session only after it has
/// observed no renewal for a whole lease.
#[tokio::test]
async fn a_worker_waits_a_full_lease_before_taking_over_a_session_that_uses_another_clock() {
    let schema = Schema::new();
    let store = schema.builder().build().unwrap();
    store.setup().await.unwrap();
    store
        .parts()
        .outbox
        .append_alone(&crate::kit::named(&["e1"], None, crate::kit::at(0)))
        .await
        .unwrap();
    let mut dead = crate::kit::Worker::new(&store, &["h"], crate::kit::at(0)).await;
    assert_eq!(dead.claim(1, crate::kit::at(0)).await.len(), 1);
    let sessions = format!("{}.relaybus_sessions", schema.name);
    let elsewhere = format!("UPDATE {sessions} SET clock = 1, ahead = 12345678");
    sqlx::raw_sql(sqlx::AssertSqlSafe(elsewhere))
        .execute(&mut crate::kit::connect().await)
        .await
        .unwrap();
    // By the server's clock the lease expired long ago, but this worker sees the session for the first time.
    let far = 1_000_000;
    let mut heir = crate::kit::Worker::new(&store, &["h"], crate::kit::at(far)).await;
    for second in [0, 10, 29] {
        assert!(
            heir.claim(1, crate::kit::at(far + second)).await.is_empty(),
            "at second {second}"
        );
    }
    assert_eq!(heir.claim(1, crate::kit::at(far + 32)).await.len(), 1);
    store.parts().backend.close().await.unwrap();
}

/// Runs itself as a child process, whose output the test harness captures as it does for a user's passing test.
#[tokio::test]
async fn a_fake_clock_causes_one_warning_and_the_suggested_fix_works() {
    const NAME: &str = "clocks::a_fake_clock_causes_one_warning_and_the_suggested_fix_works";
    const CHILD: &str = "RELAYBUS_TEST_FAKE_CLOCK";
    if std::env::var_os(CHILD).is_some() {
        let schema = Schema::new();
        let store = schema.builder().build().unwrap();
        assert_eq!(
            run_delayed(
                FaultyStore::new(store, FaultPlan::default()),
                FakeClock::new(START)
            )
            .await,
            (0, 1)
        );
        assert_eq!(
            run_delayed(MemoryStore::new(), FakeClock::new(START)).await,
            (1, 0)
        );
        return;
    }
    let mut child = std::process::Command::new(std::env::current_exe().unwrap());
    child.args(["--exact", NAME]).env(CHILD, "1");
    child.env(
        relaybus_servers::postgres::SERVICE.variable,
        crate::kit::url(),
    );
    let output = child.env_remove("RUST_TEST_NOCAPTURE").output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let printed = String::from_utf8_lossy(&output.stderr);
    assert_eq!(printed.matches("`FakeClock`").count(), 1, "{printed}");
    for part in [file!(), "the postgres store", "Action::RunNow"] {
        assert!(printed.contains(part), "{part}: {printed}");
    }
}

/// Publishes a delayed event. Returns two attempt counts: after advancing `clock` past the delay, and after the admin
/// action `RunNow`.
async fn run_delayed(store: impl EventStore, clock: FakeClock) -> (usize, usize) {
    store.setup().await.unwrap();
    let builder = RelayBus::builder(store)
        .clock(clock.clone())
        .provide(unbounded_channel::<u32>().0);
    let bus = builder.handlers(relaybus::handlers![hear]).build().unwrap();
    bus.publish_detached(Ticked { number: 1 })
        .id("e-1")
        .delay("11d")
        .await
        .unwrap();
    clock.advance(Duration::from_secs(12 * 86_400)).await;
    let by_clock: usize = bus.drain().await.unwrap();
    if by_clock == 0 {
        let (admin, delivery) = (bus.admin(), "hear#e-1".parse().unwrap());
        let plan = admin.plan(Action::RunNow { delivery }).await.unwrap();
        admin
            .act(plan, &Actor::new("test"), "skip the delay")
            .await
            .unwrap();
    }
    let by_action: usize = bus.drain().await.unwrap();
    bus.store().parts().backend.close().await.unwrap();
    (by_clock, by_action)
}
