//! A pooler in session mode that accepts logins, but has no server connection left.

use relaybus::store::{EventStore, TransactionOptions};
use relaybus_stores::PostgresStore;
use sqlx::{ConnectOptions, Executor, PgConnection};

use crate::admin_kit::Desk;
use crate::kit::{at, fresh, options};
use crate::pooled::{IGNORING, start};

const POOL_SIZE: usize = 8;

#[tokio::test]
async fn calls_fail_with_the_stores_timeout_and_work_again_afterwards() {
    let desk = Desk::new().await;
    let pooler = start(&format!(
        "{IGNORING}\npool_mode = session\ndefault_pool_size = {POOL_SIZE}\nquery_wait_timeout = 60"
    ));
    let name: &str = &desk.schema.name;
    let pooled = options().host("127.0.0.1").port(pooler.port());
    let store = PostgresStore::with_options(pooled.clone()).schema(name);
    let store: PostgresStore = store.build().unwrap();
    store.parts().backend.verify().await.unwrap();

    // Other clients take every free server connection, and queue for those that the store releases.
    let mut others = tokio::task::JoinSet::new();
    let (taken, mut count) = tokio::sync::watch::channel(0);
    for _ in 0..POOL_SIZE {
        let mut other: PgConnection = pooled.connect().await.unwrap();
        let taken = taken.clone();
        others.spawn(async move {
            other
                .execute("SELECT 1")
                .await
                .expect("a server connection");
            taken.send_modify(|count| *count += 1);
            std::future::pending::<()>().await;
        });
    }
    // The store keeps one connection for its internal statements.
    let full = count.wait_for(|count| *count >= POOL_SIZE - 1);
    drop(full.await.unwrap());

    let batch = fresh(0, 1, |_| None, &["h"], at(0));
    let transaction = TransactionOptions::default();
    let (begun, published) = tokio::join!(
        store.begin(&transaction),
        store.parts().outbox.append_alone(&batch)
    );
    for error in [begun.unwrap_err(), published.unwrap_err()] {
        let is_timeout: bool = error.to_string().contains("no pooled connection");
        assert!(is_timeout && error.is_retryable(), "{error}");
    }

    others.shutdown().await;
    drop(store.begin(&transaction).await.unwrap());
    store.parts().outbox.append_alone(&batch).await.unwrap();
}
