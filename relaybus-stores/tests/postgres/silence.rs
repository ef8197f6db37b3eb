//! A proxy stops forwarding at each round trip of a publish and of a transactional attempt. The tests in `network` drop
//! real packets instead.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use futures_util::future::join_all;
use relaybus::DispatcherOptions;
use relaybus_servers::Proxy;
use relaybus_stores::PostgresStore;
use sqlx::postgres::{PgConnectOptions, PgSslMode};
use sqlx::{AssertSqlSafe, Executor};
use tokio::sync::Mutex;

use crate::ledger::{Books, Ledger, entry, in_time, pause_seconds, until, without_timeouts};
use crate::outage::Server;

pub const BEGIN: &str = "SET LOCAL relaybus.transaction";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Call {
    Detached,
    Transaction,
    Attempt,
}

/// The cases mostly sleep, so they share one test.
/// Also checks that work which is merely slow is not cancelled.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn work_resumes_after_a_connection_hangs_at_any_round_trip() {
    let server = Server::start().await;
    server.set(&[("max_connections", Some("300"))]).await;
    server.cluster.stop("fast").unwrap();
    server.cluster.start().unwrap();
    let mut cases = Vec::new();
    // A transaction takes five round trips: `BEGIN`, one statement, `COMMIT`, a cleanup statement and the pool's ping.
    for (call, round_trips) in [
        (Call::Detached, 1),
        (Call::Transaction, 5),
        (Call::Attempt, 5),
    ] {
        for round_trip in 0..round_trips {
            for delivers in [false, true] {
                let name = format!("{call:?}_{round_trip}_{delivers}").to_lowercase();
                cases.push(resumes(
                    database(&server, &name).await,
                    call,
                    round_trip,
                    delivers,
                ));
            }
        }
    }
    let queries = slow_handlers_share_their_questions(
        database(&server, "queries").await,
        "SELECT pg_sleep(25)",
        0,
    );
    let pauses =
        slow_handlers_share_their_questions(database(&server, "pauses").await, "SELECT 1", 25);
    let lock = a_publish_waits_for_its_key(database(&server, "keys").await);
    let commit =
        a_handler_that_has_committed_is_not_taken_for_lost(database(&server, "commit").await);
    tokio::join!(join_all(cases), queries, pauses, lock, commit);
}

/// The cases share one task. If they all set up at once on a busy machine, it would not complete a login within the pool's timeout.
async fn in_turn<T>(setup: impl Future<Output = T>) -> T {
    static TURN: Mutex<()> = Mutex::const_new(());
    let _turn = TURN.lock().await;
    Box::pin(setup).await
}

#[derive(relaybus::Event, serde::Serialize, serde::Deserialize)]
#[event("silence.committed.v1")]
struct Committed;

#[relaybus::consumer(Committed, id = "commits", transactional)]
async fn commits(_: &Committed, tx: &mut sqlx::PgConnection) -> sqlx::Result<()> {
    tx.execute("INSERT INTO effects DEFAULT VALUES; COMMIT")
        .await?;
    std::future::pending().await
}

async fn a_handler_that_has_committed_is_not_taken_for_lost(options: PgConnectOptions) {
    let store = PostgresStore::with_options(options).build().unwrap();
    let pool = store.pool().clone();
    let bus = relaybus::RelayBus::builder(store).handlers(relaybus::handlers![commits]);
    let bus = bus.build().unwrap();
    in_turn(bus.start()).await.unwrap();
    pool.execute("CREATE TABLE effects ()").await.unwrap();
    bus.publish_detached(Committed).await.unwrap();
    let effects = async || {
        pool.execute("SELECT FROM effects")
            .await
            .unwrap()
            .rows_affected()
    };
    until("the call has ended", async || {
        bus.statistics().await.unwrap().dead == 1 || effects().await > 1
    })
    .await;
    assert_eq!(effects().await, 1);
    bus.stop().await.unwrap();
}

pub async fn database(server: &Server, name: &str) -> PgConnectOptions {
    let create = AssertSqlSafe(format!("CREATE DATABASE {name}"));
    server.connect().await.execute(create).await.unwrap();
    server.options().database(name).ssl_mode(PgSslMode::Disable)
}

async fn resumes(options: PgConnectOptions, call: Call, round_trip: usize, delivers: bool) {
    let name = options.get_database().unwrap().to_owned();
    let books = Books::create(options.clone()).await;
    let proxy = Proxy::start(&format!("127.0.0.1:{}", options.get_port())).unwrap();
    // With one connection, nothing resumes unless the silent one leaves the pool.
    let store = PostgresStore::with_options(options.port(proxy.port())).max_connections(1);
    let dispatcher = DispatcherOptions::default().enabled(call == Call::Attempt);
    let ledger = Ledger::start(store, |bus| without_timeouts(bus).dispatcher(dispatcher));
    let ledger = in_turn(ledger).await;
    // Prepare the statements.
    ledger.publish(entry("first", 1)).await.unwrap();
    if call == Call::Attempt {
        books.check().await;
    }
    until(&name, async || ledger.pool.num_idle() == 1).await;
    let marker = if call == Call::Detached {
        "account"
    } else {
        BEGIN
    };
    proxy.go_silent(marker, round_trip, delivers);
    let mut stored = 1;
    if call == Call::Transaction {
        const COMMIT: usize = 2;
        let published = in_time(ledger.publish(entry("account", 1))).await;
        let is_retryable = published.err().map(|error| error.is_retryable());
        assert_eq!(
            is_retryable,
            (round_trip <= COMMIT).then_some(true),
            "{name}"
        );
        stored = i64::from(round_trip > COMMIT || round_trip == COMMIT && delivers);
    } else {
        in_time(async { ledger.bus.publish_detached(entry("account", 1)).await })
            .await
            .unwrap();
    }
    until(&name, async || proxy.silenced() == 1).await;
    until(&name, async || {
        ledger.publish(entry("account", 2)).await.is_ok()
    })
    .await;
    if call != Call::Attempt {
        ledger.bus.drain().await.unwrap();
    }
    books.check().await;
    assert_eq!(books.count("booked").await, stored + 2, "{name}");
    ledger.bus.stop().await.unwrap();
}

async fn a_publish_waits_for_its_key(options: PgConnectOptions) {
    let books = Books::create(options.clone()).await;
    let ledger = in_turn(Ledger::start(
        PostgresStore::with_options(options),
        without_timeouts,
    ))
    .await;
    let mut holder = ledger.pool.begin().await.unwrap();
    ledger
        .bus
        .publish(&mut holder, entry("key", 1))
        .await
        .unwrap();
    let release = async {
        pause_seconds(25).await;
        holder.commit().await.unwrap();
    };
    tokio::join!(ledger.publish(entry("key", 2)), release)
        .0
        .unwrap();
    books.check().await;
}

async fn slow_handlers_share_their_questions(options: PgConnectOptions, query: &str, pause: u64) {
    let books = Books::create(options.clone()).await;
    let questions = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&questions);
    let count = move |message: &[u8]| {
        counted.fetch_add(message.starts_with(b"SET LOCAL ROLE NONE").into(), SeqCst);
        false
    };
    let proxy = Proxy::for_postgres(&format!("127.0.0.1:{}", options.get_port()), count).unwrap();
    let store = PostgresStore::with_options(options.port(proxy.port()));
    let ledger = in_turn(Ledger::start(store, without_timeouts)).await;
    for key in 0..10 {
        ledger
            .publish(entry(key, 1).running(query, pause))
            .await
            .unwrap();
    }
    books.check().await;
    assert_eq!(ledger.calls(), 10);
    // One query checks the connections of several handlers. Separate checks would take two queries per handler.
    assert!((1..10).contains(&questions.load(SeqCst)), "{questions:?}");
    ledger.bus.stop().await.unwrap();
}
