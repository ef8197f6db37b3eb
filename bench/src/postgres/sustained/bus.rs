//! relaybus as a contender under sustained load.

use relaybus::{BoxError, Envelope, Event, EventBatch, Handler, RelayBus};
use relaybus_stores::PostgresStore;
use serde::{Deserialize, Serialize};

use super::load::{self, SLOTS, Tick, WORKERS};
use crate::postgres::keys::slots;

#[derive(Event, Serialize, Deserialize)]
#[event("bench.ticked.v1", key = key)]
struct Ticked {
    key: Option<String>,
    tick: Tick,
}

/// Runs the workers and a publisher, which spreads the events over that many ordering keys.
pub(crate) async fn serve(url: &str, keys: Option<usize>) -> Result<(), BoxError> {
    let mut workers: Vec<RelayBus<PostgresStore>> = Vec::new();
    for _ in 0..WORKERS {
        let worker: RelayBus<PostgresStore> = bus(url)?;
        worker.start().await?;
        workers.push(worker);
    }
    let publisher: RelayBus<PostgresStore> = bus(url)?;
    load::serve(async |ticks: Vec<Tick>| {
        let event = |tick: Tick| Ticked {
            key: keys.map(|keys| format!("key-{}", tick.number % keys)),
            tick,
        };
        let batch: EventBatch = ticks.into_iter().map(event).collect();
        publisher.publish_all_detached(batch).await?;
        Ok(())
    })
    .await
}

fn bus(url: &str) -> relaybus::Result<RelayBus<PostgresStore>> {
    let handler = Handler::new("noop", |event: Envelope<Ticked>, _| {
        event.payload.tick.handle();
        std::future::ready(())
    });
    RelayBus::builder(PostgresStore::builder(url).build()?)
        .handler(handler)
        .dispatcher(slots(SLOTS.into()))
        .build()
}
