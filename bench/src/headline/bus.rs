//! The parts of the relaybus contenders that are the same on every store.

use std::sync::Arc;
use std::time::{Duration, Instant};

use relaybus::observe::{ClaimFinished, Interest, Observer};
use relaybus::store::{EventStore, Statistics};
use relaybus::{BoxError, Event, EventBatch, RelayBus};
use serde::{Deserialize, Serialize};

use super::drain::{self, TotalsReader};
use super::order::Order;
use super::{Cell, Scenario, arrivals};
use crate::effort::{Effort, Watch};

/// How long deliveries may remain in the store after all their effects are visible.
const FINISH_TIMEOUT: Duration = Duration::from_secs(5);
const FINISH_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The form of the relaybus handler.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum HandlerForm {
    /// One transaction per event, which is the default.
    Single,
    /// The same handler, with up to 100 events per transaction.
    Shared,
    /// A handler that takes up to 100 events and upserts their totals with one statement.
    Batch,
}

/// The event of the workload.
#[derive(Debug, Deserialize, Event, Serialize)]
#[event("bench.order.placed.v1", key = key)]
pub(crate) struct OrderPlaced {
    key: Option<String>,
    pub(crate) order: Order,
}

impl From<Order> for OrderPlaced {
    fn from(order: Order) -> Self {
        Self {
            key: Some(order.customer.clone()),
            order,
        }
    }
}

/// An observer that passes each claim to [`arrivals::record_claim`].
pub(crate) fn claim_counter() -> Arc<dyn Observer> {
    Arc::new(ClaimCounter)
}

struct ClaimCounter;

impl Observer for ClaimCounter {
    fn interest(&self) -> Interest {
        Interest::CLAIM
    }

    fn claim_finished(&self, _: &ClaimFinished<'_>) {
        arrivals::record_claim();
    }
}

/// Publishes the cell's backlog in bulk.
pub(crate) async fn fill<S: EventStore>(bus: &RelayBus<S>, cell: Cell) -> Result<(), BoxError> {
    let event = |order: Order| match cell.scenario {
        Scenario::NoKeys => OrderPlaced { key: None, order },
        _ => OrderPlaced::from(order),
    };
    // This subscribes the handler. Otherwise the worker would be its first deployment, and scan the backlog for unrouted events.
    bus.drain().await?;
    for orders in Order::batches(cell.events, cell.keys()) {
        let events: EventBatch = orders.into_iter().map(event).collect();
        bus.publish_all_detached(events).await?;
    }
    Ok(())
}

/// Starts the bus and measures until it has handled the backlog.
pub(crate) async fn drain<S: EventStore>(
    bus: &RelayBus<S>,
    reader: &mut impl TotalsReader,
    cell: Cell,
) -> Result<Effort, BoxError> {
    let watch = Watch::machine();
    bus.start().await?;
    drain::wait(reader, cell, watch).await
}

/// Waits until no delivery remains, so that any duplicate shows in the totals. Then stops the bus, which
/// closes its store.
pub(crate) async fn finish<S: EventStore>(bus: &RelayBus<S>) -> Result<(), BoxError> {
    let started: Instant = Instant::now();
    loop {
        let statistics: Statistics = bus.statistics().await?;
        let remaining: u64 = statistics.pending + statistics.processing + statistics.dead;
        if remaining == 0 {
            bus.stop().await?;
            return Ok(());
        }
        if started.elapsed() > FINISH_TIMEOUT {
            return Err(format!("{remaining} deliveries remain after the drain").into());
        }
        tokio::time::sleep(FINISH_POLL_INTERVAL).await;
    }
}
