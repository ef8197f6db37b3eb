//! What it costs to give each event of a batch an id.

use std::time::Instant;

use relaybus::publish::EventOptions;
use relaybus::store::EventStore;
use relaybus::{Envelope, Event, EventBatch, Handler, RelayBus};
use serde::{Deserialize, Serialize};

use crate::figures::{Figure, Outcome, alternating, median};
use crate::scheduling::Database;

const EVENTS: usize = 50;

#[derive(Event, Serialize, Deserialize)]
#[event("bench.scan.v1", key = parcel)]
struct Scan {
    parcel: String,
}

/// Times transactions with one call each. The handler only makes the store add deliveries.
pub(crate) async fn measure(mut database: impl Database, smoke: bool) -> Outcome {
    database.empty().await?;
    let store = database.open(false).await?;
    store.setup().await?;
    let handler = Handler::new("scans", |_: Envelope<Scan>, _| async {});
    let bus: RelayBus = RelayBus::builder(store).handler(handler).build()?;
    let mut times: [Vec<f64>; 2] = Default::default();
    for round in 0..if smoke { 3 } else { 300 } {
        for has_ids in alternating(round, [false, true]) {
            let (began, mut batch) = (Instant::now(), EventBatch::new());
            for number in 0..EVENTS {
                let scan = Scan {
                    parcel: format!("p{round}-{number}"),
                };
                match has_ids {
                    true => batch.push_with(
                        &scan,
                        EventOptions::new().id(format!("scan-{round}-{number}")),
                    ),
                    false => batch.push(&scan),
                }
            }
            let mut transaction = bus.begin().await?;
            bus.publish_all(transaction.store_transaction(), batch)
                .await?;
            transaction.commit().await?;
            times[usize::from(has_ids)].push(began.elapsed().as_secs_f64() * 1e3);
        }
    }
    bus.stop().await?;
    let [without, with] = times;
    Ok(vec![
        Figure::new("50 events without ids", median(without.clone()), "ms"),
        Figure::new("50 events with ids", median(with.clone()), "ms"),
        Figure::ratio("time with ids, to without", with, without),
    ])
}
