//! The crate `awa` under sustained load. It is started as `<program> sustained <url>`.

#[path = "../../load.rs"]
mod load;

use std::time::Duration;

use awa::{
    Client, InsertParams, JobArgs, JobResult, QueueConfig, QueueStorage, QueueStorageConfig,
};
use load::{SLOTS, Tick};
use serde::{Deserialize, Serialize};
use sqlx::PgPool;

#[derive(Deserialize, JobArgs, Serialize)]
struct Ticked {
    tick: Tick,
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let url: String = std::env::args()
        .nth(2)
        .ok_or("usage: <program> sustained <url>")?;
    let pool: PgPool = PgPool::connect(&url).await?;
    awa::migrations::run(&pool).await?;
    let mut clients: Vec<Client> = Vec::new();
    for _ in 0..load::workers()? {
        let queue = QueueConfig {
            max_workers: SLOTS.into(),
            // As in awa's own benchmark, jobs have no deadline, which is its fastest path.
            deadline_duration: Duration::ZERO,
            ..QueueConfig::default()
        };
        let client: Client = Client::builder(PgPool::connect(&url).await?)
            .queue("default", queue)
            .register::<Ticked, _, _>(|job, _| async move {
                job.tick.handle();
                Ok(JobResult::Completed)
            })
            .build()?;
        client.start().await?;
        clients.push(client);
    }
    // This writes to the rotating tables directly, without the compatibility layer behind `awa::insert`.
    let storage: QueueStorage = QueueStorage::new(QueueStorageConfig::default())?;
    load::serve(async |ticks: Vec<Tick>| {
        let jobs: Vec<InsertParams> = ticks
            .into_iter()
            .map(|tick| awa::model::insert::params(&Ticked { tick }))
            .collect::<Result<_, _>>()?;
        match jobs.len() {
            1 => storage.enqueue_params_batch(&pool, &jobs).await?,
            _ => storage.enqueue_params_copy(&pool, &jobs).await?,
        };
        Ok(())
    })
    .await
}
