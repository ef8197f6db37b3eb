//! Durable subscriptions on the in-memory store, under virtual time. `tests/tests/features` runs the main
//! scenarios on every store.

mod actions;
mod derived_ids;
mod open_transactions;
mod receiving;
mod registration;
mod versions;
mod waiting_events;

use std::time::Duration;

use relaybus::admin::{Action, ActionRecord, Actor, HandlerId};
use relaybus::bus::RelayBusBuilder;
use relaybus::clock::VirtualClock;
use relaybus::store::EventStore;
use relaybus::{Envelope, Handler, MemoryStore, RelayBus};

use crate::kit::{Seen, pass, start_time};

const PLACED: &str = "order.placed.v1";
const SHIPPED: &str = "order.shipped.v1";

/// Several processes on one store, with one clock.
struct Service {
    store: MemoryStore,
    clock: VirtualClock,
}

impl Service {
    fn new() -> Self {
        Self {
            store: MemoryStore::new(),
            clock: VirtualClock::starting_at(start_time()),
        }
    }

    fn builder(&self) -> RelayBusBuilder<MemoryStore> {
        RelayBus::builder(self.store.clone()).clock(self.clock)
    }

    /// A bus that subscribes nothing.
    fn plain(&self) -> RelayBusBuilder<MemoryStore> {
        self.builder().durable_subscriptions(false)
    }

    /// A bus without handlers.
    fn api(&self) -> RelayBus<MemoryStore> {
        self.builder().source("api").build().unwrap()
    }

    /// Leaves a durable subscription in the store, with no running worker for it.
    async fn subscribe(&self, id: &str, types: &[&str]) {
        let worker = started(self.builder().handler(recording(id, types).0)).await;
        pass(Duration::from_millis(1)).await;
        worker.stop().await.unwrap();
    }

    async fn act(&self, action: Action) -> relaybus::Result<ActionRecord> {
        let admin = self.api().admin();
        let plan = admin.plan(action).await?;
        admin.act(plan, &Actor::new("maria"), "").await
    }

    async fn subscribed(&self) -> Vec<String> {
        let all = self.api().admin().subscriptions().await.unwrap();
        all.iter()
            .map(|one| format!("{} {}", one.handler, one.event_type))
            .collect()
    }

    async fn pending(&self) -> u64 {
        self.api().statistics().await.unwrap().pending
    }
}

async fn started<S: EventStore>(builder: RelayBusBuilder<S>) -> RelayBus<S> {
    let bus = builder.build().unwrap();
    bus.start().await.unwrap();
    bus
}

/// A handler, and the events that it has handled.
fn recording(id: &str, types: &[&str]) -> (Handler, Seen<Envelope>) {
    let seen: Seen<Envelope> = Seen::default();
    let keep = seen.clone();
    (
        Handler::raw(id, types, move |event, _| keep.handled(event)),
        seen,
    )
}

fn id(handler: &str) -> HandlerId {
    HandlerId::new(handler).unwrap()
}
