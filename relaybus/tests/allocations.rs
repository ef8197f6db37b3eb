//! A delivery allocates only its decoded event and its handler's future, even when logging is
//! enabled and attempt spans are filtered out.
//!
//! This test is a separate program, because it counts the allocations of the whole process.

#![allow(
    clippy::unwrap_used,
    clippy::panic,
    reason = "a test that cannot go on fails"
)]

use std::alloc::System;
use std::sync::atomic::{AtomicU64, Ordering};

use relaybus::{DispatcherOptions, Event, EventBatch, MemoryStore, RelayBus, consumer, handlers};
use serde::{Deserialize, Serialize};
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};
use tracing::span::{Attributes, Id, Record};
use tracing::{Level, Metadata, Subscriber};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

#[derive(Event, Serialize, Deserialize)]
#[event("count.noop.v1")]
struct Noop {
    number: u64,
}

static SEEN: AtomicU64 = AtomicU64::new(0);

#[consumer(Noop, id = "count.noop")]
async fn noop(event: Noop) {
    SEEN.fetch_add(event.number, Ordering::Relaxed);
}

/// One allocation for the decoded event, and one for the handler's future.
const PER_DELIVERY: f64 = 2.0;
/// The allowance per delivery for allocations that a whole dispatch cycle shares, such as vectors and timers.
const PER_GROUP: f64 = 0.1;

fn allocations_of(deliveries: usize) -> usize {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async {
        let bus = RelayBus::builder(MemoryStore::new())
            .handlers(handlers![noop])
            .dispatcher(DispatcherOptions::default().concurrency(200))
            .build()
            .unwrap();
        // The first `drain` subscribes the handler, and reads the last hour's events once.
        bus.drain().await.unwrap();
        let batch: EventBatch = (0..deliveries).map(|_| Noop { number: 1 }).collect();
        bus.publish_all_detached(batch).await.unwrap();
        let region = Region::new(ALLOCATOR);
        assert_eq!(bus.drain().await.unwrap(), deliveries);
        region.change().allocations
    })
}

/// A `tracing` subscriber that enables only warnings and errors.
struct Warnings;

impl Subscriber for Warnings {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() <= Level::WARN
    }

    fn new_span(&self, span: &Attributes<'_>) -> Id {
        panic!("nobody wants the span {span:?}")
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn event(&self, _: &tracing::Event<'_>) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}

/// Returns the average number of allocations per delivery.
fn allocations_each() -> f64 {
    let few = allocations_of(1_000);
    let many = allocations_of(11_000);
    (many - few) as f64 / 10_000.0
}

#[test]
fn a_delivery_allocates_only_the_decoded_event_and_the_handler_future() {
    let silent = allocations_each();
    let logged = tracing::subscriber::with_default(Warnings, allocations_each);
    for each in [silent, logged] {
        println!("{each} allocations a delivery");
        assert!(
            each <= PER_DELIVERY + PER_GROUP,
            "{each} allocations a delivery"
        );
    }
    assert_eq!(SEEN.load(Ordering::Relaxed), 24_000);
}
