//! An event that a handler publishes gets its correlation and causation ids from the event being
//! handled.

use std::sync::{Arc, OnceLock};

use relaybus::store::EventStore;
use relaybus::{AnyTransaction, Envelope, Handler, HandlerContext, MemoryStore, RelayBus, Result};

use crate::kit::{Note, Placed, Seen, Shipped, memory, note, placed, shipped};

/// Gives handlers access to the bus, which is built after them.
type Late = Arc<OnceLock<RelayBus<MemoryStore>>>;

fn told(event: &Envelope<Note>) -> (String, String, Option<String>) {
    (
        event.payload.text.clone(),
        event.correlation_id.to_string(),
        event.causation_id.as_ref().map(ToString::to_string),
    )
}

/// Publishes in the handler's transaction, through the bus that the context provides.
fn ship<'a>(
    _: Envelope<Shipped>,
    tx: &'a mut AnyTransaction,
    context: &'a HandlerContext,
) -> futures_util::future::BoxFuture<'a, Result<()>> {
    Box::pin(async move {
        let bus = context.state::<RelayBus>()?;
        bus.publish(tx, note("in its transaction")).await.map(drop)
    })
}

async fn publish_in_every_way(bus: RelayBus<MemoryStore>, event: Envelope<Placed>) -> Result<()> {
    bus.publish_detached(note("alone")).await?;
    bus.publish_all_detached([note("in a batch")]).await?;
    bus.transaction(async |tx| -> Result<()> {
        bus.publish(tx, note("in a transaction")).await.map(drop)
    })
    .await?;
    bus.publish_detached(note("explicit"))
        .correlation_id("mine")
        .causation_id("command-1")
        .await?;
    let spawned = bus.clone();
    #[allow(clippy::disallowed_methods, reason = "a task of the application")]
    let task = tokio::spawn(async move {
        spawned
            .publish_detached(note("spawned"))
            .id("spawned")
            .await?;
        spawned
            .publish_detached(note("spawned and told"))
            .caused_by(&event)
            .await
            .map(drop)
    });
    task.await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn an_event_published_by_a_handler_is_correlated_with_the_handled_event() {
    let seen = Seen::<(String, String, Option<String>)>::default();
    let (late, keep) = (Late::default(), seen.clone());
    let captured = late.clone();
    let place = move |event: Envelope<Placed>, _| {
        let bus = captured.get().unwrap().clone();
        publish_in_every_way(bus, event)
    };
    let bus = memory()
        .handler(Handler::new("place", place))
        .handler(Handler::transactional("ship", ship))
        .handler(Handler::new("notes", move |event: Envelope<Note>, _| {
            keep.handled(told(&event))
        }))
        .build()
        .unwrap();
    late.set(bus.clone()).unwrap();
    bus.publish_detached(placed("o-1", 1))
        .id("e-1")
        .correlation_id("flow-1")
        .await
        .unwrap();
    bus.publish_detached(shipped("o-1"))
        .id("e-2")
        .await
        .unwrap();
    bus.drain().await.unwrap();
    let mut all = seen.all();
    all.sort();
    let line = |text: &str, correlation: &str, cause: Option<&str>| {
        (
            text.to_owned(),
            correlation.to_owned(),
            cause.map(str::to_owned),
        )
    };
    let expected = [
        line("alone", "flow-1", Some("e-1")),
        line("explicit", "mine", Some("command-1")),
        line("in a batch", "flow-1", Some("e-1")),
        line("in a transaction", "flow-1", Some("e-1")),
        line("in its transaction", "e-2", Some("e-2")),
        line("spawned", "spawned", None),
        line("spawned and told", "flow-1", Some("e-1")),
    ];
    assert_eq!(all, expected);
    // The ids do not leak into a later publish from the task that ran the handlers.
    bus.publish_detached(note("after"))
        .id("after")
        .await
        .unwrap();
    bus.drain().await.unwrap();
    assert_eq!(seen.all().last(), Some(&line("after", "after", None)));
    bus.store().parts().backend.close().await.unwrap();
}
