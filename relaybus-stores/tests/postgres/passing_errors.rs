//! An error that passes must not make the store give up a feature.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use relaybus::store::{EventStore, HandleOf, SessionRequest, StoreTransaction};
use relaybus_servers::Proxy;
use relaybus_servers::wait::until;
use relaybus_stores::PostgresStore;
use relaybus_testing::store_suite::kit::begin;
use sqlx::{AssertSqlSafe, ConnectOptions, Executor};

use crate::kit::{self, LEASE, Schema, at, connect, handler, named};
use crate::log::Warnings;
use crate::pooled;

fn server() -> String {
    format!(
        "{}:{}",
        kit::options().get_host(),
        kit::options().get_port()
    )
}

fn store_at(port: u16, schema: &Schema) -> PostgresStore {
    let options = kit::options().host("127.0.0.1").port(port);
    PostgresStore::with_options(options.ssl_mode(sqlx::postgres::PgSslMode::Disable))
        .schema(&schema.name)
        .build()
        .unwrap()
}

async fn assert_uses_its_functions(store: &PostgresStore) {
    let warnings = Warnings::collect();
    let mut request = SessionRequest::new("worker", vec![handler("h")], LEASE, at(0));
    request.transactional = vec![handler("h")];
    let session = store.parts().outbox.open_session(&request).await.unwrap();
    assert_eq!(warnings.count("slower completion"), 0);
    session.close(at(0)).await.unwrap();
    store.parts().backend.close().await.unwrap();
}

#[tokio::test]
async fn a_full_pooler_is_not_blamed_on_prepared_statements() {
    let (schema, pooler) = (
        Schema::new(),
        pooled::start("pool_mode = session\nmax_client_conn = 8"),
    );
    let store = store_at(pooler.port(), &schema);
    store.complete_setup().await.unwrap();
    let mut others = Vec::new();
    while let Ok(connection) = store.pool().connect_options().connect().await {
        others.push(connection);
    }
    let (options, mut open) = (Default::default(), Vec::new());
    let error = loop {
        match store.begin(&options).await {
            Ok(transaction) => open.push(transaction),
            Err(error) => break error.to_string(),
        }
    };
    assert!(
        error.contains("pooler") && !error.contains("prepared"),
        "{error}"
    );
    assert!(store.prepares_statements());
}

#[tokio::test]
async fn a_connection_that_is_lost_during_the_probe_fails_only_that_call() {
    for marker in ["client_connection_check_interval'", "%linux%"] {
        let (schema, proxy) = (
            Schema::new(),
            Proxy::with_marker(&server(), marker.as_bytes()).unwrap(),
        );
        let store = store_at(proxy.port(), &schema);
        proxy.refuse_marked();
        store.parts().outbox.server_time().await.expect_err(marker);
        proxy.resume();
        store.parts().outbox.server_time().await.unwrap();
        store.parts().backend.close().await.unwrap();
    }
}

#[tokio::test]
async fn a_setup_that_loses_its_connection_while_adding_functions_can_be_repeated() {
    let (schema, proxy) = (
        Schema::new(),
        Proxy::with_marker(&server(), b"CREATE OR REPLACE FUNCTION").unwrap(),
    );
    let store = store_at(proxy.port(), &schema);
    schema
        .builder()
        .build()
        .unwrap()
        .complete_setup()
        .await
        .unwrap();
    let removal = format!("DROP FUNCTION {}.relaybus_complete_v2", schema.name);
    connect()
        .await
        .execute(AssertSqlSafe(removal))
        .await
        .unwrap();
    proxy.refuse_marked();
    store.setup().await.unwrap_err();
    proxy.resume();
    store.setup().await.unwrap();
    assert_uses_its_functions(&store).await;
}

#[tokio::test]
async fn a_session_repeats_a_publishers_failed_detection_of_the_functions() {
    let schema = Schema::new();
    schema
        .builder()
        .build()
        .unwrap()
        .complete_setup()
        .await
        .unwrap();
    let has_failed = Arc::new(AtomicBool::new(false));
    let flag = has_failed.clone();
    let proxy = Proxy::for_postgres(&server(), move |body: &[u8]| {
        String::from_utf8_lossy(body).contains("relaybus.arrived'") && !flag.swap(true, SeqCst)
    })
    .unwrap();
    let (store, direct) = (
        store_at(proxy.port(), &schema),
        schema.builder().build().unwrap(),
    );
    let mut transaction = begin(&direct).await;
    store
        .subscriptions_in(transaction.handle(), &named(&["e"], None, at(0)))
        .await
        .unwrap();
    transaction.rollback().await.unwrap();
    until("the detection has failed", async || has_failed.load(SeqCst)).await;
    assert_uses_its_functions(&store).await;
}
