//! Publishing through a pooler while the publisher's transaction holds the only server connection.

use std::time::{Duration, SystemTime};

use relaybus::publish::{Publish, PublishAll};
use relaybus::store::{EventStore, Intercepted, Interceptor, Part};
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
    pooler: Pooler,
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
            pooler,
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
    // No handler is subscribed yet, so the event gets no deliveries.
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
async fn publishing_from_a_snapshot_older_than_a_subscription_needs_a_second_connection() {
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
                // On a busy machine, reading the subscriptions on the second connection can time out. Try again.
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
async fn a_publish_that_cannot_read_the_subscriptions_triggers_a_background_reload() {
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

type OneConnection = Intercepted<PostgresStore, Watchdog>;

/// Panics if a publish would need a second connection. If the `bool` is true, `server_time` and reading the
/// subscriptions are allowed, because `publish_detached` does both before taking a connection.
struct Watchdog(bool, PostgresStore);

impl Interceptor for Watchdog {
    const KEEPS_CLOCK: bool = true;

    async fn call<'a, T: Send + 'a>(
        &'a self,
        part: Part,
        operation: &'static str,
        work: impl Future<Output = relaybus::Result<T>> + Send + 'a,
    ) -> relaybus::Result<T> {
        let allowed = ["begin", "append", "append_alone", "put_timer"];
        assert!(
            allowed.contains(&operation)
                || self.0 && (operation == "server_time" || part == Part::Subscriptions),
            "a publish called {operation}"
        );
        work.await
    }
}

#[derive(Clone, Copy)]
enum Form {
    One(for<'a> fn(Publish<'a, OneConnection>) -> Publish<'a, OneConnection>),
    All(for<'a> fn(PublishAll<'a, OneConnection>) -> PublishAll<'a, OneConnection>),
    Cancel,
}

const DAY: Duration = Duration::from_secs(86_400);

const FORMS: &[Form] = &[
    Form::One(|one| one),
    Form::One(|one| one.key("k")),
    Form::One(|one| one.id("repeated")),
    Form::One(|one| one.key("k").delay(DAY).in_order()),
    Form::One(|one| one.at(SystemTime::now() + DAY)),
    Form::One(|one| one.at(SystemTime::now() - DAY)),
    Form::One(|one| one.timer("t").delay(DAY)),
    Form::One(|one| one.timer("t").at(SystemTime::now() + DAY)),
    // The due time has passed, so setting the timer publishes its event immediately.
    Form::One(|one| one.timer("t").key("k").max_wait("1ms")),
    Form::All(|all| all),
    Form::All(|all| all.key("k").delay(DAY)),
    Form::All(|all| all.at(SystemTime::now() + DAY)),
    Form::Cancel,
];

impl Form {
    async fn run(self, bus: &RelayBus<OneConnection>, place: &str) -> Result<(), Error> {
        macro_rules! through {
            ($tx:expr) => {
                match self {
                    Self::One(set) => set(bus.publish($tx, Note {})).await.map(drop),
                    Self::All(set) => set(bus.publish_all($tx, [Note {}, Note {}]))
                        .await
                        .map(drop),
                    Self::Cancel => bus.cancel_timer($tx, "t").await.map(drop),
                }
            };
        }
        match (place, self) {
            ("detached", Self::One(set)) => set(bus.publish_detached(Note {})).await.map(drop),
            ("detached", Self::All(set)) => set(bus.publish_all_detached([Note {}, Note {}]))
                .await
                .map(drop),
            ("sqlx", _) => {
                let mut tx = bus.store().1.pool().begin().await.unwrap();
                through!(&mut tx)?;
                tx.commit().await.unwrap();
                Ok(())
            }
            _ => bus.transaction(async |tx| through!(tx)).await,
        }
    }
}

/// Each way to publish runs on a new bus with empty caches, and on a bus whose cached subscriptions are outdated.
#[tokio::test]
async fn no_form_of_publishing_or_cancelling_needs_a_second_connection() {
    let service = Service::new(1).await;
    let schema = &service.desk.schema;
    schema
        .builder()
        .timers(true)
        .build()
        .unwrap()
        .setup()
        .await
        .unwrap();
    let new_bus = |place: &str| {
        let pooled = options().host("127.0.0.1").port(service.pooler.port());
        let store = PostgresStore::with_options(pooled)
            .schema(&schema.name)
            .timers(true);
        let store: PostgresStore = store.build().unwrap();
        RelayBus::builder(OneConnection::new(
            store.clone(),
            Watchdog(place == "detached", store),
        ))
        .build()
        .unwrap()
    };
    let outdated = ["sqlx", "bus", "detached"].map(|place| (place, new_bus(place)));
    for (number, form) in FORMS.iter().enumerate() {
        service.subscribe(&format!("h{number}")).await;
        for (place, outdated) in &outdated {
            let new = new_bus(place);
            for bus in [outdated, &new] {
                service
                    .desk
                    .run("UPDATE @timers SET body = 'pending', first_set_at = 'epoch'")
                    .await;
                let result =
                    tokio::time::timeout(Duration::from_secs(30), form.run(bus, place)).await;
                assert!(
                    matches!(result, Ok(Ok(()))),
                    "form {number}, {place}: {result:?}"
                );
            }
            new.store().1.parts().backend.close().await.unwrap();
        }
    }
}
