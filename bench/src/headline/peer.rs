//! Starts the programs from `bench/peers`. `bench/peers/request.rs` describes their protocol.

use std::path::PathBuf;
use std::process::Command;

use relaybus::BoxError;

use super::arrivals::Observed;
use super::drain::{self, TotalsReader};
use super::{Cell, Measurement};
use crate::effort::Watch;
use crate::processes::Started;

/// The variable with the folder of the built peers.
pub(crate) const VARIABLE: &str = "RELAYBUS_BENCH_PEERS";

pub(crate) const GEARS_LOW_LATENCY: Peer = Peer {
    name: "gears",
    command: "low_latency",
};
pub(crate) const GEARS_HIGH_THROUGHPUT: Peer = Peer {
    name: "gears",
    command: "high_throughput",
};

/// A peer's program with its first argument.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Peer {
    pub(crate) name: &'static str,
    pub(crate) command: &'static str,
}

impl Peer {
    /// Starts the peer and waits until it is ready. Dropping the result ends the process.
    pub(crate) fn start(self, url: &str, mode: &str, cell: Cell) -> Result<Started, BoxError> {
        let mut command: Command = Command::new(program(self.name));
        command.args([self.command, url, mode]);
        command.args([cell.events.to_string(), cell.keys().to_string()]);
        command.arg(format!("{:?}", cell.traffic()));
        for (setting, value) in cell.choice {
            command.env(setting.variable, value.to_string());
        }
        Started::of(command)
    }
}

/// The path of a peer's program, which exists only if the peer was built.
pub(crate) fn program(name: &str) -> PathBuf {
    PathBuf::from(std::env::var_os(VARIABLE).unwrap_or_default()).join(name)
}

/// Measures a peer that was started in the mode `combined`, until every event has taken effect.
pub(crate) async fn time_combined(
    service: &mut Started,
    reader: &mut impl TotalsReader,
    cell: Cell,
) -> Result<Measurement, BoxError> {
    let watch = Watch::machine();
    service.ask::<f64>(&"go")?;
    let mut measured = Measurement::new(drain::wait(reader, cell, watch).await?, None);
    measured.add_latencies(service.ask::<Observed>(&"latencies")?.latencies);
    Ok(measured)
}
