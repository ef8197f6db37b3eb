//! relaybus as a contender under sustained load.

use relaybus::{BoxError, Envelope, Event, EventBatch, Handler, RelayBus};
use relaybus_stores::PostgresStore;
use serde::{Deserialize, Serialize};

use super::load::{self, SLOTS, Tick};
use crate::postgres::slots::slots;

#[derive(Event, Serialize, Deserialize)]
#[event("bench.ticked.v1", key = key)]
struct Ticked {
    key: Option<String>,
    tick: Tick,
}

/// The environment variable with the number of each worker's handlers. All but one get no events.
pub(super) const HANDLERS_VARIABLE: &str = "RELAYBUS_BENCH_HANDLERS";

/// Runs the workers and a publisher, which spreads the events over that many ordering keys.
pub(crate) async fn serve(url: &str, keys: Option<usize>) -> Result<(), BoxError> {
    let mut workers: Vec<RelayBus<PostgresStore>> = Vec::new();
    for _ in 0..load::workers()? {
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

fn bus(url: &str) -> Result<RelayBus<PostgresStore>, BoxError> {
    let handler = Handler::new("noop", |event: Envelope<Ticked>, _| {
        event.payload.tick.handle();
        std::future::ready(())
    });
    let mut bus = RelayBus::builder(PostgresStore::builder(url).build()?).handler(handler);
    for number in 1..std::env::var(HANDLERS_VARIABLE).map_or(Ok(1), |text| text.parse::<usize>())? {
        let event_type = format!("bench.other-{number}.v1");
        bus = bus.handler(Handler::raw(
            format!("idle-{number}"),
            [event_type],
            |_, _| async {},
        ));
    }
    Ok(bus.dispatcher(slots(SLOTS.into())).build()?)
}
