//! The headline workload on riverqueue: each job is completed in the transaction of its upsert.

use riverqueue::database::begin_postgres;
use riverqueue::migrate::PostgresMigrator;
use riverqueue::sqlx::{PgPool, postgres::PgPoolOptions};
use riverqueue::{
    Client, InsertOpts, Job, JobArgs, QueueConfig, WorkContext, WorkOutcome, Workers,
};
use serde::{Deserialize, Serialize};

use crate::order::Order;
use crate::request::{Failure, Mode, POOL_SIZE, Request, report, wait_for_start};
use crate::tuning::{
    RIVERQUEUE_COOLDOWN, RIVERQUEUE_POLL, RIVERQUEUE_WORKERS,
};
use crate::{arrivals, publishers, statements};

#[derive(Clone, Debug, Deserialize, JobArgs, Serialize)]
#[river(kind = "order_placed")]
struct OrderPlaced {
    order: Order,
}

pub(crate) async fn run() -> Result<(), Failure> {
    let request: Request = Request::read()?;
    let pool: PgPool = connect(&request.url).await?;
    if request.mode != Mode::Handle {
        PostgresMigrator::new(pool.clone()).migrate_up().await?;
    }
    let client: Client = client(&pool)?;
    match request.mode {
        Mode::Publish | Mode::Combined => {
            let mut running = None;
            if request.mode == Mode::Combined {
                running.insert(client.start()?).wait_ready().await?;
            }
            wait_for_start()?;
            let publish = move |order: Order| publish(client.clone(), pool.clone(), order);
            let seconds: f64 =
                publishers::run(request.events, request.keys, request.traffic, publish).await?;
            report(seconds).await
        }
        Mode::Fill => {
            for orders in Order::batches(request.events, request.keys) {
                let jobs = orders
                    .into_iter()
                    .map(|order| (OrderPlaced { order }, InsertOpts::default()));
                client.insert_many(jobs).await?;
            }
            wait_for_start()
        }
        Mode::Handle => {
            wait_for_start()?;
            let _running = client.start()?;
            std::future::pending().await
        }
    }
}

pub(crate) async fn connect(url: &str) -> Result<PgPool, Failure> {
    let pool: PgPool = PgPoolOptions::new()
        .max_connections(POOL_SIZE)
        // The pool of relaybus also skips this round trip.
        .test_before_acquire(false)
        .connect(url)
        .await?;
    statements::warm(&pool).await?;
    Ok(pool)
}

fn client(pool: &PgPool) -> Result<Client, Failure> {
    let cooldown = RIVERQUEUE_COOLDOWN.duration()?;
    let queue: QueueConfig = QueueConfig::new(RIVERQUEUE_WORKERS.value()?)
        .with_fetch_poll_interval(RIVERQUEUE_POLL.duration()?.max(cooldown));
    Ok(Client::builder(pool.clone())
        .workers(workers(pool)?)
        .fetch_cooldown(cooldown)
        .queue("default", queue)
        .build()?)
}

pub(crate) fn workers(pool: &PgPool) -> Result<Workers, Failure> {
    let mut workers: Workers = Workers::new();
    let handler_pool: PgPool = pool.clone();
    workers.add_fn(move |context: WorkContext, job: Job<OrderPlaced>| {
        handle(handler_pool.clone(), context, job)
    })?;
    Ok(workers)
}

async fn handle(
    pool: PgPool,
    context: WorkContext,
    job: Job<OrderPlaced>,
) -> Result<WorkOutcome, Failure> {
    let mut tx = begin_postgres(&pool).await?;
    statements::add_one(&job.args.order, &mut tx).await?;
    arrivals::record_handled(&job.args.order);
    context.job_complete_tx(&mut tx).await?;
    tx.commit().await?;
    Ok(WorkOutcome::Complete)
}

pub(crate) async fn publish(client: Client, pool: PgPool, order: Order) -> Result<(), Failure> {
    let mut tx = begin_postgres(&pool).await?;
    statements::insert_order(&order, &mut tx).await?;
    client.insert(OrderPlaced { order }).tx(&mut tx).await?;
    tx.commit().await?;
    Ok(())
}
