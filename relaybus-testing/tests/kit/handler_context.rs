//! A `HandlerContext` built for a test matches the one that the bus creates.

use std::future::ready;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use relaybus::{Envelope, Event, Handler, HandlerContext, MemoryStore, RelayBus};
use relaybus_testing::{FakeClock, HandlerContextBuilder};

const START: &str = "2026-01-01T00:00:00Z";

#[derive(Event, serde::Serialize, serde::Deserialize)]
#[event("context.charged.v1")]
struct Charged {}

fn facts(context: &HandlerContext) -> String {
    let token = context.fencing_token();
    let facts = (
        context.idempotency_key(),
        context.key(),
        (context.attempt(), context.max_attempts()),
        (context.redelivered(), token.lane, token.claims),
        context.stored_at(),
        context.state::<u8>().ok(),
    );
    format!("{facts:?}")
}

#[tokio::test]
async fn a_context_built_for_a_test_equals_the_context_of_a_real_attempt() -> relaybus::Result {
    let (clock, seen) = (FakeClock::new(START), Arc::new(Mutex::new(Vec::new())));
    let kept = seen.clone();
    let handler = Handler::new("charge", move |_: Envelope<Charged>, context| {
        kept.lock().unwrap().push(facts(&context));
        ready(Err::<(), _>("down"))
    });
    let builder = RelayBus::builder(MemoryStore::new()).clock(clock.clone());
    let bus = builder.provide(7_u8).handler(handler).build()?;
    bus.publish_detached(Charged {})
        .id("e-1")
        .key("acme")
        .await?;
    bus.drain().await?;
    clock.advance(Duration::from_secs(3600)).await;
    bus.drain().await?;

    let first = HandlerContextBuilder::new("charge", "e-1")
        .key("acme")
        .stored_at(START)
        .provide_shared(Arc::new(7_u8));
    let built = [first.clone().build(), first.attempt(2).build()];
    assert_eq!(*seen.lock().unwrap(), built.each_ref().map(facts));
    Ok(())
}

#[test]
fn a_test_can_build_the_context_of_a_last_attempt() {
    let third = HandlerContextBuilder::new("charge", "e-1").attempt(3);
    let last = third.clone().max_attempts(3).build();
    let unlimited = third.max_attempts(None).build();
    assert!(last.is_last_attempt() && unlimited.max_attempts().is_none());
    last.cancellation().cancel();
    assert!(last.cancellation().is_cancelled() && !unlimited.cancellation().is_cancelled());
}

#[test]
#[should_panic(expected = "`a#b` is not a handler id")]
fn the_context_builder_rejects_an_invalid_handler_id() {
    let _ = HandlerContextBuilder::new("a#b", "e-1");
}
