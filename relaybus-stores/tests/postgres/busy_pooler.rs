//! Publishing through a pooler whose only server connection is the one of the publisher's transaction.

use std::time::Duration;

use relaybus::{DispatcherOptions, Error, Event, Handler, RelayBus};
use relaybus_servers::pgbouncer::Pooler;
use relaybus_servers::wait::until;
use relaybus_stores::PostgresStore;
use serde::{Deserialize, Serialize};
use sqlx::{AssertSqlSafe, Executor, PgConnection, PgTransaction};

use crate::admin_kit::{Desk, open};
use crate::kit::options;
use crate::pooled::{IGNORING, start};

const READ_COMMITTED: &str = "BEGIN ISOLATION LEVEL READ COMMITTED";
const REPEATABLE_READ: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1";

#[derive(Event, Serialize, Deserialize)]
#[event("note.v1")]
struct Note {}

/// A publisher behind a pooler, without handlers of its own.
struct Service {
    bus: RelayBus<PostgresStore>,
    _pooler: Pooler,
    desk: Desk,
}

impl Service {
    async fn new(server_connections: usize) -> Self {
        let desk = Desk::new().await;
        let pooler = start(&format!(
            "{IGNORING}\ndefault_pool_size = {server_connections}"
        ));
        let pooled = options().host("127.0.0.1").port(pooler.port());
        let store = PostgresStore::with_options(pooled).schema(&desk.schema.name);
        let bus = RelayBus::builder(store.build().unwrap()).setup_store(false);
        Self {
            bus: bus.build().unwrap(),
            _pooler: pooler,
            desk,
        }
    }

    async fn started(server_connections: usize) -> Self {
        let service = Self::new(server_connections).await;
        service.bus.start().await.unwrap();
        service
    }

    /// Subscribes a new handler, as a worker with a direct connection.
    async fn subscribe(&self, handler: &str) {
        let worker = RelayBus::builder(open(&self.desk.schema))
            .durable_subscriptions(true)
            .dispatcher(DispatcherOptions::default().enabled(false))
            .handler(Handler::raw(handler, [Note::TYPE], |_, _| async {}))
            .build()
            .unwrap();
        worker.start().await.unwrap();
        worker.stop().await.unwrap();
    }

    async fn begin(&self, text: &str) -> PgTransaction<'static> {
        self.bus
            .store()
            .pool()
            .begin_with(AssertSqlSafe(text.to_owned()))
            .await
            .unwrap()
    }

    /// Publishes one event, commits, and returns the number of the event's deliveries.
    async fn publish(&self, mut tx: PgTransaction<'static>) -> Result<usize, Error> {
        let published =
            tokio::time::timeout(Duration::from_secs(30), self.bus.publish(&mut tx, Note {}));
        let published = published.await.expect("a deadlock");
        tx.commit().await.unwrap();
        let id = published?.id;
        let located = self.desk.admin().locate(&id).await.unwrap();
        Ok(located.unwrap().deliveries.len())
    }
}

#[tokio::test]
async fn a_publisher_reads_the_subscriptions_in_its_transaction() {
    let service = Service::started(1).await;
    // The bus checks whether an event without handlers is really unrouted.
    assert_eq!(
        service
            .publish(service.begin(READ_COMMITTED).await)
            .await
            .unwrap(),
        0
    );
    let tx = service.begin(READ_COMMITTED).await;
    service.subscribe("first").await;
    assert_eq!(service.publish(tx).await.unwrap(), 1);
    service.subscribe("second").await;
    assert_eq!(
        service
            .publish(service.begin(REPEATABLE_READ).await)
            .await
            .unwrap(),
        2
    );
}

#[tokio::test]
async fn a_bus_that_was_not_started_needs_no_second_connection() {
    let service = Service::new(1).await;
    service.subscribe("first").await;
    assert_eq!(
        service
            .publish(service.begin(READ_COMMITTED).await)
            .await
            .unwrap(),
        1
    );
}

#[tokio::test]
async fn an_outdated_snapshot_fails_only_while_the_pooler_has_no_connection() {
    for server_connections in [1, 2] {
        let service = Service::started(server_connections).await;
        let mut handlers: usize = 0;
        loop {
            let tx = service.begin(REPEATABLE_READ).await;
            handlers += 1;
            service.subscribe(&format!("h{handlers}")).await;
            match (service.publish(tx).await, server_connections) {
                (Err(Error::SerializationFailure { .. }), 1) => break,
                (Ok(deliveries), 2) if deliveries == handlers => break,
                // On a busy machine, the second connection can miss its deadline.
                (Err(Error::SerializationFailure { .. }), 2) if handlers < 5 => {}
                other => panic!("{other:?}"),
            }
        }
        assert_eq!(
            service
                .publish(service.begin(REPEATABLE_READ).await)
                .await
                .unwrap(),
            handlers
        );
    }
}

/// Row-level security hides the subscriptions from the transaction's role.
#[tokio::test]
async fn the_subscriptions_are_reloaded_in_the_background_after_a_publish_has_given_up() {
    let service = Service::started(1).await;
    let schema: &str = &service.desk.schema.name;
    let mut owner: PgConnection = service.desk.run(&format!(
        "CREATE ROLE {schema}; GRANT USAGE ON SCHEMA {schema} TO {schema}; GRANT ALL ON ALL TABLES IN SCHEMA {schema} TO {schema};
         GRANT ALL ON ALL SEQUENCES IN SCHEMA {schema} TO {schema}; ALTER TABLE @subscriptions ENABLE ROW LEVEL SECURITY"
    )).await;
    service.subscribe("first").await;
    let begin: String = format!("BEGIN; SET LOCAL ROLE {schema}");
    let error: Error = service
        .publish(service.begin(&begin).await)
        .await
        .unwrap_err();
    assert!(
        error.is_retryable() && error.to_string().contains("second connection"),
        "{error}"
    );
    until("a publish succeeds", async || {
        let deliveries = service.publish(service.begin(&begin).await).await;
        deliveries.inspect(|count| assert_eq!(*count, 1)).is_ok()
    })
    .await;
    owner
        .execute(AssertSqlSafe(format!(
            "DROP OWNED BY {schema}; DROP ROLE {schema}"
        )))
        .await
        .unwrap();
}
