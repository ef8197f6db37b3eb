//! Every pool reports a rejected login as a permanent error, so the readiness check can distinguish it from a busy
//! pool. At the server's connection limit, every pool's error names that limit.

use std::time::Duration;

use diesel::r2d2::{ConnectionManager, Pool};
use relaybus::store::{EventStore, TransactionOptions};
use relaybus::{Error, RelayBus};
use relaybus_client_tests::clients::{Deadpool, DieselAsync, SeaOrm, Sqlx08};
use relaybus_client_tests::handlers::Script;
use relaybus_client_tests::{Client, HookCalls};
use relaybus_servers::postgres;
use relaybus_stores::PostgresStore;
use sqlx_0_9::{Connection, PgConnection};

async fn assert_rejected(store: &impl EventStore) {
    // The pool may still have open connections.
    let mut open = Vec::new();
    let error = loop {
        match store.begin(&TransactionOptions::default()).await {
            Ok(transaction) => open.push(transaction),
            Err(error) => break error,
        }
    };
    assert!(
        matches!(
            error,
            Error::Store {
                retryable: false,
                ..
            }
        ),
        "{error:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rejected_login_is_not_a_temporary_error() {
    let server = postgres::with_settings("fsync = off\n").unwrap();
    let mut admin = PgConnection::connect(server.address()).await.unwrap();
    let mut run =
        async |sql: &'static str| sqlx_0_9::raw_sql(sql).execute(&mut admin).await.unwrap();
    run("CREATE ROLE app LOGIN").await;
    let url = server.address().replace("//postgres@", "//app@");
    let store = || PostgresStore::builder(server.address()).build().unwrap();
    let deadpool = bus::<Deadpool>(&url, store()).await;
    let diesel_async = bus::<DieselAsync>(&url, store()).await;
    let sea_orm = bus::<SeaOrm>(&url, store()).await;
    let sqlx = bus::<Sqlx08>(&url, store()).await;
    run("ALTER ROLE app NOLOGIN").await;

    assert_rejected(deadpool.store()).await;
    assert_rejected(diesel_async.store()).await;
    assert_rejected(sea_orm.store()).await;
    assert_rejected(sqlx.store()).await;
    let pool = Pool::builder()
        .max_size(1)
        .connection_timeout(Duration::from_secs(3));
    let pool = pool.build_unchecked(ConnectionManager::<diesel::PgConnection>::new(url));
    assert_rejected(&store().transactions_on(pool)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_error_at_the_connection_limit_names_that_limit() {
    async fn check(store: &impl EventStore) {
        let error = store
            .begin(&TransactionOptions::default())
            .await
            .err()
            .unwrap();
        assert!(error.to_string().contains("connection limit"), "{error}");
    }

    let server = postgres::with_settings("fsync = off\n").unwrap();
    let mut admin = PgConnection::connect(server.address()).await.unwrap();
    let mut run =
        async |sql: &'static str| sqlx_0_9::raw_sql(sql).execute(&mut admin).await.unwrap();
    run("CREATE ROLE app LOGIN").await;
    let url = server.address().replace("//postgres@", "//app@");
    let own = PostgresStore::builder(&url).build().unwrap();
    own.parts().outbox.server_time().await.unwrap();
    run("ALTER ROLE app CONNECTION LIMIT 0").await;
    let store = || PostgresStore::builder(server.address()).build().unwrap();
    let blocking = Pool::builder()
        .max_size(1)
        .build_unchecked(ConnectionManager::<diesel::PgConnection>::new(&url));
    tokio::join!(
        check(&own),
        async { check(&store().transactions_on(blocking)).await },
        async { check(bus::<Deadpool>(&url, store()).await.store()).await },
        async { check(bus::<DieselAsync>(&url, store()).await.store()).await },
        async { check(bus::<SeaOrm>(&url, store()).await.store()).await },
        async { check(bus::<Sqlx08>(&url, store()).await.store()).await },
    );
}

async fn bus<C: Client>(url: &str, store: PostgresStore) -> RelayBus<C::Store> {
    let client = C::connect(url, false, HookCalls::default()).await.unwrap();
    client
        .bus(store)
        .provide(Script::new(url).unwrap())
        .build()
        .unwrap()
}
