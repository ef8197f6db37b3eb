//! The ordinary phase: what an event costs the database when events arrive at random, far below full load.

use std::time::Instant;

use relaybus::BoxError;

use super::arrivals::{Arrivals, Observed};
use super::order::Order;
use super::{Cell, Measurement, WARM_UP_BURST};
use crate::effort::{Effort, ProcessCpu};

const BURST_PER_SECOND: u32 = 200;

/// Warms up the caller's running workers, and then measures the cell's events. `database_cpu` returns the database's
/// CPU time so far in microseconds, and `run` calls [`Arrivals::run`] in the workers' process.
pub(crate) async fn measure<F>(
    cell: Cell,
    mut database_cpu: impl FnMut() -> f64,
    mut run: impl FnMut(Arrivals) -> F,
) -> Result<Measurement, BoxError>
where
    F: Future<Output = Result<Observed, BoxError>>,
{
    let burst = Arrivals {
        first: 0,
        events: WARM_UP_BURST,
        per_second: BURST_PER_SECOND,
    };
    let steady = Arrivals {
        first: burst.events,
        events: cell.steady_warm_up,
        per_second: cell.per_second(),
    };
    let arrivals = Arrivals {
        first: burst.events + steady.events,
        events: cell.events,
        ..steady
    };
    run(burst).await?;
    run(steady).await?;
    let (cpu_before, started): (f64, Instant) = (database_cpu(), Instant::now());
    let observed: Observed = run(arrivals).await?;
    let effort = Effort {
        wall: started.elapsed().as_secs_f64() * 1e6,
        cpu: database_cpu() - cpu_before,
        reads: 0.0,
    };
    let mut measured = Measurement::new(effort, None);
    measured.details.push(cell.database_cpu(effort.cpu));
    measured.details.push(cell.claims(observed.claims));
    measured.add_latencies(observed.latencies);
    Ok(measured)
}

/// Like [`measure`], for workers in this process and a database that runs in the one process `database`.
pub(crate) async fn measure_process<F>(
    cell: Cell,
    database: u32,
    publish: impl Fn(Order) -> F,
) -> Result<Measurement, BoxError>
where
    F: Future<Output = Result<(), BoxError>> + Send + 'static,
{
    let (mut cpu, publish) = (ProcessCpu::new(database), &publish);
    measure(
        cell,
        || cpu.read(),
        |arrivals: Arrivals| arrivals.run(publish),
    )
    .await
}
