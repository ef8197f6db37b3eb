//! Neither a task nor a reference cycle keeps a stopped bus in memory.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use relaybus::{AnyTransaction, Event, RelayBus, State, consumer, handlers};
use relaybus_servers::wait;
use relaybus_tests::database::{StoreOptions, TestDatabase};
use relaybus_tests::deployment::start;
use serde::{Deserialize, Serialize};

use crate::checks::until;

#[derive(Event, Serialize, Deserialize)]
#[event("parcel.weighed.v1")]
struct Weighed {}

#[consumer(Weighed, id = "parcels.plain")]
async fn plain(_event: Weighed, _bus: State<RelayBus>, calls: State<AtomicUsize>) {
    calls.fetch_add(1, SeqCst);
}

#[consumer(Weighed, id = "parcels.transactional", transactional)]
async fn transactional(_event: Weighed, _tx: &mut AnyTransaction, calls: State<AtomicUsize>) {
    calls.fetch_add(1, SeqCst);
}

pub(crate) async fn a_stopped_bus_drops_its_state(database: &TestDatabase) {
    let options = StoreOptions {
        timers: true,
        ..StoreOptions::SMALL_POOL
    };
    let calls = Arc::new(AtomicUsize::new(0));
    let bus = RelayBus::builder(database.open_with(options).await)
        .provide_shared(calls.clone())
        .handlers(handlers![plain, transactional])
        .build()
        .unwrap();
    start(&bus).await.unwrap();
    bus.publish_detached(Weighed {}).await.unwrap();
    until("the event is handled", async || calls.load(SeqCst) >= 2).await;
    bus.stop().await.unwrap();
    drop(bus);
    wait::until("the state is dropped", async || {
        Arc::strong_count(&calls) == 1
    })
    .await;
}
