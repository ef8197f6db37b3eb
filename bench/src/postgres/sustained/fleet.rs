//! What an idle fleet and one event cost, as the workers and their handlers become many.

use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use relaybus::BoxError;

use super::bus::HANDLERS_VARIABLE;
use super::load::{Handled, Load, WORKERS_VARIABLE};
use super::testbed::Testbed;
use super::{Window, latency_ms};
use crate::headline::peer;
use crate::postgres::report::{Goal, Plot, Report};
use crate::processes::{PROCESS, Started};

const RELAYBUS: &str = "relaybus";
const PEER: &str = "riverqueue";
/// A contender, its workers and their handlers. One queue of riverqueue serves any number of job kinds.
const FLEETS: [(&str, usize, usize); 9] = [
    (RELAYBUS, 3, 3),
    (RELAYBUS, 30, 3),
    (RELAYBUS, 60, 3),
    (RELAYBUS, 3, 30),
    (RELAYBUS, 3, 300),
    (RELAYBUS, 30, 30),
    (PEER, 3, 1),
    (PEER, 30, 1),
    (PEER, 60, 1),
];
/// The length of the warm-up, of the idle measurement and of the load. Workers report once in this time.
const PERIOD: Duration = Duration::from_secs(10);
/// Long enough that the wake-ups of two events do not merge.
const INTERVAL: Duration = Duration::from_millis(50);

/// Statements and buffers.
type Work = [f64; 2];

struct Measured {
    idle_per_second: Work,
    per_event: Work,
    connections: f64,
    latencies: Vec<Duration>,
}

pub(crate) async fn run(percent: usize) -> Result<Report, BoxError> {
    let (mut report, mut bars) = (Report::new("fleet"), Vec::new());
    let period = PERIOD.mul_f64(percent as f64 / 100.0);
    for (contender, workers, handlers) in FLEETS {
        let name = match contender {
            PEER => format!("{PEER}, {workers} workers"),
            _ => format!("{RELAYBUS}, {workers} workers, {handlers} handlers"),
        };
        let mut command = command(contender)?;
        command.env(WORKERS_VARIABLE, workers.to_string());
        command.env(HANDLERS_VARIABLE, handlers.to_string());
        let measured = measure(command, period).await;
        let Measured {
            idle_per_second,
            per_event,
            connections,
            latencies,
        } = measured.map_err(|error| format!("{name}: {error}"))?;
        let window = [Window {
            buffers: per_event[1],
            latencies,
        }];
        for (what, value, unit) in [
            ("statements", per_event[0], "per event"),
            ("buffers", per_event[1], "per event"),
            ("idle statements", idle_per_second[0], "per second"),
            ("idle buffers", idle_per_second[1], "per second"),
            ("connections", connections / workers as f64, "per worker"),
            ("p50", latency_ms(&window, 50), "ms"),
            ("p95", latency_ms(&window, 95), "ms"),
        ] {
            report.figure(&format!("{name}: {what}"), value, unit, Goal::None);
        }
        bars.push((name, per_event[0]));
    }
    report.plot = Some(Plot::new("fleet", "Statements per event", bars));
    Ok(report)
}

/// The contender's program, which still needs the server's URL.
fn command(contender: &str) -> Result<Command, BoxError> {
    let (program, arguments): (PathBuf, &[&str]) = match contender {
        PEER => (
            PathBuf::from(std::env::var(peer::VARIABLE)?).join(PEER),
            &["sustained"],
        ),
        _ => (std::env::current_exe()?, &[PROCESS, "pg-sustained"]),
    };
    let mut command = Command::new(program);
    command.args(arguments);
    Ok(command)
}

async fn measure(mut command: Command, period: Duration) -> Result<Measured, BoxError> {
    let mut testbed = Testbed::start(false).await?;
    command.arg(&testbed.url);
    let mut contender = Started::of(command)?;
    let load = Load {
        events: period.div_duration_f64(INTERVAL) as usize,
        interval: Some(INTERVAL),
    };
    contender.ask::<Handled>(&load)?;
    testbed.vacuum().await?;
    // The server plans every statement again, which would count as idle work.
    contender.ask::<Handled>(&load)?;
    let (idle, idle_seconds) = work_during(&mut testbed, tokio::time::sleep(period)).await?;
    let connections = testbed.connections().await?;
    let mut handled = None;
    let loading = async { handled = Some(contender.ask::<Handled>(&load)) };
    let (busy, busy_seconds) = work_during(&mut testbed, loading).await?;
    let idle_per_second = idle.map(|count| count / idle_seconds);
    Ok(Measured {
        idle_per_second,
        per_event: [0, 1]
            .map(|kind| (busy[kind] - idle_per_second[kind] * busy_seconds) / load.events as f64),
        connections,
        latencies: handled.ok_or("the load did not run")??.latencies,
    })
}

/// The server's work during `activity`, and the seconds that it took.
async fn work_during(
    testbed: &mut Testbed,
    activity: impl Future<Output = ()>,
) -> Result<(Work, f64), BoxError> {
    let before = [testbed.statements().await?, testbed.buffers().await?];
    let started = Instant::now();
    activity.await;
    let after = [testbed.statements().await?, testbed.buffers().await?];
    Ok((
        [0, 1].map(|kind| after[kind] - before[kind]),
        started.elapsed().as_secs_f64(),
    ))
}
