//! The headline workload on obix: one subscriber collects a batch of events, and commits one bulk upsert
//! together with its checkpoint.

#[allow(dead_code, reason = "this peer reports no latencies")]
#[path = "../../arrivals.rs"]
mod arrivals;
#[path = "../../order.rs"]
mod order;
#[path = "../../publishers.rs"]
mod publishers;
#[path = "../../request.rs"]
mod request;
#[allow(dead_code, reason = "this peer uses only the bulk upsert")]
#[path = "../../statements.rs"]
mod statements;
#[allow(dead_code, reason = "this peer reads only its own settings")]
#[path = "../../tuning.rs"]
mod tuning;

use job::{JobSvcConfig, JobType, Jobs};
use obix::prelude::es_entity::AtomicOperation as _;
use obix::{
    EventCtx, EventDelivery, FlushOp, Handled, InsertOrder, MailboxConfig, Outbox,
    OutboxEventJobConfig, SingletonSubscriber,
};
use order::Order;
use request::{Failure, Mode, POOL_SIZE, Request, wait_for_start};
use sqlx::{PgPool, postgres::PgPoolOptions};
use tuning::{OBIX_BATCH, OBIX_BUFFER, OBIX_CACHE, OBIX_PAGE};

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let request: Request = Request::read()?;
    let pool: PgPool = PgPoolOptions::new()
        .max_connections(POOL_SIZE)
        // The pool of relaybus also skips this round trip.
        .test_before_acquire(false)
        .connect(&request.url)
        .await?;
    statements::warm(&pool).await?;
    if request.mode == Mode::Handle {
        return handle(pool).await;
    }
    sqlx::raw_sql(include_str!("schema.sql"))
        .execute(&pool)
        .await?;
    let outbox: Outbox<Order> = Outbox::init(&pool, mailbox()?).await?;
    if request.mode == Mode::Fill {
        for orders in Order::batches(request.events, request.keys) {
            let mut tx = outbox.begin_op().await?;
            outbox.publish_all_persisted(&mut tx, orders).await?;
            tx.commit().await?;
        }
        return wait_for_start();
    }
    wait_for_start()?;
    let publish = move |order: Order| publish(outbox.clone(), order);
    let seconds: f64 =
        publishers::run(request.events, request.keys, request.traffic, publish).await?;
    println!("{seconds}");
    Ok(())
}

async fn handle(pool: PgPool) -> Result<(), Failure> {
    let mut jobs: Jobs = Jobs::init(JobSvcConfig::builder().pool(pool.clone()).build()?).await?;
    // The outbox caches events in the background, so it must not be opened before the measurement starts.
    wait_for_start()?;
    let outbox: Outbox<Order> = Outbox::init(&pool, mailbox()?).await?;
    let config: OutboxEventJobConfig =
        OutboxEventJobConfig::new(JobType::new("totals")).with_max_batch_size(OBIX_BATCH.value()?);
    outbox
        .register_singleton_subscriber(&mut jobs, config, AddToTotals)
        .await?;
    jobs.start_poll().await?;
    std::future::pending().await
}

fn mailbox() -> Result<MailboxConfig, Failure> {
    Ok(MailboxConfig::builder()
        .event_buffer_size(OBIX_BUFFER.value()?)
        .event_cache_size(OBIX_CACHE.value()?)
        .backfill_page_size(OBIX_PAGE.value()?)
        .build())
}

async fn publish(outbox: Outbox<Order>, order: Order) -> Result<(), Failure> {
    let mut tx = outbox.begin_op().await?;
    statements::insert_order(&order, tx.connection()).await?;
    outbox.publish_persisted_in_op(&mut tx, order).await?;
    tx.commit().await?;
    Ok(())
}

struct AddToTotals;

impl SingletonSubscriber<Order> for AddToTotals {
    type Batch = Vec<Order>;

    async fn handle_persistent<'a>(
        &self,
        context: EventCtx<'a, Vec<Order>>,
        event: &EventDelivery<Order>,
    ) -> Result<Handled<'a>, Failure> {
        Ok(match &event.payload {
            Some(order) => context.collect(order.clone()),
            None => context.skip(),
        })
    }

    async fn flush(
        &self,
        tx: &mut FlushOp<'_, InsertOrder>,
        batch: Vec<Order>,
    ) -> Result<(), Failure> {
        let orders: Vec<&Order> = batch.iter().collect();
        Ok(statements::add_all(&orders, tx.connection()).await?)
    }
}
