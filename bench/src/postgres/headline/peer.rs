//! Runs the headline workload in a program from `bench/peers`. `bench/peers/request.rs` describes the
//! protocol.

use relaybus::BoxError;

use super::testbed::Testbed;
use crate::effort::Watch;
use crate::headline::peer::{Peer, time_combined};
use crate::headline::{Cell, Measurement, Phase, drain};
use crate::processes::Started;

/// Runs the testbed's cell.
pub(super) async fn measure(testbed: &mut Testbed, peer: Peer) -> Result<Measurement, BoxError> {
    let cell: Cell = testbed.cell;
    if cell.phase == Phase::Publish {
        let mut publisher: Started = peer.start(&testbed.link.url, "publish", cell)?;
        testbed.settle().await?;
        let watch = Watch::machine();
        publisher.ask::<f64>(&"go")?;
        return Ok(testbed.measurement(watch.stop()));
    }
    if cell.phase == Phase::Combined {
        let mut service: Started = peer.start(&testbed.link.url, "combined", cell)?;
        testbed.settle().await?;
        let timed = time_combined(&mut service, &mut testbed.connection, cell).await?;
        let mut measured: Measurement = testbed.measurement(timed.effort);
        measured.details.extend(timed.details);
        return Ok(measured);
    }
    drop(peer.start(&testbed.url, "fill", cell)?);
    let mut worker: Started = peer.start(&testbed.link.url, "handle", cell)?;
    testbed.settle().await?;
    let watch = Watch::machine();
    worker.go()?;
    let effort = drain::wait(&mut testbed.connection, cell, watch).await?;
    Ok(testbed.measurement(effort))
}
