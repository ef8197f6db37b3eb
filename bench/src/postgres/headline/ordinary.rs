//! The contenders of the ordinary phase on PostgreSQL.

use std::future::ready;
use std::process::Command;

use relaybus::{BoxError, RelayBus};
use relaybus_servers::Folder;
use relaybus_servers::pgbouncer::{self, Pooler};
use relaybus_stores::PostgresStore;
use sqlx::postgres::PgConnectOptions;

use super::testbed::{DATABASE, Testbed};
use super::{Kind, library, statements};
use crate::headline::arrivals::{Arrivals, Observed};
use crate::headline::bus::{self, HandlerForm, OrderPlaced};
use crate::headline::order::Order;
use crate::headline::{Cell, Measurement, Scenario, ordinary, peer};
use crate::processes::Started;

/// `server_round_robin = 0` restores PgBouncer's default, which the tests' pooler changes.
const POOLER_SETTINGS: &str = "max_prepared_statements = 200\nserver_round_robin = 0\n\
    ignore_startup_parameters = extra_float_digits";

/// Measures one of the relaybus contenders.
pub(super) async fn measure_relaybus(
    testbed: &mut Testbed,
    kind: Kind,
) -> Result<Measurement, BoxError> {
    let (cell, endpoint): (Cell, Endpoint) = (testbed.cell, Endpoint::open(testbed)?);
    let mut store = PostgresStore::builder(&endpoint.url);
    if matches!(kind, Kind::ListenUrl) {
        store = store.listen_url(&testbed.url);
    }
    let worker = library::bus_on(store.build()?, HandlerForm::Single).await?;
    library::warm(worker.store()).await?;
    worker.start().await?;
    let publish = |order: Order| {
        let bus: RelayBus<PostgresStore> = worker.clone();
        async move {
            match kind {
                Kind::OwnTransaction => publish_in_own_transaction(bus, order, cell).await,
                _ => library::publish(bus, order).await,
            }
        }
    };
    testbed.settle().await?;
    let run = |arrivals: Arrivals| arrivals.run(publish);
    let measured = ordinary::measure(cell, || testbed.server_cpu(), run).await?;
    bus::finish(&worker).await?;
    Ok(measured)
}

/// Publishes in a transaction of sqlx, whose commit the bus does not see.
async fn publish_in_own_transaction(
    bus: RelayBus<PostgresStore>,
    order: Order,
    cell: Cell,
) -> Result<(), BoxError> {
    let extra: Option<Order> = (cell.scenario == Scenario::TwoPublishes)
        .then(|| Order::new(cell.all_arrivals() + order.id as usize, cell.keys()));
    let mut tx = bus.store().pool().begin().await?;
    for order in extra.into_iter().chain([order]) {
        statements::insert_order(&order, &mut tx).await?;
        bus.publish(&mut tx, OrderPlaced::from(order)).await?;
    }
    Ok(tx.commit().await?)
}

/// Measures riverqueue with default settings. Behind a pooler it cannot listen, so it runs without notifications.
pub(super) async fn measure_riverqueue(testbed: &mut Testbed) -> Result<Measurement, BoxError> {
    let endpoint: Endpoint = Endpoint::open(testbed)?;
    let mut command: Command = Command::new(peer::program("riverqueue"));
    command.arg("ordinary").arg(&endpoint.url);
    command.args(endpoint.pooler.is_some().then_some("poll-only"));
    let mut service: Started = Started::of(command)?;
    testbed.settle().await?;
    let run = |arrivals: Arrivals| ready(service.ask::<Observed>(&arrivals));
    ordinary::measure(testbed.cell, || testbed.server_cpu(), run).await
}

/// The address that a contender's pool connects to.
struct Endpoint {
    url: String,
    /// PgBouncer and the folder with its program, if the scenario has a pooler.
    pooler: Option<(Pooler, Folder)>,
}

impl Endpoint {
    fn open(testbed: &Testbed) -> Result<Self, BoxError> {
        if testbed.cell.scenario != Scenario::PgBouncer {
            let url: String = testbed.url.clone();
            return Ok(Self { url, pooler: None });
        }
        let options: PgConnectOptions = testbed.url.parse()?;
        let server: (&str, u16) = (options.get_host(), options.get_port());
        let folder: Folder = Folder::new("pgbouncer")?;
        let program = pgbouncer::with_prepared_statements(folder.path())?;
        let files = folder.path().join("pooler");
        let pooler: Pooler = Pooler::start(&program, &files, server, POOLER_SETTINGS)?;
        Ok(Self {
            url: format!("postgres://postgres@127.0.0.1:{}/{DATABASE}", pooler.port()),
            pooler: Some((pooler, folder)),
        })
    }
}
