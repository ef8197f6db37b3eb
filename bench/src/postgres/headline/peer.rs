//! Runs the headline workload in a program from `bench/peers`. `bench/peers/request.rs` describes the
//! protocol.

use std::path::PathBuf;
use std::process::Command;

use relaybus::BoxError;

use super::testbed::Testbed;
use crate::effort::Watch;
use crate::headline::{Cell, Measurement, Phase, drain};
use crate::postgres::PEERS_VARIABLE;
use crate::processes::Started;

/// The path of a peer's program, which exists only if the peer was built.
pub(super) fn program(name: &str) -> PathBuf {
    PathBuf::from(std::env::var_os(PEERS_VARIABLE).unwrap_or_default()).join(name)
}

/// Runs the testbed's cell.
pub(super) async fn measure(testbed: &mut Testbed, name: &str) -> Result<Measurement, BoxError> {
    let cell: Cell = testbed.cell;
    if cell.phase == Phase::Publish {
        let mut publisher: Started = start(name, &testbed.link.url, "publish", cell)?;
        testbed.settle().await?;
        let watch = Watch::machine();
        publisher.ask::<f64>(&"go")?;
        return Ok(testbed.measurement(watch.stop()));
    }
    if cell.phase == Phase::Combined {
        let mut service: Started = start(name, &testbed.link.url, "combined", cell)?;
        testbed.settle().await?;
        let watch = Watch::machine();
        service.ask::<f64>(&"go")?;
        let effort = drain::wait(&mut testbed.connection, cell, watch).await?;
        return Ok(testbed.measurement(effort));
    }
    drop(start(name, &testbed.url, "fill", cell)?);
    let mut worker: Started = start(name, &testbed.link.url, "handle", cell)?;
    testbed.settle().await?;
    let watch = Watch::machine();
    worker.go()?;
    let effort = drain::wait(&mut testbed.connection, cell, watch).await?;
    Ok(testbed.measurement(effort))
}

/// Starts the peer and waits until it is ready. Dropping the result ends the process.
fn start(name: &str, url: &str, mode: &str, cell: Cell) -> Result<Started, BoxError> {
    let mut command: Command = Command::new(program(name));
    command.args(["headline", url, mode]);
    command.args([cell.events.to_string(), cell.keys().to_string()]);
    command.arg(format!("{:?}", cell.traffic()));
    for (setting, value) in cell.choice {
        command.env(setting.variable, value.to_string());
    }
    Started::of(command)
}
