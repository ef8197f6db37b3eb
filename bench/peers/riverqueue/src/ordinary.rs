//! The headline workload's ordinary phase on riverqueue. The program starts its clients and prints `ready`. It then
//! answers each [`Arrivals`] on its standard input with one [`Observed`], both as a line of JSON.

use std::time::Duration;

use riverqueue::migrate::PostgresMigrator;
use riverqueue::sqlx::PgPool;
use riverqueue::{Client, FETCH_COOLDOWN_DEFAULT, Hook, Metric, QueueConfig};

use crate::arrivals::{Arrivals, Observed, record_claim};
use crate::headline;
use crate::order::Order;
use crate::request::Failure;
use crate::tuning::RIVERQUEUE_WORKERS;

const USAGE: &str = "usage: <program> ordinary <url> <clients> [<fetch cooldown in ms>]";

pub(crate) async fn run() -> Result<(), Failure> {
    let mut arguments = std::env::args().skip(2);
    let url: String = arguments.next().ok_or(USAGE)?;
    let count: usize = arguments.next().ok_or(USAGE)?.parse()?;
    let cooldown: Duration = match arguments.next() {
        Some(milliseconds) => Duration::from_millis(milliseconds.parse()?),
        None => FETCH_COOLDOWN_DEFAULT,
    };
    let mut clients: Vec<(Client, PgPool)> = Vec::new();
    let mut running = Vec::new();
    for _ in 0..count {
        let pool: PgPool = headline::connect(&url).await?;
        if clients.is_empty() {
            PostgresMigrator::new(pool.clone()).migrate_up().await?;
        }
        let client: Client = Client::builder(pool.clone())
            .workers(headline::workers(&pool)?)
            .hook(ClaimCounter)
            .fetch_cooldown(cooldown)
            .queue("default", QueueConfig::new(RIVERQUEUE_WORKERS.value()?))
            .build()?;
        let mut handle = client.start()?;
        handle.wait_ready().await?;
        running.push(handle);
        clients.push((client, pool));
    }
    let publish = |order: Order| {
        let (client, pool) = clients[order.id as usize % count].clone();
        headline::publish(client, pool, order)
    };
    println!("ready");
    // This blocks only the main thread, on which no worker runs.
    for line in std::io::stdin().lines() {
        let arrivals: Arrivals = serde_json::from_str(&line?)?;
        let observed: Observed = arrivals.run(publish).await?;
        println!("{}", serde_json::to_string(&observed)?);
    }
    Ok(())
}

struct ClaimCounter;

impl Hook for ClaimCounter {
    async fn metric_emit(&self, metric: Metric) -> Result<(), Failure> {
        if matches!(metric, Metric::JobGetAvailableCount(_)) {
            record_claim();
        }
        Ok(())
    }
}
