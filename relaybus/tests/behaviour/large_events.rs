//! Large events: the bytes in flight are limited, and one handler's large event does not block
//! other handlers.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use relaybus::{
    DispatcherOptions, Envelope, Handler, MemoryStore, RelayBus,
    clock::{Clock, VirtualClock},
};
use tokio::sync::Semaphore;

use crate::kit::{Note, Placed, Seen, memory, ms, note, pass, placed, secs, start_time};

const LARGE: usize = 100_000;

/// Dispatcher options with this byte limit, and a poll interval too long to affect the test.
fn options(bytes: usize) -> DispatcherOptions {
    DispatcherOptions::default()
        .concurrency(50)
        .poll_interval("1h")
        .lease("5h")
        .bytes_in_flight(bytes)
}

#[tokio::test(start_paused = true)]
async fn events_in_flight_exceed_the_byte_limit_by_at_most_one_event() {
    let (seen, running, most) = (
        Seen::<String>::default(),
        Arc::new(AtomicUsize::new(0)),
        Arc::new(AtomicUsize::new(0)),
    );
    let (keep, now, peak) = (seen.clone(), running.clone(), most.clone());
    let handler = Handler::new("notes", move |_: Envelope<Note>, _| {
        let (keep, now, peak) = (keep.clone(), now.clone(), peak.clone());
        async move {
            peak.fetch_max(now.fetch_add(1, Ordering::SeqCst) + 1, Ordering::SeqCst);
            pass(ms(100)).await;
            now.fetch_sub(1, Ordering::SeqCst);
            keep.push("note");
        }
    });
    let clock = VirtualClock::starting_at(start_time());
    let bus = RelayBus::builder(MemoryStore::new())
        .clock(clock)
        .dispatcher(options(10 * LARGE))
        .handler(handler);
    let bus = bus.build().unwrap();
    let notes: Vec<Note> = (0..40).map(|_| note(&"x".repeat(LARGE))).collect();
    bus.publish_all_detached(notes).await.unwrap();
    bus.start().await.unwrap();
    seen.until(40).await;
    assert_eq!(
        most.load(Ordering::SeqCst),
        10,
        "their text alone is as large as the bound"
    );
    let took = clock.now().since(start_time());
    assert!(
        took < secs(5),
        "what ends makes room at once, not with the next poll: {took:?}"
    );
    bus.stop().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_event_above_the_in_flight_byte_limit_runs_without_blocking_other_handlers() {
    let (seen, began) = (Seen::<u32>::default(), Seen::<String>::default());
    let gate = Arc::new(Semaphore::new(0));
    let (keep, starts, held) = (seen.clone(), began.clone(), gate.clone());
    let large = Handler::new("notes", move |_: Envelope<Note>, _| {
        let (starts, held) = (starts.clone(), held.clone());
        async move {
            starts.push("note");
            held.acquire().await.unwrap().forget();
        }
    });
    let small = Handler::new("orders", move |event: Envelope<Placed>, _| {
        keep.handled(event.payload.number)
    });
    let bus = memory()
        .dispatcher(options(1_000))
        .handler(large)
        .handler(small)
        .build()
        .unwrap();
    bus.start().await.unwrap();
    bus.publish_all_detached(vec![note(&"x".repeat(LARGE)), note(&"x".repeat(LARGE))])
        .await
        .unwrap();
    began.until(1).await;
    for number in 0..30 {
        bus.publish_detached(placed(&number.to_string(), number))
            .await
            .unwrap();
    }
    seen.until(30).await;
    assert_eq!(began.count(), 1, "the second one waits for room");
    gate.add_permits(2);
    began.until(2).await;
    bus.stop().await.unwrap();
}
