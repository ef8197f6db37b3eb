//! A server that is read-only for a while. Soon afterwards, the store has replaced every read-only connection, and no
//! delivery has lost an attempt.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use relaybus::{
    BoxError, DispatcherOptions, HandlerContext, RelayBus, RetryPolicy, State, consumer, handlers,
};
use relaybus_servers::Proxy;
use relaybus_stores::PostgresStore;
use sqlx::pool::PoolConnection;
use sqlx::postgres::{PgConnection, PgPool, PgPoolOptions, Postgres};

use crate::outage::{Life, Server};

/// The time within which the store must recover.
const SOON: Duration = Duration::from_secs(5);

#[derive(relaybus::Event, serde::Serialize, serde::Deserialize)]
#[event("readonly.noted.v1")]
struct Noted {
    name: String,
}

/// An event without a handler.
#[derive(relaybus::Event, serde::Serialize, serde::Deserialize)]
#[event("readonly.unheard.v1")]
struct Unheard {}

fn noted(name: impl Into<String>) -> Noted {
    Noted { name: name.into() }
}

#[derive(Debug, Default)]
struct Seen {
    /// The highest attempt number that a handler has seen.
    attempt: AtomicU32,
}

/// Returns the client's error, as most handlers do.
#[consumer(Noted, id = "notes", transactional)]
async fn notes(
    event: &Noted,
    tx: &mut PgConnection,
    seen: State<Seen>,
    context: &HandlerContext,
) -> Result<(), sqlx::Error> {
    seen.attempt.fetch_max(context.attempt(), Ordering::SeqCst);
    let insert = sqlx::query("INSERT INTO effects (name, key) VALUES ($1, '')").bind(&event.name);
    insert.execute(tx).await.map(drop)
}

async fn run(server: &Server, text: &'static str) {
    let options = server
        .options()
        .options([("default_transaction_read_only", "off")]);
    sqlx::raw_sql(text)
        .execute(&mut sqlx::ConnectOptions::connect(&options).await.unwrap())
        .await
        .unwrap();
}

async fn write(bus: &RelayBus<PostgresStore>, name: String) -> Result<(), BoxError> {
    bus.transaction(async |tx| {
        sqlx::query("INSERT INTO business (name, key) VALUES ($1, '')")
            .bind(&name)
            .execute(tx.connection())
            .await?;
        Ok(bus.publish(tx, noted(name)).await.map(drop)?)
    })
    .await
}

/// The pool's connections are opened while the database is read-only. The dispatcher connected earlier, so it can still
/// claim. The third case imitates a busy pool by keeping no idle connections.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn read_only_connections_are_replaced_once_the_database_is_writable() {
    for (is_own, keeps_idle) in [(true, true), (false, true), (false, false)] {
        let server = Server::start().await;
        let theirs = || {
            PgPoolOptions::new()
                .max_connections(4)
                .after_release(move |_, _| Box::pin(async move { Ok(keeps_idle) }))
                .connect_lazy_with(server.options())
        };
        let store = if is_own {
            server.store()
        } else {
            PostgresStore::with_pool(theirs())
        }
        .build()
        .unwrap();
        let seen = Arc::<Seen>::default();
        let bus = RelayBus::builder(store.clone())
            .retry(RetryPolicy {
                attempts: Some(1),
                ..RetryPolicy::default()
            })
            .dispatcher(DispatcherOptions::default().poll_interval("200ms"))
            .handlers(handlers![notes])
            .provide_shared(Arc::clone(&seen))
            .build()
            .unwrap();
        bus.start().await.unwrap();
        // Open the store's dedicated publishing connections while the database is still writable.
        join_all((0..4).map(async |_| bus.publish_detached(Unheard {}).await.unwrap())).await;
        run(
            &server,
            "ALTER DATABASE postgres SET default_transaction_read_only = on",
        )
        .await;
        fill(store.pool()).await;
        for n in 0..8 {
            bus.publish_detached(noted(format!("meanwhile-{n}")))
                .await
                .unwrap();
        }
        // sleep: long enough that the deliveries would lose attempts if read-only errors counted.
        tokio::time::sleep(Duration::from_secs(4)).await;
        run(
            &server,
            "ALTER DATABASE postgres RESET default_transaction_read_only",
        )
        .await;
        let over = Instant::now();
        let mut number = 0;
        while over.elapsed() < SOON {
            number += 1;
            let _ = write(&bus, format!("at-once-{number}")).await;
            // sleep: limits the rate of publishing.
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        let answers = join_all((0..16).map(|n| write(&bus, format!("after-{n}")))).await;
        assert!(
            answers.iter().all(Result::is_ok),
            "own pool: {is_own}, {answers:?}"
        );
        settled(&server, 8 + 16).await;
        assert_eq!(
            seen.attempt.load(Ordering::SeqCst),
            1,
            "own pool: {is_own}, an attempt was counted"
        );
        bus.stop().await.unwrap();
    }
}

/// Fills the pool with read-only connections.
async fn fill(pool: &PgPool) {
    let mut held: Vec<PoolConnection<Postgres>> = Vec::new();
    while held.len() < 4 {
        let mut connection: PoolConnection<Postgres> = pool.acquire().await.unwrap();
        let answer: String = sqlx::query_scalar("SHOW transaction_read_only")
            .fetch_one(&mut *connection)
            .await
            .unwrap();
        if answer == "on" {
            held.push(connection);
        } else {
            // The bus opened this connection before the server became read-only.
            connection.close().await.unwrap();
        }
    }
}

/// Waits until every delivery is completed and the handlers have written at least `effects` rows. Panics on a dead
/// letter.
async fn settled(server: &Server, effects: i64) {
    let mut connection = server.connect().await;
    let began = Instant::now();
    loop {
        let text = "SELECT (SELECT count(*) FROM relaybus_deliveries WHERE dead), (SELECT count(*) FROM relaybus_deliveries), (SELECT count(*) FROM effects)";
        let (dead, left, there): (i64, i64, i64) = sqlx::query_as(text)
            .fetch_one(&mut connection)
            .await
            .unwrap();
        assert_eq!(
            dead, 0,
            "an attempt that the server made impossible was counted"
        );
        if left == 0 && there >= effects {
            return;
        }
        assert!(
            began.elapsed() < Duration::from_secs(40),
            "{left} deliveries are left, {there} effects"
        );
        // sleep: polls the database while the deliveries are handled in the background.
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// A replica is promoted. The old primary keeps running read-only, and all connections to it stay open.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_promoted_replica_is_found_by_all_connections() {
    let old = Server::start().await;
    let new = Server::replica_of(&old);
    let address = |server: &Server| format!("127.0.0.1:{}", server.options().get_port());
    let proxy = Proxy::start(&address(&old)).unwrap();
    let store = || {
        let pool = PgPoolOptions::new()
            .max_connections(4)
            .connect_lazy_with(old.options().port(proxy.port()));
        PostgresStore::with_pool(pool)
            .takeover_margin(Duration::from_millis(200))
            .build()
            .unwrap()
    };
    let life = Life::start_on(store(), [store(), store()]).await;
    life.warm_up().await;
    old.set(&[("default_transaction_read_only", Some("on"))])
        .await;
    let written: String = one(&old, "SELECT pg_current_wal_flush_lsn()::text").await;
    while one::<String>(&new, "SELECT pg_last_wal_replay_lsn()::text").await < written {
        // sleep: polls until the replica has caught up.
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    new.cluster.promote().unwrap();
    proxy.redirect(&address(&new));
    // sleep: the time within which the store must recover.
    tokio::time::sleep(SOON).await;
    let reported = life.reported();
    // sleep: the period in which no further failure may be reported.
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(
        life.reported() - reported,
        0,
        "failures {SOON:?} after the fail-over"
    );
    life.all_is_well(&new).await;
}

async fn one<T>(server: &Server, text: &'static str) -> T
where
    T: for<'r> sqlx::Decode<'r, sqlx::Postgres> + sqlx::Type<sqlx::Postgres> + Send + Unpin,
{
    sqlx::query_scalar(text)
        .fetch_one(&mut server.connect().await)
        .await
        .unwrap()
}
