//! How soon a SQLite worker handles an event that another process has published.

use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use relaybus::store::EventStore as _;
use relaybus::{BoxError, Event, RelayBus, consumer, handlers};
use relaybus_stores::SqliteStore;
use serde::{Deserialize, Serialize};

use crate::figures::{Figure, Outcome};
use crate::processes::{Started, now_micros, rendezvous};
use crate::runtime::runtime;

/// The worker is idle again when the next event is published.
const INTERVAL: Duration = Duration::from_millis(10);

/// The latency of each handled event, in milliseconds.
static LATENCIES: Mutex<Vec<f64>> = Mutex::new(Vec::new());

#[derive(Event, Serialize, Deserialize)]
#[event("bench.stamped.v1")]
struct Stamped {
    micros: u64,
}

#[consumer(Stamped, id = "bench.latency")]
async fn record(event: &Stamped) -> relaybus::Result {
    let latency: f64 = now_micros().saturating_sub(event.micros) as f64 / 1e3;
    let mut latencies = LATENCIES.lock().unwrap_or_else(PoisonError::into_inner);
    latencies.push(latency);
    Ok(())
}

/// Measures an idle worker, and one whose process keeps writing to a table of its own.
pub(crate) fn measure(time: Duration) -> Outcome {
    let mut figures: Vec<Figure> = Vec::new();
    for (name, writes) in [("idle", false), ("beside other writes", true)] {
        let mut latencies: Vec<f64> = runtime()?.block_on(latencies(time, writes))?;
        latencies.sort_by(f64::total_cmp);
        for percent in [50, 99] {
            let latency = latencies.get(latencies.len() * percent / 100);
            let name: String = format!("sqlite: wake-up, {name}: p{percent}");
            figures.push(Figure::new(
                &name,
                *latency.ok_or("no event arrived")?,
                "ms",
            ));
        }
    }
    Ok(figures)
}

async fn latencies(time: Duration, writes: bool) -> Result<Vec<f64>, BoxError> {
    let folder = tempfile::tempdir()?;
    let path: PathBuf = folder.path().join("bench.db");
    let bus: RelayBus<SqliteStore> = bus(&path).await?;
    bus.start().await?;
    let mut publisher: Started = Started::new("stamper", &path, time)?;
    publisher.go()?;
    let published = tokio::task::spawn_blocking(|| publisher.answer::<()>());
    while writes && !published.is_finished() {
        bus.transaction(async |tx| -> Result<(), BoxError> {
            let sql = "CREATE TABLE IF NOT EXISTS notes (text); INSERT INTO notes VALUES ('x')";
            sqlx::raw_sql(sql).execute(tx.connection()).await?;
            Ok(())
        })
        .await?;
        tokio::time::sleep(Duration::from_micros(100)).await;
    }
    published.await??;
    crate::headline::bus::finish(&bus).await?;
    let mut latencies = LATENCIES.lock().unwrap_or_else(PoisonError::into_inner);
    Ok(std::mem::take(&mut latencies))
}

/// The publishing process.
pub(crate) async fn publish(path: &Path, time: Duration) -> Result<(), BoxError> {
    let bus: RelayBus<SqliteStore> = bus(path).await?;
    rendezvous()?;
    let until: Instant = Instant::now() + time;
    while Instant::now() < until {
        let micros: u64 = now_micros();
        bus.publish_detached(Stamped { micros }).await?;
        tokio::time::sleep(INTERVAL).await;
    }
    println!("null");
    Ok(bus.store().parts().backend.close().await?)
}

async fn bus(path: &Path) -> Result<RelayBus<SqliteStore>, BoxError> {
    let builder = RelayBus::builder(SqliteStore::open(path).await?);
    Ok(builder.handlers(handlers![record]).build()?)
}
