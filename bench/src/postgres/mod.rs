//! The PostgreSQL store beside hand-written SQL and beside other queues, on one server,
//! interleaved in one run.

#[cfg(any(feature = "kafka", feature = "rabbitmq"))]
mod brokers;
mod cost;
mod drains;
mod events;
mod headline;
mod instructions;
mod latency;
mod plot;
mod report;
mod scheduling;
mod server;
mod slots;
mod sustained;
mod workers;

use relaybus::BoxError;

use crate::headline::settings::Settings;
use crate::results::Run;
use crate::runtime::runtime;
use report::Report;
use server::Server;

/// The groups, in the order in which they run.
pub(crate) const GROUPS: &[&str] = &[
    "postgres-headline",
    "postgres-instructions",
    "postgres-slots",
    "postgres-latency",
    "postgres-workers",
    "postgres-scheduling",
    "postgres-ids",
    "postgres-sustained",
    "postgres-fleet",
    #[cfg(feature = "kafka")]
    "kafka",
    #[cfg(feature = "rabbitmq")]
    "rabbitmq",
    #[cfg(feature = "nats")]
    "nats",
];

/// Those that take seconds even when they measure nothing: they wait for processes, or
/// fill large tables.
const SLOW: [&str; 6] = [
    "postgres-instructions",
    "postgres-headline",
    "postgres-latency",
    "postgres-workers",
    "postgres-sustained",
    "postgres-fleet",
];

/// Whether a smoke run leaves a group out that nobody asked for by its name.
pub(crate) fn is_slow(group: &str) -> bool {
    SLOW.contains(&group)
}

/// How much a group does.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Extent {
    rounds: usize,
    /// Of the events that a round has.
    percent: usize,
}

/// Runs a group. A smoke run shows that it works, and keeps nothing.
pub(crate) fn run(group: &str, smoke: bool) -> Result<(), BoxError> {
    let extent = if smoke {
        Extent {
            rounds: 1,
            percent: 1,
        }
    } else {
        Extent {
            rounds: 5,
            percent: 100,
        }
    };
    runtime()?.block_on(async {
        let mut server = Server::connect().await?;
        let run: Run = Run::start(format!("PostgreSQL {}", server.version().await?), smoke);
        println!("running {group}");
        if group == "postgres-headline" {
            let settings: Settings = Settings::read(smoke)?;
            let report: Report = headline::run(&mut server, &settings).await?;
            return if smoke {
                Ok(())
            } else {
                report.keep_headline(&run, &settings)
            };
        }
        let report: Report = group_of(group, &mut server, extent).await?;
        if smoke { Ok(()) } else { report.keep(&run) }
    })
}

async fn group_of(group: &str, server: &mut Server, extent: Extent) -> Result<Report, BoxError> {
    let Extent { rounds, percent } = extent;
    match group {
        "postgres-instructions" => instructions::run().await,
        "postgres-slots" => slots::run(server, rounds.min(3), percent).await,
        "postgres-latency" => latency::run(server, rounds.min(3), percent).await,
        "postgres-workers" => workers::run(server, rounds.min(3), percent).await,
        "postgres-scheduling" => scheduling::run(server, percent < 100).await,
        "postgres-ids" => scheduling::ids(server, percent < 100).await,
        "postgres-sustained" => sustained::run(percent).await,
        "postgres-fleet" => sustained::fleet::run(percent).await,
        #[cfg(feature = "kafka")]
        "kafka" => brokers::run(brokers::kafka::Kafka::connect()?, server, rounds, percent).await,
        #[cfg(feature = "rabbitmq")]
        "rabbitmq" => {
            let broker = brokers::rabbitmq::RabbitMq::connect().await?;
            brokers::run(broker, server, rounds, percent).await
        }
        #[cfg(feature = "nats")]
        "nats" => {
            brokers::run(
                brokers::nats::Nats::connect().await?,
                server,
                rounds,
                percent,
            )
            .await
        }
        other => Err(format!("`{other}` is not a benchmark group").into()),
    }
}

/// This program as another process of a benchmark.
pub(crate) fn process(role: &str, url: &str) -> Result<(), BoxError> {
    runtime()?.block_on(async {
        match role {
            "pg-listener" => latency::listen(url).await,
            "pg-sustained" => sustained::bus::serve(url, None).await,
            "pg-sustained-keys" => sustained::bus::serve(url, Some(1_000)).await,
            #[cfg(feature = "nats")]
            brokers::nats::RECEIVER => brokers::nats::receive_backlog(url).await,
            "pg-worker" => workers::work(url).await,
            other => Err(format!("`{other}` is not a role").into()),
        }
    })
}
