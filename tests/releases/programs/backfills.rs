//! Backfills that one release interrupts in the middle of their scan, and another finishes. Both compile this file.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use relaybus::admin::Actor;
use relaybus::store::{EventStore, Intercepted, Interceptor, Part};
use relaybus::{Backfill, BoxError, DispatcherOptions, Envelope, Event, Handler, RelayBus};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

/// The number of past events that a handler is owed.
const NOTES: u32 = 24;
/// The number of other events after each of them, so that a scan takes several pages.
const FILLERS: usize = 25;

#[derive(Event, Serialize, Deserialize)]
#[event("note.added.v1", key = topic)]
struct Note {
    topic: String,
    number: u32,
}

#[derive(Event, Serialize, Deserialize)]
#[event("filler.added.v1")]
struct Filler {}

/// Stores the past events, which have no handler. The returned bus keeps the store open while others stop.
pub(crate) async fn publish_notes(store: impl EventStore) -> Result<RelayBus, BoxError> {
    let bus = RelayBus::builder(store).build()?;
    bus.start().await?;
    for number in 0..NOTES {
        bus.publish_detached(note(number)).await?;
        let fillers: Vec<Filler> = (0..FILLERS).map(|_| Filler {}).collect();
        bus.publish_all_detached(fillers).await?;
    }
    Ok(bus.any())
}

/// Subscribes a new handler, and abandons its backfill once that has stored a cursor.
pub(crate) async fn interrupt(store: impl EventStore, id: &str) -> Result<(), BoxError> {
    let stalled: Arc<Notify> = Arc::default();
    let handler = Handler::new(id, async |_: Envelope<Note>, _| {}).backfill(Backfill::All);
    let stall = Stall(AtomicUsize::new(0), Arc::clone(&stalled));
    let bus = RelayBus::builder(Intercepted::new(store, stall))
        .dispatcher(DispatcherOptions::default().poll_interval("50ms"))
        .handler(handler)
        .build()?;
    bus.start().await?;
    stalled.notified().await;
    let last = bus.admin().actions(None, 1).await?.remove(0);
    bus.stop().await?;
    assert!(!last.is_finished && last.count < NOTES.into(), "{last:?}");
    Ok(())
}

/// Finishes the handler's backfill, and checks that it gets each past event once, and before those of its key that follow.
pub(crate) async fn finish(store: impl EventStore, id: &str) -> Result<(), BoxError> {
    let handled: Arc<Mutex<Vec<u32>>> = Arc::default();
    let keep = Arc::clone(&handled);
    let handler = Handler::new(id, move |event: Envelope<Note>, _| {
        keep.lock().unwrap().push(event.payload.number);
        async {}
    });
    let bus = RelayBus::builder(store)
        .source("notes")
        .dispatcher(DispatcherOptions::default().poll_interval("50ms"))
        .handler(handler)
        .build()?;
    bus.start().await?;
    bus.publish_detached(note(NOTES)).id("live").await?;
    // The worker would take a backfill over only after it has made no progress for ten seconds.
    for action in bus.admin().actions(None, 100).await? {
        if !action.is_finished && action.action.handlers()[0].as_str() == id {
            let actor: Actor = Actor::new("test");
            bus.admin().continue_action(action.number, &actor).await?;
        }
    }
    bus.until_idle().await?;
    bus.stop().await?;
    assert_eq!(*handled.lock().unwrap(), Vec::from_iter(0..=NOTES), "{id}");
    Ok(())
}

fn note(number: u32) -> Note {
    let topic: String = "notes".to_owned();
    Note { topic, number }
}

/// Hangs in the scan that follows a backfill's third step: its pause, its preparation and its first page.
struct Stall(AtomicUsize, Arc<Notify>);

impl Interceptor for Stall {
    async fn call<'a, T: Send + 'a>(
        &'a self,
        _: Part,
        name: &'static str,
        work: impl Future<Output = relaybus::Result<T>> + Send + 'a,
    ) -> relaybus::Result<T> {
        if name == "scan_events" && self.0.load(Ordering::SeqCst) >= 3 {
            self.1.notify_one();
            std::future::pending::<()>().await;
        }
        let result: relaybus::Result<T> = work.await;
        let is_step: bool = name == "step" && result.is_ok();
        self.0.fetch_add(usize::from(is_step), Ordering::SeqCst);
        result
    }
}
