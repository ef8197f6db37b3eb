//! The headline workload's combined phase on the outbox of `cf-gears-toolkit-db`, on PostgreSQL or SQLite. The handler's
//! upserts commit together with the position of their partition.

#[allow(dead_code, reason = "this peer does not run the ordinary phase")]
#[path = "../../arrivals.rs"]
mod arrivals;
#[allow(dead_code, reason = "this peer fills no backlog")]
#[path = "../../order.rs"]
mod order;
#[path = "../../publishers.rs"]
mod publishers;
#[path = "../../request.rs"]
mod request;
#[allow(dead_code, reason = "this peer reads only its own settings")]
#[path = "../../tuning.rs"]
mod tuning;

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use order::Order;
use request::{Failure, Mode, POOL_SIZE, Request, report, wait_for_start};
use sea_orm::{ConnectionTrait as _, DatabaseExecutor, EntityTrait as _, Set, Statement};
use toolkit_db::migration_runner::run_migrations_for_testing;
use toolkit_db::outbox::{
    self, HandlerResult, Outbox, OutboxMessage, OutboxProfile, Partitions, Record,
    TransactionalMessageHandler,
};
use toolkit_db::secure::{AccessScope, SecureInsertExt as _};
use toolkit_db::{ConnectOpts, Db};
use tuning::GEARS_PARTITIONS;

const USAGE: &str =
    "usage: <program> low_latency|high_throughput <url> combined <events> <keys> Orders";
const QUEUE: &str = "orders";
const ADD_ONE: &str = "INSERT INTO totals (customer, amount, events) VALUES ($1, $2, 1) \
    ON CONFLICT (customer) DO UPDATE \
    SET amount = totals.amount + excluded.amount, events = totals.events + 1";

/// The table of orders. The library's publishing transactions take SeaORM entities, and no plain SQL.
mod orders {
    use sea_orm::entity::prelude::*;
    use toolkit_db::secure::Scopable;

    #[derive(Clone, Debug, DeriveEntityModel, Scopable)]
    #[sea_orm(table_name = "orders")]
    #[secure(unrestricted)]
    pub struct Model {
        #[sea_orm(primary_key, auto_increment = false)]
        pub id: i64,
        pub customer: String,
        pub amount: i64,
    }

    #[derive(Clone, Copy, Debug, DeriveRelation, EnumIter)]
    pub enum Relation {}

    impl ActiveModelBehavior for ActiveModel {}
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let request: Request = Request::read()?;
    let profile: OutboxProfile = match (std::env::args().nth(1).as_deref(), request.mode) {
        (Some("low_latency"), Mode::Combined) => OutboxProfile::low_latency(),
        (Some("high_throughput"), Mode::Combined) => OutboxProfile::high_throughput(),
        _ => return Err(USAGE.into()),
    };
    let db: Db = connect(&request.url).await?;
    run_migrations_for_testing(&db, outbox::outbox_migrations()).await?;
    let partitions = Partitions::of(GEARS_PARTITIONS.value()?.try_into()?);
    let running = Outbox::builder(db.clone())
        .profile(profile)
        .queue(QUEUE, partitions)
        .transactional(AddToTotals)
        .start()
        .await?;
    let outbox: Arc<Outbox> = Arc::clone(running.outbox());
    wait_for_start()?;
    let publish = move |order: Order| publish(db.clone(), Arc::clone(&outbox), partitions, order);
    report(publishers::run(request.events, request.keys, request.traffic, publish).await?).await
}

async fn connect(url: &str) -> Result<Db, Failure> {
    // SQLite has one writer, so queueing for one connection is faster than competing for the lock.
    let (parameters, connections): (&str, u32) = match url.starts_with("sqlite") {
        true => ("?journal_mode=WAL&synchronous=FULL", 1),
        false => ("", POOL_SIZE),
    };
    let options = ConnectOpts {
        min_conns: Some(connections),
        max_conns: Some(connections),
        // The pool of relaybus also skips this round trip.
        test_before_acquire: false,
        ..ConnectOpts::default()
    };
    Ok(toolkit_db::connect_db(&format!("{url}{parameters}"), options).await?)
}

async fn publish(
    db: Db,
    outbox: Arc<Outbox>,
    partitions: Partitions,
    order: Order,
) -> Result<(), Failure> {
    let hash: u64 = BuildHasherDefault::<DefaultHasher>::default().hash_one(&order.customer);
    let partition = u32::try_from(hash % u64::from(partitions.count()))?;
    let published = outbox::in_transaction::<_, (), anyhow::Error>(&db, |tx| {
        Box::pin(async move {
            let row = orders::ActiveModel {
                id: Set(order.id),
                customer: Set(order.customer.clone()),
                amount: Set(order.amount),
            };
            let insert = orders::Entity::insert(row).secure();
            let insert = insert.scope_unchecked(&AccessScope::allow_all())?;
            insert.exec(tx).await?;
            let record = Record::to(QUEUE, partition)
                .payload(serde_json::to_vec(&order)?, "application/json")
                .build()?;
            Ok(((), outbox.enqueue(tx, record).await?))
        })
    });
    Ok(published.await?)
}

struct AddToTotals;

#[async_trait::async_trait]
impl TransactionalMessageHandler for AddToTotals {
    async fn handle(&self, tx: &DatabaseExecutor<'_>, message: &OutboxMessage) -> HandlerResult {
        match add_one(tx, &message.payload).await {
            Ok(()) => HandlerResult::Success,
            Err(error) => HandlerResult::Retry {
                reason: error.to_string(),
            },
        }
    }
}

async fn add_one(tx: &DatabaseExecutor<'_>, payload: &[u8]) -> Result<(), Failure> {
    let order: Order = serde_json::from_slice(payload)?;
    let values = [order.customer.clone().into(), order.amount.into()];
    let upsert = Statement::from_sql_and_values(tx.get_database_backend(), ADD_ONE, values);
    tx.execute_raw(upsert).await?;
    arrivals::record_handled(&order);
    Ok(())
}
