//! A scenario in virtual time in which a bus triggers every metric.

use std::sync::Arc;
use std::time::Duration;

use relaybus::clock::{Timestamp, VirtualClock};
use relaybus::codec::Message;
use relaybus::{
    BoxError, Envelope, Error, Event, EventBatch, Handler, HandlerContext, MemoryStore, RelayBus,
    Route,
};
use relaybus_otel::Telemetry;
use relaybus_testing::InMemoryBroker;
use relaybus_testing::fault::{FaultPlan, FaultyStore};
use serde::{Deserialize, Serialize};

#[derive(Event, Clone, Serialize, Deserialize)]
#[event("order.placed.v1")]
pub(crate) struct Placed {}

#[derive(Event, Clone, Serialize, Deserialize)]
#[event("invoice.created.v1")]
pub(crate) struct Invoiced {}

/// Runs the scenario.
pub(crate) fn live_through(telemetry: &Telemetry) {
    live_through_and(telemetry, || {});
}

/// Runs the scenario, and calls `before_stop` while the gauges still exist.
#[tokio::main(flavor = "current_thread", start_paused = true)]
pub(crate) async fn live_through_and(telemetry: &Telemetry, before_stop: impl FnOnce()) {
    let broker = InMemoryBroker::new();
    let transport = broker.transport("broker", "shop");
    transport.fail_next_publishes(1);
    let bus = RelayBus::builder(FaultyStore::new(MemoryStore::new(), FaultPlan::new()))
        .clock(clock())
        .seed(1)
        .observer(telemetry.observer())
        .tracer(telemetry.tracer())
        .backlog_interval("30s")
        .transport(Arc::new(transport.clone()))
        .source("shop")
        .route(Route::to("broker", "orders").event::<Placed>())
        .receive_from("broker", ["orders"])
        .handler(Handler::new("flaky", flaky))
        .handler(Handler::new("refuses", refuses))
        .handler(Handler::new("hangs", hangs))
        .build()
        .unwrap();
    bus.start().await.unwrap();
    let events = EventBatch::new().with(Placed {}).with(Invoiced {});
    bus.publish_all_detached(events).await.unwrap();
    broker.put("orders", Message::kafka("orders").with_body("no event"));
    pass(10).await;
    let sent = &transport.published_to("orders")[0];
    transport.deliver("orders", sent, 0).await.unwrap();

    let faults = bus.store().faults();
    faults.replace_plan(FaultPlan::new().seeded(1).fail(1.0));
    bus.publish_detached(Placed {}).await.unwrap_err();
    pass(300).await;
    faults.replace_plan(FaultPlan::new());
    pass(120).await;
    before_stop();
    bus.stop().await.unwrap();
}

async fn flaky(_: Envelope<Placed>, context: HandlerContext) -> Result<(), BoxError> {
    pass(2).await;
    match context.attempt() {
        1 => Err("the bank does not answer".into()),
        _ => Ok(()),
    }
}

async fn refuses(_: Envelope<Placed>, _: HandlerContext) -> relaybus::Result {
    Err(Error::non_retryable("no such account"))
}

async fn hangs(_: Envelope<Invoiced>, context: HandlerContext) {
    if !context.redelivered() {
        std::future::pending().await
    }
}

pub(crate) fn clock() -> VirtualClock {
    VirtualClock::starting_at(Timestamp::from_micros(1_800_000_000_000_000))
}

pub(crate) async fn pass(seconds: u64) {
    // sleep: the time is virtual
    tokio::time::sleep(Duration::from_secs(seconds)).await;
}
