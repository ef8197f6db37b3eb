//! The contenders of the ordinary phase on PostgreSQL.

use std::future::ready;
use std::process::Command;
use std::time::Duration;

use relaybus::{BoxError, Envelope, Handler, RelayBus};
use relaybus_servers::Folder;
use relaybus_servers::pgbouncer::{self, Pooler};
use relaybus_stores::PostgresStore;
use sqlx::PgPool;
use sqlx::postgres::PgConnectOptions;

use super::testbed::{DATABASE, Testbed};
use super::{library, peer, statements};
use crate::headline::arrivals::{Arrivals, Observed, record_handled};
use crate::headline::bus::{self, HandlerForm, OrderPlaced};
use crate::headline::order::Order;
use crate::headline::{Measurement, Scenario, ordinary};
use crate::postgres::drains::Noop;
use crate::processes::Started;

/// The warm-up is a burst, after which relaybus repeats the notifications of the application's transactions frequently for five seconds.
const PAUSE_AFTER_WARM_UP: Duration = Duration::from_secs(6);
const POOLER_SETTINGS: &str =
    "max_prepared_statements = 200\nignore_startup_parameters = extra_float_digits";

/// Measures relaybus with default settings. The workers take turns to `publish`, like the replicas of a service.
pub(super) async fn measure_relaybus<F>(
    testbed: &mut Testbed,
    publish: impl Fn(RelayBus<PostgresStore>, Order) -> F,
) -> Result<Measurement, BoxError>
where
    F: Future<Output = Result<(), BoxError>> + Send + 'static,
{
    let is_pooled: bool = testbed.cell.scenario == Scenario::PgBouncer;
    let pooler = is_pooled.then(|| start_pooler(&testbed.url)).transpose()?;
    let url: String = match &pooler {
        Some((pooler, _)) => format!("postgres://postgres@127.0.0.1:{}/{DATABASE}", pooler.port()),
        None => testbed.url.clone(),
    };
    let mut workers: Vec<RelayBus<PostgresStore>> = Vec::new();
    for _ in 0..testbed.cell.workers() {
        let mut builder = library::builder(&url, HandlerForm::Single).await?;
        if testbed.cell.scenario == Scenario::ThreeWorkers {
            for id in ["idle-1", "idle-2"] {
                builder = builder.handler(Handler::new(id, |_: Envelope<Noop>, _| ready(())));
            }
        }
        let worker: RelayBus<PostgresStore> = builder.build()?;
        library::warm(worker.store()).await?;
        worker.start().await?;
        workers.push(worker);
    }
    let in_turn = |order: Order| publish(workers[order.id as usize % workers.len()].clone(), order);
    let measured = measure(testbed, |arrivals: Arrivals| arrivals.run(in_turn)).await?;
    for worker in &workers {
        bus::finish(worker).await?;
    }
    Ok(measured)
}

/// Starts PgBouncer in front of the server at `url`. The folder holds its program.
fn start_pooler(url: &str) -> Result<(Pooler, Folder), BoxError> {
    let options: PgConnectOptions = url.parse()?;
    let server: (&str, u16) = (options.get_host(), options.get_port());
    let folder: Folder = Folder::new("pgbouncer")?;
    let program = pgbouncer::with_prepared_statements(folder.path())?;
    let files = folder.path().join("pooler");
    let pooler: Pooler = Pooler::start(&program, &files, server, POOLER_SETTINGS)?;
    Ok((pooler, folder))
}

/// Publishes in a transaction of sqlx, whose commit the bus does not see.
pub(super) async fn publish_in_own_transaction(
    bus: RelayBus<PostgresStore>,
    order: Order,
) -> Result<(), BoxError> {
    let mut tx = bus.store().pool().begin().await?;
    statements::insert_order(&order, &mut tx).await?;
    bus.publish(&mut tx, OrderPlaced::from(order)).await?;
    Ok(tx.commit().await?)
}

/// Measures riverqueue with default settings, except for a given fetch cooldown.
pub(super) async fn measure_riverqueue(
    testbed: &mut Testbed,
    cooldown_ms: Option<u32>,
) -> Result<Measurement, BoxError> {
    let mut command: Command = Command::new(peer::program("riverqueue"));
    command.arg("ordinary").arg(&testbed.url);
    command.arg(testbed.cell.workers().to_string());
    command.args(cooldown_ms.map(|cooldown| cooldown.to_string()));
    let mut service: Started = Started::of(command)?;
    let run = |arrivals: Arrivals| ready(service.ask::<Observed>(&arrivals));
    measure(testbed, run).await
}

/// Measures the application's two transactions without a queue between them.
pub(super) async fn measure_writes(testbed: &mut Testbed) -> Result<Measurement, BoxError> {
    let pool: PgPool = testbed.pool().await?;
    let publish = |order: Order| write(pool.clone(), order);
    let measured = measure(testbed, |arrivals: Arrivals| arrivals.run(publish)).await?;
    pool.close().await;
    Ok(measured)
}

async fn write(pool: PgPool, order: Order) -> Result<(), BoxError> {
    let mut tx = pool.begin().await?;
    statements::insert_order(&order, &mut tx).await?;
    tx.commit().await?;
    let mut tx = pool.begin().await?;
    statements::add_one(&order, &mut tx).await?;
    record_handled(&order);
    Ok(tx.commit().await?)
}

async fn measure<F>(
    testbed: &mut Testbed,
    mut run: impl FnMut(Arrivals) -> F,
) -> Result<Measurement, BoxError>
where
    F: Future<Output = Result<Observed, BoxError>>,
{
    testbed.settle().await?;
    let pauses = testbed.cell.scenario == Scenario::PerSecond(20);
    let run = |arrivals: Arrivals| {
        let (is_warm_up, running) = (arrivals.first == 0, run(arrivals));
        async move {
            let observed = running.await;
            if pauses && is_warm_up {
                tokio::time::sleep(PAUSE_AFTER_WARM_UP).await;
            }
            observed
        }
    };
    ordinary::measure(testbed.cell, || testbed.server_cpu(), run).await
}
