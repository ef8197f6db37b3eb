//! Mistakes in the setup, and adapters that applications have written themselves.

use diesel_async::{AsyncPgConnection, SimpleAsyncConnection};
use futures_util::future::BoxFuture;
use relaybus::store::{EventStore, HandleOf};
use relaybus::{RelayBus, consumer, handlers};
use relaybus_client_tests::Client;
use relaybus_client_tests::clients::{Deadpool, DieselAsync, SeaOrm, Sqlx08};
use relaybus_client_tests::handlers::{Note, Script};
use relaybus_servers::Proxy;
use relaybus_stores::PostgresStore;
use relaybus_stores::postgres::clients::{BlockingPublish, ClientResult};
use relaybus_stores::postgres::{PgAnswer, PgClient, PgColumn, PgHandle, PgValue, PostgreSql};
use sea_orm::{DatabaseConnection, DatabaseTransaction};

use crate::lab::{Lab, Route, server_url};
use crate::publishing::class;

/// An adapter as written for 0.2.0, which implements only `query`.
struct HandWritten<'c>(&'c mut AsyncPgConnection);

impl PgClient for HandWritten<'_> {
    fn query<'a>(
        &'a mut self,
        statement: &'a str,
        values: &'a [PgValue<'a>],
        columns: &'a [PgColumn],
    ) -> BoxFuture<'a, ClientResult<PgAnswer>> {
        self.0.query(statement, values, columns)
    }
}

impl HandleOf<PostgreSql> for HandWritten<'_> {
    fn handle(&mut self) -> PgHandle<'_> {
        PgHandle::client(self)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hand_written_adapter_publishes_only_inside_a_transaction() {
    let lab: Lab<DieselAsync> = Lab::open(Route::Direct).await;
    let mut connection = lab.client.0.get().await.unwrap();
    let mut adapter = HandWritten(&mut connection);
    let outside = lab.bus.publish(&mut adapter, Note(String::new())).await;
    assert_eq!(class(&outside), "RELAYBUS_TRANSACTION_REQUIRED");
    for end in ["COMMIT", "ROLLBACK"] {
        adapter.0.batch_execute("BEGIN").await.unwrap();
        lab.bus
            .publish(&mut adapter, Note(String::new()))
            .await
            .unwrap();
        adapter.0.batch_execute(end).await.unwrap();
    }
    assert_eq!(lab.take_stored().await, "rows=0 events=1");
    lab.close().await;
}

#[consumer(Note, id = "notes", transactional)]
async fn takes_sea_orm(_note: &Note, _tx: &mut DatabaseTransaction) {}

fn store() -> PostgresStore {
    PostgresStore::builder(server_url()).build().unwrap()
}

#[tokio::test]
async fn a_handler_with_the_wrong_transaction_type_is_rejected_with_a_suggested_fix() {
    let builder = RelayBus::builder(store()).handlers(handlers![takes_sea_orm]);
    let message: String = builder.build().unwrap_err().to_string();
    assert!(
        message.contains("takes `&mut DatabaseTransaction`"),
        "{message}"
    );
    assert!(
        message.contains("pass its pool to `PostgresStore::transactions_on`"),
        "{message}"
    );

    let diesel: DieselAsync = DieselAsync::connect(&server_url(), false, Default::default())
        .await
        .unwrap();
    let builder = RelayBus::builder(store().transactions_on(diesel.0));
    let message: String = builder
        .handlers(handlers![takes_sea_orm])
        .build()
        .unwrap_err()
        .to_string();
    assert!(
        message.contains("type to `&mut AsyncPgConnection`"),
        "{message}"
    );
    assert!(message.contains("only one client"), "{message}");
}

#[tokio::test]
async fn a_non_postgres_sea_orm_connection_is_rejected() {
    let store = store().transactions_on(DatabaseConnection::default());
    let error = store.begin(&Default::default()).await.unwrap_err();
    let cause: String = std::error::Error::source(&error).unwrap().to_string();
    assert!(cause.contains("not a PostgreSQL connection"), "{cause}");
}

/// Calls `begin` with each pool, and returns `ok` or the kind of error. r2d2 is left out, because it reports every
/// failure as a timeout.
async fn begin_with_async_pools(url: &str) -> [String; 4] {
    async fn begin<C: Client>(url: &str) -> String {
        let client: C = C::connect(url, false, Default::default()).await.unwrap();
        let builder = client.bus(store()).provide(Script::new(url).unwrap());
        class(
            &builder
                .build()
                .unwrap()
                .store()
                .begin(&Default::default())
                .await,
        )
    }
    [
        begin::<Deadpool>(url).await,
        begin::<DieselAsync>(url).await,
        begin::<SeaOrm>(url).await,
        begin::<Sqlx08>(url).await,
    ]
}

#[tokio::test]
async fn an_unreachable_server_causes_a_retryable_error() {
    let proxy: Proxy = Proxy::start("127.0.0.1:0").unwrap();
    proxy.refuse();
    let url: String = format!(
        "postgres://postgres@127.0.0.1:{}/postgres?sslmode=disable",
        proxy.port()
    );
    for observed in begin_with_async_pools(&url).await {
        assert_eq!(observed, "store error, retryable=true");
    }
}

#[test]
fn a_blocking_publish_without_a_runtime_is_an_error() {
    let result: relaybus::Result<()> = async { Ok(()) }.blocking();
    assert_eq!(class(&result), "RELAYBUS_CONFIGURATION");
}

#[tokio::test]
async fn a_blocking_publish_on_the_only_thread_of_a_runtime_is_an_error() {
    let publish = || async { relaybus::Result::Ok(()) }.blocking();
    assert!(
        publish()
            .unwrap_err()
            .to_string()
            .contains("`spawn_blocking`")
    );
    tokio::task::spawn_blocking(publish).await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_bus_does_not_start_if_the_pool_and_the_store_use_different_databases() {
    let lab: Lab<DieselAsync> = Lab::open(Route::Direct).await;
    let elsewhere: DieselAsync = DieselAsync::connect(&server_url(), false, Default::default())
        .await
        .unwrap();
    let store: PostgresStore = PostgresStore::builder(&lab.url).build().unwrap();
    let bus = RelayBus::builder(store.transactions_on(elsewhere.0))
        .build()
        .unwrap();
    let message: String = bus.start().await.unwrap_err().to_string();
    assert!(
        message.contains("connect both to the same database"),
        "{message}"
    );
    lab.close().await;
}

#[tokio::test]
async fn a_rejected_login_is_not_retryable() {
    let url: String = format!(
        "{}/no_such_database",
        server_url().rsplit_once('/').unwrap().0
    );
    for observed in begin_with_async_pools(&url).await {
        assert_eq!(observed, "store error, retryable=false");
    }
}
