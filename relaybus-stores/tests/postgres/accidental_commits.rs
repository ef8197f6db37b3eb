//! A handler that commits its own transaction is dead-lettered however its call ends, so its writes are stored once.

use std::time::Duration;

use futures_util::FutureExt;
use relaybus::store::{DeliveryQuery, DeliveryStatus, EventStore};
use relaybus::{BoxError, Error, Event, RelayBus, consumer, handlers};
use relaybus_servers::wait::until;
use relaybus_stores::PostgresStore;
use sqlx::postgres::PgPoolOptions;
use sqlx::{AssertSqlSafe, Connection, Executor, PgConnection};
use tower::util::MapFutureLayer;

use crate::kit::{self, Schema};

/// The steps of a handler, separated by commas. Any unknown step is SQL.
#[derive(Event, serde::Serialize, serde::Deserialize)]
#[event("accident.v1")]
struct Steps(String);

async fn perform(steps: &str, tx: &mut PgConnection) -> Result<(), BoxError> {
    let mut write = format!("INSERT INTO effects VALUES ($steps${steps}$steps$)");
    for step in steps.split(", ") {
        match step {
            _ if let Some(schema) = step.strip_prefix("in ") => {
                write = write.replacen("effects", &format!("{schema}.effects"), 1)
            }
            "write" => _ = tx.execute(AssertSqlSafe(&*write)).await?,
            "nested" => {
                let mut nested = tx.begin().await?;
                while nested.begin().now_or_never().is_some() {}
                nested.commit().await?;
            }
            "ignore" => drop(tx.execute("SELECT 1 / 0").await),
            "drop" => drop(
                tx.execute("SELECT pg_sleep(0.05); SELECT 1 / 0")
                    .now_or_never(),
            ),
            "fail" => return Err("failed".into()),
            "postpone" => return Err(Error::postponed(Duration::from_secs(60)).into()),
            "conflict" => {
                _ = tx
                    .execute("DO 'BEGIN RAISE serialization_failure; END'")
                    .await?
            }
            "panic" => std::panic::resume_unwind(Box::new("injected")),
            "hang" => std::future::pending().await,
            sql => _ = tx.execute(AssertSqlSafe(sql)).await?,
        }
    }
    Ok(())
}

#[consumer(Steps, id = "timed", transactional, timeout = "2s")]
async fn timed(event: &Steps, tx: &mut PgConnection) -> Result<(), BoxError> {
    perform(&event.0, tx).await
}

#[consumer(Steps, id = "untimed", transactional)]
async fn untimed(event: &Steps, tx: &mut PgConnection) -> Result<(), BoxError> {
    perform(&event.0, tx).await
}

#[consumer(Steps, id = "sharing", transactional, batch = 10, concurrency = 1)]
async fn sharing(event: &Steps, tx: &mut PgConnection) -> Result<(), BoxError> {
    perform(&event.0, tx).await
}

async fn open(schema: &Schema, is_supplied: bool) -> PostgresStore {
    let options = kit::options().options([("search_path", &*schema.name)]);
    let store = match is_supplied {
        true => PostgresStore::with_pool(PgPoolOptions::new().connect_lazy_with(options)),
        false => PostgresStore::with_options(options),
    };
    let store = store.schema(&schema.name).build().unwrap();
    store.setup().await.unwrap();
    let create = "CREATE TABLE effects (steps text)";
    store.pool().execute(create).await.unwrap();
    store
}

async fn effects(schema: &Schema) -> Vec<String> {
    let query = format!("SELECT steps FROM {}.effects", schema.name);
    let query = sqlx::query_scalar(AssertSqlSafe(query));
    let mut found: Vec<String> = query.fetch_all(&mut kit::connect().await).await.unwrap();
    found.sort();
    found
}

async fn publish(bus: &RelayBus<PostgresStore>, cases: &[String]) {
    let events = Vec::from_iter(cases.iter().cloned().map(Steps));
    bus.publish_all_detached(events).await.unwrap();
}

/// Checks that each case has stored one write, and that `dead` of them are dead letters that say so.
async fn assert_stored_once(schema: &Schema, mut cases: Vec<String>, dead: usize) {
    cases.sort();
    assert_eq!(effects(schema).await, cases);
    let bus = RelayBus::builder(schema.builder().build().unwrap())
        .build()
        .unwrap();
    let left = bus.list_deliveries(&DeliveryQuery::all()).await.unwrap();
    assert_eq!(left.deliveries.len(), dead);
    for one in left.deliveries {
        let is_explained = format!("{:?}", one.last_error).contains("may have committed");
        assert!(
            one.status == DeliveryStatus::Dead && is_explained,
            "{one:?}"
        );
    }
}

#[tokio::test]
async fn a_handler_that_has_committed_is_dead_lettered_on_every_exit() {
    let check = async |is_supplied: bool| {
        let exits = [
            "SELECT 1",
            "fail",
            "drop, fail",
            "postpone",
            "conflict",
            "panic",
            "hang",
        ];
        let with = |commit: &str| exits.map(|exit| format!("write, {commit}, {exit}"));
        let mut cases: Vec<String> = [with("COMMIT"), with("nested")].concat();
        cases.extend(["write", "ignore"].map(|exit| format!("write, COMMIT, BEGIN, {exit}")));
        let schema = Schema::new();
        let builder = RelayBus::builder(open(&schema, is_supplied).await);
        let bus = builder.handlers(handlers![timed]).build().unwrap();
        publish(&bus, &cases).await;
        bus.drain().await.unwrap();
        bus.stop().await.unwrap();
        let dead: usize = cases.len();
        assert_stored_once(&schema, cases, dead).await;
    };
    tokio::join!(check(false), check(true));
}

#[tokio::test]
async fn a_handler_that_has_not_committed_is_retried() {
    let exits = [
        "fail",
        "drop, fail",
        "postpone",
        "conflict",
        "panic",
        "hang",
        "ignore",
        "SELECT 1 / 0",
    ];
    let cases = exits.map(|exit| [String::from("SELECT 1"), format!("write, {exit}")]);
    let schema = Schema::new();
    let builder = RelayBus::builder(open(&schema, false).await);
    // With one slot, each success opens the transaction of the next failure.
    let builder = builder.dispatcher(relaybus::DispatcherOptions::default().concurrency(1));
    let bus = builder.handlers(handlers![timed]).build().unwrap();
    bus.start().await.unwrap();
    publish(&bus, &cases.concat()).await;
    publish(&bus, &exits.map(|exit| format!("write, {exit}"))[6..]).await;
    until("each has failed", async || {
        let left = bus.list_deliveries(&DeliveryQuery::all()).await.unwrap();
        left.deliveries
            .iter()
            .filter(|one| one.last_error.is_some())
            .count()
            == exits.len() + 2
    })
    .await;
    assert_eq!(bus.statistics().await.unwrap().dead, 0);
    bus.stop_within(Duration::from_secs(1)).await.unwrap();
    assert_eq!(effects(&schema).await, [""; 0]);
}

#[tokio::test]
async fn a_handler_that_has_committed_is_dead_lettered_if_a_shutdown_or_a_layer_drops_it() {
    let check = async |limit: Option<u64>| {
        let (schema, cases) = (Schema::new(), vec!["write, COMMIT, hang".to_owned()]);
        let mut builder = RelayBus::builder(open(&schema, false).await);
        if let Some(limit) = limit.map(Duration::from_secs) {
            builder = builder.layer(MapFutureLayer::new(move |call| {
                tokio::time::timeout(limit, call)
                    .map(|ended: Result<relaybus::Result, _>| ended.unwrap_or(Ok(())))
            }));
        }
        let bus = builder.handlers(handlers![untimed]).build().unwrap();
        bus.start().await.unwrap();
        publish(&bus, &cases).await;
        until("it has committed", async || effects(&schema).await == cases).await;
        bus.stop_within(Duration::from_secs(4)).await.unwrap();
        assert_stored_once(&schema, cases, 1).await;
    };
    tokio::join!(check(None), check(Some(2)), check(Some(3_600)));
}

/// Behind a pooler, no guard rejects the write.
#[cfg(unix)]
#[tokio::test]
async fn an_event_that_writes_after_ending_a_shared_transaction_does_not_run_again() {
    let (schema, pooler) = (Schema::new(), crate::pooled::start(crate::pooled::IGNORING));
    open(&schema, true).await;
    let store = PostgresStore::with_options(kit::options().host("127.0.0.1").port(pooler.port()));
    let builder = RelayBus::builder(store.schema(&schema.name).build().unwrap());
    let bus = builder.handlers(handlers![sharing]).build().unwrap();
    let path: String = format!("in {}", schema.name);
    let cases = ["SELECT 0", "ROLLBACK", "SELECT 1"].map(|first| format!("{first}, {path}, write"));
    publish(&bus, &cases).await;
    bus.drain().await.unwrap();
    bus.stop().await.unwrap();
    assert_stored_once(&schema, cases.into(), 1).await;
}
