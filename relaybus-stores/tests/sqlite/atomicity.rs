//! An event commits only with its data, even if application code or SQLite ends the transaction prematurely.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use relaybus::store::{DeliveryQuery, DeliveryStatus};
use relaybus::{BoxError, Event, EventBatch, RelayBus, State, consumer, handlers};
use relaybus_stores::SqliteStore;
use sqlx::sqlite::SqliteConnectOptions;
use sqlx::{Connection, Executor, SqliteConnection};
use tokio::sync::Notify;

use crate::early_ends::{WAYS, end};
use crate::kit::{Fixture, execute};

type Fallible = Result<(), BoxError>;

const ORDER: &str = "INSERT INTO orders VALUES (NULL)";
const ENDLESS: &str =
    "WITH RECURSIVE n(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM n) SELECT count(*) FROM n";

#[derive(Event, serde::Serialize, serde::Deserialize)]
#[event("placed.v1")]
struct Placed {
    /// An index into `WAYS`, which selects how the handler ends its transaction.
    way: Option<usize>,
}

async fn fixture() -> Fixture {
    let fixture: Fixture = Fixture::new().await;
    let tables: &str =
        "CREATE TABLE orders (id INTEGER PRIMARY KEY); CREATE TABLE steps (id UNIQUE)";
    execute(fixture.store.path(), tables.to_owned()).await;
    fixture
}

async fn connect(store: &SqliteStore) -> SqliteConnection {
    let options: SqliteConnectOptions = SqliteConnectOptions::new().filename(store.path());
    SqliteConnection::connect_with(&options).await.unwrap()
}

async fn rows_and_events(store: &SqliteStore) -> (i64, i64) {
    let counts: &str =
        "SELECT (SELECT count(*) FROM orders), (SELECT count(*) FROM relaybus_events)";
    sqlx::query_as(counts)
        .fetch_one(&mut connect(store).await)
        .await
        .unwrap()
}

/// Runs a nested transaction, and drops it at its await point number `point` unless it finishes earlier.
async fn cancel_nested(connection: &mut SqliteConnection, point: usize) {
    let mut nested = Box::pin(async {
        let mut nested = connection.begin().await?;
        nested.execute("INSERT INTO steps VALUES (NULL)").await?;
        nested.commit().await
    });
    let mut passed: usize = 0;
    poll_fn(|context| {
        passed += 1;
        match nested.as_mut().poll(context) {
            Poll::Pending if passed <= point => Poll::Pending,
            _ => Poll::Ready(()),
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cancelling_a_nested_transaction_never_separates_an_event_from_its_data() {
    let fixture: Fixture = fixture().await;
    let bus: RelayBus<SqliteStore> = RelayBus::builder(fixture.store.clone()).build().unwrap();
    let mut random: fastrand::Rng = fastrand::Rng::with_seed(31);
    let (mut committed, mut failed): (i64, i64) = (0, 0);
    for round in 0..400 {
        let (point, is_own, in_nested): (usize, bool, bool) =
            (round % 10, random.bool(), random.bool());
        let work = async |connection: &mut SqliteConnection| -> Fallible {
            connection.execute(ORDER).await?;
            cancel_nested(connection, point).await;
            if in_nested && !is_own {
                let mut second = connection.begin().await?;
                bus.publish(&mut second, Placed { way: None }).await?;
                return Ok(second.commit().await?);
            }
            bus.publish(connection, Placed { way: None }).await?;
            Ok(())
        };
        let ended: Fallible = if is_own {
            let mut connection: SqliteConnection = connect(&fixture.store).await;
            let mut tx = connection.begin_with("BEGIN IMMEDIATE").await.unwrap();
            async {
                work(&mut tx).await?;
                Ok(tx.commit().await?)
            }
            .await
        } else {
            let mut tx = bus.begin().await.unwrap();
            async {
                work(tx.store_transaction()).await?;
                Ok(tx.commit().await?)
            }
            .await
        };
        *(if ended.is_ok() {
            &mut committed
        } else {
            &mut failed
        }) += 1;
        assert_eq!(
            rows_and_events(&fixture.store).await,
            (committed, committed),
            "round {round}: {ended:?}"
        );
    }
    assert!(committed > 0 && failed > 0, "{committed} and {failed}");
}

#[tokio::test]
async fn a_publish_is_rejected_after_raw_sql_ended_the_applications_transaction() {
    let fixture: Fixture = fixture().await;
    let bus: RelayBus<SqliteStore> = RelayBus::builder(fixture.store.clone()).build().unwrap();
    for sql in [
        "ROLLBACK",
        "COMMIT",
        "INSERT OR ROLLBACK INTO steps VALUES (1), (1)",
    ] {
        let mut connection: SqliteConnection = connect(&fixture.store).await;
        let mut tx = connection.begin_with("BEGIN IMMEDIATE").await.unwrap();
        drop(tx.execute(sql).await);
        let error: relaybus::Error = bus
            .publish(&mut tx, Placed { way: None })
            .await
            .unwrap_err();
        assert_eq!(error.code(), "RELAYBUS_TRANSACTION_REQUIRED", "{sql}");
    }
    assert_eq!(rows_and_events(&fixture.store).await, (0, 0));
}

#[consumer(
    Placed,
    id = "shared",
    transactional,
    batch = 10,
    retry(attempts = 1),
    on_dead = "release"
)]
async fn shared(event: &Placed, tx: &mut SqliteConnection) -> Fallible {
    tx.execute(ORDER).await?;
    if let Some(way) = event.way {
        end!(tx, WAYS[way]);
    }
    Ok(())
}

#[consumer(
    Placed,
    id = "bulk",
    transactional,
    batch = 10,
    retry(attempts = 1),
    on_dead = "release"
)]
async fn bulk(events: &[Placed], tx: &mut SqliteConnection) -> Fallible {
    for event in events {
        shared(event, tx).await?;
    }
    Ok(())
}

/// The writes for the other events apply exactly once.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ending_a_batch_transaction_in_a_handler_fails_only_the_offending_event() {
    let fixture: Fixture = fixture().await;
    let builder = RelayBus::builder(fixture.store.clone()).handlers(handlers![shared, bulk]);
    let bus: RelayBus<SqliteStore> = builder.build().unwrap();
    bus.start().await.unwrap();
    let way_of = |number: usize| (number % 5 == 2).then_some(number / 5);
    let events: EventBatch = (0..5 * WAYS.len())
        .map(|number| Placed {
            way: way_of(number),
        })
        .collect();
    bus.publish_all_detached(events).await.unwrap();
    let dead = loop {
        let left = bus
            .list_deliveries(&DeliveryQuery::all())
            .await
            .unwrap()
            .deliveries;
        if left.iter().all(|one| one.status == DeliveryStatus::Dead) {
            break left;
        }
        // sleep: the dispatcher has no signal for an empty backlog.
        tokio::time::sleep(Duration::from_millis(10)).await;
    };
    assert_eq!(dead.len(), 2 * WAYS.len());
    for one in dead {
        assert!(
            format!("{:?}", one.last_error).contains("RELAYBUS_TRANSACTION_ENDED"),
            "{one:?}"
        );
    }
    assert_eq!(
        rows_and_events(&fixture.store).await.0,
        8 * WAYS.len() as i64
    );
    bus.stop().await.unwrap();
}

#[consumer(Placed, id = "endless", transactional, retry(attempts = 1))]
async fn endless(_: &Placed, tx: &mut SqliteConnection, started: State<Notify>) -> Fallible {
    started.notify_one();
    tx.execute(ENDLESS).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shutdown_interrupts_a_statement_and_counts_no_attempt() {
    let (fixture, started): (Fixture, Arc<Notify>) = (fixture().await, Arc::default());
    let builder = RelayBus::builder(fixture.store.clone()).handlers(handlers![endless]);
    let bus: RelayBus<SqliteStore> = builder
        .provide_shared(Arc::clone(&started))
        .build()
        .unwrap();
    bus.start().await.unwrap();
    bus.publish_detached(Placed { way: None }).await.unwrap();
    started.notified().await;
    assert_eq!(
        bus.stop_within(Duration::from_secs(10))
            .await
            .unwrap()
            .abandoned_deliveries,
        0
    );
    let next: RelayBus<SqliteStore> = RelayBus::builder(fixture.peer().await).build().unwrap();
    let left = next
        .list_deliveries(&DeliveryQuery::all())
        .await
        .unwrap()
        .deliveries;
    assert_eq!(
        (left[0].status, left[0].attempts),
        (DeliveryStatus::Pending, 0)
    );
}
